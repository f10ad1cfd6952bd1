//! Distinguishes real failures from commands that were ended by a signal to all processes of the
//! run.
//!
//! Slurm and systemd signal all processes, in any order, so a command can end before the run itself
//! gets the signal. If a signal has ended a command, its result is therefore held back for a
//! moment. So is a success that a signal may have caused. A command that catches the signal and
//! exits by itself looks like any other, whatever its exit code. Holding back all results would
//! slow a run down, so such a result is retracted from the log afterwards.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tripod_os::process::{SIGNAL_PATIENCE, is_stop_request, patience_for_success, supervisor};
use tripod_os::signal::SIGTERM;
use tripod_runner::command::CommandOutcome;

use super::attempts::EndedAttempt;
use crate::output::FinishedJob;

#[derive(Default)]
pub(super) struct SignalledResults {
    /// The attempts that a signal may have ended, each with the time at which its result counts.
    /// They are sorted by that time.
    held: VecDeque<(Instant, EndedAttempt)>,
    /// The results around the first signal that it may have caused. Before any signal, these are
    /// the latest such results.
    doubtful: VecDeque<LoggedResult>,
    first_signal: Option<Instant>,
}

struct LoggedResult {
    ended: Instant,
    entry: u64,
    is_success: bool,
}

impl SignalledResults {
    pub(super) fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// When the first held result is due. This includes a short extra wait, because a SIGTERM may
    /// still be on its way to the run.
    pub(super) fn next_due(&self) -> Option<Instant> {
        let (due, _) = self.held.front()?;
        Some(*due + patience_for_success(Duration::ZERO))
    }

    /// Holds back a result if a signal may have ended its command, and otherwise returns it. A
    /// command that `had_terminal` gets Ctrl-C alone, so the run has no signal to wait for.
    pub(super) fn hold_if_signalled(
        &mut self,
        ended: EndedAttempt,
        had_terminal: bool,
    ) -> Option<EndedAttempt> {
        let Ok(FinishedJob { outcome, wall_time, remote, .. }) = &ended.result else {
            return Some(ended);
        };
        let patience = if outcome.is_success() {
            patience_for_success(*wall_time)
        } else if is_stop_request(outcome.signal(), outcome.exit_code())
            && !(had_terminal && outcome.is_interrupt())
        {
            SIGNAL_PATIENCE
        } else {
            Duration::ZERO
        };
        // A signal to the processes of this machine does not reach commands on other machines.
        if patience.is_zero() || (outcome.is_success() && remote.is_some()) {
            return Some(ended);
        }
        let due = Instant::now() + patience;
        self.held.insert(self.held.partition_point(|(other, _)| *other <= due), (due, ended));
        None
    }

    /// Returns a held result that is due. Once the run `is_interrupted`, all held results are due,
    /// and count as killed. A success counts as killed only if SIGTERM was sent to all processes,
    /// and not just to this run.
    pub(super) fn release(&mut self, now: Instant, is_interrupted: bool) -> Option<EndedAttempt> {
        self.next_due().filter(|due| is_interrupted || *due <= now)?;
        let (_, mut ended) = self.held.pop_front()?;
        if is_interrupted
            && let Ok(finished) = &mut ended.result
            && (!finished.outcome.is_success() || supervisor::has_reached_both(SIGTERM))
        {
            finished.outcome = CommandOutcome::Killed;
        }
        Some(ended)
    }

    /// The log entries that a resumed run should repeat: the results around a signal that reached
    /// all processes. A success is repeated only after SIGTERM, since Ctrl-C spares the commands.
    pub(super) fn to_retract(&self, exit_signal: Option<i32>) -> impl Iterator<Item = u64> {
        let hit_all =
            self.first_signal.is_some() && exit_signal.is_some_and(supervisor::has_reached_both);
        let is_hit = move |it: &&LoggedResult| !it.is_success || exit_signal == Some(SIGTERM);
        self.doubtful.iter().filter(move |it| hit_all && is_hit(it)).map(|it| it.entry)
    }

    pub(super) fn note_signal(&mut self, now: Instant) {
        self.forget_old_results(now);
        self.first_signal.get_or_insert(now);
    }

    /// Records that the log has `finished` as the final result of `entry`. A brief success is not
    /// doubted: many of those end at any moment, and all would run twice.
    pub(super) fn note_result(&mut self, now: Instant, entry: u64, finished: &FinishedJob) {
        self.forget_old_results(now);
        let is_success = finished.outcome.is_success();
        let is_doubtful = matches!(finished.outcome, CommandOutcome::Exited(_))
            && (!is_success || (finished.remote.is_none() && finished.wall_time > SIGNAL_PATIENCE));
        if is_doubtful && self.first_signal.is_none_or(|first| now < first + SIGNAL_PATIENCE) {
            self.doubtful.push_back(LoggedResult { ended: now, entry, is_success });
        }
    }

    fn forget_old_results(&mut self, now: Instant) {
        if self.first_signal.is_none() {
            let old = self.doubtful.partition_point(|it| it.ended + SIGNAL_PATIENCE < now);
            self.doubtful.drain(..old);
        }
    }
}
