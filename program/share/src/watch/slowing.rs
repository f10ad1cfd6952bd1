//! The part of a turn that concerns the [jobs](crate::jobs) within the command.

use std::time::{Duration, Instant};

use tripod_machine::rules::LedgerView;
use tripod_machine::rules::jobs::Margin;
use tripod_machine::tuning;

use super::Watcher;
use super::turn::{TURN_EVERY_MIN, TURN_WHILE_SHORT};
use crate::started::StartedCommand;

/// How often the list of paused jobs is renewed for `tripod top`.
const SHOW_EVERY: Duration = Duration::from_millis(200);

/// While new programs appear, a change of this size may be one that has become a job.
const NEW_JOB_BYTES: u64 = 2 << 20;

/// The time in which new jobs can take a sixty-fourth of a budget, at 4 MiB in each millisecond.
pub(super) fn time_for_burst(budget_bytes: u64) -> Duration {
    Duration::from_millis(budget_bytes / 64 / (4 << 20)).max(TURN_WHILE_SHORT)
}

impl Watcher {
    /// Pauses and continues the jobs of a command that runs.
    pub(super) fn slow_jobs(&mut self, ledger: &LedgerView) {
        let entry = *self.entry();
        let margin = match self.may_run_again() {
            true => Margin::Thin { kills: self.build_kills },
            false => Margin::Safe,
        };
        let runs = |it: &&mut StartedCommand| !it.is_paused() && it.suspended.is_none();
        let Some(started) = self.started.as_mut().filter(runs) else {
            self.lookout.watch_ends(&[]);
            return;
        };
        if self.invocation.may_pause_jobs && !started.is_ending() && !started.is_interactive() {
            let viewer = self.member.viewer();
            let swap_bytes = if ledger.is_short() { viewer.memory().free_swap_bytes() } else { 0 };
            let is_budget_given = viewer.settings().budget_bytes.is_some();
            let room = started.account.room(ledger, &entry, is_budget_given, swap_bytes, margin);
            started.jobs.decide(room);
            started.account.job_lacks_bytes = started.jobs.lacking_bytes();
            let time = match started.jobs.is_starting() || started.jobs.is_ending_job() {
                true => time_for_burst(room.budget_bytes),
                false => time_for_burst(room.budget_bytes).max(TURN_EVERY_MIN),
            };
            let jobs = &started.jobs;
            let sees_ends = self.lookout.watch_ends(&jobs.awaited_heads());
            if jobs.is_build() || jobs.is_ending_job() || room.is_half_used && jobs.are_several() {
                let tolerance_bytes = if ledger.is_short() || jobs.is_ending_job() || !sees_ends {
                    0
                } else if jobs.expects_waiting_job() && jobs.is_starting() {
                    NEW_JOB_BYTES
                } else {
                    tuning::unwatched_bytes_max(
                        room.used_bytes,
                        jobs.room_bytes(),
                        room.budget_bytes,
                    )
                };
                self.lookout.watch_size(time, tolerance_bytes);
            }
            if !jobs.is_build() || jobs.expects_waiting_job() {
                self.lookout.watch_starts(time);
            }
            if jobs.has_loader_to_stop() {
                // A stop needs a safe moment, and the next attempt must come before the `read`.
                self.turn_due = Instant::now() + TURN_WHILE_SHORT / 4;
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
