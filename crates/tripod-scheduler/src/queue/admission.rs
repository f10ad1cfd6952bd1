//! Queues tasks, and throttles them by kind, key and memory.

use std::sync::Arc;

use tripod_model::Priority;

use super::adaptive::Adaptive;
use super::cold_fields::ThrottleCause;
use super::level::QueuePosition;
use super::limiter::{BlockedBy, Candidate, Limit, LimiterIds, Rate};
use super::slots::{SlotList, TaskId};
use super::wheel::Timer;
use super::{Cause, Queue, TaskEffect, TaskStart};
use crate::queue::lifecycle::{LifecycleEvent, LifecycleState};

/// The bit that marks a timer's key as the number of a limiter. Keys without this bit are the slots
/// of tasks.
pub(super) const LIMITER_TIMER: u32 = 1 << 31;

/// How many smaller tasks may overtake the task that has waited longest for memory. After that,
/// only tasks of a higher priority may.
pub(super) const OVERTAKES_MAX: u32 = 16;

/// How many tasks a limiter admits at once. Each of them admits more when it starts.
const ADMIT_MAX: u32 = 64;

/// The queue in which a task waits, for the kinds of wait that indicate overload.
#[cfg(feature = "tower")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitingLine {
    Permits,
    Memory,
    Heap,
}

impl<P: Copy> Queue<P> {
    /// Queues a task, or throttles it if one of its limiters is full.
    #[inline]
    pub(super) fn enqueue(&mut self, now: u64, slot: u32) {
        self.list_oldest(slot);
        self.note_waiting(slot);
        let entry = &self.slots[slot];
        let limiter_ids = entry.limiter_ids();
        let candidate = entry.candidate();
        if limiter_ids == LimiterIds::default() {
            self.executors[candidate.executor as usize].ready.push(&mut self.slots, slot);
        } else if let Some(blocked_by) = self.limiters.find_block(now, limiter_ids, candidate) {
            self.throttle(now, slot, ThrottleCause::Limiter(blocked_by));
        } else {
            self.enqueue_as(slot, candidate.priority);
        }
    }

    /// Puts a task into the ready queue, and counts it as queued at the limiters of its kind and
    /// key. At those limiters it counts with the priority `rank`.
    pub(super) fn enqueue_as(&mut self, slot: u32, rank: Priority) {
        let candidate = Candidate { priority: rank, ..self.slots[slot].candidate() };
        self.limiters.for_each(self.slots[slot].limiter_ids(), |limit| limit.add_queued(candidate));
        if let Some(cold) = self.slots[slot].cold.as_deref_mut() {
            cold.rank = rank;
        }
        self.executors[candidate.executor as usize].ready.push(&mut self.slots, slot);
    }

    pub(super) fn dequeue(&mut self, slot: u32) {
        let executor = self.slots[slot].executor as usize;
        self.executors[executor].ready.remove(&mut self.slots, slot);
        self.note_dequeued(slot);
    }

    /// Updates the limiters of a task that is no longer queued.
    pub(super) fn note_dequeued(&mut self, slot: u32) {
        let entry = &self.slots[slot];
        if let Some(cold) = entry.cold.as_deref() {
            let candidate = Candidate { priority: cold.rank, ..entry.candidate() };
            self.limiters.for_each(entry.limiter_ids(), |limit| limit.remove_queued(candidate));
        }
    }

    /// Returns what prevents a task from starting, now that it is its turn.
    pub(super) fn find_hold(&self, now: u64, slot: u32) -> Option<ThrottleCause> {
        let cold = self.slots[slot].cold.as_deref()?;
        let LimiterIds { kind, key } = self.slots[slot].limiter_ids();
        let is_closed = |limiter| self.limiters.limit(limiter).check(now).is_err();
        if key.is_some_and(is_closed) {
            return Some(ThrottleCause::Limiter(BlockedBy::Key));
        }
        if kind.is_some_and(is_closed) {
            return Some(ThrottleCause::Limiter(BlockedBy::Kind));
        }
        (cold.lacks_memory() && !self.may_ask_for_memory(slot)).then_some(ThrottleCause::Memory)
    }

