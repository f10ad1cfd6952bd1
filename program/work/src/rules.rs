//! Which task fits into which process, and which process has to go. No clock, lock or I/O.
//!
//! Whether a task fits beside others is decided by [the rule for
//! commands](tripod_machine::rules::bankers_algorithm). For that rule, a process with a task is a
//! command that needs what the process uses, plus the need of the task. **Every task fits once no
//! other runs**, with the whole budget and a fresh process if necessary. Smaller tasks may
//! [overtake](overtaking) a waiting task only if that does not delay it, or while older tasks block
//! it anyway. A model that was loaded earlier blocks it in the same way, until the model's time
//! slice ends.

use std::cmp::Reverse;
use std::collections::HashMap;

use tripod::Priority;
use tripod_machine::estimates::{EndOutlook, Estimate};
use tripod_machine::rules::bankers_algorithm::{Bound, CommandFacts, Pool, Scope};
use tripod_machine::rules::overtaking;
use tripod_machine::tuning::with_margin;
use tripod_runner::{RESERVATION_BYTES_MIN, RunnerLimits, SMALL_BYTES};

/// The memory that a task adds to a fresh process.
#[derive(Debug, Clone, Copy)]
pub(crate) struct TaskNeed<'a> {
    pub(crate) kind: &'a str,
    /// The key in [`KeptMemory`] for the memory that the task leaves in its process.
    pub(crate) load: &'a str,
    /// The task's expected memory; `None` means an equal share of the budget.
    pub(crate) bytes: Option<u64>,
    /// How much more than `bytes` the task may plausibly need. The rule for commands keeps such
    /// room only once, for the oldest command.
    pub(crate) spread_bytes: u64,
    /// Whether the task was killed for memory before.
    pub(crate) is_rerun: bool,
}

/// The memory that the tasks of each kind or model have left in a process, such as a loaded model
/// or a heap that can be reused.
#[derive(Debug, Default, Clone)]
pub(crate) struct KeptMemory(HashMap<String, LeftBytes>);

#[derive(Debug, Clone, Copy)]
struct LeftBytes {
    by_first_bytes: u64,
    most_bytes: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ProcessPhase {
    Starting,
    Idle,
    Busy,
    Ending,
}

/// A process, as the rules see it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ProcessSnapshot<'a> {
    pub(crate) number: u64,
    pub(crate) phase: ProcessPhase,
    /// The sequence number of the process's latest task among all tasks that this worker has
    /// started; 0 if it has had none.
    pub(crate) turn: u64,
    /// The sequence number of the task that loaded the process's model. It is set only during the
    /// model's time slice, in which the process may not be terminated for another kind.
    pub(crate) loaded_turn: Option<u64>,
    /// The process's memory and estimate.
    pub(crate) command: CommandFacts,
    pub(crate) kept: &'a KeptMemory,
}

#[derive(Debug)]
pub(crate) struct ProcessPool<'a> {
    pub(crate) limits: RunnerLimits,
    /// The processes by seniority.
    pub(crate) processes: Vec<ProcessSnapshot<'a>>,
    /// The memory that a process uses before its first task.
    pub(crate) fresh_bytes: u64,
    /// Whether the machine's ledger lets only small tasks start.
    pub(crate) waits_for_machine: bool,
    /// Whether the machine is so short of memory that tasks run one at a time.
    pub(crate) is_braking: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Placement {
    Start {
        number: u64,
        used_bytes: u64,
        reservation_bytes: u64,
    },
    /// Terminate the process with this number first, to make room. It has no task.
    Stop(u64),
    /// The task can start once a process that is already ending has gone.
    AfterStop,
    NoProcess,
    NoMemory,
}

/// The part of the budget for each process, if as many run as `--jobs` allows.
pub(crate) fn equal_share_bytes(limits: RunnerLimits) -> u64 {
    (limits.budget_bytes / limits.jobs.get() as u64).max(RESERVATION_BYTES_MIN)
}

/// A command that is expected to stay at `bytes`.
pub(crate) fn command_of(bytes: u64) -> CommandFacts {
    CommandFacts {
        estimate: Estimate::exactly(bytes),
        activity: EndOutlook::Lasting,
        ..CommandFacts::default()
    }
}

impl KeptMemory {
    /// The most memory that one task with this `load` has left in the process.
    pub(crate) fn of(&self, load: &str) -> u64 {
        self.0.get(load).map_or(0, |left| left.most_bytes)
    }

