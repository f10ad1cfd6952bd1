//! Reading the logs of runs that were killed, resumed or written by another version.

use std::assert_matches;
use std::fs;

use super::*;

const RUN: &str = r#"{"type":"run","at_ms":0,"v":1,"started_unix_ms":1000,"command":["xz"],"jobs":2,"memory_budget_bytes":1024,"directory":"/","resumed":false,"reruns_failed":false}"#;

fn read(lines: &[&str]) -> Result<RunLog, LogError> {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("events.jsonl"), lines.join("\n")).unwrap();
    RunLog::read(folder.path(), Details::All)
}

fn started(at_ms: u64, number: u64) -> String {
    format!(
        r#"{{"type":"started","at_ms":{at_ms},"number":{number},"attempt":1,"memory_reserved_bytes":9,"predicted_ms":null,"why":null}}"#
    )
}

fn ended(at_ms: u64, number: u64, outcome: &str, is_final: bool) -> String {
    format!(
        r#"{{"type":"ended","at_ms":{at_ms},"number":{number},"attempt":1,"outcome":"{outcome}","exit_code":null,"signal":null,"is_final":{is_final},"wall_ms":5,"user_ms":1,"system_ms":1,"memory_peak_bytes":null,"memory_reserved_bytes":9}}"#
    )
}

/// Number, start, duration and end of each attempt.
fn spans(log: &RunLog) -> Vec<(u64, u64, u64, AttemptEnd)> {
    log.attempts.iter().map(|a| (a.number, a.start_ms, a.wall_ms, a.end)).collect()
}

#[test]
fn a_run_that_was_killed_ends_where_its_log_does() {
    let log = read(&[RUN, &started(10, 1), &started(30, 2), r#"{"type":"ended","at_ms":40,"nu"#]);
    let log = log.unwrap();
    assert_eq!(
        spans(&log),
        [(1, 10, 20, AttemptEnd::Unfinished), (2, 30, 0, AttemptEnd::Unfinished)]
    );
    assert_eq!(log.state(), RunStatus::Killed);
}

#[test]
fn the_pause_before_a_resumption_is_left_out() {
    let resumed = RUN.replace("\"at_ms\":0", "\"at_ms\":5000");
    let lines =
        [RUN, &started(10, 1), &resumed, &started(5010, 1), &ended(5015, 1, "succeeded", true)];
    let log = read(&lines).unwrap();
    assert_eq!(
        spans(&log),
        [(1, 10, 0, AttemptEnd::Unfinished), (1, 20, 5, AttemptEnd::Succeeded)]
    );
    let period = |start_ms, start_unix_ms| ActivePeriod { start_ms, start_unix_ms };
    assert_eq!(log.periods, [period(0, 1000), period(10, 6000)]);
    assert_eq!((log.end_ms, log.commands[&1].end_ms), (25, 25));
}

#[test]
fn an_attempt_that_is_not_the_last_tells_why() {
    let lines = [
        &started(0, 1),
        &ended(5, 1, "out_of_memory", false),
        &started(5, 1),
        &ended(10, 1, "failed", false),
        &started(10, 1),
        &ended(15, 1, "failed", true),
        // Could not be started at all.
        &ended(20, 2, "error", true),
    ];
    let log = read(&[&[RUN], &lines.map(String::as_str)[..]].concat()).unwrap();
    let ends: Vec<AttemptEnd> = log.attempts.iter().map(|attempt| attempt.end).collect();
    assert_eq!(
        ends,
        [AttemptEnd::StoppedForMemory, AttemptEnd::Retried, AttemptEnd::Failed, AttemptEnd::Failed]
    );
    assert_eq!(log.attempts[3].start_ms, 15);
}

#[test]
fn the_queue_is_counted_from_the_attempts() {
    let queued =
        |number| format!(r#"{{"type":"queued","at_ms":1,"number":{number},"command":""}}"#);
    let lines = [
        &queued(1),
        &queued(2),
        &queued(3),
        &started(2, 1),
        // Command 2 starts when command 1 has ended, but before that end is logged.
        &started(7, 2),
        &ended(8, 1, "failed", false),
        &started(9, 1),
        &ended(12, 2, "succeeded", true),
        &ended(14, 1, "succeeded", true),
    ];
    let log = read(&[&[RUN], &lines.map(String::as_str)[..]].concat()).unwrap();
    let queue: Vec<_> =
        log.timeline.queue().map(|(at, now)| (at, now.running, now.waiting)).collect();
    let expected = [(0, 0, 0), (1, 0, 3), (2, 1, 2), (7, 1, 2), (9, 2, 1), (12, 1, 1), (14, 0, 1)];
    assert_eq!(queue, expected);
}

#[test]
fn pauses_are_kept_within_their_attempts() {
    let pause = |at_ms, number, paused_for: Option<&str>| {
        let event = serde_json::json!({ "type": "memory_pause", "at_ms": at_ms, "number": number, "paused_for": paused_for });
        event.to_string()
    };
    let lines = [
        &started(0, 1),
        &started(0, 2),
        &pause(1, 1, Some("budget")),
        &pause(2, 1, None),
        &pause(3, 2, Some("budget")),
        &pause(4, 1, Some("budget")),
        // Killed after 5 ms, while it was paused.
        &ended(7, 1, "out_of_memory", false),
        &started(9, 1),
    ];
    let log = read(&[&[RUN], &lines.map(String::as_str)[..]].concat()).unwrap();
    let pauses = log.attempts.iter().map(|it| format!("{:?} {}", it.pauses_ms, it.is_paused));
    assert_eq!(Vec::from_iter(pauses), ["[1..2, 4..5] false", "[3..9] true", "[] false"]);
}

#[test]
fn events_and_bytes_that_are_not_known_do_no_harm() {
    let queued = r#"{"type":"queued","at_ms":1,"number":1,"argument_base64":"/w==","command_base64":"Y2F0IP8="}"#;
    let log = read(&[RUN, queued, r#"{"type":"paused","at_ms":2}"#, "\u{0}\u{0}"]).unwrap();
    assert_eq!(log.commands[&1].text, "cat \u{fffd}");
    assert_eq!(log.end_ms, 2);
}

#[test]
fn what_is_no_log_is_refused() {
    assert_matches!(read(&[""]), Err(LogError::NoLog { .. }));
    assert_matches!(read(&[&started(1, 1)]), Err(LogError::NoLog { .. }));
    let newer = RUN.replace("\"v\":1", "\"v\":3");
    assert_matches!(read(&[&newer]), Err(LogError::Version { version: 3, .. }));
}
