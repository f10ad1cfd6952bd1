//! Who goes on while the heap of tasks overdraws the budget.
//!
//! A pause frees no memory. It only lets a senior task end first. That one may itself wait for the paused task, on a
//! channel or a lock, and nothing shows that. The same goes for a task that waits to start, and for memory that has
//! outlived its task. So **every pause and every wait that the heap causes has an end**:
//!
//! | a task | goes on |
//! |---|---|
//! | is paused | when each senior task with memory awaits another task or more memory, or has not been polled for [`IDLE_NS`]; or when the overdraft has grown by half the budget meanwhile. Else the one that was paused first does after [`PAUSE_NS`], and the next after that time again |
//! | waits to start | at once if the tasks with memory await it; after [`IDLE_NS`] if no task with memory can end; else after its longest wait, times four for each task that runs beyond the budget. Then the next one follows whenever it has ended, until there is room again |

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tripod_model::Priority;

use super::TaskId;

#[cfg(test)]
mod model;

pub(crate) const IDLE_NS: u64 = 1_000_000_000;
const PAUSE_NS: u64 = 10 * IDLE_NS;
/// The most pauses of one task that leave the budget overdrawn. Its seniors seem to wait for it, as on a channel.
const VAIN_PAUSES_MAX: u8 = 3;
/// Nothing announces that memory was freed outside of a task, so the rules are applied at least this far apart.
pub(crate) const REVIEW_NS: u64 = 10_000_000;

/// The order in which started tasks are protected: by priority, then by start. The lowest value is the most senior.
pub(crate) type Seniority = (Reverse<Priority>, u64);

/// When a task was last polled; `None` if it awaits another task.
pub(crate) trait Activity<T>: Fn(&T) -> Option<u64> {}
impl<T, F: Fn(&T) -> Option<u64>> Activity<T> for F {}

/// By how much the budget is overdrawn, and its limit.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Debt {
    pub(crate) bytes: u64,
    pub(crate) limit_bytes: u64,
}

#[derive(Clone, Debug)]
struct Holder<T> {
    task: T,
    /// Since when it is paused. It stays set from its wake-up until its poll.
    paused_ns: Option<u64>,
    /// Whether it may be the one that frees what others allocate.
    may_free: bool,
    /// It has kept another task paused for too long, so none waits for it any more.
    is_lasting: bool,
    /// How many long pauses have ended without an end of the overdraft.
    vain_pauses: u8,
    /// It is never paused.
    is_exempt: bool,
    /// It has started beyond the budget.
    is_forced: bool,
}

/// The started tasks that hold memory, and the wakers `W` of those that are paused.
#[derive(Clone, Debug)]
pub(crate) struct Overdraft<T, W> {
    holders: BTreeMap<Seniority, Holder<T>>,
    paused: BTreeMap<Seniority, W>,
    /// The overdraft at which the pauses have turned out not to help. Growth that a later pause has stopped does not count.
    futile_bytes: u64,
    /// When a pause has last ended for its length.
    exempted_ns: u64,
    /// The task that is next to start beyond the budget, and since when.
    waiter: Option<(TaskId, u64)>,
    /// When a pause or a wait has last begun.
    held_ns: u64,
}

/// What decides whether a waiting task starts beyond the budget.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Wait {
    pub(crate) task: TaskId,
    pub(crate) max_wait_ns: u64,
    pub(crate) is_awaited: bool,
    /// Whether waiting is known not to help, as when a task has started beyond the budget and has ended, and none has found
    /// room since.
    pub(crate) is_futile: bool,
}

impl<T, W> Default for Overdraft<T, W> {
    fn default() -> Self {
        Self {
            holders: BTreeMap::new(),
            paused: BTreeMap::new(),
            futile_bytes: u64::MAX,
            exempted_ns: 0,
            waiter: None,
            held_ns: 0,
        }
    }
}

impl<T, W> Overdraft<T, W> {
    pub(crate) fn add(&mut self, seniority: Seniority, task: T, is_forced: bool) {
        self.holders.insert(
            seniority,
            Holder {
                task,
                paused_ns: None,
                may_free: true,
                is_lasting: false,
                vain_pauses: 0,
                is_exempt: is_forced,
                is_forced,
            },
        );
    }

    /// Gives a task that has collected its input, and is not paused, another place in the order.
    #[cfg(feature = "tower")]
    pub(crate) fn reorder(&mut self, old: Seniority, new: Seniority) {
        let holder = self.holders.remove(&old);
        self.holders.extend(
            holder.map(|holder| (new, Holder { may_free: false, is_exempt: false, ..holder })),
        );
    }

    /// Returns what was kept of the task.
    pub(crate) fn remove(&mut self, seniority: Seniority) -> (Option<T>, Option<W>) {
        (self.holders.remove(&seniority).map(|holder| holder.task), self.paused.remove(&seniority))
    }

    pub(crate) fn holders(&self) -> impl Iterator<Item = &T> {
        self.holders.values().map(|holder| &holder.task)
    }

    pub(crate) fn paused(&self) -> usize {
        self.paused.len()
    }

    pub(crate) fn is_paused(&self, seniority: Seniority) -> bool {
        self.paused.contains_key(&seniority)
    }