    /// The memory that the first task with this `load` has left, which any such task would also
    /// leave in a fresh process. Later tasks are ignored, since they only add the heap of an
    /// unusually large task.
    pub(crate) fn loaded_by_first(&self, load: &str) -> u64 {
        self.0.get(load).map_or(0, |left| left.by_first_bytes)
    }

    pub(crate) fn has_model(&self) -> bool {
        self.0.values().any(|left| left.most_bytes >= SMALL_BYTES)
    }

    pub(crate) fn note(&mut self, load: &str, bytes: u64) {
        match self.0.get_mut(load) {
            Some(left) => left.most_bytes = left.most_bytes.max(bytes),
            None => {
                _ = self
                    .0
                    .insert(load.to_owned(), LeftBytes { by_first_bytes: bytes, most_bytes: bytes })
            }
        }
    }

    /// Whether the process seems to leak: its total growth, `grown_bytes`, is well above the memory
    /// that single tasks have left.
    pub(crate) fn is_leak(&self, grown_bytes: u64, limits: RunnerLimits) -> bool {
        grown_bytes
            > 2 * self.0.values().map(|left| left.most_bytes).sum::<u64>()
                + SMALL_BYTES.max(equal_share_bytes(limits) / 4)
    }
}

impl ProcessSnapshot<'_> {
    fn make_room(&self) -> Placement {
        if self.loaded_turn.is_some() { Placement::NoMemory } else { Placement::Stop(self.number) }
    }
}

