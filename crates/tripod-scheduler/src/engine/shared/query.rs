//! Answers questions about tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use tripod_model::Priority;

use super::{SchedulerCore, SchedulerState};
use crate::admission::Applicant;
use crate::engine::cell::{TaskPtr, TaskRef};
use crate::engine::extra::Extra;
use crate::queue::{Search, TaskId, TaskSnapshot, WaitReason};
use crate::reports::stats::{LongPoll, SchedulerStats};
use crate::reports::status::{TaskEvent, TaskInfo, TaskStatus};
use crate::reports::why::Why;
use crate::sync::{MutexGuard, Ordering};

/// How many slots a search reads before it releases the lock for others.
const SEARCH_SLOTS: u32 = 4096;

/// A description of all tasks names at most this many.
const NAMED_MAX: usize = 8;

impl SchedulerCore {
    /// Says how many tasks have not ended, and what some of them do; `None` if all have ended.
    pub(crate) fn describe_live_tasks(&self) -> Option<String> {
        let state = self.current_state();
        let (running, waiting) = (state.queue.running(), state.queue.waiting());
        let ids = Vec::from_iter(state.queue.live().take(NAMED_MAX).map(|(id, _)| id));
        drop(state);
        let describe = |id| Some(format!("{} is {}", self.live_task(id)?.name(), self.status(id)?));
        let tasks = Vec::from_iter(BTreeSet::from_iter(ids.into_iter().filter_map(describe)));
        let tasks = Some(tasks.join("; ")).filter(|text| !text.is_empty())?;
        Some(format!("{running} running and {waiting} waiting tasks ({tasks})"))
    }

    /// Returns a consistent snapshot of the statistics. It is consistent because the counters
    /// change only under the lock.
    pub(crate) fn stats(&self) -> SchedulerStats {
        let mut stats = {
            let queue = &self.current_state().queue;
            let queued = Priority::ALL.map(|priority| queue.waiting_at(priority));
            let mut stats = self.telemetry.stats(queued, queue.running());
            stats.cancelling = queue.stopping();
            stats.saturation = queue.saturation();
            stats
        };
        let kinds = self.kinds.all();
        let long = kinds.iter().map(|kind| (kind.shared_name(), kind.numbers.long_polls.get()));
        let long = long.filter(|(_, polls)| *polls > 0).map(|(name, polls)| (name.clone(), polls));
        stats.long_polls_by_kind.extend(long);
        stats.long_polls_by_kind.sort_by_key(|(_, polls)| std::cmp::Reverse(*polls));
        (stats.blocking, stats.longest_poll) = (self.blocking_tasks(), self.watchdog.longest());
        let classes =
            kinds.iter().filter_map(|kind| Some((kind.shared_name(), kind.heap.as_deref()?)));
        stats.heap = self.admission.heap_stats(self, classes);
        stats
    }

    /// The tasks that block their threads now.
    pub(crate) fn blocking_tasks(&self) -> Vec<LongPoll> {
        let polls = self.watchdog.blocking().into_iter();
        polls.filter_map(|(id, duration)| self.long_poll(id, duration)).collect()
    }

    /// Describes a poll; `None` if its task has ended.
    pub(crate) fn long_poll(&self, id: TaskId, duration: Duration) -> Option<LongPoll> {
        let task = self.live_task(id)?;
        let kind = task.kind().map(|kind| kind.shared_name().clone());
        Some(LongPoll { id, kind, location: task.location(), duration })
    }

    /// Returns a task unless it has ended.
    pub(crate) fn live_task(&self, id: TaskId) -> Option<TaskRef> {
        let state = self.state();
        let payload = state.queue.see(self.clock.now_ns(), id)?.payload?;
        // SAFETY: the lock is held, and a task with a payload has not ended.
        Some(unsafe { payload.share() })
    }

    /// Tells listeners that a task blocks its thread.
    pub(crate) fn send_long_poll(&self, poll: LongPoll) {
        if let Some(info) = self.look_up(poll.id).filter(|_| self.events.has_listeners()) {
            self.events.send(TaskEvent { blocking: Some(poll), ..info.into() });
        }
    }

