//! Tests `tripod replay` with small logs whose result is known.

use std::fs;
use std::process::{Command, Output};

use crate::harness::{TestDir, stderr, stdout};

/// Replays a log in which every seventh task takes `long_s` and the others 7 s. With `kinds`, the
/// long tasks have their own kind.
fn replay(long_s: u32, kinds: bool, options: &[&str]) -> Output {
    let dir = TestDir::new();
    let line = |n: u32| {
        let is_long = n.is_multiple_of(7);
        let ran = if is_long { long_s } else { 7 };
        let kind = u32::from(is_long && kinds);
        format!("{n} {} 0 {ran} 1 -1 -1 1 -1 -1 1 1 1 {kind} -1 -1 -1 -1\n", n / 20 * 2000)
    };
    let log = dir.path().join("log.swf");
    fs::write(&log, (0..3000).map(line).collect::<String>()).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_tripod"));
    command.arg("replay").arg(log).args(options).output().unwrap()
}

#[test]
fn the_adaptive_policy_is_compared_with_first_come_first_served() {
    let output = replay(700, true, &["--json", "--load", "0.9", "--workers", "4"]);
    let record: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!((&record["tasks"], &record["workers"]), (&3000.into(), &4.into()));
    let orders = record["orders"].as_array().unwrap();
    let gain = |name: &str| {
        orders.iter().find(|order| order["order"] == name).unwrap()["gain"].as_f64().unwrap()
    };
    assert_eq!(gain("arrival"), 0.0);
    assert!(gain("adaptive") > 0.5, "{record}");
}

#[test]
fn a_log_without_possible_gain_is_reported() {
    for (long_s, kinds, load) in [(7, true, "0.9"), (700, true, "0.05"), (700, false, "0.9")] {
        let output = replay(long_s, kinds, &["--load", load]);
        let text = stdout(&output);
        assert!(text.contains("nothing to gain"), "{long_s} {kinds} {load}: {text}");
    }
}

#[test]
fn a_run_of_map_can_be_replayed() {
    let dir = TestDir::new();
    let output = dir.run(&["-j", "2", "sleep 0.0{}"], b"5\n1\n1\n1\n");
    assert!(output.status.success(), "{}", stderr(&output));
    let mut command = Command::new(env!("CARGO_BIN_EXE_tripod"));
    command.args(["replay", "--workers", "1", ".tripod/runs/1"]).current_dir(dir.path());
    let text = stdout(&command.output().unwrap());
    assert!(text.starts_with("4 tasks on 1 workers\n"), "{text}");
}

#[test]
fn an_invalid_log_is_refused_with_the_line() {
    let output = replay(7, true, &["--load", "0"]);
    assert_eq!(output.status.code(), Some(2), "{}", stderr(&output));
    let dir = TestDir::new();
    fs::write(dir.path().join("x"), "hello\n").unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_tripod"));
    let output = command.args(["replay", "x"]).current_dir(dir.path()).output().unwrap();
    let said = stderr(&output);
    assert!(said.contains("cannot replay x: field 1 of line 1 is `hello`"), "{said}");
    assert_eq!(output.status.code(), Some(1));
}