    /// Throttles a task that cannot start now: it waits outside of the ready queue for the reason
    /// in `hold`. Other tasks may be queued in its place.
    pub(super) fn throttle(&mut self, now: u64, slot: u32, hold: ThrottleCause) {
        self.step(now, slot, LifecycleEvent::Refused);
        self.hold_at(now, slot, hold);
        // Limiters that had counted on this task now have room for another task.
        self.admit_waiters(now, self.slots[slot].limiter_ids());
    }

    pub(super) fn hold_at(&mut self, now: u64, slot: u32, hold: ThrottleCause) {
        #[cfg(test)]
        {
            self.holds += 1;
        }
        if let Some(cold) = self.slots[slot].cold.as_deref_mut() {
            cold.hold = Some(hold);
            cold.was_held = true;
        }
        self.note_waiting(slot);
        match hold {
            ThrottleCause::Limiter(blocked_by) => {
                self.limiters.hold(&mut self.slots, slot, blocked_by);
                let LimiterIds { kind, key } = self.slots[slot].limiter_ids();
                let limiter = if blocked_by == BlockedBy::Kind { kind } else { key };
                if let Some(limiter) = limiter {
                    self.watch_rate(now, limiter);
                }
            }
            ThrottleCause::Heap => self.list_oldest(slot),
            ThrottleCause::Memory => {
                self.list_oldest(slot);
                self.memory_waiters[self.slots[slot].priority.index()]
                    .push_back(&mut self.slots, slot);

                self.have_memory_waiters_changed = true;
            }
        }
    }

    /// Removes a throttled task from the list in which it waits for a limiter or for memory.
    pub(super) fn unhold(&mut self, slot: u32) {
        let hold = self.slots[slot].cold.as_deref_mut().and_then(|cold| cold.hold.take());
        match hold {
            None | Some(ThrottleCause::Heap) => {}
            Some(ThrottleCause::Limiter(blocked_by)) => {
                self.limiters.unhold(&mut self.slots, slot, blocked_by)
            }
            Some(ThrottleCause::Memory) => {
                if self.first_memory_waiter() == Some(slot) {
                    self.overtakes = 0;
                }
                self.memory_waiters[self.slots[slot].priority.index()]
                    .remove(&mut self.slots, slot);

                self.have_memory_waiters_changed = true;
            }
        }
    }

    /// Frees the permits that a running task had at the limiters of its kind and key, and queues
    /// throttled tasks that now have room.
    pub(super) fn leave_limiters(&mut self, now: u64, slot: u32) {
        let limiter_ids = self.slots[slot].limiter_ids();
        self.limiters.for_each(limiter_ids, Limit::leave);
        self.admit_waiters(now, limiter_ids);
    }

    /// Queues throttled tasks for which there is room now.
    pub(super) fn admit_waiters(&mut self, now: u64, limiter_ids: LimiterIds) {
        if self.limiters.held() == 0 {
            return;
        }
        if let Some(key) = limiter_ids.key {
            self.admit_for_key(now, key);
        }
        if let Some(kind) = limiter_ids.kind {
            self.admit_for_kind(now, kind);
        }
    }

    pub(super) fn admit_for_kind(&mut self, now: u64, kind: u32) {
        let mut left = ADMIT_MAX;
        while left > 0
            && let Some((slot, is_overdue)) =
                self.limiters.take(&mut self.slots, now, kind, BlockedBy::Kind)
        {
            let key = self.slots[slot].limiter_ids().key;
            let candidate = self.slots[slot].candidate();
            if key.is_some_and(|key| self.limiters.limit(key).check_queued(now, candidate).is_err())
            {
                // Other tasks with the same key have taken the key's room meanwhile.
                self.hold_at(now, slot, ThrottleCause::Limiter(BlockedBy::Key));
                continue;
            }
            // The next task with the same key is admitted when this task has started.
            self.admit(now, slot, is_overdue);
            left -= 1;
        }
        self.watch_rate(now, kind);
    }

    fn admit_for_key(&mut self, now: u64, key: u32) {
        let mut left = ADMIT_MAX;
        while left > 0
            && let Some((slot, is_overdue)) =
                self.limiters.take(&mut self.slots, now, key, BlockedBy::Key)
        {
            let kind = self.slots[slot].limiter_ids().kind;
            let candidate = self.slots[slot].candidate();
            if let Some(blocked_by) =
                self.limiters.find_block(now, LimiterIds { kind, key: None }, candidate)
            {
                self.hold_at(now, slot, ThrottleCause::Limiter(blocked_by));
            } else {
                self.admit(now, slot, is_overdue);
                left -= 1;
            }
        }
        self.watch_rate(now, key);
    }

