//! Tasks with `inputs` and `outputs`.

use std::fs::{self, File};
use std::process::Command;

use serde_json::{Value, json};

use super::{check_refused, printed, read, run, task_results, why, write};
use crate::harness::{TestDir, records, stderr, stdout};

const BUILD: &str = r#"
vars = { flag = "-s", unused = "1" }

[task.build]
command = 'echo build; [ ! -e broken ] && mkdir -p out && cat $flag src/*.c > out/all'
inputs = ["src/**/*.{c,h}", "!src/tmp"]
outputs = "out"
env = { TOKEN = "hunter2" }

[task.test]
command = "echo test"
inputs = "cases"
after = "build"
"#;

/// A directory in which both tasks have run.
fn built() -> TestDir {
    let dir = TestDir::new();
    for (path, contents) in [("src/a.c", "a"), ("src/x/b.h", "b"), ("cases", "")] {
        write(&dir, path, contents);
    }
    assert_eq!(printed(&dir, BUILD, &[]), "build\ntest\n");
    dir
}

#[test]
fn a_task_is_skipped_while_the_contents_of_its_files_stay() {
    let dir = built();
    assert!(why(&dir, &["build"]).contains("It had to run:\n  it is new"));
    write(&dir, "src/a.c", "a");
    write(&dir, "src/notes.txt", "no input");
    write(&dir, "src/tmp/c.c", "left out");
    let output = run(&dir, BUILD, &["--var", "unused=2"]);
    let said = stderr(&output);
    assert_eq!((output.status.code(), stdout(&output).as_str()), (Some(0), ""), "{said}");
    assert!(said.contains("tripod: build is up to date\n") && said.contains("2 skipped"), "{said}");
    let explained = why(&dir, &["test"]);
    assert!(explained.starts_with("test was skipped: echo test\nIt is up to date"), "{explained}");
    let totals = &records(&dir.tripod("report").arg("--json").output().unwrap())[0];
    assert_eq!([&totals["skipped"], &totals["not_run"], &totals["unfinished"]], [2, 0, 0]);
    let skipped = records(&run(&dir, BUILD, &["--json"]));
    let expected = json!({
        "v": 1, "type": "skipped", "number": 1, "argument": "build", "cause": "up_to_date",
        "failed_dependency": null,
    });
    assert_eq!((&skipped[0], &skipped[2]["skipped"]), (&expected, &json!(2)));
}

#[test]
fn each_kind_of_change_runs_it_again_and_why_names_it() {
    let dir = built();
    let check = |tasks: &str, options: &[&str], ran: &str, change: &str| {
        assert_eq!(printed(&dir, tasks, options), ran, "{change}");
        let explained = why(&dir, &["build"]);
        assert!(explained.contains(&format!("It had to run:\n  {change}\nIt was")), "{explained}");
    };
    let source = dir.path().join("src/a.c");
    let modified = source.metadata().unwrap().modified().unwrap();
    write(&dir, "src/a.c", "A");
    File::open(&source).unwrap().set_modified(modified).unwrap();
    check(BUILD, &[], "build\ntest\n", "the input src/a.c has changed");
    write(&dir, "src/x/y/c.h", "");
    check(BUILD, &[], "build\ntest\n", "the input src/x/y/c.h is new");
    fs::remove_file(dir.path().join("src/x/b.h")).unwrap();
    check(BUILD, &[], "build\ntest\n", "the input src/x/b.h is gone");
    // `build` makes the same again, so nothing changes for `test`.
    write(&dir, "out/all", "edited");
    check(BUILD, &[], "build\n", "the output out/all has changed");
    fs::remove_dir_all(dir.path().join("out")).unwrap();
    check(BUILD, &[], "build\n", "the output out/all is missing");
    check(BUILD, &["--force"], "build\ntest\n", "--force was given");
    let other = BUILD.replace("hunter2", "hunter3");
    check(&other, &[], "build\ntest\n", "the variable TOKEN has changed");
    check(&other, &["--var", "flag=-u"], "build\ntest\n", "its command has changed");
    let explained: Value = serde_json::from_str(&why(&dir, &["build", "--json"])).unwrap();
    assert_eq!(explained["changes"], json!([{"kind": "command", "name": null}]));
}

#[test]
fn a_task_that_has_failed_is_not_up_to_date() {
    let dir = built();
    write(&dir, "broken", "");
    assert_eq!(run(&dir, BUILD, &["--force"]).status.code(), Some(1));
    fs::remove_file(dir.path().join("broken")).unwrap();
    assert_eq!(printed(&dir, BUILD, &[]), "build\n");
}

#[test]
fn patterns_are_relative_to_the_directory_of_the_task() {
    let dir = TestDir::new();
    let tasks = "[task.a]\ncommand = 'cat in'\ninputs = 'in'\ndirectory = 'sub'";
    for contents in ["one", "two"] {
        write(&dir, "sub/in", contents);
        assert_eq!([(); 2].map(|()| printed(&dir, tasks, &[])), [contents, ""]);
    }
}

