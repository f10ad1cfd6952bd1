//! The rule for memory: which command starts, grows, is paused or is killed. `docs/guide/memory.md`
//! has it in words.
//!
//! It is the banker's algorithm, with [estimates](Estimate) as claims and seniority as the order of
//! ends. A command may grow as long as every more senior command can still reach its claim,
//! assuming that commands end in order of seniority. So the margin for a wrong estimate is held
//! once, and not by every command.
//!
//! [`decide`] has no state. Its caller measures the commands, carries out the verdicts, and asks
//! again.

use std::cmp::Reverse;
use std::num::NonZeroU32;

use serde::{Deserialize, Serialize};
use tripod_model::Priority;

use crate::estimates::{EndOutlook, Estimate};
use crate::tuning;
pub use threads::{JobsRule, Processors, Threads};

#[cfg(test)]
mod model;
pub(super) mod order;
#[cfg(test)]
mod simulator;
mod starts;
#[cfg(test)]
mod tests;
mod threads;

/// A command, as the rule sees it.
#[derive(Debug, Default, Clone, Copy)]
pub struct CommandFacts {
    pub scope: Scope,
    pub priority: Priority,
    /// The command's position in the order in which commands have asked to start.
    pub arrival: u64,
    pub used_bytes: u64,
    pub estimate: Estimate,
    /// Whether the command has a fixed size (`Prior::Given`), and has not exceeded that size.
    pub keeps_given_size: bool,
    /// Whether the command has grown on a guess: it began without an estimate, or has exceeded its
    /// known claim.
    pub has_guessed_claim: bool,
    /// Whether the command holds a lock on a file that others want. They may fail if the command is
    /// paused.
    pub holds_wanted_lock: bool,
    /// Whether the command has a time limit of its own, which a pause would use up.
    pub has_deadline: bool,
    /// Whether the command asks for more memory: it has just grown, or is paused.
    pub is_growing: bool,
    pub activity: EndOutlook,
    /// Whether the command can be paused. Only its own caller can pause a command, so for another
    /// caller's command this field says whether it is paused now.
    pub may_pause: bool,
    /// Whether the command may be killed to make room. A service and a job of a build may not.
    pub may_be_killed: bool,
    /// Whether the command runs again after a kill, instead of failing.
    pub may_rerun: bool,
    /// Whether the command is a service. A service does not count against the number of jobs, and
    /// ends only after the commands that use it.
    pub is_service: bool,
    pub threads: Threads,
}

/// Which caller a command belongs to. As the scope of a pool, each variant includes the variants
/// before it.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    #[default]
    Run,
    /// The command belongs to another caller in the same control group.
    Group,
    Machine,
}

/// An amount of memory, and the commands that share it.
#[derive(Debug, Clone, Copy)]
pub struct Pool {
    pub bound: Bound,
    pub scope: Scope,
    /// Commands wait and are paused to stay within this.
    pub budget_bytes: u64,
    /// If the pool's use exceeds this limit, a command may be killed. `u64::MAX` means that none is
    /// ever killed.
    pub limit_bytes: u64,
}

/// Where a pool comes from, and so the reason for a wait, a pause or a kill.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    /// The budget of the run: `--mem`, or its default.
    Budget,
    /// The budget that all callers share. The ledger's queue decides whose turn it is to start
    /// within it.
    Others,
    /// The memory that other programs leave.
    Machine,
    /// The memory of a container in which the kernel kills all processes at once. This pool has
    /// only a limit.
    Container,
}

/// All that the rule needs to know.
#[derive(Debug, Clone, Copy)]
pub struct MemorySituation<'a> {
    pub pools: &'a [Pool],
    /// The running commands, by seniority: the highest priority first, and then the oldest.
    pub running: &'a [CommandFacts],
    /// The waiting commands, ordered by priority and then by arrival.
    pub waiting: &'a [CommandFacts],
    pub jobs: usize,
    pub processors: Processors,
    /// Whether the programs of the machine stall for memory, however much seems free.
    pub is_stalled: bool,
}

