//! The operations that drivers run under the lock: handing in completed tasks, and taking new
//! tasks.

use tripod_model::Priority;

use super::{DeferredActions, SchedulerCore, SchedulerState};
use crate::engine::cell::{TaskPtr, Token};
use crate::engine::completion_ring::CompletionRing;
use crate::engine::credit::Credits;
use crate::queue::{Executor, TaskStart};

impl SchedulerCore {
    /// Finalizes the `completed` tasks, and adds new ones of `priority` or less to `starts`, all
    /// with one lock.
    ///
    /// `room_at` gets a level of priority and the length of `starts`, and returns the length that
    /// `starts` may reach.
    #[inline]
    pub(crate) fn exchange(
        &self,
        now: u64,
        completed: &CompletionRing,
        priority: Priority,
        room_at: impl Fn(usize, usize) -> usize,
        starts: &mut Vec<TaskStart<TaskPtr>>,
        deferred: &mut DeferredActions,
    ) {
        let mut state = self.state_with_submissions();
        self.finalize_completed(&mut state, completed, deferred);
        let SchedulerState { queue, effects, .. } = &mut *state;
        for level in (0..=priority.index()).rev() {
            let room = room_at(level, starts.len());
            queue.dispatch(now, Executor::Driver, Priority::ALL[level], room, starts, effects);
        }
        if !starts.is_empty() && !queue.has_queued() && queue.can_spare_credit() {
            let shard = Credits::own_shard();
            self.renew_credit(&mut state, shard, &mut self.credits.lock(shard));
        }
        // Prefetch the tasks. Another thread has written them, so they are not in this processor's
        // caches.
        starts.iter().for_each(|start| start.payload.prefetch());
        self.apply(&mut state, now, deferred);
        drop(state);
        self.run_deferred(deferred);
    }

    /// Records the ends of a driver's `completed` tasks in the queue, which frees their permits.
    #[inline]
    pub(crate) fn hand_in(
        &self,
        now: u64,
        completed: &CompletionRing,
        deferred: &mut DeferredActions,
    ) {
        let mut state = self.state_without_recall();
        self.finalize_completed(&mut state, completed, deferred);
        self.apply(&mut state, now, deferred);
        drop(state);
        self.run_deferred(deferred);
    }

    /// Undoes the starts of tasks, which then are the next ones in the queue again. Those that were
    /// told to stop remain in `starts`.
    #[cold]
    pub(crate) fn put_back(&self, starts: &mut Vec<TaskStart<TaskPtr>>) {
        starts.reverse();
        self.change(|SchedulerState { queue, effects, .. }, now| {
            starts.retain(|start| !queue.put_back(now, start, effects));
        });
    }

    /// Starts the first queued task of a priority, if it may start.
    pub(crate) fn start_one(&self, priority: Priority) -> Option<Token> {
        let mut starts = Vec::new();
        self.change_without_recall(|SchedulerState { queue, effects, .. }, now| {
            queue.dispatch(now, Executor::Driver, priority, 1, &mut starts, effects);
        });
        self.begin(&starts.pop()?, self.clock.now_ns())
    }

    /// If any task could be polled, wakes a driver, or spawns a stand-in to poll in place of
    /// blocked drivers.
    pub(crate) fn wake_for_work(&self) {
        if self.has_work() {
            self.drivers.wake_one();
        }
    }
}
