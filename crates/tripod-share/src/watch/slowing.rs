//! The part of a turn that concerns the [jobs](crate::jobs) within the command.

use std::time::{Duration, Instant};

use tripod_machine::rules::LedgerView;
use tripod_os::process::table;

use super::Watcher;
use super::turn::{TURN_EVERY_MIN, TURN_WHILE_SHORT};

/// How often the list of paused jobs is renewed for `tripod top`.
const SHOW_EVERY: Duration = Duration::from_millis(200);

/// The time in which new jobs can take a sixty-fourth of a budget, at 4 MiB in each millisecond.
pub(super) fn time_for_burst(budget_bytes: u64) -> Duration {
    Duration::from_millis(budget_bytes / 64 / (4 << 20)).max(TURN_WHILE_SHORT)
}

/// Notices new processes between two turns, since any command may start a build at any time. That costs far less than a turn.
#[derive(Debug, Default)]
pub(super) struct Lookout {
    /// The newest process ID before the last measurement.
    newest_id: Option<i32>,
    /// How often to look; `None` if the next turn comes soon enough.
    pub(super) every: Option<Duration>,
}

impl Lookout {
    /// Call this before the command is measured.
    pub(super) fn begin_turn(&mut self) {
        *self = Self { newest_id: table::newest_id(), every: None };
    }

    /// Whether a process may have been started since the last turn.
    pub(super) fn sees_news(&self) -> bool {
        self.every.is_some() && table::newest_id().is_none_or(|id| Some(id) != self.newest_id)
    }
}

impl Watcher {
    /// Pauses and continues the jobs of a command that runs.
    pub(super) fn slow_jobs(&mut self, ledger: &LedgerView) {
        let entry = *self.entry();
        let Some(started) = &mut self.started else { return };
        if started.is_paused() || started.suspended.is_some() {
            return;
        }
        if self.invocation.may_slow && !started.is_ending() && !started.is_interactive() {
            let viewer = self.member.viewer();
            let swap_bytes = if ledger.is_short() { viewer.memory().free_swap_bytes() } else { 0 };
            let is_budget_given = viewer.settings().budget_bytes.is_some();
            let room = started.account.room(ledger, &entry, is_budget_given, swap_bytes);
            started.jobs.decide(room);
            started.account.job_lacks_bytes = started.jobs.lacking_bytes();
            let time = match started.jobs.is_starting() || started.jobs.is_ending_job() {
                true => time_for_burst(room.budget_bytes),
                false => time_for_burst(room.budget_bytes).max(TURN_EVERY_MIN),
            };
            if started.jobs.is_build() || started.jobs.is_ending_job() {
                self.turn_due = self.turn_due.min(Instant::now() + time);
            } else {
                self.lookout.every = Some(time);
            }
            if time < TURN_EVERY_MIN {
                started.raise_own_priority();
            }
        } else {
            started.jobs.release();
        }
        started.hold_jobs();
        if started.jobs.summary.budget_bytes.is_some() && self.shown.elapsed() >= SHOW_EVERY {
            self.shown = Instant::now();
            self.member.show_paused_jobs(&started.jobs.paused_jobs());
        }
    }
}
