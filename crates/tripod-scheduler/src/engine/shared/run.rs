//! Starts tasks, postpones them, and ends them with their runtime.

use std::hash::BuildHasher;
use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::SetOnce;
use tripod_model::Priority;

use super::SchedulerCore;
use crate::engine::cell::{PollOutcome, TaskPtr, TaskRef, Token};
use crate::engine::kind::Kind;
use crate::engine::panics::catch;
use crate::engine::termination::OutcomeCounts;
use crate::queue::drain::Drain;
use crate::queue::lifecycle::LifecycleEnd;
use crate::queue::{CancelScope, Executor, NEVER, TaskId, TaskStart};
use crate::reports::stats::LongPoll;
use crate::sync::{Ordering, lock};

impl SchedulerCore {
    /// Prepares a task that the queue has started, and returns its token. Returns `None` if the
    /// task's memory is not free; the task then waits for the memory.
    pub(crate) fn begin(&self, start: &TaskStart<TaskPtr>, now: u64) -> Option<Token> {
        // SAFETY: this is the only token of this start.
        let token = unsafe { start.payload.token() };
        if !self.admission.admit(self, start, token.task(), now) {
            token.leave_to_queue();
            self.telemetry.waited_for_memory();
            return None;
        }
        self.telemetry.started(start.priority, start.waited_ns);
        token.task().kind().inspect(|kind| kind.note_start(start.waited_ns));
        if let Some(extra) = token.task().extra() {
            extra.begin_attempt(start.id, start.priority);
            if extra.holdings.heap.as_ref().is_some_and(|heap| heap.is_blocking) {
                // Wake the watchdog, because only the watchdog can see the heap of a blocking task
                // grow.
                self.watchdog.wake();
            }
            if let Some(batch) = extra.holdings.take_batch()
                && let Err(panic) = catch(|| batch.send(()))
            {
                panic.log("the waker of a batch");
            }
        }
        self.notify_listeners(start.id);
        Some(token)
    }

    /// Handles a poll that blocked a worker of the runtime for a long time. Counts it in the
    /// metrics, keeps it if it is the longest so far, and enables stand-ins, which poll tasks while
    /// all drivers are blocked.
    #[cold]
    pub(crate) fn note_long_poll(
        &self,
        id: TaskId,
        kind: Option<&Kind>,
        location: &'static Location<'static>,
        took_ns: u64,
    ) {
        self.telemetry.polled_long();
        kind.inspect(|kind| kind.numbers.long_polls.inc());
        self.drivers.stand_ins.note_long_poll(self.drivers.remotes().len());
        let kind = kind.map(|kind| Arc::clone(kind.shared_name()));
        self.watchdog.note(LongPoll {
            id,
            kind,
            location,
            duration: Duration::from_nanos(took_ns),
        });
    }

    /// Puts a task back into the queue until its next attempt. If the task was told to stop in the
    /// meantime, returns its token, and the caller must poll it.
    #[must_use]
    pub(crate) fn postpone(&self, token: Token, now: u64, delay_ns: u64) -> Option<Token> {
        let task = token.task().clone();
        self.end_attempt(&task);
        let due_ns = now.saturating_add(delay_ns);
        let attempt = self.change(|state, _| state.queue.retry(now, task.id(), due_ns));
        if let Some(attempt) = attempt {
            token.leave_to_queue();
            if let Some(kind) = task.kind().filter(|kind| kind.is_adaptive()) {
                self.adapt(kind, attempt, LifecycleEnd::Failed);
            }
            self.notify_listeners(task.id());
            return None;
        }
        Some(token)
    }

    /// Does what follows from a poll of an async task on a thread that is not its driver.
    #[inline]
    pub(crate) fn follow_up(&self, outcome: PollOutcome, now: u64) {
        match outcome {
            PollOutcome::Pending => {}
            PollOutcome::Woken(token) => self.wake(token),
            PollOutcome::Postponed(token, delay_ns) => {
                if let Some(token) = self.postpone(token, now, delay_ns) {
                    self.wake(token);
                }
            }
            PollOutcome::Ended(ended, _) => self.finalize_one(ended, now),
        }
    }

