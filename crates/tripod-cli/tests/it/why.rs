//! Tests the explanations of `tripod why`.

use std::fs;
use std::path::Path;
use std::process::{Command, Output};

use serde_json::{Value, json};
use tripod_testing::wait_until;

use crate::harness::{PipeReader, TestDir, send, stderr, stdout, transcript, wait};

fn why(folder: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_tripod"));
    command
        .arg("why")
        .args(arguments)
        .current_dir(folder)
        .env("XDG_DATA_HOME", folder)
        .env("XDG_STATE_HOME", folder)
        .output()
        .unwrap()
}

fn record(folder: &Path, arguments: &[&str]) -> Value {
    let output = why(folder, &[arguments, &["--json"]].concat());
    assert!(output.status.success(), "{}", stderr(&output));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Creates the log of a run with four commands and a budget of 100 bytes. The fourth command
/// overtakes the third, which needs more memory.
fn folder_with_run(jobs: u64) -> tempfile::TempDir {
    let started = |at_ms, number, bytes| {
        json!({
            "type": "started", "at_ms": at_ms, "number": number, "attempt": 1,
            "memory_reserved_bytes": bytes, "predicted_ms": 400, "predicted_memory_bytes": 20,
            "why": "7 such commands",
        })
    };
    let ended = |at_ms, number, wall_ms, bytes, outcome| {
        json!({
            "type": "ended", "at_ms": at_ms, "number": number, "attempt": 1, "outcome": outcome,
            "is_final": true, "reason": null, "wall_ms": wall_ms, "user_ms": wall_ms,
            "system_ms": 0, "memory_peak_bytes": 17, "memory_reserved_bytes": bytes,
        })
    };
    let queued = |number: u64| {
        json!({
            "type": "queued", "at_ms": 0, "number": number, "argument": format!("{number}x"),
            "command": format!("f {number}"),
        })
    };
    let run = json!({
        "type": "run", "at_ms": 0, "v": 1, "started_unix_ms": 1_797_500_000_000_u64,
        "command": ["f"], "jobs": jobs, "memory_budget_bytes": 100, "directory": "/",
        "resumed": false, "reruns_failed": false,
    });
    let mut events = vec![run];
    events.extend((1..=4).map(queued));
    events.extend([
        started(0, 1, 60),
        started(0, 2, 30),
        ended(500, 2, 500, 30, "succeeded"),
        started(500, 4, 30),
        ended(1000, 1, 1000, 60, "succeeded"),
        started(1000, 3, 50),
        ended(1200, 4, 700, 30, "succeeded"),
        ended(3000, 3, 2000, 50, "succeeded"),
    ]);
    let lines: String = events.iter().map(|event| format!("{event}\n")).collect();
    let folder = tempfile::tempdir().unwrap();
    fs::create_dir_all(folder.path().join(".tripod/runs/1")).unwrap();
    fs::write(folder.path().join(".tripod/runs/1/events.jsonl"), lines).unwrap();
    folder
}

#[test]
fn a_command_waited_for_a_job_or_for_memory() {
    for (jobs, limit) in [(2, "jobs_ms"), (3, "memory_ms")] {
        let folder = folder_with_run(jobs);
        let third = record(folder.path(), &["3"]);
        assert_eq!((&third["v"], &third["type"]), (&1.into(), &"command".into()));
        assert_eq!(third["waited"][limit], 1000, "{third}");
        let order = |record: &Value| {
            ["start_rank", "passed_older", "passed_by_younger"].map(|name| record[name].clone())
        };
        assert_eq!(order(&third), [4, 0, 1]);
        assert_eq!(order(&record(folder.path(), &["4"])), [3, 1, 0]);
    }
}

#[test]
fn the_text_compares_the_command_with_its_estimate() {
    let folder = folder_with_run(3);
    let text = stdout(&why(folder.path(), &["3x", "--run", "1"]));
    let expected = "\
#3 succeeded: f 3
It was read at 0 ms of the run, started at 1.0 s as number 4, and ended at 3.0 s.
It waited 1.0 s for memory.
It was overtaken by 1 later command.
It took 2.0 s and 17 B.
Expected: 0.4 s and less than 20 B, from 7 such commands.
";
    assert_eq!(text, expected);
}

#[test]
fn a_run_is_explained_by_the_limit_that_applied_longest() {
    let folder = folder_with_run(3);
    let run = record(folder.path(), &[]);
    assert_eq!((&run["limited_by"], &run["limits"]["end_ms"]), (&"end".into(), &2000.into()));
    assert_eq!(run["limits"]["memory_ms"], 1000);
    assert_eq!((&run["last"]["number"], &run["last"]["alone_ms"]), (&3.into(), &1800.into()));
    insta::assert_snapshot!(stdout(&why(folder.path(), &[])));
}

#[test]
fn a_delay_that_the_user_has_asked_for_is_named() {
    for options in [&["--delay", "1s"][..], &["--retries", "2", "--retry-delay", "1s"]] {
        let dir = TestDir::new();
        dir.map(options).args(["-j4", "exit {}", ":::", "0", "1"]).output().unwrap();
        let text = stdout(&dir.tripod("why").output().unwrap());
        let option = options[options.len() - 2];
        assert!(text.contains(&format!("of that time, commands waited for {option} 1")), "{text}");
    }
}

#[test]
fn an_unknown_command_is_an_error() {
    let output = why(folder_with_run(3).path(), &["5"]);
    insta::assert_snapshot!(transcript(&output));
}

#[test]
fn an_active_run_is_explained() {
    let dir = TestDir::new();
    let fifo = dir.fifo();
    let program = "echo up > fifo; cat fifo > /dev/null; :";
    let run = dir.map(&["-qj1", program, ":::", "a", "b"]).spawn().unwrap();
    let (pipe_reader, _) = PipeReader::open(&fifo).lines(1);
    drop(pipe_reader);
    let state = |command| state(dir.path(), command);
    // The log is written a few milliseconds later.
    wait_until(|| state("a") == "running");
    assert_eq!(state("b"), "waiting");
    send("-TERM", run.id());
    wait(run);
    assert_eq!((state("a"), state("b")), ("interrupted".into(), "not_run".into()));
}

/// The state of a command; null until it is in the log.
fn state(folder: &Path, command: &str) -> Value {
    let output = why(folder, &[command, "--json"]);
    let record: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
    record["state"].clone()
}

#[test]
fn more_jobs_are_not_advised_if_each_command_had_one() {
    let dir = crate::harness::TestDir::new();
    let run = dir.tripod("map").args(["-j", "2", "sleep", ":::", "0.3", "0.3"]).output().unwrap();
    assert!(run.status.success());
    let text = stdout(&dir.tripod("why").output().unwrap());
    assert!(text.starts_with("The run took") && !text.contains("--jobs"), "{text}");
}

#[test]
fn the_advice_on_jobs_gives_the_processors_that_were_used() {
    let text = stdout(&why(folder_with_run(1).path(), &[]));
    assert!(text.contains("(--jobs 1), and together used 1.0 processors; a higher"), "{text}");
}

#[test]
fn a_task_that_was_not_run_names_the_failure_at_the_start_of_its_chain() {
    let dir = TestDir::new();
    let tasks = "[task]
        build = { command = 'false' }
        page = { command = 'true', after = 'build' }
        test = { command = 'true', after = 'page' }";
    fs::write(dir.path().join("tasks.toml"), tasks).unwrap();
    assert_eq!(dir.tripod("run").arg("test").output().unwrap().status.code(), Some(1));
    for task in ["page", "test"] {
        let text = stdout(&dir.tripod("why").arg(task).output().unwrap());
        assert!(text.contains("not run, because build failed; `--resume-failed`"), "{text}");
    }
}
