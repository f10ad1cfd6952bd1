//! Applies [the rule](super::bankers_algorithm) to the one command of `tripod share`, as
//! [`accounts`](super::accounts) does for the commands of a run.
//!
//! Two things differ from a run. A user is waiting for this command, so it may grow [a
//! little](LedgerView::allowance_bytes) without room. And without `--rerun` it cannot run again, so
//! the rule kills it only if it is about to take the last memory of the machine.

use std::ops::RangeInclusive;

use tripod_os::capacity;

use super::bankers_algorithm::{self, Bound, CommandFacts, MemorySituation, Pool, Scope, Verdict};
use super::jobs::{JobRoom, Margin};
use super::{Entry, EntryState, LedgerView, MACHINE};
use crate::estimates::{EndOutlook, Observation, UsageHistory};
use crate::tuning;

#[cfg(test)]
mod tests;

/// The state that the rule keeps for the command between decisions.
#[derive(Debug, Default)]
pub struct SingleCommand {
    /// The memory that the queue set aside for the command at its start.
    reserved_bytes: u64,
    /// The command's size when it was last killed; 0 in its first run.
    killed_bytes: u64,
    history: UsageHistory,
    /// The command's size when it last had room and did not grow, or less if it has shrunk since.
    settled_bytes: u64,
    /// How much more the command's oldest job has needed in its last run.
    pub job_lacks_bytes: u64,
}

impl SingleCommand {
    pub fn new(admitted: &Entry, killed_bytes: u64) -> Self {
        Self { reserved_bytes: admitted.share_bytes(), killed_bytes, ..Self::default() }
    }

    pub fn observe(&mut self, observation: Observation) {
        self.history.observe(observation);
        self.settled_bytes = self.settled_bytes.min(observation.used_bytes);
    }

    /// Whether the command may be killed in order to run again later. It must first grow well
    /// beyond its size at the last kill, so the number of kills is finite.
    pub fn may_be_killed(&self) -> bool {
        self.history.last.used_bytes > tuning::RERUN_FACTOR * self.killed_bytes
    }

    /// Whether the command has hardly worked for a while.
    pub fn is_idle(&self) -> bool {
        self.history.is_idle()
    }

    /// Decides whether the command of `own` continues, is paused or is killed.
    pub fn decide(&mut self, ledger: &LedgerView, own: &Entry) -> Verdict {
        if own.is_nested {
            return Verdict::Run { room_bytes: u64::MAX };
        }
        let allowance_bytes = ledger.allowance_bytes(own);
        let allowed_bytes = (self.settled_bytes + allowance_bytes).saturating_sub(own.used_bytes);
        let command = CommandFacts {
            scope: Scope::Run,
            is_growing: self.history.is_growing() && allowed_bytes == 0,
            activity: EndOutlook::Working,
            may_pause: own.may_pause,
            may_be_killed: own.may_rerun
                && self.may_be_killed()
                && own.used_bytes > allowance_bytes,
            ..ledger.as_rival(own)
        };
        let verdict = if command.is_growing
            && own.may_pause
            && (ledger.others_block(own, self.job_lacks_bytes) || ledger.is_squeezed(own))
        {
            Verdict::Pause(Bound::Machine)
        } else {
            ledger.verdict(own, command, &self.pools(ledger, own))
        };
        if !matches!(verdict, Verdict::Pause(_)) {
            self.history.grant();
        }
        let Verdict::Run { room_bytes } = verdict else { return verdict };
        if room_bytes > 0 && self.history.has_settled() {
            self.settled_bytes = own.used_bytes;
        }
        Verdict::Run { room_bytes: room_bytes.max(allowed_bytes) }
    }

    /// The memory that other commands and programs leave to the command of `own`. The oldest
    /// command may exceed a default budget, so a lone build keeps to the budget only if
    /// `is_budget_given`.
    pub fn room(
        &self,
        ledger: &LedgerView,
        own: &Entry,
        is_budget_given: bool,
        free_swap_bytes: u64,
        margin: Margin,
    ) -> JobRoom {
        let others = |group| ledger.holders_in(group).filter(|it| it.id() != own.id());
        let taken_bytes = |other: &Entry| match other.state {
            _ if !ledger.is_ending(other) => other.used_bytes,
            _ if other.seniority() < own.seniority() => ledger.as_rival(other).estimate.claim_bytes,
            EntryState::Paused => other.used_bytes,
            _ => other.held_bytes(),
        };
        let of_budgets = own.pools().filter_map(|pool| {
            let taken: u64 =
                others(pool.group).filter(|it| ledger.is_ending(it)).map(taken_bytes).sum();
            (is_budget_given || taken > 0)
                .then(|| pool.budget_bytes.saturating_sub(taken).max(self.reserved_bytes))
        });
        let taken: u64 = others(ledger.readings.group).map(taken_bytes).sum();
        let of_machine = |kept_bytes| ledger.capacity_bytes().saturating_sub(kept_bytes + taken);
        let budget_bytes = of_budgets.fold(of_machine(ledger.least_available_bytes()), u64::min);
        let left_bytes = ledger.readings.available_bytes.saturating_add(free_swap_bytes);
        JobRoom {
            // The sums of the rule must not overflow if the machine cannot be measured.
            budget_bytes: budget_bytes.clamp(ledger.allowance_bytes(own), u64::MAX >> 16),
            margin,
            reserve_bytes: budget_bytes.saturating_sub(of_machine(ledger.machine_reserve_bytes())),
            processors: capacity::processors().get(),
            used_bytes: own.used_bytes,
            spare_bytes: left_bytes.saturating_sub(ledger.least_available_bytes()),
            is_half_used: left_bytes < ledger.used_bytes(ledger.readings.group),
            is_kill_near: left_bytes < ledger.machine_reserve_bytes()
                && own.used_bytes > least_use_for_kill_bytes(own),
        }
    }