    /// Queues a throttled task.
    fn admit(&mut self, now: u64, slot: u32, is_overdue: bool) {
        self.step(now, slot, LifecycleEvent::Admitted);
        if let Some(cold) = self.slots[slot].cold.as_deref_mut() {
            cold.hold = None;
        }
        // Count an overdue task as at least `Critical`, so that more urgent tasks cannot take its
        // room. Emergencies still can: they have permits that other tasks cannot use, so they must
        // not wait for other tasks.
        let priority = self.slots[slot].priority;
        self.enqueue_as(slot, if is_overdue { priority.max(Priority::Critical) } else { priority });
    }

    /// Sets a timer for when the rate of a limiter allows the next start.
    fn watch_rate(&mut self, now: u64, limiter: u32) {
        if *self.limiters.timer(limiter) == Timer::NONE
            && let Some(due_ns) = self.limiters.reopens_ns(now, limiter)
        {
            *self.limiters.timer(limiter) = self.wheel.insert(due_ns, limiter | LIMITER_TIMER);
        }
    }

    /// Handles the timer of a limiter: queues the tasks that its rate allows now, or removes the
    /// limiter if it belongs to a key without tasks.
    pub(super) fn on_limiter_timer(&mut self, now: u64, limiter: u32) {
        *self.limiters.timer(limiter) = Timer::NONE;
        if !self.limiters.is_of_key(limiter) {
            self.admit_for_kind(now, limiter);
        } else if self.limiters.users(limiter) > 0 {
            self.admit_for_key(now, limiter);
        } else {
            self.limiters.remove_key(limiter);
        }
    }

    /// Adds a task to the limiter of its key.
    pub(super) fn join_key(
        &mut self,
        now: u64,
        key: &Arc<str>,
        tasks_max: u32,
        rate: Option<Rate>,
    ) -> u32 {
        // A burst that is set without a rate has an interval of 0, and limits nothing.
        let rate = rate.filter(|rate| rate.interval_ns > 0);
        let (limiter, has_changed) = self.limiters.join_key(now, key, tasks_max, rate);
        let is_first = self.limiters.users(limiter) == 1;
        if is_first || has_changed {
            // Remove the old timer, which was set to forget the key or for the earlier rate.
            self.wheel.remove(std::mem::replace(self.limiters.timer(limiter), Timer::NONE));
        }
        if has_changed && !is_first {
            // Set a timer for now, so that the waiting tasks are checked against the new rate.
            *self.limiters.timer(limiter) = self.wheel.insert(now, limiter | LIMITER_TIMER);
        }
        limiter
    }

    /// Removes a task from the limiter of its key. After its last task the key is forgotten, as
    /// soon as its rate would no longer delay a new task.
    pub(super) fn leave_key(&mut self, now: u64, limiter: u32) {
        let Some(due_ns) = self.limiters.leave_key(limiter) else { return };
        self.wheel.remove(std::mem::replace(self.limiters.timer(limiter), Timer::NONE));
        if due_ns > now {
            *self.limiters.timer(limiter) = self.wheel.insert(due_ns, limiter | LIMITER_TIMER);
        } else {
            self.limiters.remove_key(limiter);
        }
    }

    /// Adds a limiter for a kind. It admits all tasks until it gets [limits](Self::limit_kind).
    pub(crate) fn add_kind(&mut self) -> u32 {
        self.limiters.add_kind()
    }

    /// Removes the limiter of a kind without tasks.
    pub(crate) fn remove_kind(&mut self, kind: u32) {
        self.wheel.remove(std::mem::replace(self.limiters.timer(kind), Timer::NONE));
        self.limiters.remove_kind(kind);
    }

    /// Sets how many tasks of a kind may run, and at which rate they may start.
    pub(crate) fn limit_kind(
        &mut self,
        now: u64,
        kind: u32,
        tasks_max: u32,
        rate: Option<super::Rate>,
    ) {
        self.wheel.remove(std::mem::replace(self.limiters.timer(kind), Timer::NONE));
        self.limiters.set_rate(kind, rate);
        self.limit_running(now, kind, tasks_max);
    }

