//! Counts the commands that run, are paused or wait, for each moment of a run.

use tripod_batch::log::RunLog;

/// Numbers of commands. A paused command does not count as running, although it keeps its job slot.
#[derive(Debug, Clone, Copy)]
pub(super) struct CommandCounts {
    pub(super) running: u64,
    pub(super) paused: u64,
    pub(super) waiting: u64,
}

/// The activity at time 0 and after each change, with the times in milliseconds. Services are left
/// out.
pub(super) fn over_time(log: &RunLog) -> Vec<(u64, CommandCounts)> {
    let jobs = log.attempts.iter().filter(|attempt| !log.commands[&attempt.number].flags.service);
    let pauses = jobs.flat_map(|attempt| &attempt.pauses_ms);
    let (mut starts_ms, mut ends_ms): (Vec<u64>, Vec<u64>) =
        pauses.map(|pause| (pause.start, pause.end)).unzip();
    starts_ms.sort_unstable();
    ends_ms.sort_unstable();
    let queue = Vec::from_iter(log.timeline.queue());
    let mut changes_ms = Vec::from_iter(
        queue.iter().map(|(at_ms, _)| at_ms).chain(&starts_ms).chain(&ends_ms).copied(),
    );
    changes_ms.sort_unstable();
    changes_ms.dedup();
    let at = |now_ms| {
        let count_past = |times_ms: &[u64]| times_ms.partition_point(|ms| *ms <= now_ms) as u64;
        let paused = count_past(&starts_ms) - count_past(&ends_ms);
        // The queue has an entry for time 0.
        let (_, queue) = queue[queue.partition_point(|(at_ms, _)| *at_ms <= now_ms) - 1];
        let running = queue.running.cast_unsigned().saturating_sub(paused);
        (now_ms, CommandCounts { running, paused, waiting: queue.waiting.cast_unsigned() })
    };
    changes_ms.into_iter().map(at).collect()
}
