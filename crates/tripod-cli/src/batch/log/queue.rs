//! Counts the running and waiting commands over time, and their reservations.
//!
//! The numbers come from the attempts, because a run of a second has too few samples.

use std::collections::BTreeMap;

use super::reader::{AttemptEnd, LoggedAttempt, LoggedCommand};

/// The number of running commands, and of those that are ready to run.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct QueueLength {
    pub(crate) running: i64,
    pub(crate) waiting: i64,
    pub(crate) reserved_bytes: i64,
}

/// All changes with their times in milliseconds, from 0 on.
pub(crate) fn over_time(
    commands: &BTreeMap<u64, LoggedCommand>,
    attempts: &[LoggedAttempt],
) -> Vec<(u64, QueueLength)> {
    let mut changes = BTreeMap::from([(0, QueueLength::default())]);
    let mut change = |at_ms, running, waiting, reserved_bytes| {
        let change = changes.entry(at_ms).or_default();
        change.running += running;
        change.waiting += waiting;
        change.reserved_bytes += reserved_bytes;
    };
    // Services hold memory, but are not among the jobs.
    for command in commands.values().filter(|command| !command.flags.service) {
        let Some(ready_ms) = command.ready_ms else { continue };
        change(ready_ms, 0, 1, 0);
        // The command waits again after each attempt except the last.
        if let Some(AttemptEnd::Succeeded | AttemptEnd::Failed) = command.end {
            change(command.end_ms, 0, -1, 0);
        }
    }
    for attempt in attempts {
        let reserved_bytes = attempt.memory_reserved_bytes.cast_signed();
        let is_service = commands.get(&attempt.number).is_some_and(|it| it.flags.service);
        let jobs = i64::from(!is_service);
        change(attempt.start_ms, jobs, -jobs, reserved_bytes);
        change(attempt.start_ms + attempt.wall_ms, -jobs, jobs, -reserved_bytes);
    }
    let mut now = QueueLength::default();
    let sum = |(at_ms, change): (u64, QueueLength)| {
        now.running += change.running;
        now.waiting += change.waiting;
        now.reserved_bytes += change.reserved_bytes;
        (at_ms, now)
    };
    changes.into_iter().map(sum).collect()
}