    /// Uses a token of work in place on this thread. That runs no user code, so it needs no driver.
    pub(crate) fn poll_here(&self, token: Token, now: u64) {
        let outcome = token.run(|task, is_timed| self.start_timeout(task, is_timed, now));
        if let PollOutcome::Ended(ended, _) = &outcome {
            self.end_attempt(ended.task());
        }
        self.follow_up(outcome, now);
    }

    /// Starts the timeout of a task that was first polled at `begin_ns`, unless it `is_timed`
    /// already.
    #[inline]
    pub(crate) fn start_timeout(&self, task: &TaskRef, is_timed: &mut bool, begin_ns: u64) {
        if !*is_timed && task.timeout_ns() != NEVER {
            *is_timed = true;
            self.limit_run(task, begin_ns.saturating_add(task.timeout_ns()));
        }
    }

    /// Fires the timers that are due.
    pub(crate) fn tick(&self) {
        if self.clock.follows_tokio() {
            self.report_permits();
        }
        let is_review_due = self.change(|state, now| {
            state.alarm_ns = NEVER;
            let super::SchedulerState { queue, effects, review_ns, .. } = state;
            queue.tick(now, effects);
            let is_due = *review_ns <= now;
            if is_due {
                *review_ns = NEVER;
            }
            is_due
        });
        if is_review_due {
            self.admission.review_soon();
        }
    }

    /// Turns the alarm off if no timer is left, so that it does not wake up for nothing.
    pub(crate) fn clear_alarm(&self) {
        let mut state = self.state_without_recall();
        if state.alarm_ns != NEVER && self.next_tick_ns(&state) == NEVER {
            state.alarm_ns = NEVER;
            drop(state);
            self.alarm.notify_one();
        }
    }

    /// Whether a shutdown has begun.
    #[inline]
    pub(crate) fn is_closing(&self) -> bool {
        self.closing.initialized()
    }

    /// Notes a recurring task, and returns the flag that ends it; `None` once a shutdown has begun.
    pub(crate) fn add_schedule(&self) -> Option<Arc<SetOnce<()>>> {
        let mut schedules = lock(&self.schedules);
        if schedules.len() == schedules.capacity() {
            schedules.retain(|end| !end.initialized());
        }
        (!self.is_closing()).then(|| Arc::clone(schedules.push_mut(Arc::default())))
    }

    /// Cancels all tasks and schedules without a shutdown, and warns if there were any. `event` is
    /// the reason.
    pub(crate) fn abandon(&self, event: &str) {
        let schedules = lock(&self.schedules).iter().filter(|end| !end.initialized()).count();
        if let Some(tasks) = self.close(Drain::Now, false).filter(|tasks| tasks + schedules > 0) {
            tracing::warn!(tasks, schedules, "{event} without shutdown, so its work is cancelled");
        }
    }

    /// Refuses new tasks and stops existing ones as `drain` says. Returns how many tasks had not
    /// ended, or `None` if the scheduler was closed before.
    pub(crate) fn close(&self, drain: Drain, gives_back: bool) -> Option<usize> {
        _ = self.closing.set(());
        self.sites.forget();
        let schedules = std::mem::take(&mut *lock(&self.schedules));
        schedules.iter().for_each(|end| _ = end.set(()));
        self.finalize_all();
        let now = self.clock.now_ns();
        let mut state = self.state();
        self.return_unused_ids(&mut state);
        let live =
            (!state.queue.is_closed()).then(|| state.queue.waiting() + state.queue.running());
        // This flag also applies to tasks that find no memory when they are about to start.
        state.gives_back = gives_back && drain > Drain::Finish;
        let super::SchedulerState { queue, effects, .. } = &mut *state;
        // SAFETY: the lock is held, and the queue asks only about tasks that have not ended.
        let submitter = |payload: TaskPtr| unsafe { payload.share() }.submitter();
        queue.close(now, drain, submitter, effects);
        let mut deferred = super::DeferredActions::default();
        self.apply(&mut state, now, &mut deferred);
        drop(state);
        self.run_deferred(&mut deferred);
        // Submitters that wait for room may be refused now.
        self.capacity_waiters.notify_all();
        live
    }

