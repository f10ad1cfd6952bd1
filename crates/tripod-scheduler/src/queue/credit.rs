//! Permits that threads draw in advance, and the tasks that they start with these permits.
//!
//! Drawn permits count as running tasks, so no limit is exceeded whether or not they are in use. A
//! task *on credit* has a [reserved ID](super::reserved_ids). The queue learns of it later: it
//! adopts the task while that runs, or records its end. The caller has to
//! [return](Queue::return_credit) all credit as soon as the queue [needs](Queue::needs_credit) it.

use tripod_model::Priority;

use super::lifecycle::{LifecycleEnd, LifecycleState};
use super::{ColdFields, Executor, NEVER, Queue, TaskId};

/// A running task that the queue does not know.
#[derive(Debug)]
pub(crate) struct StartedOnCredit<P> {
    pub(crate) id: TaskId,
    pub(crate) payload: P,
    pub(crate) priority: Priority,
    pub(crate) queued_ns: u64,
    pub(crate) started_ns: u64,
    /// When the task times out.
    pub(crate) due_ns: u64,
    /// Whether the task has one of the drawn permits. A request may have [given it
    /// up](Queue::free_permit).
    pub(crate) has_permit: bool,
    /// The task's options, which are [unconditional](ColdFields::is_unconditional).
    pub(crate) cold: Option<Box<ColdFields>>,
}

/// A task that has succeeded without ever being known to the queue.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EndedOnCredit {
    pub(crate) id: TaskId,
    pub(crate) priority: Priority,
    pub(crate) queued_ns: u64,
    pub(crate) ended_ns: u64,
}

impl ColdFields {
    /// Whether these options, apart from its times, let a task start at once if a permit is free,
    /// and leave nothing in the history.
    pub(crate) fn is_unconditional(&self) -> bool {
        self.memory_bytes == 0
            && self.kind_name.is_none()
            && self.key.is_none()
            && self.after.is_empty()
            && self.families.is_empty()
            && self.labels.is_empty()
    }
}

impl<P: Copy> Queue<P> {
    /// The permits that remain once all queued tasks have started; `None` if there are too few for
    /// these tasks.
    fn spare_permits(&self) -> Option<u32> {
        let queued: usize = self.executors.iter().map(|queue| queue.ready.len()).sum();
        self.places.free().checked_sub(u32::try_from(queued).ok()?)
    }

    /// Whether tasks may start without the queue. An order that learns has to see every start.
    pub(crate) fn allows_credit(&self) -> bool {
        !self.is_closed() && !self.rules.discipline.learns()
    }

    /// Whether [`draw_credit`](Self::draw_credit) would give a permit.
    pub(crate) fn can_spare_credit(&self) -> bool {
        self.spare_permits() >= Some(2)
    }

    /// Draws up to `wanted` permits. At most half of the spare ones are given, so that some remain
    /// for other threads.
    pub(crate) fn draw_credit(&mut self, wanted: u32) -> u32 {
        let permits = wanted.min(self.spare_permits().unwrap_or(0) / 2);
        self.credit += permits;
        self.places.running += permits;
        permits
    }

    /// Takes drawn permits back. The tasks that run with them have to be [adopted](Self::adopt)
    /// afterwards.
    pub(crate) fn return_credit(&mut self, permits: u32) {
        self.credit -= permits;
        self.places.running -= permits;
    }

    /// Whether a queued task would have to wait, while permits are drawn.
    #[inline]
    pub(crate) fn needs_credit(&self) -> bool {
        let is_any_queued = || self.executors.iter().any(|queue| queue.ready.occupied() != 0);
        self.credit > 0 && is_any_queued() && self.spare_permits().is_none()
    }

    /// Whether an async task could start if it had a permit.
    #[inline]
    pub(crate) fn has_queued(&self) -> bool {
        self.executors[Executor::Driver as usize].ready.occupied() != 0
    }

    /// Enters a running task as if the queue had started it.
    pub(crate) fn adopt(&mut self, task: StartedOnCredit<P>) {
        let slot = self.enter_started(task.id, task.priority, task.queued_ns);
        let entry = &mut self.slots[slot];
        (entry.state, entry.changed_at) = (LifecycleState::Running, task.started_ns);
        (entry.payload, entry.cold) = (Some(task.payload), task.cold);
        self.limiters.for_each(entry.limiter_ids(), |limit| limit.enter(task.started_ns));
        self.take_permits(Executor::Driver, task.priority);
        if task.due_ns != NEVER {
            self.set_timer(slot, task.due_ns);
        }
        if !task.has_permit {
            self.free_permit(task.id);
        }
    }

    /// Adds a task to the history.
    #[inline]
    pub(crate) fn record(&mut self, task: EndedOnCredit) {
        let slot = self.enter_started(task.id, task.priority, task.queued_ns);
        let entry = &mut self.slots[slot];
        (entry.state, entry.changed_at) =
            (LifecycleState::Ended(LifecycleEnd::Succeeded), task.ended_ns);
        let (count, time_ns) = (self.rules.history_max as usize, self.rules.history_ns);
        self.slots.remember(task.ended_ns, slot, count, time_ns);
    }

    #[inline]
    fn enter_started(&mut self, id: TaskId, priority: Priority, queued_ns: u64) -> u32 {
        self.claim(id);
        let entry = &mut self.slots[id.slot()];
        (entry.priority, entry.queued_at, entry.attempt) = (priority, queued_ns, 1);
        entry.started_before = self.started[priority.index()];
        self.count_start(priority);
        id.slot()
    }
}