    /// Sets how many tasks of a kind may run, and keeps its rate.
    pub(crate) fn limit_running(&mut self, now: u64, kind: u32, tasks_max: u32) {
        self.limiters.set_tasks_max(kind, tasks_max);
        self.admit_for_kind(now, kind);
    }

    /// Returns how many tasks of a kind may run.
    pub(crate) fn running_max(&self, kind: u32) -> u32 {
        self.limiters.limit(kind).tasks_max()
    }

    /// Whether a task may ask for memory although other tasks already wait for memory.
    fn may_ask_for_memory(&self, slot: u32) -> bool {
        self.first_memory_waiter().is_none_or(|first| {
            let own = &self.slots[slot];
            let first = &self.slots[first];
            let is_strict = own.cold.as_deref().is_some_and(|cold| cold.has_strict_priority);
            own.priority > first.priority
                || (self.overtakes < OVERTAKES_MAX && !(is_strict && own.priority < first.priority))
        })
    }

    /// Returns the task that gets memory next.
    pub(super) fn first_memory_waiter(&self) -> Option<u32> {
        self.memory_waiters.iter().rev().find_map(SlotList::first)
    }

    /// Undoes the start of a task because its memory is not free. The task now waits for memory.
    ///
    /// Returns false if the task was told to stop in the meantime. It must then be polled, so that
    /// it ends.
    pub(crate) fn return_for_memory(
        &mut self,
        now: u64,
        id: TaskId,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> bool {
        self.take_start_back(now, id, ThrottleCause::Memory, effects)
    }

    /// Undoes the start of a task that has its reservation but no room for its heap. The task now
    /// waits for that room. Returns false if the task was told to stop in the meantime.
    pub(crate) fn return_for_heap(
        &mut self,
        now: u64,
        id: TaskId,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> bool {
        self.take_start_back(now, id, ThrottleCause::Heap, effects)
    }

    /// Undoes a start, so that the task is the next one of its priority again. Returns false if the
    /// task was told to stop in the meantime.
    pub(crate) fn put_back(
        &mut self,
        now: u64,
        start: &TaskStart<P>,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> bool {
        let is_back = self.return_for_heap(now, start.id, effects);
        if let Some(slot) = self.find_held(start.id, ThrottleCause::Heap) {
            self.got_heap(now, start.id);
            self.slots[slot].cold.get_or_insert_default().has_memory = start.memory_bytes == 0;
            if self.slots[slot].state == LifecycleState::Queued {
                let ready = &mut self.executors[self.slots[slot].executor as usize].ready;
                ready.move_to_front(&mut self.slots, slot);
            }
        }
        is_back
    }

    fn take_start_back(
        &mut self,
        now: u64,
        id: TaskId,
        hold: ThrottleCause,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> bool {
        let Some(slot) = self.slots.find(id) else { return false };
        if self.slots[slot].state != LifecycleState::Running {
            return false;
        }
        self.settle_loans(slot);
        let entry = &mut self.slots[slot];
        entry.attempt -= 1;
        let limiter_ids = entry.limiter_ids();
        let (executor, priority) = (entry.executor, entry.priority);
        self.return_permits(executor, priority);
        self.note_stop(now, slot, Adaptive::turn_back);
        self.waiting[priority.index()] += 1;
        for started in &mut self.started[..=priority.index()] {
            *started = started.wrapping_sub(1);
        }
        self.limiters.for_each(limiter_ids, Limit::turn_back);
        if let Some(cold) = self.slots[slot].cold.as_deref_mut()
            && std::mem::take(&mut cold.has_overtaken)
        {
            self.overtakes = self.overtakes.saturating_sub(1);
        }
        self.slots[slot].cold.get_or_insert_default().has_memory = hold == ThrottleCause::Heap;
        self.throttle(now, slot, hold);
        self.set_timer(slot, self.waiting_ns(slot));
        self.end_if_closing(now, slot, effects);
        true
    }

    /// Moves a task that waits for memory ahead of the other waiting tasks of its priority.
    pub(super) fn serve_first(&mut self, slot: u32) {
        let waiters = &mut self.memory_waiters[self.slots[slot].priority.index()];
        waiters.remove(&mut self.slots, slot);
        waiters.push_front(&mut self.slots, slot);
        self.have_memory_waiters_changed = true;
    }

    /// Ends a task whose request for memory has failed.
    pub(crate) fn refuse_memory(
        &mut self,
        now: u64,
        id: TaskId,
        cause: Cause,
        effects: &mut Vec<TaskEffect<P>>,
    ) {
        if let Some(slot) =
            self.find_held(id, ThrottleCause::Memory).or(self.find_held(id, ThrottleCause::Heap))
        {
            self.end_waiting(now, slot, LifecycleEvent::Expired, Some(cause), effects);
            self.stop_children(now, id, effects);
        }
    }

    pub(super) fn find_held(&self, id: TaskId, hold: ThrottleCause) -> Option<u32> {
        self.slots.find(id).filter(|slot| {
            self.slots[*slot].cold.as_deref().and_then(|cold| cold.hold) == Some(hold)
        })
    }

    /// The line in which a task waits, and a number that changes whenever that line moves. Returns
    /// `None` for any other wait, such as a wait for the limit of the task's kind.
    #[cfg(feature = "tower")]
    pub(crate) fn line_of(&self, id: TaskId) -> Option<(WaitingLine, u64)> {
        let entry = &self.slots[self.slots.find(id)?];
        match entry.state {
            // Emergencies have permits of their own, so their starts do not count as progress for
            // other tasks.
            LifecycleState::Queued if entry.priority < Priority::Emergency => Some((
                WaitingLine::Permits,
                self.started[0].wrapping_sub(self.started[Priority::Emergency.index()]).into(),
            )),
            LifecycleState::Queued => Some((WaitingLine::Permits, self.started[0].into())),
            _ => self
                .find_held(id, ThrottleCause::Memory)
                .map(|_| (WaitingLine::Memory, self.memory_grants)),
        }
    }

    /// Returns the first task that waits for memory at each priority, and how many bytes it needs.
    pub(crate) fn wanted_memory(&self) -> [Option<(TaskId, u64)>; Priority::COUNT] {
        self.memory_waiters.each_ref().map(|list| {
            let slot = list.first()?;
            let cold = self.slots[slot].cold.as_deref()?;
            Some((self.slots.id(slot), cold.memory_bytes))
        })
    }

    /// Whether [`wanted_memory`](Self::wanted_memory) may have changed since the last call.
    pub(crate) fn take_memory_waiters_changed(&mut self) -> bool {
        std::mem::take(&mut self.have_memory_waiters_changed)
    }

    /// Queues a task that got its memory, before all others of its priority; false if it no longer
    /// waits for memory.
    pub(crate) fn got_memory(&mut self, now: u64, id: TaskId) -> bool {
        self.memory_grants += 1;
        self.end_hold(now, id, ThrottleCause::Memory)
    }

    /// Queues a task that has got room for its heap, before all others of its priority.
    pub(crate) fn got_heap(&mut self, now: u64, id: TaskId) {
        self.end_hold(now, id, ThrottleCause::Heap);
    }

    fn end_hold(&mut self, now: u64, id: TaskId, hold: ThrottleCause) -> bool {
        let Some(slot) = self.find_held(id, hold) else { return false };
        self.unhold(slot);
        if let Some(cold) = self.slots[slot].cold.as_deref_mut() {
            cold.has_memory = true;
            cold.position = QueuePosition::First;
        }
        self.step(now, slot, LifecycleEvent::Admitted);
        self.enqueue(now, slot);
        true
    }

    /// Lists a task as a candidate to be dropped when a new task finds the queue full.
    #[inline]
    pub(super) fn list_oldest(&mut self, slot: u32) {
        if self.rules.drops_oldest {
            let entry = &self.slots[slot];
            self.oldest.insert((entry.priority, entry.queued_at, slot));
        }
    }

    #[inline]
    pub(super) fn unlist_oldest(&mut self, slot: u32) {
        if self.rules.drops_oldest {
            let entry = &self.slots[slot];
            self.oldest.remove(&(entry.priority, entry.queued_at, slot));
        }
    }
}