    /// Makes the next poll drop each async task that is running, without waiting for its grace
    /// period to end.
    pub(crate) fn abort_all(&self) {
        for task in self.running_tasks(Executor::Driver) {
            if let Some(token) = task.abort() {
                self.wake(token);
            }
        }
    }

    pub(crate) fn running_tasks(&self, executor: Executor) -> Vec<TaskRef> {
        let state = self.state();
        let payloads = state.queue.running_payloads(executor);
        // SAFETY: the lock is held, and the tasks have not ended.
        payloads.map(|payload| unsafe { payload.share() }).collect()
    }

    /// Returns how tasks have ended so far, and how many have not.
    pub(crate) fn tally(&self) -> (OutcomeCounts, u64) {
        let state = self.state();
        (state.tally, (state.queue.running() + state.queue.waiting()) as u64)
    }

    pub(crate) fn cancel_family(&self, family: CancelScope) -> usize {
        let now = self.clock.now_ns();
        let mut state = self.state_with_submissions();
        self.recall(&mut state);
        let super::SchedulerState { queue, effects, .. } = &mut *state;
        let stopped = queue.stop_family(now, family, effects);
        stopped.saturating_sub(self.conclude(state, now).len())
    }

    pub(crate) fn raise(&self, id: TaskId, priority: Priority) {
        self.change(|state, now| {
            let super::SchedulerState { queue, effects, .. } = state;
            queue.raise(now, id, priority, effects);
        });
    }

    /// Notes that a driver was dropped. This means that the runtime is ending, unless the driver
    /// has panicked and other drivers remain.
    pub(crate) fn remove_driver(&self) {
        let is_last = self.drivers_left.fetch_sub(1, Ordering::SeqCst) == 1;
        if is_last || !std::thread::panicking() {
            self.end_with_runtime();
        }
    }

    /// Returns a future that ends all tasks when the runtime drops it at shutdown. The drivers are
    /// not enough for this: the runtime cannot drop a driver that is within `block_in_place`, and
    /// that driver's task may be waiting for the destructor of another task.
    pub(crate) fn watch_runtime(self: Arc<Self>) -> impl Future<Output = ()> {
        struct Guard(Arc<SchedulerCore>);
        impl Drop for Guard {
            fn drop(&mut self) {
                self.0.end_with_runtime();
            }
        }
        let guard = Guard(self);
        async move {
            guard.0.termination.tally().await;
            drop(guard);
        }
    }

    /// Cancels all tasks because the runtime ends, and drops the futures of the async ones. A task
    /// that is being polled is dropped after that poll.
    fn end_with_runtime(&self) {
        self.clock_hold.end();
        if self.termination.is_over() {
            return;
        }
        self.abandon("the runtime of the scheduler has ended");
        for task in self.running_tasks(Executor::Driver) {
            let (_, token) = task.request_stop(LifecycleEnd::Cancelled);
            [token, task.abort()].into_iter().flatten().for_each(|token| self.wake(token));
        }
        // Set the flag as late as possible, because from now on a thread that wakes a task drops
        // it, whatever locks it holds.
        self.has_runtime_ended.store(true, Ordering::SeqCst);
        self.drop_woken();
    }

    /// Drops the woken tasks, which no driver will poll any more.
    #[cold]
    pub(super) fn drop_woken(&self) {
        let mut tokens = Vec::new();
        for level in 0..Priority::COUNT {
            self.woken.take(level, usize::MAX, |token| tokens.push(token));
        }
        for remote in self.drivers.remotes() {
            tokens.extend(std::iter::from_fn(|| remote.run_queue.steal()).map(|(_, token)| token));
        }
        for pool in &self.pools {
            tokens.extend(std::iter::from_fn(|| pool.take_started()));
        }
        tokens.into_iter().for_each(|token| self.drop_running(token));
    }

    fn drop_running(&self, token: Token) {
        token.task().request_stop(LifecycleEnd::Cancelled);
        token.task().abort();
        if let PollOutcome::Ended(ended, _) = token.run(|_, _| {}) {
            self.end_attempt(ended.task());
            self.finalize_one(ended, self.clock.now_ns());
        }
    }

    /// Returns a random number for the retry jitter of an attempt.
    pub(crate) fn random(&self, id: TaskId, attempt: u32) -> u64 {
        self.jitter.hash_one((id, attempt))
    }
}
