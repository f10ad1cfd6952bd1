//! Ends tasks early: by cancellation, time limits and shutdown.

use tripod_model::Priority;

use super::admission::LIMITER_TIMER;
use super::cold_fields::{CancelScope, ThrottleCause};
use super::loans::Permit;
use super::slots::TaskId;
use super::wheel::Timer;
use super::{Cause, NEVER, Queue, TaskEffect};
use crate::queue::drain::Drain;
use crate::queue::lifecycle::{LifecycleEnd, LifecycleEvent, LifecycleState};

/// How many timers one [`Queue::tick`] may fire or move, which takes about 50 us. The remaining
/// timers are left for the next call.
const TICK_WORK_MAX: u32 = 512;

impl<P: Copy> Queue<P> {
    /// Tells a task and its children to stop; true if the task had not been told before.
    ///
    /// `event` is [`LifecycleEvent::CancelRequested`], [`LifecycleEvent::TimeoutPassed`], or
    /// [`LifecycleEvent::Expired`] for a waiting task.
    pub(crate) fn stop(
        &mut self,
        now: u64,
        id: TaskId,
        event: LifecycleEvent,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> bool {
        let Some(slot) = self.slots.find(id) else { return false };
        let is_told = self.stop_one(now, slot, event, effects);
        if is_told {
            self.stop_children(now, id, effects);
        }
        is_told
    }

    pub(super) fn stop_children(&mut self, now: u64, id: TaskId, effects: &mut Vec<TaskEffect<P>>) {
        if !self.families.is_empty() {
            self.stop_family(now, CancelScope::Of(id), effects);
        }
    }

    /// Cancels all members of a family, and returns how many had not been told to stop before.
    pub(crate) fn stop_family(
        &mut self,
        now: u64,
        family: CancelScope,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> usize {
        let members = self.descendants(family).into_iter();
        let mut is_told = |id| {
            let slot = self.slots.find(id);
            slot.is_some_and(|slot| {
                self.stop_one(now, slot, LifecycleEvent::CancelRequested, effects)
            })
        };
        members.filter(|id| is_told(*id)).count()
    }

    fn stop_one(
        &mut self,
        now: u64,
        slot: u32,
        event: LifecycleEvent,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> bool {
        match self.slots[slot].state {
            LifecycleState::Running => {
                let started_at = self.slots[slot].changed_at;
                self.step(now, slot, event);
                // Restore the start time, because the run time is measured from `changed_at`.
                let entry = &mut self.slots[slot];
                entry.changed_at = started_at;
                entry.cold.get_or_insert_default().stop_requested_ns = now;
                self.stopping += 1;
                self.set_timer(slot, NEVER);
                let LifecycleState::Stopping(reason) = self.slots[slot].state else { return false };
                let payload = self.slots[slot].payload.expect("a task that runs has not ended");
                effects.push(TaskEffect::Stop { payload, outcome: reason.into() });
                true
            }
            state if state.is_waiting() => {
                self.end_waiting(now, slot, event, None, effects);
                true
            }
            _ => false,
        }
    }

    /// Ends a waiting task. The tasks that depend on it are cancelled, unless they run anyway.
    pub(super) fn end_waiting(
        &mut self,
        now: u64,
        slot: u32,
        event: LifecycleEvent,
        cause: Option<Cause>,
        effects: &mut Vec<TaskEffect<P>>,
    ) {
        match self.slots[slot].state {
            LifecycleState::Queued => self.dequeue(slot),
            LifecycleState::Throttled => self.unhold(slot),
            _ => {}
        }
        self.end_withdrawn(now, slot, event, cause, effects);
    }

    /// Like [`end_waiting`](Self::end_waiting), for a task that was already taken out of its list.
    pub(super) fn end_withdrawn(
        &mut self,
        now: u64,
        slot: u32,
        event: LifecycleEvent,
        cause: Option<Cause>,
        effects: &mut Vec<TaskEffect<P>>,
    ) {
        let outcome = self.drop_withdrawn(now, slot, event, cause, effects);
        // A limiter may have admitted the task, and now has room for another task.
        self.admit_waiters(now, self.slots[slot].limiter_ids());
        self.unlink_related(now, slot, outcome, effects);
    }

    /// Ends a waiting task that was already taken out of its list, and asks the caller to discard
    /// it. Its links to its key, its families and its dependents remain.
    pub(super) fn drop_withdrawn(
        &mut self,
        now: u64,
        slot: u32,
        event: LifecycleEvent,
        cause: Option<Cause>,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> LifecycleEnd {
        self.set_timer(slot, NEVER);
        self.unlist_oldest(slot);
        self.step(now, slot, event);
        let id = self.slots.id(slot);
        let entry = &mut self.slots[slot];
        self.waiting[entry.priority.index()] -= 1;
        let payload = entry.payload.take().expect("a task that waits has not ended");
        let LifecycleState::Ended(outcome) = entry.state else {
            unreachable!("{event:?} is final here")
        };
        if let Some(cause) = cause {
            let error = match cause {
                Cause::Stalled(bytes) => format!("its wait for {bytes} bytes has stalled"),
                Cause::Dependency(task) => {
                    format!("task {task}, on which it depends, did not succeed")
                }
                Cause::Memory(bytes) => {
                    format!("the tasks that await it leave less than the {bytes} bytes it needs")
                }
                Cause::Budget { needed_bytes, budget_bytes } => {
                    format!(
                        "it needs {needed_bytes} bytes, more than the whole budget of {budget_bytes}"
                    )
                }
            };
            entry.cold.get_or_insert_default().error = Some(error.into());
        }
        effects.push(TaskEffect::Discard { id, payload, outcome, cause });
        outcome
    }

    /// Refuses new tasks, and stops existing ones as `drain` says. A second call has no effect
    /// unless it is stricter. `submitter` gives the task that has submitted a task.
    pub(crate) fn close(
        &mut self,
        now: u64,
        drain: Drain,
        submitter: impl Fn(P) -> TaskId,
        effects: &mut Vec<TaskEffect<P>>,
    ) {
        if self.drain.is_some_and(|earlier| earlier >= drain) {
            return;
        }
        self.drain = Some(drain);
        if drain == Drain::Finish {
            return;
        }
        let is_needed = |payload| drain < Drain::Now && self.is_running(submitter(payload));
        let subtasks = self.live().filter(|(_, payload)| is_needed(*payload));
        self.subtasks = subtasks.map(|(id, _)| id).collect();
        for slot in 0..self.slots.len() {
            let Some(entry) = self.slots.get(slot).filter(|it| it.payload.is_some()) else {
                continue;
            };
            let is_unwanted = entry.state.is_waiting() && !self.is_subtask(self.slots.id(slot));
            if drain == Drain::Now || is_unwanted {
                self.stop_one(now, slot, LifecycleEvent::CancelRequested, effects);
            }
        }
    }

    /// Whether a shutdown that finishes only the running tasks lets this task start.
    pub(crate) fn is_subtask(&self, id: TaskId) -> bool {
        self.subtasks.contains(&id)
    }

    /// Ends a task whose first start was taken back after a shutdown has ended all other waiting
    /// tasks.
    ///
    /// A retry keeps waiting, because its task is allowed to finish.
    pub(super) fn end_if_closing(&mut self, now: u64, slot: u32, effects: &mut Vec<TaskEffect<P>>) {
        if self.drain >= Some(Drain::FinishRunning)
            && self.slots[slot].attempt == 0
            && !self.is_subtask(self.slots.id(slot))
        {
            self.stop_one(now, slot, LifecycleEvent::CancelRequested, effects);
        }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.drain.is_some()
    }

    /// Keeps running tasks from submitting tasks once the queue is [closed](Self::close).
    pub(crate) fn refuse_subtasks(&mut self) {
        self.refuses_subtasks = true;
    }

    /// Whether the queue is closed even to its running tasks.
    pub(crate) fn refuses_all(&self) -> bool {
        self.drain
            .is_some_and(|drain| drain == Drain::Now || self.refuses_subtasks || self.is_drained())
    }

    /// Whether a task has started and not ended, and is not between two attempts.
    pub(crate) fn is_running(&self, id: TaskId) -> bool {
        let state = self.slots.find(id).map(|slot| self.slots[slot].state);
        matches!(state, Some(LifecycleState::Running | LifecycleState::Stopping(_)))
    }

    /// Whether all tasks have ended and none can be submitted.
    pub(crate) fn is_drained(&self) -> bool {
        self.is_closed() && self.waiting() == 0 && self.running() == 0
    }

    /// Fires the timers due at `now`, or only some of them if there are many.
    ///
    /// In that case [`next_tick_ns`](Self::next_tick_ns) is not after `now`, and the caller
    /// releases the lock for others before it calls again.
    pub(crate) fn tick(&mut self, now: u64, effects: &mut Vec<TaskEffect<P>>) {
        let mut work = TICK_WORK_MAX;
        while let Some(key) = self.wheel.pop_due(now, &mut work) {
            if key & LIMITER_TIMER != 0 {
                self.on_limiter_timer(now, key & !LIMITER_TIMER);
                continue;
            }
            self.slots[key].timer = Timer::NONE;
            self.on_timer(now, key, effects);
        }
    }

    fn on_timer(&mut self, now: u64, slot: u32, effects: &mut Vec<TaskEffect<P>>) {
        let entry = &self.slots[slot];
        let run_at = entry.cold.as_deref().map_or(0, |cold| cold.run_at_ns);
        match entry.state {
            LifecycleState::Stopping(_) => {
                let payload = entry.payload.expect("a task that runs has not ended");
                effects.push(TaskEffect::Abort { payload });
            }
            LifecycleState::Running => {
                self.stop(now, self.slots.id(slot), LifecycleEvent::TimeoutPassed, effects);
            }
            LifecycleState::Delayed if run_at <= now && self.end_ns(slot) > now => {
                self.step(now, slot, LifecycleEvent::Due);
                self.arrive(now, slot);
                self.enqueue(now, slot);
                self.set_timer(slot, self.waiting_ns(slot));
            }
            _ => {
                self.stop(now, self.slots.id(slot), self.late_event(now, slot), effects);
            }
        }
    }

    /// Returns the event for a waiting task that has run out of time: `Expired` if it had to start
    /// by now, and otherwise `TimeoutPassed`.
    pub(super) fn late_event(&self, now: u64, slot: u32) -> LifecycleEvent {
        match self.slots[slot].cold.as_deref() {
            Some(cold) if cold.expires_ns <= now => LifecycleEvent::Expired,
            _ => LifecycleEvent::TimeoutPassed,
        }
    }

    /// Returns when [`tick`](Self::tick) has something to do, or a little before; `None` if there
    /// is no timer.
    pub(crate) fn next_tick_ns(&self) -> Option<u64> {
        self.wheel.next_ns()
    }

    /// Limits how long a running task may continue. `due_ns` is the end of its timeout, or of its
    /// grace period after a stop request.
    pub(crate) fn limit_run(&mut self, id: TaskId, due_ns: u64) {
        if let Some(slot) = self.slots.find(id)
            && matches!(
                self.slots[slot].state,
                LifecycleState::Running | LifecycleState::Stopping(_)
            )
        {
            let end = match self.slots[slot].state {
                LifecycleState::Running => self.end_ns(slot),
                _ => NEVER,
            };
            self.set_timer(slot, due_ns.min(end));
        }
    }

    /// Replaces the timeout of a running task. A task that was told to stop keeps its grace.
    pub(crate) fn set_timeout(&mut self, id: TaskId, due_ns: u64) {
        if self.slots.find(id).is_some_and(|slot| self.slots[slot].state == LifecycleState::Running)
        {
            self.limit_run(id, due_ns);
        }
    }

    /// Stops the timeout of a running task, and returns the time that it has left. Its total
    /// timeout goes on.
    pub(crate) fn suspend_timeout(&mut self, now: u64, id: TaskId) -> Option<u64> {
        let slot = self
            .slots
            .find(id)
            .filter(|slot| self.slots[*slot].state == LifecycleState::Running)?;
        let due_ns =
            self.wheel.due_ns(self.slots[slot].timer).filter(|ns| *ns < self.end_ns(slot))?;
        self.limit_run(id, NEVER);
        Some(due_ns.saturating_sub(now))
    }

    /// Whether the total timeout of a task has passed.
    pub(crate) fn is_past_end(&self, now: u64, id: TaskId) -> bool {
        self.slots.find(id).is_some_and(|slot| self.end_ns(slot) <= now)
    }

    /// Returns when a task must have ended.
    pub(super) fn end_ns(&self, slot: u32) -> u64 {
        self.slots[slot].cold.as_deref().map_or(NEVER, |cold| cold.end_ns)
    }

    /// Returns when the timer of a waiting task has to fire next: when the task expires, times out,
    /// or ends its delay.
    pub(super) fn waiting_ns(&self, slot: u32) -> u64 {
        let entry = &self.slots[slot];
        let Some(cold) = entry.cold.as_deref() else { return NEVER };
        let run_at = if entry.state == LifecycleState::Delayed { cold.run_at_ns } else { NEVER };
        cold.expires_ns.min(cold.end_ns).min(run_at)
    }

    /// Sets the one timer of a task.
    pub(super) fn set_timer(&mut self, slot: u32, due_ns: u64) {
        let timer = self.slots[slot].timer;
        if timer != Timer::NONE {
            self.wheel.remove(timer);
        }
        self.slots[slot].timer = match due_ns {
            NEVER => Timer::NONE,
            due => self.wheel.insert(due, slot),
        };
    }

    /// Raises the priority of a task to at least `priority`, and likewise that of the dependencies
    /// that it waits for.
    pub(crate) fn raise(
        &mut self,
        now: u64,
        id: TaskId,
        priority: Priority,
        effects: &mut Vec<TaskEffect<P>>,
    ) {
        let mut ids = vec![id];
        while let Some(id) = ids.pop() {
            let Some(slot) = self.slots.find(id) else { continue };
            let entry = &self.slots[slot];
            let Some(payload) = entry.payload else { continue };
            if entry.priority >= priority {
                continue;
            }
            if entry.state == LifecycleState::Blocked {
                ids.extend(entry.cold.iter().flat_map(|cold| &cold.after));
            }
            self.move_up(now, slot, priority);
            effects.push(TaskEffect::Raise { payload, priority });
        }
    }

    fn move_up(&mut self, now: u64, slot: u32, priority: Priority) {
        let state = self.slots[slot].state;
        let earlier = self.slots[slot].priority;
        if !state.is_waiting() {
            for permit in Permit::COUNTED {
                if !self.loans.has_borrowed(self.slots.id(slot), permit) {
                    self.recount(slot, permit, earlier, priority);
                }
            }
            self.slots[slot].priority = priority;
            return;
        }
        let hold = self.slots[slot].cold.as_deref().and_then(|cold| cold.hold);
        match state {
            LifecycleState::Queued => self.dequeue(slot),
            LifecycleState::Throttled => self.unhold(slot),
            _ => {}
        }
        self.unlist_oldest(slot);
        self.slots[slot].priority = priority;
        // Give the task `ColdFields`, even empty ones, because the queue assumes that a task
        // without them is younger than all queued tasks.
        self.slots[slot].cold.get_or_insert_default();
        self.waiting[earlier.index()] -= 1;
        self.waiting[priority.index()] += 1;
        match (state, hold) {
            (LifecycleState::Throttled, Some(ThrottleCause::Memory)) => {
                self.hold_at(now, slot, ThrottleCause::Memory)
            }
            (LifecycleState::Throttled, _) => {
                self.step(now, slot, LifecycleEvent::Admitted);
                self.enqueue(now, slot);
            }
            (LifecycleState::Queued, _) => self.enqueue(now, slot),
            _ => {}
        }
    }
}
