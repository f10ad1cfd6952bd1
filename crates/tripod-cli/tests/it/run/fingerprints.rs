//! Changes that must keep a task from being skipped, wherever and whenever they happen.

use std::fs;
use std::io::Read;
use std::os::unix::fs::symlink;

use super::{await_message, interrupt, printed, read, run, start, why, write};
use crate::harness::{PipeReader, TestDir, run_on, stderr, stdout, wait};

/// A task that prints its name, and then runs `script`.
fn task(name: &str, script: &str, fields: &str) -> String {
    format!("[task.{name}]\ncommand = '''echo {name}; {script}'''\n{fields}\n")
}

fn service(name: &str, fields: &str) -> String {
    format!("[task.{name}]\ncommand = 'exec sleep 1000'\nservice = true\n{fields}\n")
}

/// A directory with the files `source` and `spec`.
fn project() -> TestDir {
    let dir = TestDir::new();
    write(&dir, "source", "old");
    write(&dir, "spec", "");
    dir
}

/// Asserts that a run prints `names`, and the next one nothing.
#[track_caller]
fn runs_once(dir: &TestDir, tasks: &str, names: &str) {
    assert_eq!([(); 2].map(|()| printed(dir, tasks, &["-k"])), [names, ""], "{tasks}");
}

#[test]
fn a_change_reaches_a_task_through_whatever_stands_between() {
    let test = task("test", "", "inputs = 'spec'\nafter = 'between'");
    for between in [
        service("between", "after = 'build'"),
        service("inner", "after = 'build'") + &service("between", "after = 'inner'"),
        service("between", "after = 'build'\nmatrix.n = [1, 2]"),
        "[task.between]\ncommand = 'true'\ninputs = []\nafter = 'build'\n".to_owned(),
        "[task.between]\ncommand = ': > stamp'\noutputs = 'stamp'\nafter = 'build'\n".to_owned(),
    ] {
        for outputs in ["", "outputs = 'built'"] {
            let dir = project();
            let build = task("build", "cp source built", &format!("inputs = 'source'\n{outputs}"));
            let tasks = [&*build, &between, &test].concat();
            runs_once(&dir, &tasks, "build\ntest\n");
            write(&dir, "source", "new");
            assert_eq!(printed(&dir, &tasks, &["--only", "build"]), "build\n");
            assert!(printed(&dir, &tasks, &["--dry-run"]).contains("test: "));
            assert_eq!(printed(&dir, &tasks, &[]), "test\n", "{tasks}");
            assert!(why(&dir, &["test"]).contains("  its dependency between"));
        }
    }
}

#[test]
fn the_inputs_command_and_variables_of_a_service_count_for_its_users() {
    let dir = project();
    let tasks = service("server", "inputs = 'source'\nenv.MODE = 'a'")
        + &task("test", "", "inputs = 'spec'\nafter = 'server'");
    runs_once(&dir, &tasks, "test\n");
    assert_eq!(printed(&dir, &tasks, &["--dry-run"]), "");
    write(&dir, "source", "new");
    runs_once(&dir, &tasks, "test\n");
    runs_once(&dir, &tasks.replace("'a'", "'b'"), "test\n");
    runs_once(&dir, &tasks.replace("'a'", "'b'").replace("1000", "999"), "test\n");
    fs::remove_file(dir.path().join("source")).unwrap();
    for _ in 0..2 {
        let output = run(&dir, &tasks, &[]);
        assert_eq!(stdout(&output), "test\n");
        assert!(stderr(&output).contains("behind server always run: no file matches the input"));
    }
}

#[test]
fn nothing_is_up_to_date_behind_a_task_that_may_read_anything() {
    let dir = project();
    let tasks = task("build", "cp source built", "")
        + &task("test", "", "inputs = 'spec'\nafter = 'build'")
        + &task("pack", "", "inputs = 'spec'\nafter = 'test'");
    printed(&dir, &tasks, &[]);
    let again = run(&dir, &tasks, &["--log", "log"]);
    assert_eq!(stdout(&again), "build\ntest\npack\n");
    assert_eq!(stderr(&again).matches("it is unknown what build reads; give that").count(), 1);
    assert!(
        why(&dir, &["--run", "log", "pack"]).contains("  its dependency test may have changed\n")
    );
    // A resumed run does not repeat `build`, so the others need not run either.
    printed(&dir, &tasks, &["--log", "log", "--resume"]);
    assert_eq!(read(&dir, "log/events.jsonl").matches("\"started\"").count(), 3);
}

#[test]
fn a_task_runs_again_once_its_dependency_no_longer_fails() {
    for inputs in ["'source'", "[]"] {
        let dir = project();
        let tasks = task("fetch", "test -e up", &format!("inputs = {inputs}\nmay_fail = true"))
            + &task("test", "", "inputs = 'spec'\nafter = 'fetch'");
        printed(&dir, &tasks, &[]);
        write(&dir, "up", "");
        assert_eq!(printed(&dir, &tasks, &[]), "fetch\ntest\n");
    }
}

