//! What a run leaves in its log, and where.

use std::fs::{self, File};
use std::path::Path;

use crate::harness::{TestDir, run_on, stderr, stdout};

mod home;

/// The events of the log in `folder`.
fn events(folder: &Path) -> Vec<serde_json::Value> {
    let text = fs::read_to_string(folder.join("events.jsonl")).unwrap();
    text.lines().map(|line| serde_json::from_str(line).expect(line)).collect()
}

#[test]
fn a_run_leaves_a_log_of_what_it_did() {
    let dir = TestDir::new();
    let program = "printf 'out %s\\n' {}; [ {} != b ] || { echo why >&2; exit 3; }; : two\n: lines";
    let output = dir.run(&["-kj1", program, ":::", "a", "b"], b"");
    assert_eq!(output.status.code(), Some(1));
    let folder = dir.path().join(".tripod/runs/1");

    let events = events(&folder);
    let types: Vec<_> = events.iter().map(|event| event["type"].as_str().unwrap()).collect();
    assert_eq!(types.first(), Some(&"run"));
    assert_eq!(types.last(), Some(&"summary"));
    for (name, count) in [("queued", 2), ("started", 2), ("ended", 2)] {
        assert_eq!(types.iter().filter(|t| **t == name).count(), count, "{name}");
    }
    assert!(events.is_sorted_by_key(|event| event["at_ms"].as_u64().unwrap()));
    let ended = |number| {
        let is_it = |e: &&serde_json::Value| e["type"] == "ended" && e["number"] == number;
        events.iter().find(is_it).unwrap()
    };
    assert_eq!((&ended(1)["outcome"], &ended(1)["is_final"]), (&"succeeded".into(), &true.into()));
    assert_eq!((&ended(2)["outcome"], &ended(2)["exit_code"]), (&"failed".into(), &3.into()));
    assert_eq!(events.last().unwrap()["failed"], 1);

    let joblog = fs::read_to_string(folder.join("joblog.tsv")).unwrap();
    let rows: Vec<Vec<&str>> = joblog.lines().map(|line| line.split('\t').collect()).collect();
    assert_eq!(
        rows[0].join(" "),
        "Seq Host Starttime JobRuntime Send Receive Exitval Signal Command"
    );
    assert_eq!((rows.len(), rows[1][0], &rows[1][4..8]), (3, "1", &["0", "6", "0", "0"][..]));
    assert_eq!((rows[2][0], &rows[2][4..8]), ("2", &["0", "6", "3", "0"][..]));
    assert!(rows[2][8].ends_with(": two\0: lines"), "as GNU parallel writes it: {:?}", rows[2][8]);

    let written = |name| fs::read_to_string(folder.join("output").join(name)).unwrap();
    assert_eq!((written("stdout"), written("stderr")), ("out a\nout b\n".into(), "why\n".into()));
    let place = |at, text: &[u8]| serde_json::json!({ "at": at, "bytes": text.len(), "checksum": crc32c::crc32c(text) });
    assert_eq!((&ended(1)["stdout"], ended(1).get("stderr")), (&place(0, b"out a\n"), None));
    assert_eq!(
        (&ended(2)["stdout"], &ended(2)["stderr"]),
        (&place(6, b"out b\n"), &place(0, b"why\n"))
    );
    let ignored = fs::read_to_string(dir.path().join(".tripod/.gitignore")).unwrap();
    assert_eq!(ignored, "*\n");
}

