//! Distinguishes real failures from commands that were ended by a signal to all processes of the run.
//!
//! Slurm and systemd signal all processes, in any order, so a command can end before the run hears of the
//! signal. The result of a command that a signal has ended is held back for a moment. A command that catches the signal
//! and exits with a code of its own looks like any failure, and holding back all of those would slow a run down; so
//! the log takes such a result back afterwards.

use std::collections::VecDeque;
use std::time::Instant;

use tripod_os::process::{SIGNAL_PATIENCE, is_stop_request, supervisor};
use tripod_runner::command::Outcome;

use super::attempts::EndedAttempt;

#[derive(Default)]
pub(super) struct SignalledResults {
    /// Attempts that a signal has ended, each with the time from which it counts as an ordinary failure.
    held: VecDeque<(Instant, EndedAttempt)>,
    /// The time and the log entry of each failure around the first signal. Before any signal, these are the latest
    /// failures.
    failures: VecDeque<(Instant, u64)>,
    first_signal: Option<Instant>,
}

impl SignalledResults {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// When the first held result is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.held.front().map(|(due, _)| *due)
    }

    /// Holds back a result if a signal has ended its command, and otherwise returns it. A command that `had_terminal`
    /// gets Ctrl-C alone, so the run has no signal to wait for.
    pub(super) fn hold_if_signalled(
        &mut self,
        ended: EndedAttempt,
        had_terminal: bool,
    ) -> Option<EndedAttempt> {
        let is_suspect = ended.result.as_ref().is_ok_and(|finished| {
            let outcome = &finished.outcome;
            is_stop_request(outcome.signal(), outcome.exit_code())
                && !(had_terminal && outcome.is_interrupt())
        });
        if !is_suspect {
            return Some(ended);
        }
        self.held.push_back((Instant::now() + SIGNAL_PATIENCE, ended));
        None
    }

    /// Returns a held result that is due. Once the run `is_interrupted`, all are due, and count as killed.
    pub(super) fn release(&mut self, now: Instant, is_interrupted: bool) -> Option<EndedAttempt> {
        let (_, mut ended) = self.held.pop_front_if(|(due, _)| is_interrupted || *due <= now)?;
        if is_interrupted && let Ok(finished) = &mut ended.result {
            finished.outcome = Outcome::Killed;
        }
        Some(ended)
    }

    /// The log entries that a resumed run should repeat: the failures around a signal that reached all processes.
    pub(super) fn to_retract(&self, exit_signal: Option<i32>) -> impl Iterator<Item = u64> {
        let hit_all =
            self.first_signal.is_some() && exit_signal.is_some_and(supervisor::has_reached_both);
        self.failures.iter().filter(move |_| hit_all).map(|(_, entry)| *entry)
    }

    pub(super) fn note_signal(&mut self, now: Instant) {
        self.forget_old_failures(now);
        self.first_signal.get_or_insert(now);
    }

    /// Records that the log has a failure as the final result of `entry`.
    pub(super) fn note_failure(&mut self, now: Instant, entry: u64) {
        self.forget_old_failures(now);
        if self.first_signal.is_none_or(|first| now < first + SIGNAL_PATIENCE) {
            self.failures.push_back((now, entry));
        }
    }

    fn forget_old_failures(&mut self, now: Instant) {
        if self.first_signal.is_none() {
            let old = self.failures.partition_point(|(ended, _)| *ended + SIGNAL_PATIENCE < now);
            self.failures.drain(..old);
        }
    }
}