impl ProcessPool<'_> {
    pub(crate) fn count(&self, phase: ProcessPhase) -> usize {
        self.processes.iter().filter(|process| process.phase == phase).count()
    }

    pub(crate) fn place(&self, need: TaskNeed<'_>) -> Placement {
        let is_busy = |it: &ProcessSnapshot<'_>| it.phase == ProcessPhase::Busy;
        let has_busy = self.processes.iter().any(is_busy);
        let fits_fresh = || !has_busy || self.fits(need, self.whole_bytes(need), is_busy, 0);
        let idle = self.processes.iter().filter(|process| process.phase == ProcessPhase::Idle);
        // Prefer the process that needs the least additional memory, then the one that worked last,
        // so that others stay idle and can end.
        let best = idle.min_by_key(|it| (self.more_bytes_in(it, need), Reverse(it.turn)));
        let more_bytes = best.map_or(self.more_bytes(need), |it| self.more_bytes_in(it, need));
        if (self.is_braking && has_busy) || (self.waits_for_machine && more_bytes >= SMALL_BYTES) {
            return Placement::NoMemory;
        }
        let Some(best) = best else {
            return if fits_fresh() { Placement::NoProcess } else { Placement::NoMemory };
        };
        let number = best.number;
        let used_bytes = best.command.used_bytes;
        if !self.fits(need, used_bytes + more_bytes, is_busy, 0) {
            let is_bloated = used_bytes + more_bytes
                > with_margin(self.fresh_bytes, true) + self.more_bytes(need);
            if best.turn > 0 && (is_bloated || need.is_rerun) && fits_fresh() {
                return best.make_room();
            }
            if has_busy {
                return Placement::NoMemory;
            }
        }
        let reservation_bytes = self.limits.budget_bytes.min(used_bytes + more_bytes);
        if self.fits(need, reservation_bytes, |it| it.number != number, 0) {
            return Placement::Start { number, used_bytes, reservation_bytes };
        }
        let stays =
            |it: &ProcessSnapshot<'_>| it.number != number && it.phase != ProcessPhase::Ending;
        let spare = self.processes.iter().filter(|it| stays(it) && it.phase != ProcessPhase::Busy);
        let spare = spare.max_by_key(|it| (it.loaded_turn.is_none(), it.command.reserved_bytes()));
        let spare = spare.filter(|_| !self.fits(need, reservation_bytes, stays, 0));
        spare.map_or(Placement::AfterStop, ProcessSnapshot::make_room)
    }

    /// Whether a task with this `need` may be leased. `awaited` is a task that has found no room,
    /// with the sequence number at which it began to wait; the new task must not delay it.
    pub(crate) fn may_lease(
        &self,
        need: TaskNeed<'_>,
        awaited: Option<(TaskNeed<'_>, u64)>,
    ) -> bool {
        let may_overtake = |(awaited, turn): (TaskNeed<'_>, u64)| {
            let [awaited_bytes, own_bytes] = [awaited, need].map(|it| self.whole_bytes(it));
            let is_older = |it: &ProcessSnapshot<'_>| {
                let busy_turn = (it.phase == ProcessPhase::Busy).then_some(it.turn);
                it.loaded_turn.or(busy_turn).is_some_and(|older| older <= turn)
            };
            let busy = self.processes.iter().filter(|it| it.phase == ProcessPhase::Busy);
            let busy = busy.map(|it| it.command.reserved_bytes());
            need.kind == awaited.kind
                || self.waits_for_machine
                || (self.processes.iter().any(is_older)
                    && !self.fits(awaited, awaited_bytes, is_older, 0))
                || own_bytes
                    <= overtaking::spare_bytes(self.limits.budget_bytes, awaited_bytes, busy)
        };
        !matches!(self.place(need), Placement::NoMemory | Placement::AfterStop)
            && awaited.is_none_or(may_overtake)
    }

    /// About how many tasks with this need fit beside the present reservations.
    pub(crate) fn room_for(&self, need: TaskNeed<'_>) -> usize {
        let reserved_bytes = self.processes.iter().map(|it| it.command.reserved_bytes()).sum();
        let room_bytes = self.limits.budget_bytes.saturating_sub(reserved_bytes);
        usize::try_from(room_bytes / self.more_bytes(need)).unwrap_or(usize::MAX)
    }

    /// Whether to start a process, which takes `start_bytes`, for a task with this need. The number
    /// of processes at most doubles in one step.
    pub(crate) fn wants_process(&self, need: TaskNeed<'_>, start_bytes: u64) -> bool {
        let starting = self.count(ProcessPhase::Starting);
        let more_bytes = self.more_bytes(need);
        self.processes.len() < self.limits.jobs.get()
            && self.count(ProcessPhase::Idle) == 0
            && starting < self.count(ProcessPhase::Busy).max(1)
            && !self.is_braking
            && !(self.waits_for_machine && self.fresh_bytes >= SMALL_BYTES)
            && self.fits(
                need,
                start_bytes.max(self.fresh_bytes + more_bytes),
                |_| true,
                starting as u64 * more_bytes,
            )
    }

    /// The memory that a fresh process and its task need together.
    pub(crate) fn whole_bytes(&self, need: TaskNeed<'_>) -> u64 {
        self.fresh_bytes + self.more_bytes(need)
    }

    fn more_bytes(&self, need: TaskNeed<'_>) -> u64 {
        // A process reserves a little more than it uses.
        let share_bytes = equal_share_bytes(self.limits) - equal_share_bytes(self.limits) / 16;
        // Large imports leave little of an equal share, but the tasks of such programs are rarely
        // small. So guess at least the size of the imports, up to one share.
        let least_bytes =
            if self.fresh_bytes >= SMALL_BYTES { self.fresh_bytes.min(share_bytes) } else { 0 };
        let guess_bytes = share_bytes.saturating_sub(self.fresh_bytes).max(least_bytes);
        need.bytes.unwrap_or(guess_bytes).max(RESERVATION_BYTES_MIN)
    }

    fn more_bytes_in(&self, process: &ProcessSnapshot<'_>, need: TaskNeed<'_>) -> u64 {
        let bytes = self.more_bytes(need);
        let kept_bytes = process.kept.of(need.load);
        if need.is_rerun {
            bytes
        } else {
            // Reserve at least a twentieth, because a task never reuses all the memory that its
            // process has kept.
            bytes.saturating_sub(kept_bytes).max(bytes / 20).max(RESERVATION_BYTES_MIN)
        }
    }

    /// Whether the rule lets a process grow to `bytes` for a task with this `need`, beside the
    /// processes that count and `promised_bytes` for further tasks.
    fn fits(
        &self,
        need: TaskNeed<'_>,
        bytes: u64,
        counts: impl Fn(&ProcessSnapshot<'_>) -> bool,
        promised_bytes: u64,
    ) -> bool {
        // A task that rests may do so for ever, so its guessed claim holds back no start. The new
        // task is paused if it grows into that claim.
        let others = self.processes.iter().filter(|it| counts(it)).map(|it| {
            let has_guessed_claim =
                it.command.has_guessed_claim && it.command.activity != EndOutlook::Idle;
            CommandFacts { has_guessed_claim, ..it.command }
        });
        let running = Vec::from_iter(others.chain([command_of(promised_bytes)]));
        let estimate = Estimate { expected_bytes: bytes, claim_bytes: bytes + need.spread_bytes };
        let budget_bytes = self.limits.budget_bytes;
        let pool =
            Pool { bound: Bound::Budget, scope: Scope::Run, budget_bytes, limit_bytes: u64::MAX };
        // The priority of a task is unknown until it is leased.
        pool.admits(
            &CommandFacts { estimate, priority: Priority::Low, ..CommandFacts::default() },
            &running,
        )
    }
}

#[cfg(test)]
mod tests;