#[test]
fn only_long_outputs_have_files_of_their_own() {
    let dir = TestDir::new();
    let program = "printf '%*s\\n' {} x; echo {} >&2";
    let sizes = ["10", "70000", "60000", "3000000"];
    let run = |more: &[&str]| dir.run(&[more, &["-kq", program, ":::"], &sizes].concat(), b"");
    let first = run(&["--resume"]);
    assert_eq!(first.stdout.len(), 3_130_014);
    let mut files: Vec<_> = fs::read_dir(dir.path().join(".tripod/runs/1/output"))
        .unwrap()
        .map(|file| file.unwrap().file_name().into_string().unwrap())
        .collect();
    files.sort_unstable();
    assert_eq!(files, ["2.stderr", "2.stdout", "4.stderr", "4.stdout", "stderr", "stdout"]);
    let again = run(&["--resume"]);
    assert!(again.stdout == first.stdout);
    assert_eq!(
        stderr(&again),
        format!("tripod: resuming run 1: 4 done, 0 failed, 0 left\n{}\n", sizes.join("\n"))
    );
}

#[test]
fn lost_output_stays_lost_when_more_is_added() {
    let dir = TestDir::new();
    let run = |more: &[&str], arguments: &[&str]| {
        let words = [more, &["-kqj1", "echo out {}", ":::"], arguments].concat();
        stdout(&dir.run(&words, b""))
    };
    assert_eq!(run(&["--resume"], &["a", "b", "c"]), "out a\nout b\nout c\n");
    // An old log has no checksums, which would reveal that other output has taken the place.
    let events = dir.path().join(".tripod/runs/1/events.jsonl");
    fs::write(&events, fs::read_to_string(&events).unwrap().replace("checksum", "other")).unwrap();
    let output = File::options().write(true).open(dir.path().join(".tripod/runs/1/output/stdout"));
    output.unwrap().set_len(8).unwrap();
    assert_eq!(run(&["--resume", "--rerun"], &["a", "c"]), "out a\nout c\n");
    assert_eq!(run(&["--resume"], &["a", "b", "c"]), "out a\nout c\n");
}

#[test]
fn files_that_are_not_of_a_log_are_not_touched() {
    for (name, text) in [("events.jsonl", "{\"x\":1}"), ("lock", "key")] {
        let dir = TestDir::new();
        let file = dir.path().join("d").join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, text).unwrap();
        let output = dir.run(&["--log", "d", "echo", ":::", "a"], b"");
        assert_eq!((output.status.code(), stdout(&output)), (Some(2), String::new()), "{name}");
        assert!(stderr(&output).contains("belongs to no run log"), "{}", stderr(&output));
        assert_eq!(fs::read_to_string(&file).unwrap(), text);
    }
}

#[test]
fn a_log_can_share_its_directory_with_the_arguments() {
    let dir = TestDir::new();
    fs::create_dir(dir.path().join("output")).unwrap();
    fs::write(dir.path().join("output/data"), "").unwrap();
    let run = || dir.run(&["-kq", "--log", ".", "echo"], b"a\noutput/data\nlock\n./lock\n7\n");
    assert_eq!(stdout(&run()), "a\noutput/data\nlock\n7\n", "only a file of the log is left out");
    // Scripts make room for the next log so.
    fs::remove_file(dir.path().join("events.jsonl")).unwrap();
    assert_eq!(stdout(&run()), "a\noutput/data\nlock\n7\n");
}

#[test]
fn a_named_log_that_cannot_be_written_is_worth_a_refusal() {
    let dir = TestDir::new();
    fs::create_dir(dir.path().join("d")).unwrap();
    std::os::unix::fs::symlink("/nowhere", dir.path().join("d/output")).unwrap();
    let output = dir.run(&["--log", "d", "echo", ":::", "a"], b"");
    assert_eq!((output.status.success(), stdout(&output)), (false, String::new()));
}