    fn pools(&self, ledger: &LedgerView, own: &Entry) -> Vec<Pool> {
        let mut pools = ledger.shared_pools(own.member, None);
        for pool in &mut pools {
            pool.limit_bytes = pool.budget_bytes;
        }
        // No budget limits a command that stays within its reservation and cannot be rerun. Only a
        // shortage on the machine does.
        if own.used_bytes <= self.reserved_bytes && !own.may_rerun {
            pools.clear();
        }
        pools.extend(ledger.machine_pool(own));
        pools
    }
}

impl LedgerView {
    /// How much memory the command of `own` may start with or grow by, regardless of how much other
    /// commands hold.
    pub fn allowance_bytes(&self, own: &Entry) -> u64 {
        if self.is_short() {
            return tuning::NEGLIGIBLE_BYTES;
        }
        let is_ahead = |other: &&Entry| !own.is_holder() || other.seniority() < own.seniority();
        let ahead = self.holders_in(MACHINE).filter(is_ahead).filter(|other| self.is_ending(other));
        // A run counts once, since its rule holds all its commands together.
        let callers = std::collections::BTreeSet::from_iter(ahead.map(|other| other.member));
        tuning::allowance_bytes(own.budget_bytes, callers.len() as u64)
    }

    /// Whether commands have begun to use the memory that should stay available to other programs.
    pub fn is_short(&self) -> bool {
        self.readings.available_bytes < self.machine_reserve_bytes()
    }

    /// Whether the command of `own` has to be killed, so that the machine does not run out of
    /// memory. Swap counts as memory: a command that needs it is slow, but may well finish.
    pub fn is_runaway(&self, own: &Entry, free_swap_bytes: u64) -> bool {
        let group = self.readings.group;
        let left_bytes = self.readings.available_bytes.saturating_add(free_swap_bytes);
        // If another command can be killed and rerun, that kill comes first, because it loses no
        // result.
        let makes_way = |it: &Entry| {
            it.state == EntryState::Evicted
                || (it.may_rerun
                    && it.state == EntryState::Paused
                    && !self.is_idle(it)
                    && it.used_bytes > self.machine_reserve_bytes())
        };
        let has_outgrown = |it: &&Entry| {
            it.is_growing && it.used_bytes > it.share_bytes().max(tuning::NEGLIGIBLE_BYTES)
        };
        // Among commands that each fit, the one that has refused a pause pays for that refusal.
        let kill_rank =
            |it: &&Entry| (it.used_bytes > it.budget_bytes, self.refuses_pause(it), it.used_bytes);
        let largest = self.holders_in(group).filter(has_outgrown).max_by_key(kill_rank);
        left_bytes < self.least_available_bytes()
            && self.used_bytes(group) > least_use_for_kill_bytes(own)
            && !self.holders_in(group).any(makes_way)
            && largest.is_some_and(|it| it.id() == own.id())
    }

    fn verdict(&self, own: &Entry, command: CommandFacts, pools: &[Pool]) -> Verdict {
        let pipeline = self.pipeline(own);
        let is_short = self.is_short();
        let rival = |other: &Entry| {
            let mut rival = self.as_rival(other);
            if self.pipeline(other) == pipeline {
                // The commands of a pipeline cannot end without each other.
                rival.activity = EndOutlook::Lasting;
            } else if is_short && rival.activity == EndOutlook::Lasting && !self.is_idle(other) {
                // Memory is short, so wait even for a command that may never end. A long wait is
                // better than the kill that would follow otherwise.
                rival.activity = EndOutlook::Working;
            }
            rival
        };
        let mut others = Vec::from_iter(self.holders_in(MACHINE).filter(|it| it.id() != own.id()));
        others.sort_by_key(|other| other.seniority());
        let mut position = others.partition_point(|other| other.seniority() < own.seniority());
        let mut running = Vec::from_iter(others.iter().copied().map(rival));
        running.insert(position, command);
        others.insert(position, own);
        if let Some(places) = self.overtaking(own, &others, &running) {
            running[places.clone()].rotate_right(1);
            others[places].rotate_right(1);
            position = others.iter().take_while(|it| it.id() != own.id()).count();
        }
        let situation = MemorySituation {
            pools,
            running: &running,
            waiting: &[],
            jobs: 1,
            processors: bankers_algorithm::Processors::IGNORED,
            is_stalled: false,
        };
        bankers_algorithm::decide(&situation).running[position]
    }

