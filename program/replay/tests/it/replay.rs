//! The order on recorded logs. `tripod-bench adaptive` measures all targets; these tests cover the
//! most sensitive ones, and the content of logs.
//!
//! `cargo xtask verify real-logs` needs the files of [`REAL_LOGS`] in the folder that
//! `TRIPOD_TRACES` names. They are in Dror Feitelson's Parallel Workloads Archive,
//! <https://www.cs.huji.ac.il/labs/parallel/workload/>.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use flate2::read::GzDecoder;
use tripod_replay::{Forecasts, Log, SwfError};
use tripod_scheduler::Discipline;

const REAL_LOGS: [&str; 2] = ["KTH-SP2-1996-2.1-cln.swf.gz", "NASA-iPSC-1993-3.1-cln.swf.gz"];

fn real_log(name: &str) -> Log {
    let folder =
        std::env::var_os("TRIPOD_TRACES").expect("TRIPOD_TRACES names the folder of the logs");
    let file =
        File::open(Path::new(&folder).join(name)).unwrap_or_else(|error| panic!("{name}: {error}"));
    let mut text = String::new();
    GzDecoder::new(file).read_to_string(&mut text).unwrap();
    Log::parse_swf(&text).unwrap()
}

/// A log with two kinds of tasks, one a hundred times as long as the other. They arrive in bursts.
fn two_kinds(tasks: u64, burst: u64) -> Log {
    let line = |n: u64| {
        let (kind, ran) = if n.is_multiple_of(7) { (1, 700) } else { (2, 7) };
        format!("{n} {} 0 {ran} 1 -1 -1 1 -1 -1 1 1 1 {kind} -1 -1 -1 -1\n", n / burst * 2000)
    };
    Log::parse_swf(&(0..tasks).map(line).collect::<String>()).unwrap()
}

#[track_caller]
fn check_gain_and_waits(name: &str, log: &Log) {
    let orders = [
        (Discipline::Adaptive, Forecasts::Learned),
        (Discipline::Adaptive, Forecasts::Adversarial),
    ];
    let comparison = log.scaled(16, 0.9).compare(16, &orders);
    let [learned, adversarial] = &comparison.rows[..] else { panic!("two rows") };
    assert!(learned.gain.is_some_and(|gain| gain >= 0.73), "{name}: {learned:?}");
    assert!(learned.longest_wait_ratio <= 2.8 && learned.p99_ratio <= 2.4, "{name}: {learned:?}");
    assert!(adversarial.whole_ratio <= 1.10, "{name}: {adversarial:?}");
}

#[test]
#[ignore = "cargo xtask verify real-logs"]
fn on_real_logs_most_of_the_gain_is_kept_and_nobody_waits_for_ever() {
    for name in REAL_LOGS {
        check_gain_and_waits(name, &real_log(name));
    }
}

#[test]
fn on_a_generated_log_most_of_the_gain_is_kept_and_nobody_waits_for_ever() {
    check_gain_and_waits("two kinds", &two_kinds(6000, 200));
}

#[test]
fn the_same_log_gives_the_same_outcome() {
    let log = two_kinds(3000, 20).scaled(4, 0.95);
    let replay = || log.replay(4, Discipline::Adaptive, Forecasts::Learned);
    let outcome = replay();
    assert_eq!(outcome, replay());
    assert_eq!(log.time_decisions(4, Discipline::Adaptive).len(), 3000, "one for each task");
    let fifo = log.replay(4, Discipline::Fifo, Forecasts::Constant);
    assert!(outcome.mean_response() < fifo.mean_response().mul_f64(0.7), "learning pays here");
}

#[test]
fn a_shadow_learns_first_and_then_takes_over() {
    let log = two_kinds(6000, 20).scaled(4, 0.95);
    let fifo = log.replay(4, Discipline::Priority, Forecasts::Constant);
    let shadow = log.replay(4, Discipline::Shadow, Forecasts::Learned);
    assert_eq!(shadow.responses[..150], fifo.responses[..150], "it decides nothing yet");
    let late = shadow.second_half();
    let late_fifo = fifo.second_half();
    assert!(late.mean_response() < late_fifo.mean_response().mul_f64(0.8));
}

#[test]
fn a_line_that_cannot_be_read_is_named() {
    let good = "1 0 0 10 1 -1 -1 1 -1 -1 1 1 1 1 -1 -1 -1 -1";
    let error = |text: &str| Log::parse_swf(text).unwrap_err();
    assert_eq!(error("; nothing\n\n"), SwfError::Empty);
    assert_eq!(error(&format!("{good}\n1 2 3")), SwfError::Fields { line: 2, found: 3 });
    let text = good.replacen("10", "ten", 1);
    assert_eq!(error(&text), SwfError::Number { line: 1, field: 4, text: "ten".to_owned() });
    for odd in ["NaN", "1e999"] {
        let text = odd.to_owned();
        let number = SwfError::Number { line: 1, field: 4, text };
        assert_eq!(error(&good.replacen("10", odd, 1)), number);
    }
    assert_eq!(error(&good.replacen("10", "-5", 1)), SwfError::Empty, "a job that did not run");
}