#[test]
fn its_own_outputs_and_the_run_log_are_no_inputs() {
    let dir = TestDir::new();
    dir.fifo();
    let tasks = "[task.a]\ncommand = 'echo a | tee out'\ninputs = '.'\noutputs = 'out'";
    assert_eq!([(); 2].map(|()| printed(&dir, tasks, &[])), ["a\n", ""]);
}

#[test]
fn an_invalid_pattern_is_refused() {
    check_refused("[task.a]\ncommand = 'x'\ninputs = 'a['", &[], &["inputs: invalid pattern `a[`"]);
}

#[test]
fn a_dry_run_lists_what_is_outdated_and_changes_nothing() {
    let dir = built();
    let names = |options: &[&str]| {
        let planned = printed(&dir, BUILD, &[&["--dry-run"], options].concat());
        planned
            .lines()
            .filter_map(|line| Some(line.split_once(':')?.0))
            .collect::<Vec<_>>()
            .join(" ")
    };
    assert_eq!([names(&[]), names(&["--force"])], ["", "build test"]);
    write(&dir, "cases", "more");
    assert_eq!(names(&[]), "test");
    write(&dir, "cases", "");
    write(&dir, "src/a.c", "other");
    assert_eq!(names(&[]), "build test");
    write(&dir, "src/a.c", "a");
    assert_eq!(printed(&dir, BUILD, &[]), "");
}

#[test]
fn a_resumed_run_repeats_only_what_has_changed() {
    let dir = built();
    let tasks = format!("{BUILD}[task.deploy]\ncommand = 'echo x >> deployed'\nafter = 'test'");
    write(&dir, "cases", "more");
    assert_eq!(printed(&dir, &tasks, &[]), "test\n");
    let resumed = run(&dir, &tasks, &["--resume", "--json"]);
    assert_eq!(task_results(&resumed), ["build up_to_date", "test up_to_date", "deploy succeeded"]);
    assert_eq!(read(&dir, "deployed"), "x\n");
    write(&dir, "cases", "even more");
    assert_eq!(printed(&dir, &tasks, &["--resume"]), "test\n");
    assert_eq!(read(&dir, "deployed"), "x\nx\n");
}

#[test]
fn records_have_no_secret_and_go_home_if_asked() {
    let dir = TestDir::new();
    write(&dir, "t.toml", "env.A = 'hunter2'\n[task.a]\ncommand = 'echo a'\ninputs = 't.toml'");
    let ran = ["t.toml", "./t.toml"].map(|file| {
        let mut command = dir.tripod("run");
        command.args([file, "--logs", "home"]).env("XDG_STATE_HOME", dir.home());
        stdout(&command.output().unwrap())
    });
    assert_eq!(ran, ["a\n", ""]);
    assert!(!dir.path().join(".tripod").exists());
    dir.tripod("run").arg("t.toml").env_remove("TRIPOD_LOGS").output().unwrap();
    let here = dir.path().join(".tripod");
    assert!(here.join("tasks").exists() && !here.join("runs").exists());
    let found = Command::new("grep").args(["-rl", "hunter2"]).args([dir.home(), &here]).output();
    assert_eq!(stdout(&found.unwrap()), "");
}

/// The files of a run of `tasks.toml` in which `build` was up to date, `db` was not needed, and
/// `test` ran with the service `web`.
const STORED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/tasks-1/.");

#[test]
fn stored_records_and_events_are_read() {
    let dir = TestDir::new();
    assert!(Command::new("cp").args(["-r", STORED]).arg(dir.path()).status().unwrap().success());
    let explained = |name| why(&dir, &[name, "--run", "log"]);
    assert!(explained("build").contains("It is up to date"));
    assert!(explained("db").contains("no task that needs it had to run"));
    assert!(explained("test").contains("  the input cases has changed\n"));
    assert!(explained("test").contains("done at"));
    fs::create_dir(dir.path().join(".tripod")).unwrap();
    fs::rename(dir.path().join("records"), dir.path().join(".tripod/tasks")).unwrap();
    let build = || {
        let options = ["tasks.toml", "--only", "build", "--json"];
        task_results(&dir.tripod("run").args(options).output().unwrap())
    };
    assert_eq!(build(), ["build up_to_date", "db not_needed"]);
    for record in fs::read_dir(dir.path().join(".tripod/tasks")).unwrap() {
        fs::write(record.unwrap().path(), "{\"v\":1,\"ta").unwrap();
    }
    assert_eq!(build(), ["build succeeded", "db succeeded"], "a damaged record is none");
}

/// A pipeline with `stop_on_error`, a sheet with an unused column and an executable input, and the
/// records of version 1 that a run of it has left.
const STORED_PIPELINE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stored/tasks-1-pipeline");

#[test]
fn a_pipeline_with_records_of_version_1_stays_up_to_date_task_by_task() {
    let script = format!(
        r#"cp -r '{STORED_PIPELINE}/.' .; mkdir .tripod; mv records .tripod/tasks
        t sort:a; t; jq .v .tripod/tasks/*.json | xargs
        chmod 700 step.sh; t
        sed -i s/,y/,z/ samples.csv; t; t
        sed -i /^a/d samples.csv; t; said 'it may read out/a'"#
    );
    super::check(&script, "2 2 2\nsort b\nall\nexit 1\n");
}