/// What happens to a running command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// The command runs, and could grow by `room_bytes` if no other command grew.
    Run {
        room_bytes: u64,
    },
    /// The command keeps running although it has no room, because it cannot be paused or its pause
    /// would never end.
    Overrun(Bound),
    Pause(Bound),
    Kill(Bound),
}

/// Why a command does not start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StartObstacle {
    Jobs,
    Processors,
    Memory(Bound),
}

/// An answer for each command of a [`MemorySituation`], in the same order.
#[derive(Debug)]
pub struct Decision {
    pub running: Vec<Verdict>,
    pub waiting: Vec<Result<(), StartObstacle>>,
    /// For each command that starts, the number of threads that it is told, if any.
    pub shares: Vec<Option<NonZeroU32>>,
}

/// Decides for each running command whether it continues, is paused or is killed, and for each
/// waiting command whether it starts.
pub fn decide(situation: &MemorySituation<'_>) -> Decision {
    let MemorySituation { pools, running, .. } = *situation;
    let order = order::of_ends(pools, running);
    let ordered = Vec::from_iter(order.iter().map(|index| running[*index]));
    let mut placed = Vec::from_iter(order.iter().zip(verdicts_in_order(pools, &ordered)));
    placed.sort_by_key(|(index, _)| **index);
    let mut verdicts = Vec::from_iter(placed.into_iter().map(|(_, verdict)| verdict));

    let victim = |pool: &Pool| Some((pool.victim(running, &verdicts)?, pool.bound));
    if let Some((index, bound)) = pools.iter().find_map(victim) {
        verdicts[index] = Verdict::Kill(bound);
    }
    let starts = situation.starts(&verdicts);
    let shares = starts.iter().flatten().copied().collect();
    let waiting = starts.into_iter().map(|start| start.map(drop)).collect();
    Decision { running: verdicts, waiting, shares }
}

/// Decides which commands are paused, if they are meant to end in the order of `running`.
fn verdicts_in_order(pools: &[Pool], running: &[CommandFacts]) -> Vec<Verdict> {
    // A pause that can make a time limit expire is risked only instead of a kill.
    let is_kill_near = pools.iter().any(|pool| {
        pool.used_bytes(running) + tuning::pause_margin_bytes(pool.budget_bytes) > pool.limit_bytes
    });
    let is_risky = |it: &CommandFacts| it.holds_wanted_lock || it.has_deadline;
    let may_pause = |it: &CommandFacts| it.may_pause && (!is_risky(it) || is_kill_near);
    let rooms: Vec<Vec<u64>> = pools.iter().map(|pool| pool.rooms(running)).collect();
    let full_pools = |index: usize| {
        pools.iter().zip(&rooms).filter(move |(_, rooms)| rooms[index] == 0).map(|(pool, _)| pool)
    };
    let judge = |(index, command): (usize, &CommandFacts)| match full_pools(index).next() {
        _ if command.scope > Scope::Run && command.may_pause => Verdict::Pause(Bound::Others),
        Some(pool) if command.is_growing && may_pause(command) => Verdict::Pause(pool.bound),
        Some(pool) if command.is_growing => Verdict::Overrun(pool.bound),
        _ => Verdict::Run { room_bytes: rooms.iter().map(|it| it[index]).fold(u64::MAX, u64::min) },
    };
    let mut verdicts: Vec<Verdict> = running.iter().enumerate().map(judge).collect();

    for index in (0..running.len()).filter(|index| running[*index].scope == Scope::Run) {
        if let Verdict::Pause(bound) = verdicts[index]
            && !full_pools(index).any(|pool| pool.will_free_memory_for(index, running, &verdicts))
        {
            verdicts[index] = Verdict::Overrun(bound);
        }
    }
    verdicts
}