    /// The positions from an older command to the largest command, if the largest has to go first
    /// so that neither is killed.
    ///
    /// Callers need not agree on this. No command waits for a paused overtaker, so two never wait
    /// for each other.
    fn overtaking(
        &self,
        own: &Entry,
        entries: &[&Entry],
        running: &[CommandFacts],
    ) -> Option<RangeInclusive<usize>> {
        let machine = [self.machine_pool(own)?];
        let mut working = (0..running.len()).filter(|at| {
            running[*at].activity == EndOutlook::Working && running[*at].scope <= Scope::Group
        });
        let largest = working.clone().max_by_key(|at| running[*at].used_bytes)?;
        let entry = entries[largest];
        let may_lead = !entry.has_cap
            && !entry.may_rerun
            && (entry.id() == own.id() || entry.state == EntryState::Running);
        let passed = working.find(|at| {
            bankers_algorithm::order::should_pass(
                &running[largest],
                &running[*at],
                &machine,
                running,
            )
        })?;
        (may_lead && passed < largest).then_some(passed..=largest)
    }

    /// Whether the machine lacks `bytes` that it will have once other running commands have ended.
    fn others_block(&self, own: &Entry, bytes: u64) -> bool {
        let others = self.holders_in(self.readings.group).filter(|it| {
            it.state == EntryState::Running && self.pipeline(it) != self.pipeline(own)
        });
        let lacking_bytes = bytes.saturating_sub(self.readings.available_bytes);
        lacking_bytes > 0 && lacking_bytes <= others.map(|it| it.used_bytes).sum()
    }

    /// Whether memory is short only because of a command that refuses its pause, and will end. A
    /// command within the budget then waits for that end, since it would be killed otherwise.
    fn is_squeezed(&self, own: &Entry) -> bool {
        let squeezes = |it: &Entry| {
            self.refuses_pause(it) && self.is_ending(it) && self.pipeline(it) != self.pipeline(own)
        };
        self.is_short()
            && own.used_bytes <= own.budget_bytes
            && self.holders_in(self.readings.group).any(squeezes)
    }

    /// Whether a command of some size cannot be paused, and keeps to no budget of its own.
    fn refuses_pause(&self, entry: &Entry) -> bool {
        !entry.may_pause && !entry.has_cap && entry.used_bytes > self.machine_reserve_bytes()
    }

    fn machine_pool(&self, own: &Entry) -> Option<Pool> {
        (self.readings.available_bytes < u64::MAX).then(|| Pool {
            bound: Bound::Machine,
            scope: Scope::Group,
            budget_bytes: self.capacity_bytes().saturating_sub(self.machine_reserve_bytes()),
            limit_bytes: self
                .capacity_bytes()
                .saturating_sub(self.least_available_bytes())
                .max(least_use_for_kill_bytes(own)),
        })
    }

    /// The memory that other programs leave to the commands.
    fn capacity_bytes(&self) -> u64 {
        self.readings.available_bytes.saturating_add(self.used_bytes(self.readings.group))
    }

    fn machine_reserve_bytes(&self) -> u64 {
        tuning::machine_reserve_bytes(capacity::default_budget_of(self.capacity_bytes()))
    }

    /// With less available memory than this, a command is killed. A container has no desktop to
    /// protect.
    fn least_available_bytes(&self) -> u64 {
        if self.readings.available_bytes < self.readings.machine_available_bytes {
            tuning::exhausted_bytes(self.machine_reserve_bytes())
        } else {
            tuning::runaway_bytes(self.machine_reserve_bytes())
        }
    }
}

/// The least total use of all commands that justifies a kill. If they use less, other programs have
/// caused the shortage, and a kill would not end it.
fn least_use_for_kill_bytes(own: &Entry) -> u64 {
    tuning::machine_reserve_bytes(own.budget_bytes)
}

impl Verdict {
    /// The state of a command after this verdict.
    pub fn state(self) -> EntryState {
        match self {
            Self::Run { .. } | Self::Overrun(_) => EntryState::Running,
            Self::Pause(_) => EntryState::Paused,
            Self::Kill(_) => EntryState::Evicted,
        }
    }
}