#[test]
fn a_run_that_could_not_start_is_not_the_latest() {
    let dir = TestDir::new();
    assert!(dir.run(&["-q", "echo {} >> ran", ":::", "a"], b"").status.success());
    let failing = dir.map(&["--tty", "true", ":::", "x"]);
    // A session of its own has no terminal.
    let mut alone = std::process::Command::new("setsid");
    alone.arg("--wait").arg(failing.get_program()).args(failing.get_args());
    alone.env("XDG_DATA_HOME", dir.home()).env("XDG_STATE_HOME", dir.home());
    assert!(!alone.current_dir(dir.path()).output().unwrap().status.success());
    let resumed = dir.run(&["--resume", "echo {} >> ran", ":::", "a"], b"");
    assert_eq!(resumed.status.code(), Some(0), "{}", stderr(&resumed));
    assert_eq!(fs::read_to_string(dir.path().join("ran")).unwrap(), "a\n");
}

#[test]
fn a_log_in_any_place_is_no_argument_of_its_own_run() {
    let dir = TestDir::new();
    fs::write(dir.path().join("a"), "").unwrap();
    let mut command = dir.tripod("map");
    command.args(["-k", "--logs", "home", "echo"]).env("XDG_STATE_HOME", dir.path().join("s"));
    let found =
        format!("./s/tripod/runs/x/1/events.jsonl\na\n{0}/s/tripod/runs/x\n", dir.path().display());
    assert_eq!(stdout(&run_on(command, found.as_bytes())), "a\n");
    let output = dir.run(&["-k", "--log", "log", "echo"], b"log/events.jsonl\nlogs\n");
    assert_eq!(stdout(&output), "logs\n");
}

#[test]
fn logs_can_go_to_the_home_directory_and_are_found_there() {
    let dir = TestDir::new();
    let work = dir.path().join("work");
    let home = dir.path().join("home");
    fs::create_dir_all(&work).unwrap();
    fs::create_dir_all(&home).unwrap();
    let tripod = |verb, words: &[&str]| {
        let mut command = dir.tripod(verb);
        command.args(words).current_dir(&work).env("HOME", &home).env("TRIPOD_LOGS", "home");
        command.env_remove("XDG_STATE_HOME").output().unwrap()
    };
    let run = |more: &[&str]| tripod("map", &[more, &["echo", ":::", "a"]].concat());
    assert_eq!(
        (stdout(&run(&["--resume"])), work.join(".tripod").exists()),
        ("a\n".to_owned(), false)
    );
    let logs = home.join(".local/state/tripod/runs");
    let name = fs::read_dir(&logs).unwrap().next().unwrap().unwrap().file_name();
    assert!(name.to_str().unwrap().starts_with("work-"), "{name:?}");
    let why = tripod("why", &["1"]);
    assert!(stdout(&why).starts_with("#1 succeeded: echo a"), "{}", stderr(&why));
    assert_eq!(stdout(&run(&["--resume"])), "a\n");
    assert!(run(&["--logs", "here"]).status.success());
    assert!(work.join(".tripod/runs/2/events.jsonl").exists(), "the numbers go on");
    let report = tripod("report", &["1"]);
    assert!(stdout(&report).contains("/work-"), "{}", stderr(&report));
    assert_eq!(fs::read_dir(logs.join(&name)).unwrap().count(), 1);
}

#[test]
fn each_run_has_a_directory_of_its_own_unless_one_is_named_or_none_is_wanted() {
    let dir = TestDir::new();
    for _ in 0..2 {
        assert!(dir.run(&["true", ":::", "a"], b"").status.success());
    }
    let runs = || fs::read_dir(dir.path().join(".tripod/runs")).unwrap().count();
    assert_eq!(runs(), 2);
    assert!(dir.run(&["--log", "my/log", "true", ":::", "a"], b"").status.success());
    assert!(dir.path().join("my/log/events.jsonl").exists());
    assert!(dir.run(&["--no-log", "true", ":::", "a"], b"").status.success());
    assert!(dir.run(&["--dry-run", "true", ":::", "a"], b"").status.success());
    assert_eq!(runs(), 2);
}

