//! Tells commands that have failed from those that a signal to the whole job has ended.
//!
//! Slurm and systemd signal every process of a job, in any order, so a command can end before the run hears of the
//! signal. The result of a command that a signal has ended is held back for a moment. A command that catches the signal
//! and exits with a code of its own looks like any failure, and holding back all of those would slow a run down; so
//! the log takes such a result back afterwards.

use std::collections::VecDeque;
use std::time::Instant;

use tripod_os::process::{SIGNAL_PATIENCE, is_stop_request, supervisor};
use tripod_runner::command::Outcome;

use super::{Ended, Run};

#[derive(Default)]
pub(super) struct Casualties {
    /// Commands that a signal has ended, and when that counts as their failure.
    held: VecDeque<(Instant, Ended)>,
    /// The failures around the first signal, or else the latest ones: when, and their numbers in the log.
    failures: VecDeque<(Instant, u64)>,
    signalled: Option<Instant>,
}

impl Casualties {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// When the first held result is due.
    pub(super) fn next_due(&self) -> Option<Instant> {
        self.held.front().map(|(due, _)| *due)
    }

    pub(super) fn note_signal(&mut self, now: Instant) {
        self.forget_old_failures(now);
        self.signalled.get_or_insert(now);
    }

    /// Records that the log has a failure as the final result of `entry`.
    pub(super) fn note_failure(&mut self, now: Instant, entry: u64) {
        self.forget_old_failures(now);
        if self.signalled.is_none_or(|signalled| now < signalled + SIGNAL_PATIENCE) {
            self.failures.push_back((now, entry));
        }
    }

    fn forget_old_failures(&mut self, now: Instant) {
        if self.signalled.is_none() {
            let old = self.failures.partition_point(|(ended, _)| *ended + SIGNAL_PATIENCE < now);
            self.failures.drain(..old);
        }
    }
}

impl Run {
    /// Takes the end of an attempt, at once unless a signal has caused it.
    pub(super) fn on_result(&mut self, ended: Ended) {
        // The run may be over before it looks for news again.
        self.runner.take_news().iter().for_each(|news| self.stderr.line(format!("tripod: {news}")));
        let is_suspect = |outcome: &Outcome| {
            // The run has no signal to wait for if the command had the terminal.
            let is_ctrl_c = self.terminal.is_some() && outcome.is_interrupt();
            is_stop_request(outcome.signal(), outcome.exit_code()) && !is_ctrl_c
        };
        match ended.result.as_ref().is_ok_and(|finished| is_suspect(&finished.outcome)) {
            true => self.casualties.held.push_back((Instant::now() + SIGNAL_PATIENCE, ended)),
            false => self.on_ended(ended),
        }
    }

    /// Takes the held results that are due; all of them as interrupted once the run has received a signal.
    pub(super) fn release_casualties(&mut self, now: Instant) {
        let is_interrupted = self.summary.interrupted;
        while self.casualties.next_due().is_some_and(|due| is_interrupted || due <= now)
            && let Some((_, mut ended)) = self.casualties.held.pop_front()
        {
            if is_interrupted && let Ok(finished) = &mut ended.result {
                finished.outcome = Outcome::Killed;
            }
            self.on_ended(ended);
        }
    }

    /// Lets a resumed run repeat the commands that failed when a signal reached more than this program.
    pub(super) fn retract_failures(&self) {
        if self.casualties.signalled.is_some()
            && self.exit_signal.is_some_and(supervisor::has_reached_both)
        {
            self.casualties.failures.iter().for_each(|(_, entry)| self.journal.retract(*entry));
        }
    }
}