#[test]
fn a_task_runs_again_once_its_service_no_longer_fails() {
    let db = "[task.db]\ncommand = 'test -e up && : > ready && exec sleep 1000'\n\
        service = true\nmay_fail = true\nready = 'test -e ready'\n";
    for between in [
        service("between", "after = 'db'"),
        "[task.between]\ncommand = 'true'\ninputs = []\nafter = 'db'\n".to_owned(),
        "[task.between]\ncommand = ': > stamp'\noutputs = 'stamp'\nafter = 'db'\n".to_owned(),
    ] {
        let dir = project();
        let tasks =
            db.to_owned() + &between + &task("test", "", "inputs = 'spec'\nafter = 'between'");
        let said = stderr(&run(&dir, &tasks, &[]));
        assert!(said.contains("test will run again next time: db has failed"), "{said}");
        write(&dir, "up", "");
        runs_once(&dir, &tasks, "test\n");
    }
}

#[test]
fn the_variables_of_the_environment_that_a_command_names_count() {
    let dir = project();
    let tasks = task("build", ": $ONE ${TWO:-x} $PWD", "inputs = 'source'");
    let has_run = |variables: &[(&str, &str)]| {
        let mut command = dir.tripod("run");
        command.arg("-").envs(variables.iter().copied());
        !run_on(command, tasks.as_bytes()).stdout.is_empty()
    };
    assert!(has_run(&[("ONE", "1")]));
    assert!(!has_run(&[("ONE", "1"), ("OTHER", "1"), ("PWD", "/")]));
    assert!(has_run(&[("ONE", "2")]) && has_run(&[]) && has_run(&[("TWO", "1")]));
}

#[test]
fn a_new_input_among_the_outputs_counts() {
    for inputs in ["docs/*.md", "**/*.md", "docs", "."] {
        let dir = TestDir::new();
        let script = "for page in docs/*.md; do cp $page ${page%.md}.html; done";
        let tasks = task("pages", script, &format!("inputs = '{inputs}'\noutputs = 'docs'"));
        write(&dir, "docs/a.md", "a");
        write(&dir, "docs/a.html", "a");
        runs_once(&dir, &tasks, "pages\n");
        write(&dir, "docs/b.md", "b");
        assert_eq!(printed(&dir, &tasks, &[]), "pages\n", "{inputs}");
        assert!(why(&dir, &["pages"]).contains("  the input docs/b.md is new\n"));
    }
}

#[test]
fn a_task_that_rewrites_its_inputs_runs_until_it_changes_nothing() {
    let dir = TestDir::new();
    let tasks = task("format", "sed -i s/ugly/neat/ *.c", "inputs = '*.c'\noutputs = '*.c'");
    for file in ["a.c", "b.c", "a.c"] {
        write(&dir, file, "ugly");
        assert_eq!(printed(&dir, &tasks, &[]), "format\n");
        runs_once(&dir, &tasks, "format\n");
    }
}

#[test]
fn outputs_that_a_wider_pattern_of_inputs_matches_do_not_count() {
    let dir = TestDir::new();
    let script = "mkdir -p dist; echo >> dist/all.js; ln -f a.js dist";
    let tasks = task("bundle", script, "inputs = '**/*.js'\noutputs = 'dist'");
    for contents in ["old", "new"] {
        write(&dir, "a.js", contents);
        runs_once(&dir, &tasks, "bundle\n");
    }
}

#[test]
fn tasks_that_share_a_directory_of_outputs_come_to_rest() {
    let dir = project();
    // A plain `cp` empties its target for a moment, which the other copy would rightly take for a
    // change.
    let copy = "cp source new$n; mv new$n out/$n";
    let tasks = task("prepare", "mkdir -p out", "outputs = 'out'")
        + &task("copy", copy, "matrix.n = [1, 2]\noutputs = 'out/${n}'")
        + "after = 'prepare'";
    printed(&dir, &tasks, &[]);
    printed(&dir, &tasks, &[]);
    assert_eq!(printed(&dir, &tasks, &[]), "");
}

#[test]
fn a_file_that_changes_while_a_task_runs_counts_even_if_it_changes_back() {
    let earlier = task("lint", "", "inputs = 'src'") + &service("server", "after = 'lint'");
    for (edit, fields) in [
        ("echo new > src/a", "inputs = 'src'"),
        ("echo new > src/b", "inputs = 'src'"),
        ("rm src/a", "inputs = 'src'"),
        ("mv src/a kept; echo new > src/a; cp kept src/b; mv src/b src/a", "inputs = 'src'"),
        ("echo new > src/a", "inputs = 'src/*'\noutputs = 'src'"),
        ("echo new > src/a", "inputs = 'spec'\nafter = 'server'"),
    ] {
        let dir = project();
        let tasks = earlier.clone() + &task("build", edit, fields);
        write(&dir, "src/a", "old");
        let first = run(&dir, &tasks, &["--only", "build"]);
        assert!(stderr(&first).contains(" changed while it ran"), "{edit}: {}", stderr(&first));
        write(&dir, "src/a", "old");
        drop(fs::remove_file(dir.path().join("src/b")));
        assert_eq!(printed(&dir, &tasks, &["--only", "build"]), "build\n", "{edit}");
    }
}

