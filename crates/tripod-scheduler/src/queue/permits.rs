//! Counts running tasks against the scheduler's concurrency, and against the threads of each pool.
//!
//! A running task has a *place* within the concurrency, whatever its executor. A blocking or
//! compute task has a *thread* too. Each executor has a queue of its own, so when they compete for
//! the last free place, the executor whose task is first in order gets it.

use std::cmp::Reverse;

use tripod_model::Priority;

use super::priority_queue::{self, OVERDUE_EVERY};
use super::{Executor, Queue};

/// A limit that is never reached.
pub(crate) const UNLIMITED: u32 = u32::MAX;

/// A limit on running tasks.
#[derive(Clone, Copy, Debug)]
pub(super) struct Permits {
    pub(super) limit: u32,
    /// How many emergencies may run in addition to `limit`.
    emergency_slots: u32,
    pub(super) running: u32,
    emergencies: u32,
    /// How many started tasks have lent their permit, and so do not count in `running`.
    pub(super) lent: u32,
    /// How often a task has started while an ordinary permit was free; may wrap.
    pub(super) taken: u32,
}

impl Permits {
    pub(super) fn new(limit: u32, emergency_slots: u32) -> Self {
        Self { limit, emergency_slots, running: 0, emergencies: 0, lent: 0, taken: 0 }
    }

    #[inline]
    pub(super) fn enter(&mut self, priority: Priority) {
        self.taken = self.taken.wrapping_add(u32::from(self.free() > 0));
        self.running += 1;
        self.emergencies += u32::from(priority == Priority::Emergency);
    }

    #[inline]
    pub(super) fn leave(&mut self, priority: Priority) {
        self.running -= 1;
        self.emergencies -= u32::from(priority == Priority::Emergency);
    }

    /// Takes the permit of a running task so that another task can use it.
    pub(super) fn lend(&mut self, priority: Priority) {
        self.leave(priority);
        self.lent += 1;
    }

    pub(super) fn take_back(&mut self, priority: Priority) {
        self.lent -= 1;
        self.enter(priority);
    }

    /// How many permits are free for any task. Emergencies use their own slots first, so that they
    /// leave as many ordinary permits as possible to other tasks.
    #[inline]
    pub(super) fn free(&self) -> u32 {
        self.limit.saturating_sub(self.running - self.emergencies.min(self.emergency_slots))
    }

    /// A bit for each priority for which a permit is free.
    #[inline]
    pub(super) fn open_to(&self) -> u8 {
        if self.free() > 0 {
            u8::MAX
        } else if self.running < self.limit.saturating_add(self.emergency_slots) {
            priority_queue::bit(Priority::Emergency)
        } else {
            0
        }
    }
}

impl<P: Copy> Queue<P> {
    /// Gives a task that starts its place and its thread.
    #[inline]
    pub(super) fn take_permits(&mut self, executor: Executor, priority: Priority) {
        self.places.enter(priority);
        self.executors[executor as usize].threads.enter(priority);
    }

    #[inline]
    pub(super) fn return_permits(&mut self, executor: Executor, priority: Priority) {
        self.places.leave(priority);
        self.executors[executor as usize].threads.leave(priority);
    }

    /// Returns a bit for each priority at which a task could start now.
    #[inline]
    pub(crate) fn startable(&self, executor: Executor) -> u8 {
        let startable = self.with_permits(executor);
        let is_contested = startable != 0 && self.places.free() <= 1;
        if is_contested && !self.gets_last_place(executor) { 0 } else { startable }
    }

    /// A bit for each priority that has a queued task for which a place and a thread are free.
    #[inline]
    fn with_permits(&self, executor: Executor) -> u8 {
        let queue = &self.executors[executor as usize];
        queue.ready.occupied() & queue.threads.open_to() & self.places.open_to()
    }

    /// Whether no other executor has a task that goes before all tasks of this one. As within one
    /// queue, the highest priority goes first, but now and then an overdue task does.
    fn gets_last_place(&self, executor: Executor) -> bool {
        let rivals = Executor::ALL.into_iter().filter(|it| self.with_permits(*it) != 0);
        if rivals.clone().count() == 1 {
            return true;
        }
        let is_turn_of_overdue = self.started[0] % OVERDUE_EVERY == OVERDUE_EVERY - 1;
        let rank = |executor: &Executor| {
            let (ready, bits) =
                (&self.executors[*executor as usize].ready, self.with_permits(*executor));
            let due_ns = |bits| ready.first_due(&self.slots, bits).map(|(due_ns, _)| due_ns);
            let top = priority_queue::top(bits);
            let overdue_ns = due_ns(bits).filter(|ns| is_turn_of_overdue && *ns <= self.arrived_ns);
            let of_top_ns = top.and_then(|top| due_ns(priority_queue::bit(top)));
            (top == Some(Priority::Emergency), overdue_ns.map(Reverse), top, Reverse(of_top_ns))
        };
        rivals.max_by_key(rank) == Some(executor)
    }

    /// Sets how many tasks may run. Tasks that are already running continue.
    pub(crate) fn set_concurrency(&mut self, tasks: u32) {
        self.places.limit = tasks;
        for queue in &mut self.executors {
            let permits = tasks.min(queue.threads.limit);
            queue.ready.adaptive().into_iter().for_each(|order| order.set_permits(permits.max(1)));
        }
    }

    /// Whether tasks wait for a permit, a kind or a key. Then each end must be recorded at once.
    pub(crate) fn is_scarce(&self) -> bool {
        let lacks_permit = |queue: &super::ExecutorQueue| {
            queue.ready.occupied() != 0 && queue.threads.free().min(self.places.free()) == 0
        };
        self.limiters.held() > 0 || self.executors.iter().any(lacks_permit)
    }
}