impl Bound {
    /// The reason in a word or two, to follow "paused for".
    pub fn subject(self) -> &'static str {
        match self {
            Self::Budget => "memory",
            Self::Others => "other callers",
            Self::Machine | Self::Container => "system memory",
        }
    }

    /// Why a command waits, is paused or is killed, to follow "because".
    pub fn reason(self) -> &'static str {
        match self {
            Self::Budget => "other commands need the memory budget",
            Self::Others => "other callers of Tripod need the machine's budget",
            Self::Machine => "system memory is low",
            Self::Container => {
                "the container is full, and a kill by the kernel would end all of it"
            }
        }
    }
}

impl CommandFacts {
    /// The memory that a new command cannot count on.
    pub fn reserved_bytes(&self) -> u64 {
        self.estimate.expected_bytes.max(self.used_bytes)
    }

    /// The growth for which there has to be room beside the claims of senior commands. A command
    /// that may not be killed holds its memory until it ends, so it should begin only if it can
    /// finish.
    fn promised_bytes(&self) -> u64 {
        if self.may_be_killed { 0 } else { self.reserved_bytes() - self.used_bytes }
    }

    /// Whether room is kept for the command's growth. An idle command may wait for a paused one, so
    /// it gets room only if its size is unknown.
    fn keeps_claim(&self) -> bool {
        match self.activity {
            EndOutlook::Working => true,
            EndOutlook::Idle => self.has_guessed_claim,
            EndOutlook::Lasting | EndOutlook::Ending => false,
        }
    }
}