    /// Locks the state, after bringing it up to date with all tasks that were submitted or have
    /// ended. The caller must only read the state.
    pub(crate) fn current_state(&self) -> MutexGuard<'_, SchedulerState> {
        self.finalize_all();
        self.state()
    }

    /// Tells listeners that a task has changed.
    #[inline]
    pub(crate) fn notify_listeners(&self, id: TaskId) {
        if self.events.has_listeners() {
            self.send_event(id);
        }
    }

    #[cold]
    fn send_event(&self, id: TaskId) {
        if let Some(info) = self.look_up(id) {
            self.events.send(info.into());
        }
        // The task may be forgotten already. Its watches must then end.
        self.events.wake_watches(id);
    }

    pub(crate) fn status(&self, id: TaskId) -> Option<TaskStatus> {
        self.info(id).map(|info| info.status)
    }

    pub(crate) fn info(&self, id: TaskId) -> Option<TaskInfo> {
        self.finalize_all();
        self.look_up(id)
    }

    /// Returns the information that the state has on a task now, without finalizing completed tasks
    /// first.
    fn look_up(&self, id: TaskId) -> Option<TaskInfo> {
        let now = self.clock.now_ns();
        let state = self.state();
        let seen = state.queue.see(now, id)?;
        Some(self.describe(&state, seen))
    }

    fn describe(&self, state: &SchedulerState, seen: TaskSnapshot<TaskPtr>) -> TaskInfo {
        // SAFETY: the lock is held, and a task with a payload has not ended.
        let task = seen.payload.map(|payload| unsafe { payload.share() });
        let extra = task.as_ref().and_then(|task| task.extra());
        let progress = extra.map(Extra::progress).unwrap_or_default();
        let standing = state.queue.position(seen.id);
        let position = standing.above + standing.before;
        TaskInfo {
            id: seen.id,
            status: TaskStatus::of(&seen, self.clock.instant(seen.changed_ns), progress, position),
            kind: seen.kind,
            labels: seen.labels,
            priority: seen.priority,
            queued_at: self.clock.instant(seen.queued_ns),
            heap_bytes: task.as_ref().and_then(Applicant::heap_bytes),
        }
    }

    pub(crate) fn why(&self, id: TaskId) -> Option<Why> {
        self.finalize_all();
        let task = self.live_task(id);
        let blocking = self.watchdog.blocking();
        let extra = task.as_ref().and_then(TaskRef::extra);
        let forecast =
            self.learner.as_ref().and_then(|learner| learner.forecast(extra?.profile.as_ref()?));
        let heap = extra.and_then(|extra| extra.holdings.heap.as_ref());
        let now = self.clock.now_ns();
        let state = self.state();
        let seen = state.queue.see(now, id)?;
        let TaskInfo { priority, status, heap_bytes, .. } = self.describe(&state, seen);
        let standing = state.queue.position(id);
        drop(state);
        let waits_to_start = status == TaskStatus::WaitingFor(WaitReason::Memory);
        let is_paused = heap.and_then(|heap| heap.attempt()).is_some_and(|it| it.is_paused())
            || task.as_ref().is_some_and(|task| task.light().is_paused());
        let standstill = self.admission.standstill_for(id, waits_to_start).or_else(|| {
            self.admission.heap.as_ref().filter(|_| waits_to_start || is_paused)?.standstill(now)
        });
        Some(Why {
            standstill,
            outside_heap_bytes: self
                .admission
                .counted_heap()
                .map_or(0, |_| tripod_memory::heap::outside_bytes()),
            id,
            priority,
            status,
            higher: standing.above,
            earlier: standing.before,
            started_since: standing.started_since,
            running: standing.running,
            concurrency: standing.permits,
            in_line: standing.queued,
            forecast,
            passed: standing.passed,
            fifo_start: standing.fifo_start_ns.map(|start_ns| self.clock.instant(start_ns)),
            location: task.as_ref().map(TaskRef::location),
            blocking_for: blocking
                .into_iter()
                .find_map(|(task, time)| (task == id).then_some(time)),
            heap_bytes,
            is_paused,
            is_group_full: self.admission.heap.as_ref().is_some_and(|heap| heap.lacks_room()),
            charged_heap_bytes: self.admission.heap.as_ref().map_or(0, |heap| heap.charged_bytes()),
            asked: self.clock.instant(self.clock.now_ns()),
        })
    }

    pub(crate) fn search(&self, search: &Search) -> Vec<TaskInfo> {
        self.finalize_all();
        let now = self.clock.now_ns();
        let mut found = Vec::new();
        let mut next = Some(0);
        while let Some(first) = next {
            let state = self.state();
            let mut seen = Vec::new();
            next = state.queue.search(now, first, SEARCH_SLOTS, search, &mut seen);
            found.extend(seen.into_iter().map(|seen| self.describe(&state, seen)));
        }
        found
    }

    /// Returns how long the oldest queued task of a priority has waited.
    pub(crate) fn oldest_wait(&self, priority: Priority) -> Duration {
        self.finalize_all();
        let now = self.clock.now_ns();
        let oldest_ns = self.state().queue.oldest_ns(priority);
        Duration::from_nanos(oldest_ns.map_or(0, |oldest| now.saturating_sub(oldest)))
    }

    /// Wakes the next caller of `submit_when_free` that waits, if the queue still has room.
    pub(crate) fn notify_next_waiter(&self) {
        if self.capacity_waiters.is_wanted() && self.has_room(&self.state_without_recall()) {
            self.capacity_waiters.notify();
        }
    }

    /// Whether the queue is almost full. Callers of `submit_when_free` then wait until a quarter of
    /// the queue is free, so that they submit many tasks at once instead of one for each task that
    /// leaves.
    #[inline]
    pub(crate) fn is_nearly_full(&self) -> bool {
        self.is_nearly_full.load(Ordering::Relaxed)
    }

    /// Whether the queue has enough room to wake a caller of `submit_when_free`.
    pub(crate) fn has_room(&self, state: &SchedulerState) -> bool {
        !self.is_nearly_full() && state.queue.waiting() < self.queue_limit
    }
}
