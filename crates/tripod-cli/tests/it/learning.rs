//! What a run learns is of use to the next one.

use std::fs;

use crate::harness::{TestDir, stderr};

/// The record of each command that started, from the latest run log.
fn started(dir: &TestDir) -> Vec<serde_json::Value> {
    let runs = fs::read_dir(dir.path().join(".tripod/runs")).unwrap();
    let latest = runs.map(|entry| entry.unwrap().path()).max().unwrap();
    let events = fs::read_to_string(latest.join("events.jsonl")).unwrap();
    let events = events.lines().map(|line| serde_json::from_str(line).unwrap());
    events.filter(|event: &serde_json::Value| event["type"] == "started").collect()
}

#[test]
fn the_next_run_knows_what_commands_take_and_starts_the_longest_first() {
    let dir = TestDir::new();
    for (name, kib) in [("a", 1), ("b", 900), ("c", 4)] {
        fs::write(dir.path().join(name), vec![b'x'; kib << 10]).unwrap();
    }
    // `b` outlasts the others, however long they take.
    let command = "touch {}.done; test {} != b || { until test -e a.done -a -e c.done; do sleep 0.01; done; sleep 0.5; }";
    let run = |options: &[&str]| {
        let words = [&["-j", "2"], options, &[command, ":::", "a", "b", "c"]].concat();
        let output = dir.map(&words).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        started(&dir)
    };
    let order = |started: &[serde_json::Value]| -> Vec<u64> {
        started.iter().map(|event| event["number"].as_u64().unwrap()).collect()
    };
    let first = run(&[]);
    assert!(first[0]["predicted_ms"].is_null(), "nothing is known yet: {first:?}");
    let second = run(&[]);
    assert!(second[0]["predicted_ms"].as_u64() >= Some(500), "{second:?}");
    assert_eq!(order(&second)[0], 2, "the longest: {second:?}");
    assert_eq!(order(&run(&["-k"])), [1, 2, 3]);
    let unlearned = run(&["--no-learn"]);
    assert!(unlearned[0]["predicted_ms"].is_null(), "{unlearned:?}");
}

#[test]
fn a_damaged_memory_is_said_once_and_set_aside() {
    let dir = TestDir::new();
    let learned = dir.home().join("tripod/learned");
    fs::create_dir_all(learned.parent().unwrap()).unwrap();
    fs::write(&learned, "what?").unwrap();
    let run = || dir.map(&["true", ":::", "1"]).output().unwrap();
    let output = run();
    let said = stderr(&output);
    assert!(output.status.success() && said.contains("learning starts again"), "{said}");
    assert_eq!(fs::read_to_string(learned.with_extension("damaged")).unwrap(), "what?");
    assert!(!stderr(&run()).contains("anew"));
}

#[test]
fn one_job_keeps_the_order_whatever_was_learned_and_whatever_runs_again() {
    let dir = TestDir::new();
    for (name, bytes) in [("a", 1 << 10), ("b", 1 << 20), ("c", 4 << 20)] {
        std::fs::write(dir.path().join(name), vec![0; bytes]).unwrap();
    }
    // The time grows with the size, and `a` fails at its first attempt.
    let script = "gzip < {} > /dev/null; printf {} >> order; [ {} != a ] || ! mkdir tried";
    for delay in ["0", "0.02", "0"] {
        let options = ["-j1", "--retries", "1", "--retry-delay", delay];
        let output = dir.run(&[&options[..], &[script, ":::", "a", "b", "c"]].concat(), b"");
        assert!(output.status.success());
        assert_eq!(std::fs::read_to_string(dir.path().join("order")).unwrap(), "aabc");
        std::fs::remove_file(dir.path().join("order")).unwrap();
        std::fs::remove_dir(dir.path().join("tried")).unwrap();
    }
}

#[test]
fn one_job_runs_tasks_in_the_order_of_their_file() {
    let dir = TestDir::new();
    let tasks = "[task.a]\ncommand = 'printf a >> order'\n\
        [task.b]\ncommand = 'printf b >> order; : > made'\nafter = 'a'\noutputs = ['made']\n\
        [task.c]\ncommand = 'printf c >> order'\n";
    std::fs::write(dir.path().join("tasks.toml"), tasks).unwrap();
    let output = dir.tripod("run").args(["-j1", "tasks.toml"]).output().unwrap();
    assert!(output.status.success());
    assert_eq!(std::fs::read_to_string(dir.path().join("order")).unwrap(), "abc");
}