#[test]
fn links_and_empty_directories_count() {
    let dir = project();
    let at = |path: &str| dir.path().join(path);
    let link = |target: &str, path: &str| {
        drop(fs::remove_file(at(path)));
        symlink(target, at(path)).unwrap();
    };
    for path in ["src/main", "one/a.c", "two/a.c", "lib/b.c", "deep/c.c"] {
        write(&dir, path, "same");
    }
    let tasks = task("build", ": > out", "inputs = ['src', 'lib/**/*.c']\noutputs = 'out'");
    let changes: [&dyn Fn(); 12] = [
        &|| link("../one", "src/common"),
        &|| link("../two", "src/common"),
        &|| write(&dir, "two/a.c", "other"),
        &|| link("../deep", "lib/deep"),
        &|| write(&dir, "deep/c.c", "other"),
        &|| link("../one/a.c", "src/file"),
        &|| link("../lib/b.c", "src/file"),
        &|| link("nowhere", "lib/lost.c"),
        &|| link("lost.c", "lib/lost.c"),
        &|| link("../src", "two/back"),
        &|| fs::create_dir(at("src/empty")).unwrap(),
        &|| fs::rename(at("src/main"), at("src/renamed")).unwrap(),
    ];
    for (step, change) in changes.iter().enumerate() {
        change();
        assert_eq!([(); 2].map(|()| printed(&dir, &tasks, &[])), ["build\n", ""], "{step}");
    }
}

/// `slow` runs until something is written to `go`.
const SLOW: &str = "
    [task.slow]
    command = 'echo slow; mkfifo go; echo up > fifo; cat go > built'
    outputs = 'built'
    [task.other]
    command = 'echo other'
    inputs = 'source'";

#[test]
fn a_second_run_waits_for_a_task_of_the_first_and_then_skips_it() {
    let dir = project();
    let fifo = dir.fifo();
    let first = start(&dir, SLOW, &["--only", "slow"]);
    PipeReader::open(&fifo).until_all_are_gone();
    let [mut second, mut third] = ["slow", "other"].map(|name| {
        let mut child = start(&dir, SLOW, &["-j1", "--only", "slow", name]);
        await_message(&mut child, "slow waits for another run in this directory");
        child
    });
    third.stdout.as_mut().unwrap().read_exact(&mut [0; 6]).expect("other tasks go on");
    interrupt(&mut third);
    assert_eq!(wait(third).status.code(), Some(130));
    write(&dir, "go", "");
    await_message(&mut second, "slow is up to date");
    assert_eq!([first, second].map(|child| stdout(&wait(child))), ["slow\n", ""]);
}

#[test]
fn without_locks_a_task_that_two_runs_have_run_at_once_has_no_record() {
    let dir = project();
    let fifo = dir.fifo();
    fs::create_dir_all(dir.path().join(".tripod/tasks/lock")).unwrap();
    let tasks = task("a", "if mkfifo go; then echo up > fifo; cat go; fi", "inputs = 'source'");
    let first = start(&dir, &tasks, &[]);
    PipeReader::open(&fifo).until_all_are_gone();
    assert_eq!(stdout(&wait(start(&dir, &tasks, &[]))), "a\n");
    write(&dir, "go", "");
    assert!(stderr(&wait(first)).contains("another run has run it at the same time"));
    assert_eq!(stdout(&wait(start(&dir, &tasks, &[]))), "a\n");
}

#[test]
fn two_runs_can_lock_more_tasks_than_they_have_descriptors() {
    let dir = TestDir::new();
    let numbers = Vec::from_iter((0..100).map(|number| number.to_string()));
    let tasks = format!(
        "[task.a]\ncommand = 'echo $i >>ran; : >o$i'\noutputs = 'o${{i}}'\nmatrix.i = {numbers:?}"
    );
    std::fs::write(dir.path().join("all.toml"), tasks).unwrap();
    let script = r#"ulimit -n 64; "$0" run -j2 all.toml & "$0" run -j2 all.toml && wait $!"#;
    let mut shell = std::process::Command::new("/bin/sh");
    shell.args(["-c", script, env!("CARGO_BIN_EXE_tripod")]).current_dir(dir.path());
    shell
        .env("HOME", dir.home())
        .env("TRIPOD_SHARE_DIR", dir.ledger())
        .stderr(std::process::Stdio::piped());
    let output = crate::harness::wait(shell.spawn().unwrap());
    assert!(output.status.success(), "{output:?}");
    assert_eq!(std::fs::read_to_string(dir.path().join("ran")).unwrap().lines().count(), 100);
}