impl Pool {
    /// The commands that count in this pool, with their positions.
    fn members<'a>(
        &self,
        all: &'a [CommandFacts],
    ) -> impl Iterator<Item = (usize, &'a CommandFacts)> {
        all.iter().enumerate().filter(|(_, command)| command.scope <= self.scope)
    }

    pub fn used_bytes(&self, running: &[CommandFacts]) -> u64 {
        self.members(running).map(|(_, command)| command.used_bytes).sum()
    }

    /// How much each running command may grow. One more element at the end says how much a new
    /// command may grow.
    fn rooms(&self, running: &[CommandFacts]) -> Vec<u64> {
        let mut rooms = vec![u64::MAX; running.len()];
        let pause_margin_bytes = tuning::pause_margin_bytes(self.budget_bytes);
        // The memory that stays in use after the commands visited so far have ended.
        let mut staying_bytes = self.used_bytes(running);
        let free_bytes = self.budget_bytes.saturating_sub(staying_bytes);
        // The memory that the visited commands leave: first if all reach their expected sizes now,
        // second if each reaches its claim in its turn, beside what is promised to the later ones.
        let mut beside_expected_bytes = free_bytes;
        let mut beside_claims_bytes = u64::MAX;
        for (index, command) in self.members(running) {
            let lacking_bytes = command.reserved_bytes() - command.used_bytes;
            // The pause margin is the last part of the budget. Only a command that is expected to
            // stop growing within the free memory may use it.
            let planned_bytes = if lacking_bytes <= free_bytes { lacking_bytes } else { 0 };
            let room_bytes = free_bytes.saturating_sub(pause_margin_bytes).max(planned_bytes);
            rooms[index] = room_bytes.min(beside_expected_bytes).min(beside_claims_bytes);
            if command.activity != EndOutlook::Lasting {
                staying_bytes -= command.used_bytes;
            }
            if command.keeps_claim() {
                let at_its_peak_bytes = staying_bytes + command.estimate.claim_bytes;
                beside_expected_bytes = beside_expected_bytes.saturating_sub(lacking_bytes);
                beside_claims_bytes = beside_claims_bytes
                    .saturating_sub(command.promised_bytes())
                    .min(self.budget_bytes.saturating_sub(at_its_peak_bytes));
            }
        }
        rooms.push(beside_claims_bytes);
        rooms
    }

    /// Whether the paused command at index `paused` can expect another command of this pool to end
    /// and free memory.
    fn will_free_memory_for(
        &self,
        paused: usize,
        all: &[CommandFacts],
        verdicts: &[Verdict],
    ) -> bool {
        self.members(all).any(|(index, other)| {
            // Junior commands of other callers do not count, because new ones may keep arriving for
            // ever.
            let runs = other.scope == Scope::Run && !matches!(verdicts[index], Verdict::Pause(_));
            let ends = match other.activity {
                EndOutlook::Working | EndOutlook::Ending => true,
                EndOutlook::Idle => other.priority >= all[paused].priority,
                EndOutlook::Lasting => false,
            };
            ends && (index < paused || runs)
        })
    }

    /// The position of the command to kill, if the pool is near or beyond its limit and pauses do
    /// not help.
    fn victim(&self, running: &[CommandFacts], verdicts: &[Verdict]) -> Option<usize> {
        let members = || self.members(running).filter(|(_, command)| command.used_bytes > 0);
        let used_bytes = self.used_bytes(running);
        // The kernel may enforce the same limit, and it ignores priorities. So kill a command a
        // little before the limit is reached.
        let is_at_limit =
            used_bytes + tuning::pause_margin_bytes(self.budget_bytes) / 2 > self.limit_bytes;
        let ending = members().filter(|(_, command)| command.activity == EndOutlook::Ending);
        let ending_bytes: u64 = ending.map(|(_, command)| command.used_bytes).sum();
        // In a container that dies whole, there is no time to wait for an earlier victim or for
        // another caller.
        let is_urgent = self.bound == Bound::Container;
        if !is_at_limit || (ending_bytes > 0 && !is_urgent) {
            return None;
        }
        let never_fits = members().find(|(_, command)| command.used_bytes > self.limit_bytes);
        let grows_on = members().any(|(index, it)| {
            let ends_in_time = used_bytes + it.estimate.claim_bytes
                <= self.limit_bytes + it.used_bytes
                && it.used_bytes < it.estimate.claim_bytes;
            matches!(verdicts[index], Verdict::Overrun(_)) && !ends_in_time
        });
        let oldest = members().find(|(_, it)| it.activity != EndOutlook::Lasting).map(|(at, _)| at);
        let oldest = oldest.or(members().next().map(|(index, _)| index));
        let is_promised = |it: &CommandFacts| self.bound < Bound::Machine && it.keeps_given_size;
        let candidates = || {
            members().filter(|(_, it)| {
                it.activity != EndOutlook::Ending && (it.scope == Scope::Run || !is_urgent)
            })
        };
        let standing = |it: &CommandFacts| (!it.may_be_killed, it.priority, is_promised(it));
        // Among otherwise equal candidates, kill the largest. It frees the most memory, so fewer
        // commands are killed.
        let rank = |&(index, it): &(usize, &CommandFacts)| {
            (standing(it), Some(index) == oldest, Reverse((it.used_bytes, index)))
        };
        let (index, victim) = candidates().min_by_key(rank)?;
        let makes_way = victim.may_be_killed && !is_promised(victim) && Some(index) != oldest;
        // A command that can run again takes the place of one that would fail. Only the
        // run's own commands change places, so all callers still agree whose turn it is.
        let harmless = candidates().filter(|(_, it)| {
            it.scope == Scope::Run && it.may_rerun && standing(it) == standing(victim)
        });
        let helps = |(_, it): &(_, &CommandFacts)| {
            it.used_bytes > tuning::pause_margin_bytes(self.budget_bytes)
        };
        let stand_in = harmless.filter(helps).min_by_key(rank).filter(|_| !victim.may_rerun);
        let index = stand_in.map_or(index, |(index, _)| index);
        match self.bound {
            Bound::Budget => never_fits
                .map(|(index, _)| index)
                .or((grows_on && members().count() > 1).then_some(index)),
            Bound::Others => (grows_on && makes_way).then_some(index),
            Bound::Machine => (makes_way && used_bytes > self.limit_bytes).then_some(index),
            Bound::Container => (used_bytes - ending_bytes > self.limit_bytes).then_some(index),
        }
    }
}