#[test]
fn only_a_log_that_was_asked_for_is_worth_a_refusal() {
    let dir = TestDir::new();
    fs::write(dir.path().join(".tripod"), "in the way").unwrap();
    let output = dir.run(&["echo", ":::", "a"], b"");
    assert_eq!((output.status.code(), stdout(&output)), (Some(0), "a\n".to_owned()));
    let said = stderr(&output);
    assert!(said.contains("cannot write the run log in .tripod/runs"), "{said}");
    for wish in [&["--log", ".tripod/x"][..], &["--resume"]] {
        let output = dir.run(&[wish, &["echo", ":::", "a"]].concat(), b"");
        assert_eq!((output.status.code(), stdout(&output)), (Some(2), String::new()), "{wish:?}");
        assert!(stderr(&output).contains("--no-log"), "{}", stderr(&output));
    }
}

#[test]
fn a_log_that_is_taken_away_does_not_stop_the_run() {
    let dir = TestDir::new();
    let program = "rm -rf .tripod; echo {}";
    let output = dir.run(&["-kq", program, ":::", "a", "b", "c"], b"");
    assert_eq!((output.status.code(), stdout(&output)), (Some(0), "a\nb\nc\n".to_owned()));
    let said = stderr(&output);
    assert!(said.contains("cannot write the run log: No such file"), "{said}");
    assert_eq!(said.lines().count(), 1, "{said}");
}

#[test]
fn a_log_is_not_overwritten() {
    let dir = TestDir::new();
    assert!(dir.run(&["--log", "log", "echo", ":::", "a"], b"").status.success());
    let output = dir.run(&["--log", "log", "echo", ":::", "b"], b"");
    assert_eq!((output.status.code(), stdout(&output)), (Some(2), String::new()));
    assert!(stderr(&output).contains("log contains the log of another run"), "{}", stderr(&output));
}

#[test]
fn of_fifty_one_runs_the_oldest_goes_unless_it_is_alive() {
    let dir = TestDir::new();
    let run = |number: u32| dir.path().join(format!(".tripod/runs/{number}"));
    for number in 1..=52 {
        fs::create_dir_all(run(number)).unwrap();
        File::create(run(number).join("lock")).unwrap();
    }
    let alive = File::open(run(1).join("lock")).unwrap();
    alive.lock().unwrap();
    // The run lasts until it is done: a run waits for it only briefly.
    let program = "while [ -e .tripod/runs/{} ]; do sleep 0.01; done";
    assert!(dir.run(&[program, ":::", "2", "3"], b"").status.success());
    assert!(run(1).exists() && run(4).exists() && run(53).exists());
}

#[test]
fn runs_without_commands_remove_old_ones_too() {
    let dir = TestDir::new();
    let run = |number: u32| dir.path().join(format!(".tripod/runs/{number}"));
    for number in 1..=50 {
        fs::create_dir_all(run(number).join("output")).unwrap();
    }
    // Adding these up takes longer than such a run.
    (0..10_000).for_each(|name| drop(File::create(run(50).join(name.to_string())).unwrap()));
    // On a busy machine, one run may not be enough.
    assert!((0..40).any(|_| dir.run(&["true"], b"").status.success() && !run(1).exists()));
}

#[test]
fn the_log_is_no_argument_of_its_own_run() {
    let dir = TestDir::new();
    std::fs::write(dir.path().join("a"), "").unwrap();
    let first = dir.run(&["echo {}"], b"a\n");
    assert!(first.status.success());
    let here = dir.path().canonicalize().unwrap();
    let input =
        format!("./.tripod/runs/1/events.jsonl\na\n{}/.tripod/x\n/x/.tripod\n", here.display());
    let output = dir.run(&["-k", "echo {}"], input.as_bytes());
    assert_eq!(stdout(&output), "a\n/x/.tripod\n");
    assert!(stderr(&output).contains("skipping files of run logs"), "{}", stderr(&output));
    let output = dir.run(&["--no-log", "-k", "echo {}"], input.as_bytes());
    assert_eq!(stdout(&output).lines().count(), 4);
}
