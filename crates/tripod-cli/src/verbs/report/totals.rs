//! The totals of a run, as described in `docs/formats/runs.md`.

use serde::Serialize;

use tripod_batch::log::{AttemptEnd, RunLog, RunStatus};
use tripod_batch::output::Summary;

/// The totals of a run. The counts of commands come from the run's summary. If the run has no
/// summary, they are counted from its events.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct RunTotals {
    state: RunStatus,
    /// The number of commands that have succeeded or failed.
    commands: u64,
    succeeded: u64,
    pub(super) failed: u64,
    /// Commands that were started and have no final result. If the run has a summary, they are
    /// among the `failed` ones.
    unfinished: u64,
    not_run: u64,
    /// Tasks that did not have to run.
    skipped: u64,
    attempts: u64,
    retries: u64,
    memory_stops: u64,
    memory_pauses: u64,
    paused_ms: u64,
    memory_waits: Option<u64>,
    wall_ms: u64,
    processor_ms: u64,
    jobs: u64,
    memory_budget_bytes: u64,
    memory_peak_bytes: u64,
    exit_code: Option<u8>,
}

impl RunTotals {
    pub(super) fn of(log: &RunLog) -> Self {
        let commands = |end| log.commands.values().filter(|c| c.end == end).count() as u64;
        let attempts = |end| log.attempts.iter().filter(|a| a.end == end).count() as u64;
        let succeeded = commands(Some(AttemptEnd::Succeeded));
        let failed = commands(Some(AttemptEnd::Failed));
        let stopped = commands(Some(AttemptEnd::Unfinished));
        let skipped = log.commands.values().filter(|command| command.skip.is_some()).count() as u64;
        let not_run = commands(None) - skipped;
        let memory_sampled = log.memory.iter().map(|(_, sample)| sample.memory_used_bytes).max();
        let memory_summed_up = log.summary.as_ref().map(|summary| summary.memory_peak_bytes);
        let counted = Self {
            state: log.state(),
            commands: succeeded + failed,
            succeeded,
            failed,
            unfinished: log.commands.len() as u64 - succeeded - failed - not_run - skipped,
            not_run,
            skipped,
            attempts: log.attempts.len() as u64,
            retries: attempts(AttemptEnd::Retried),
            memory_stops: attempts(AttemptEnd::StoppedForMemory),
            memory_pauses: log.timeline.pauses.values().map(|(count, _)| count).sum(),
            paused_ms: log.timeline.pauses.values().map(|(_, ms)| ms).sum(),
            memory_waits: log.summary.as_ref().map(|summary| summary.memory_waits),
            wall_ms: log.end_ms,
            processor_ms: log.attempts.iter().map(|attempt| attempt.processor_ms).sum(),
            jobs: log.jobs,
            memory_budget_bytes: log.memory_budget_bytes,
            memory_peak_bytes: memory_sampled.max(memory_summed_up).unwrap_or(0),
            exit_code: log.summary.as_ref().map(|summary| summary.exit_code),
        };
        match log.summary {
            Some(Summary { commands, succeeded, failed, not_run, skipped, .. }) => Self {
                commands,
                succeeded,
                failed,
                unfinished: stopped.min(failed),
                not_run,
                skipped,
                ..counted
            },
            None => counted,
        }
    }
}