    /// Decides on the next poll of a task that has grown beyond its reservation. Returns whether it is paused, and the
    /// wakers that are not needed.
    pub(crate) fn pause(
        &mut self,
        now: u64,
        (seniority, waker): (Seniority, W),
        debt: Debt,
        activity: impl Activity<T>,
    ) -> (bool, [Option<W>; 2]) {
        let makes_way = debt.bytes > 0
            && !self.is_futile(seniority, debt)
            && self.makes_way(now, seniority, &activity);
        let previous = self.paused.remove(&seniority);
        let paused_ns = self.holders.get_mut(&seniority).and_then(|holder| {
            if holder.paused_ns.is_none() && makes_way {
                self.futile_bytes = debt.bytes.saturating_add(debt.limit_bytes / 2);
            }
            let was_long = holder.paused_ns.is_some_and(|since_ns| now >= since_ns + IDLE_NS / 2);
            if was_long && holder.may_free && !makes_way && debt.bytes > 0 {
                holder.vain_pauses += 1;
                holder.is_exempt |= holder.vain_pauses >= VAIN_PAUSES_MAX;
            }
            holder.paused_ns = holder.paused_ns.or(Some(now)).filter(|_| makes_way);
            holder.paused_ns
        });
        let Some(paused_ns) = paused_ns else { return (false, [previous, Some(waker)]) };
        self.held_ns = self.held_ns.max(paused_ns);
        (true, [previous, self.paused.insert(seniority, waker)])
    }

    /// Returns the wakers of the paused tasks that may go on.
    pub(crate) fn resume(&mut self, now: u64, debt: Debt, activity: impl Activity<T>) -> Vec<W> {
        if debt.bytes == 0 {
            return std::mem::take(&mut self.paused).into_values().collect();
        }
        let mut wakers = Vec::from_iter(self.end_longest_pause(now));
        let futile =
            Vec::from_iter(self.paused.keys().copied().filter(|it| self.is_futile(*it, debt)));
        wakers.extend(futile.iter().filter_map(|seniority| self.paused.remove(seniority)));
        while let Some((&first, _)) = self.paused.first_key_value()
            && !self.makes_way(now, first, &activity)
        {
            wakers.extend(self.paused.remove(&first));
        }
        wakers
    }

    /// Whether the overdraft grows although the task is paused. It may be the one that frees what the others allocate.
    fn is_futile(&self, seniority: Seniority, debt: Debt) -> bool {
        self.holders.get(&seniority).is_some_and(|it| {
            it.paused_ns.is_some() && it.may_free && debt.bytes > self.futile_bytes
        })
    }

    fn end_longest_pause(&mut self, now: u64) -> Option<W> {
        let since = |seniority: &Seniority| Some((self.holders[seniority].paused_ns?, *seniority));
        let (paused_ns, longest) = self.paused.keys().filter_map(since).min()?;
        if now < paused_ns.max(self.exempted_ns) + PAUSE_NS {
            return None;
        }
        self.exempted_ns = now;
        for (seniority, holder) in self.holders.range_mut(..=longest) {
            holder.is_exempt |= *seniority == longest;
            holder.is_lasting |= holder.paused_ns.is_none();
        }
        self.paused.remove(&longest)
    }

    fn makes_way(&self, now: u64, seniority: Seniority, activity: &impl Activity<T>) -> bool {
        let is_working = |holder: &Holder<T>| {
            holder.paused_ns.is_some()
                || activity(&holder.task)
                    .is_some_and(|polled_ns| now < polled_ns.saturating_add(IDLE_NS))
        };
        self.holders.get(&seniority).is_some_and(|holder| !holder.is_exempt)
            && self
                .holders
                .range(..seniority)
                .any(|(_, senior)| !senior.is_lasting && is_working(senior))
    }

    /// Whether the task that is next starts now, although its memory is not free.
    pub(crate) fn starts_beyond_budget(
        &mut self,
        now: u64,
        wait: Wait,
        activity: impl Activity<T>,
    ) -> bool {
        if self.waiter.is_none_or(|(task, _)| task != wait.task) {
            (self.waiter, self.held_ns) = (Some((wait.task, now)), now);
        }
        let patience_ns = match self.holders().any(|task| activity(task).is_some()) {
            _ if wait.is_futile => 0,
            true => wait.max_wait_ns.max(IDLE_NS).saturating_mul(self.backoff()),
            false if wait.is_awaited && !self.holders.is_empty() => 0,
            false => IDLE_NS,
        };
        self.waiter.take_if(|(_, since_ns)| now >= since_ns.saturating_add(patience_ns)).is_some()
    }

    /// Long tasks look like stuck ones, so each task that runs beyond the budget makes the next wait four times as long.
    fn backoff(&self) -> u64 {
        4_u64.saturating_pow(self.holders.values().map(|holder| u32::from(holder.is_forced)).sum())
    }

    /// When to apply the rules again while a task is paused or waits. The longer nothing changes, the later that is.
    pub(crate) fn review_ns(&self, now: u64) -> u64 {
        now.saturating_add((now.saturating_sub(self.held_ns) / 8).max(REVIEW_NS))
    }
}
