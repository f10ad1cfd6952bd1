//! The memory account of a warm command, which is a process that runs one task after the other. The account is reset for
//! each task.

use std::time::Instant;

use tripod_machine::estimates::{Estimate, Prior};
use tripod_machine::rules::accounts::{Request, Stage};
use tripod_machine::rules::{Entry, State};
use tripod_scheduler::Priority;

use super::command::Phase;
use super::commands::Commands;
use super::{MemoryMonitor, Usage};
use crate::RESERVATION_BYTES_MIN;

impl MemoryMonitor {
    /// Begins a task of a warm command with this estimate; false if there is no room, if any command is paused, or if
    /// this command is ending.
    pub(crate) fn assign(&self, entry: Entry, estimate: Estimate) -> bool {
        let now = Instant::now();
        let mut shared = self.lock();
        let commands = &mut shared.commands;
        let Some(command) = commands.numbered(entry.number) else { return false };
        let is_well =
            matches!(command.phase(), Phase::Running(_)) && command.entry.state == State::Running;
        command.tree.expect_growth(now);
        let others_bytes =
            commands.reserved_bytes() - commands.accounts[entry.number].reserved_bytes();
        let fits =
            others_bytes + estimate.expected_bytes <= commands.surroundings.limits.budget_bytes;
        if !is_well || !fits || commands.has_paused() {
            return false;
        }
        commands.renew(entry, Stage::Running, estimate, now);
        if let Some(wait) = commands.next_sample(now) {
            self.schedule_sample_by(&mut shared, now + wait);
        }
        true
    }

    /// Ends the task of a warm command. The command then reserves only the memory that it uses, and is the first to be
    /// killed if another command needs room.
    pub(crate) fn rest(&self, entry: Entry, was_instant: bool) -> Usage {
        let now = Instant::now();
        let commands = &mut self.lock().commands;
        let Some(tree) = commands.numbered(entry.number).map(|it| &mut it.tree) else {
            return Usage::default();
        };
        let peak_bytes = if was_instant { tree.used_bytes() } else { tree.take_peak_bytes(now) };
        let usage = Usage { used_bytes: tree.used_bytes(), peak_bytes };
        let kept_bytes = tree.used_bytes() + RESERVATION_BYTES_MIN;
        commands.renew(
            Entry { priority: Priority::Low, may_rerun: true, ..entry },
            Stage::Resting,
            Estimate::exactly(kept_bytes),
            now,
        );
        usage
    }
}

impl Commands {
    fn renew(&mut self, entry: Entry, stage: Stage, estimate: Estimate, now: Instant) {
        let Entry { number, priority, may_pause, .. } = entry;
        let Some(command) = self.all.iter_mut().find(|it| it.entry.number == number) else {
            return;
        };
        command.renew(entry, now);
        let account = &mut self.accounts[number];
        if account.stage != Stage::Ending {
            let is_exact = estimate.claim_bytes == estimate.expected_bytes;
            account.estimate = estimate;
            account.request = Request {
                prior: if is_exact {
                    Prior::Given(estimate.expected_bytes)
                } else {
                    Prior::Similar(estimate)
                },
                priority,
                may_pause,
                ..account.request
            };
            account.start(command.entry.started);
            account.stage = stage;
            account.observe(command.observation(now));
            account.grant();
        }
    }
}
