//! The state that the scheduler, its drivers, tasks and handles share.
//!
//! One lock guards the [`SchedulerState`]. No user code runs under it: no future, destructor, waker
//! or callback. The actions that follow from a change are collected in [`DeferredActions`] and run
//! after the lock is released.
//!
//! A driver takes the lock once for up to 64 tasks, so the state lags behind the drivers. A thread
//! that needs the permits or results of completed tasks therefore empties the drivers' completion
//! rings first. While no task waits, tasks start on [`credit`] and do not need the lock at all.
#![allow(unsafe_code, reason = "the queue hands out pointers, whose references it owns")]

mod credit;
mod drive;
mod gauges;
mod kinds;
mod memory;
mod permits;
mod pools;
mod query;
mod run;
pub(crate) mod site;
mod submit;
#[cfg(all(test, not(loom)))]
mod tests;

use std::collections::VecDeque;
use std::fmt;
use std::hash::RandomState;
use std::sync::Arc;
use std::time::Duration;

use tokio::runtime::Handle;
use tokio::sync::{Notify, SetOnce};
use tripod_model::Priority;

pub(crate) use self::submit::IfFull;
use crate::adaptive::Learner;
use crate::admission::{Admission, Applicant};
use crate::engine::callback::{Callback, CallbackThreads};
use crate::engine::capacity_waiters::CapacityWaiters;
use crate::engine::cell::{EndedTask, Finalized, TaskPtr, TaskRef, Token};
use crate::engine::clock::Clock;
use crate::engine::clock_hold::ClockHold;
use crate::engine::completion_ring::CompletionRing;
use crate::engine::credit::Credits;
use crate::engine::driver_pool::DriverPool;
use crate::engine::events::Events;
use crate::engine::inbox::{Inbox, Submission};
use crate::engine::kind::Kind;
use crate::engine::permit_watch::PermitWatch;
use crate::engine::pool::Pool;
use crate::engine::telemetry::Telemetry;
use crate::engine::termination::{OutcomeCounts, Refusals, Termination};
use crate::engine::user_values::UserValues;
use crate::engine::watchdog::Watchdog;
use crate::engine::woken_tasks::WokenTasks;
use crate::queue::lifecycle::{LifecycleEnd, LifecycleEvent};
use crate::queue::{
    Cause, EndedAttempt, Executor, FinishResult, NEVER, Queue, TaskEffect, TaskId, TaskStart,
};
use crate::reports::error::TaskError;
use crate::reports::status::{TaskEnd, TaskStatus};
use crate::sync::{
    AtomicBool, AtomicU8, AtomicU64, AtomicUsize, CachePadded, Mutex, MutexGuard, Ordering, lock,
};
pub(crate) use gauges::NamedTasks;
use kinds::Kinds;
use site::Sites;

/// The state behind the lock.
#[derive(Debug)]
pub(crate) struct SchedulerState {
    pub(crate) queue: Queue<TaskPtr>,
    pub(crate) tally: OutcomeCounts,
    pub(crate) refusals: Refusals,
    pub(crate) effects: Vec<TaskEffect<TaskPtr>>,
    /// Tasks that are about to enter the queue.
    submissions: Vec<Submission<TaskPtr>>,
    /// IDs that are about to enter the inbox.
    new_ids: VecDeque<TaskId>,
    /// The shards of credit that a recall has to visit, and those that may have reserved IDs, each
    /// as a set of bits.
    open_shards: u64,
    shards_with_ids: u64,
    /// When the alarm goes off.
    pub(crate) alarm_ns: u64,
    /// Whether a task that ends without having run is given back by the shutdown.
    pub(crate) gives_back: bool,
    /// How many tasks have left the queue to be given back, and have not reached the shutdown yet.
    returning: usize,
    /// When the memory requester has to run again.
    pub(crate) review_ns: u64,
    permit_watch: PermitWatch,
    /// When the alarm has to go off for the `permit_watch`; never on a real clock.
    permit_alarm_ns: u64,
}

impl SchedulerState {
    /// For the blocking and the compute pool, whether a task could start now.
    #[inline]
    fn work_for_pools(&self) -> [bool; 2] {
        [Executor::Blocking, Executor::Compute].map(|it| self.queue.startable(it) != 0)
    }

    /// Whether a shutdown has nothing left to wait for, apart from callbacks.
    #[inline]
    fn is_drained(&self) -> bool {
        self.queue.is_drained() && self.returning == 0
    }
}

/// How often to try the lock before sleeping for it. A driver holds it for some microseconds, which
/// is less than a sleep costs.
#[cfg(not(loom))]
const LOCK_TRIES: u32 = 40;

/// The state that all parts of a scheduler share. It is aligned so that the reference count, which
/// changes with each task, has its own cache line.
#[repr(align(128))]
pub(crate) struct SchedulerCore {
    state: CachePadded<Mutex<SchedulerState>>,
    /// A bit for each priority at which a queued async task could start now.
    pending: AtomicU8,
    /// No queued async task is overdue before this time.
    overdue_ns: AtomicU64,
    /// Whether the queue is almost full; see [`SchedulerCore::has_room`].
    is_nearly_full: AtomicBool,
    /// Whether tasks wait for a permit, or for the limit of a kind or key. If so, the end of each
    /// task is recorded at once, since it may let one of them start.
    is_scarce: AtomicBool,
    /// Whether async tasks are queued, or are on their way from the inbox into the queue.
    has_queued: AtomicBool,
    credits: Credits,
    pub(crate) woken: WokenTasks,
    pub(crate) inbox: Inbox<TaskPtr>,
    pub(crate) drivers: DriverPool,
    /// The blocking and the compute pool.
    pub(crate) pools: [Pool; 2],
    pub(crate) clock: Clock,
    clock_hold: ClockHold,
    pub(crate) telemetry: Telemetry,
    pub(crate) admission: Admission,
    pub(crate) watchdog: Watchdog,
    pub(crate) processors: usize,
    pub(crate) user_values: UserValues,
    kinds: Kinds,
    pub(crate) sites: Sites,
    /// Learns the duration of tasks, if the order depends on it.
    pub(crate) learner: Option<Learner>,
    pub(crate) callbacks: Vec<Callback>,
    pub(crate) callback_threads: Arc<CallbackThreads>,
    pub(crate) capacity_waiters: CapacityWaiters,
    pub(crate) events: Events,
    /// Notified when a group has lost its last member.
    pub(crate) group_ended: Notify,
    pub(crate) queue_limit: usize,
    pub(crate) runtime: Handle,
    pub(crate) alarm: Notify,
    pub(crate) termination: Termination,
    /// Set when a shutdown begins.
    closing: SetOnce<()>,
    /// A flag for each recurring task, which is set when it ends.
    schedules: Mutex<Vec<Arc<SetOnce<()>>>>,
    drivers_left: AtomicUsize,
    has_runtime_ended: AtomicBool,
    jitter: RandomState,
    #[cfg(feature = "rayon")]
    compute_pool: crate::engine::compute_pool::ComputePool,
}

/// Actions that follow from a change of the state, for after the lock is released.
#[derive(Debug, Default)]
pub(crate) struct DeferredActions {
    finalized: Vec<EndToReport>,
    discards: Vec<(Token, LifecycleEnd, Option<Cause>)>,
    returned: Vec<Token>,
    woken: Vec<Token>,
    stopped: Vec<TaskRef>,
    raised: Vec<(TaskRef, Priority)>,
    /// Tasks that start with permits that other tasks have lent them.
    started: Vec<(TaskStart<TaskPtr>, Executor)>,
    /// Tasks that had already ended when the request to stop reached them.
    missed: Vec<TaskId>,
    wakes: bool,
    /// Whether tasks wait for the blocking pool or the compute pool.
    wakes_pools: [bool; 2],
    makes_room: bool,
    refreshes_memory_requests: bool,
    sets_alarm: bool,
    ends_group: bool,
    is_drained: bool,
}

/// The end of a task that has to be reported.
#[derive(Debug)]
struct EndToReport {
    finalized: Finalized,
    attempt: EndedAttempt,
    priority: Priority,
    outcome: LifecycleEnd,
}

/// The arguments of [`SchedulerCore::new`].
pub(crate) struct Parts {
    pub(crate) queue: Queue<TaskPtr>,
    pub(crate) drivers: usize,
    pub(crate) processors: usize,
    pub(crate) telemetry: Telemetry,
    pub(crate) admission: Admission,
    pub(crate) watchdog: Watchdog,
    pub(crate) user_values: UserValues,
    pub(crate) learner: Option<Learner>,
    pub(crate) callbacks: Vec<Callback>,
    pub(crate) queue_limit: usize,
    pub(crate) runtime: Handle,
    #[cfg(feature = "rayon")]
    pub(crate) compute_pool: Option<Arc<rayon::ThreadPool>>,
}

/// Learns from a task that ended by itself. The run time of a stopped task says nothing about its
/// real duration.
#[cold]
fn learn(learner: &Learner, task: &TaskRef, ran_ns: u64, outcome: LifecycleEnd) {
    let profile = task.extra().and_then(|extra| extra.profile.as_ref());
    if let (Some(profile), LifecycleEnd::Succeeded | LifecycleEnd::Failed) = (profile, outcome) {
        learner.note_duration(profile, Duration::from_nanos(ran_ns));
    }
}

impl SchedulerCore {
    pub(crate) fn new(parts: Parts) -> Self {
        let state = SchedulerState {
            queue: parts.queue,
            tally: OutcomeCounts::default(),
            refusals: Refusals::default(),
            effects: Vec::new(),
            submissions: Vec::new(),
            new_ids: VecDeque::new(),
            open_shards: 0,
            shards_with_ids: 0,
            alarm_ns: NEVER,
            gives_back: false,
            returning: 0,
            review_ns: NEVER,
            permit_watch: PermitWatch::default(),
            permit_alarm_ns: NEVER,
        };
        Self {
            state: CachePadded(Mutex::new(state)),
            pending: AtomicU8::new(0),
            overdue_ns: AtomicU64::new(NEVER),
            is_nearly_full: AtomicBool::new(false),
            is_scarce: AtomicBool::new(false),
            has_queued: AtomicBool::new(false),
            credits: Credits::default(),
            woken: WokenTasks::default(),
            inbox: Inbox::default(),
            drivers: DriverPool::new(parts.drivers, parts.runtime.clone()),
            pools: Default::default(),
            clock: Clock::new(),
            clock_hold: ClockHold::default(),
            telemetry: parts.telemetry,
            admission: parts.admission,
            watchdog: parts.watchdog,
            processors: parts.processors,
            user_values: parts.user_values,
            kinds: Kinds::default(),
            sites: Sites::default(),
            learner: parts.learner,
            callbacks: parts.callbacks,
            callback_threads: Arc::default(),
            capacity_waiters: CapacityWaiters::default(),
            events: Events::default(),
            group_ended: Notify::new(),
            queue_limit: parts.queue_limit,
            runtime: parts.runtime,
            alarm: Notify::new(),
            termination: Termination::default(),
            closing: SetOnce::new(),
            schedules: Mutex::new(Vec::new()),
            drivers_left: AtomicUsize::new(parts.drivers),
            has_runtime_ended: AtomicBool::new(false),
            jitter: RandomState::new(),
            #[cfg(feature = "rayon")]
            compute_pool: crate::engine::compute_pool::ComputePool(parts.compute_pool),
        }
    }

    /// Locks the state, and recalls the [`credit`].
    pub(crate) fn state(&self) -> MutexGuard<'_, SchedulerState> {
        let mut state = self.state_without_recall();
        self.recall(&mut state);
        state
    }

    /// Locks the state for a caller that is not concerned with tasks on credit. Their permits count
    /// as running tasks.
    pub(crate) fn state_without_recall(&self) -> MutexGuard<'_, SchedulerState> {
        #[cfg(not(loom))]
        for _ in 0..LOCK_TRIES {
            if let Ok(state) = self.state.0.try_lock() {
                return state;
            }
            (0..16).for_each(|_| std::hint::spin_loop());
        }
        lock(&self.state.0)
    }

    /// Returns a bit for each priority at which a task could be polled now, queued or woken.
    #[inline]
    pub(crate) fn work(&self, order: Ordering) -> u8 {
        // Tasks move from the inbox to the queue, so the inbox is read first.
        self.inbox.arrived(order) | self.pending.load(order) | self.woken.occupied(order)
    }

    /// Whether any task could be polled now, including the tasks in the drivers' run queues.
    pub(crate) fn has_work(&self) -> bool {
        self.work(Ordering::SeqCst) != 0
            || self.drivers.remotes().iter().any(|remote| !remote.run_queue.is_empty())
    }

    /// Returns a bit for each priority at which a queued task can probably start now.
    #[inline]
    pub(crate) fn pending(&self) -> u8 {
        self.inbox.arrived(Ordering::Relaxed) | self.pending.load(Ordering::Relaxed)
    }

    /// Whether a queued task may be overdue.
    #[inline]
    pub(crate) fn has_overdue(&self, now: u64) -> bool {
        self.overdue_ns.load(Ordering::Relaxed) <= now
    }

    #[inline]
    pub(crate) fn is_scarce(&self) -> bool {
        self.is_scarce.load(Ordering::SeqCst)
    }

    #[inline]
    pub(crate) fn has_queued(&self) -> bool {
        self.has_queued.load(Ordering::SeqCst)
    }

    /// When the alarm has to go off next.
    fn next_tick_ns(&self, state: &SchedulerState) -> u64 {
        let of_queue = state.queue.next_tick_ns().unwrap_or(NEVER);
        let recall_ns = self.credits.recall_ns.load(Ordering::Relaxed);
        of_queue.min(recall_ns).min(state.review_ns).min(state.permit_alarm_ns)
    }

    /// Updates the atomic fields that tell the drivers which tasks could start. Returns true if a
    /// priority has newly become able to start.
    #[inline]
    fn publish(&self, state: &mut SchedulerState) -> bool {
        if state.queue.needs_credit() {
            self.recall(state);
        }
        let has_queued = state.queue.has_queued();
        if has_queued != self.has_queued.load(Ordering::Relaxed) {
            self.has_queued.store(has_queued, Ordering::SeqCst);
        }
        let pending = state.queue.startable(Executor::Driver);
        let shown = self.pending.load(Ordering::Relaxed);
        if pending != shown {
            self.pending.store(pending, Ordering::SeqCst);
        }
        let overdue_ns = state.queue.overdue_ns(Executor::Driver);
        if overdue_ns != self.overdue_ns.load(Ordering::Relaxed) {
            self.overdue_ns.store(overdue_ns, Ordering::Relaxed);
        }
        let is_scarce = state.queue.is_scarce();
        if is_scarce != self.is_scarce.load(Ordering::Relaxed) {
            self.is_scarce.store(is_scarce, Ordering::SeqCst);
        }
        let is_nearly_full = self.is_nearly_full.load(Ordering::Relaxed);
        let kept = self.queue_limit / if is_nearly_full { 4 } else { 8 };
        let will_be = pending != 0 && state.queue.waiting() + kept >= self.queue_limit;
        if will_be != is_nearly_full {
            self.is_nearly_full.store(will_be, Ordering::Relaxed);
        }
        pending & !shown != 0
    }

    /// Changes the state, and runs the actions that follow.
    pub(crate) fn change<R>(&self, change: impl FnOnce(&mut SchedulerState, u64) -> R) -> R {
        self.change_without_recall(|state, now| {
            self.recall(state);
            change(state, now)
        })
    }

    /// Like [`change`](Self::change), for a caller that is not concerned with tasks on credit.
    pub(crate) fn change_without_recall<R>(
        &self,
        change: impl FnOnce(&mut SchedulerState, u64) -> R,
    ) -> R {
        let now = self.clock.now_ns();
        let mut state = self.state_with_submissions();
        let result = change(&mut state, now);
        self.conclude(state, now);
        result
    }

    /// Ends a change: applies its effects, releases the lock, and runs the deferred actions.
    /// Returns the tasks that the change has told to stop, but that had already ended.
    fn conclude(&self, mut state: MutexGuard<'_, SchedulerState>, now: u64) -> Vec<TaskId> {
        let mut deferred = DeferredActions::default();
        self.apply(&mut state, now, &mut deferred);
        drop(state);
        let missed = std::mem::take(&mut deferred.missed);
        self.run_deferred(&mut deferred);
        missed
    }

    /// Applies the queue's effects, updates the fields that the drivers read, and collects the
    /// deferred actions.
    fn apply(&self, state: &mut SchedulerState, now: u64, deferred: &mut DeferredActions) {
        self.apply_effects(state, now, deferred);
        deferred.wakes |= self.publish(state);
        if self.is_scarce.load(Ordering::Relaxed) {
            // Tasks wait for permits, which completed tasks still hold. The rings are read after
            // `is_scarce` was set, so a driver that adds a task later sees the flag.
            for remote in self.drivers.remotes() {
                self.finalize_completed(state, &remote.completed, deferred);
            }
            self.apply_effects(state, now, deferred);
            deferred.wakes |= self.publish(state);
        }
        deferred.wakes_pools = state.work_for_pools();
        self.watch_permits(state, now);
        let next = self.next_tick_ns(state);
        if next < state.alarm_ns {
            state.alarm_ns = next;
            deferred.sets_alarm = true;
        }
        deferred.makes_room |= self.capacity_waiters.is_wanted() && self.has_room(state);
        deferred.refreshes_memory_requests |= state.queue.take_memory_waiters_changed();
        deferred.ends_group |= state.queue.take_group_ended();
        deferred.is_drained |= state.is_drained();
    }

    fn apply_effects(&self, state: &mut SchedulerState, now: u64, deferred: &mut DeferredActions) {
        state.queue.lend(now, &mut state.effects);
        let mut effects = std::mem::take(&mut state.effects);
        for effect in effects.drain(..) {
            self.apply_one(state, now, effect, deferred);
        }
        state.effects = effects;
    }

    fn apply_one(
        &self,
        state: &mut SchedulerState,
        now: u64,
        effect: TaskEffect<TaskPtr>,
        deferred: &mut DeferredActions,
    ) {
        match effect {
            TaskEffect::Discard { id, payload, outcome, cause } => {
                // SAFETY: the queue discards each task once.
                let token = unsafe { payload.token() };
                if state.gives_back && token.is_new() && !state.queue.is_subtask(id) {
                    state.tally.returned += 1;
                    state.returning += 1;
                    state.queue.forget(id);
                    deferred.returned.push(token);
                } else {
                    state.tally.cancelled += 1;
                    self.telemetry.ended(token.task().priority(), outcome);
                    self.expect_report(token.task());
                    deferred.discards.push((token, outcome, cause));
                }
            }
            TaskEffect::Stop { payload, outcome } => {
                // SAFETY: the task runs, so it is not finalized.
                let task = unsafe { payload.share() };
                if let Some(extra) =
                    task.extra().filter(|_| state.queue.is_past_end(now, task.id()))
                {
                    // The request to stop publishes this.
                    extra.is_past_end.store(true, Ordering::Relaxed);
                }
                let (is_told, token) = task.request_stop(outcome);
                if !is_told {
                    deferred.missed.push(task.id());
                    return;
                }
                let grace = task.extra().map_or(Duration::ZERO, |extra| extra.grace);
                if !grace.is_zero() {
                    state.queue.limit_run(task.id(), Clock::add(now, grace));
                }
                deferred.woken.extend(token);
                deferred.stopped.push(task);
            }
            TaskEffect::Abort { payload } => {
                // SAFETY: as above.
                let task = unsafe { payload.share() };
                deferred.woken.extend(task.abort());
            }
            TaskEffect::Raise { payload, priority } => {
                // SAFETY: the task has not ended, so it is not finalized.
                let task = unsafe { payload.share() };
                deferred.raised.push((task, priority));
            }
            TaskEffect::Start { start, executor } => deferred.started.push((start, executor)),
        }
    }

    /// Empties a driver's ring of completed tasks. For each task, the queue frees its permits and
    /// unblocks its dependents; waking its handle is added to `deferred`. Called under the lock.
    fn finalize_completed(
        &self,
        state: &mut SchedulerState,
        completed: &CompletionRing,
        deferred: &mut DeferredActions,
    ) {
        completed.take_all(|ended, at| self.finalize(state, ended, at, deferred));
    }

    fn finalize(
        &self,
        state: &mut SchedulerState,
        ended: EndedTask,
        at: u64,
        deferred: &mut DeferredActions,
    ) {
        let task = ended.task();
        let event = ended.event();
        let id = task.id();
        if event == LifecycleEvent::Failed {
            state.queue.note_error(id, ended.error());
        }
        let SchedulerState { queue, effects, tally, .. } = state;
        let FinishResult { priority, outcome, attempt } = queue.finish(at, id, event, effects);
        tally.add_started(outcome);
        self.telemetry.ended(priority, outcome);
        self.expect_report(task);
        deferred.finalized.push(EndToReport {
            finalized: ended.finalize(),
            attempt,
            priority,
            outcome,
        });
    }

    /// Makes the queue record the end of all tasks that the drivers have completed, which frees
    /// their permits and wakes their handles.
    pub(crate) fn finalize_all(&self) {
        let now = self.clock.now_ns();
        let mut state = self.state_with_submissions();
        let mut deferred = DeferredActions::default();
        for remote in self.drivers.remotes() {
            self.finalize_completed(&mut state, &remote.completed, &mut deferred);
        }
        self.apply(&mut state, now, &mut deferred);
        drop(state);
        self.run_deferred(&mut deferred);
    }

    /// Records the end of a task in the queue, frees its permits and wakes its handle. This is for
    /// threads other than drivers, which have no completion ring.
    pub(crate) fn finalize_one(&self, ended: EndedTask, now: u64) {
        let Err(ended) = self.end_on_credit(ended, now) else { return };
        let mut state = self.state_without_recall();
        let mut deferred = DeferredActions::default();
        self.finalize(&mut state, ended, now, &mut deferred);
        self.apply(&mut state, now, &mut deferred);
        drop(state);
        self.run_deferred(&mut deferred);
    }

    /// Runs the actions that follow from a change, after the lock is released.
    fn run_deferred(&self, deferred: &mut DeferredActions) {
        for EndToReport { finalized, attempt, priority, outcome } in deferred.finalized.drain(..) {
            let ran_ns = attempt.ran_ns;
            self.telemetry.ran(priority, ran_ns);
            if let Some(kind) = finalized.task().kind() {
                kind.note_end(ran_ns);
                if kind.is_adaptive() {
                    self.adapt(kind, attempt, outcome);
                }
            }
            if let Some(learner) = &self.learner {
                learn(learner, finalized.task(), ran_ns, outcome);
            }
            let error = || match outcome {
                LifecycleEnd::Failed => finalized.error(),
                _ => finalized.task().stop_error(outcome).to_string().into(),
            };
            self.report_end(finalized.task(), outcome, ran_ns, error);
            drop(finalized);
        }
        if std::mem::take(&mut deferred.wakes) {
            self.drivers.wake_one();
        }
        if deferred.has_rare_actions() {
            self.run_rare_actions(deferred);
        }
    }

    /// Lets a kind with an adaptive concurrency limit learn from an ended attempt, and passes a
    /// changed limit to the queue. Takes the lock only in that case.
    #[cold]
    fn adapt(&self, kind: &Kind, attempt: EndedAttempt, outcome: LifecycleEnd) {
        if kind.learn(attempt, outcome) {
            self.change(|state, now| {
                // Another thread may have changed the limit since, and the latest value counts.
                if let Some(tasks) = kind.found_limit() {
                    state.queue.limit_running(now, kind.limiter(), tasks);
                }
            });
        }
    }

    #[cold]
    fn run_rare_actions(&self, deferred: &mut DeferredActions) {
        for task in deferred.stopped.drain(..) {
            if let Some(extra) = task.extra() {
                extra.announce_stop();
            }
            self.notify_listeners(task.id());
        }
        for (task, priority) in deferred.raised.drain(..) {
            self.raise_polls(&task, priority);
        }
        for (start, executor) in deferred.started.drain(..) {
            if let Some(token) = self.begin(&start, self.clock.now_ns()) {
                match executor {
                    Executor::Driver => self.wake(token),
                    _ => self.run_in_pool(executor, token),
                }
            }
        }
        for token in deferred.woken.drain(..) {
            self.wake(token);
        }
        if !deferred.returned.is_empty() {
            self.give_back(deferred);
        }
        for (token, outcome, cause) in deferred.discards.drain(..) {
            self.discard(token, outcome, cause);
        }
        if std::mem::take(&mut deferred.makes_room) {
            self.capacity_waiters.notify();
        }
        if std::mem::take(&mut deferred.sets_alarm) {
            self.alarm.notify_one();
        }
        if std::mem::take(&mut deferred.ends_group) {
            self.group_ended.notify_waiters();
        }
        if std::mem::take(&mut deferred.refreshes_memory_requests) {
            self.admission.review_soon();
        }
        self.wake_pools(std::mem::take(&mut deferred.wakes_pools));
        if std::mem::take(&mut deferred.is_drained) {
            self.termination.finish(self.state().tally);
            self.drivers.wake_all();
            self.alarm.notify_one();
            self.admission.review_soon();
            self.capacity_waiters.notify_all();
            self.watchdog.end_sleep();
            self.callback_threads.end();
        }
    }

    /// Passes the returned tasks to the shutdown, which may finish only when it has them all.
    fn give_back(&self, deferred: &mut DeferredActions) {
        let count = deferred.returned.len();
        for token in deferred.returned.drain(..) {
            self.admission.withdraw(self, token.task());
            self.events.wake_watches(token.task().id());
            self.termination.give_back(token);
        }
        let mut state = self.state();
        state.returning -= count;
        deferred.is_drained |= state.is_drained();
    }

    fn discard(&self, token: Token, outcome: LifecycleEnd, cause: Option<Cause>) {
        // Enter the runtime, because any thread can cancel a task and the task's destructors may
        // need the runtime. tokio also drops an aborted task within its runtime.
        let is_outside = Handle::try_current().is_err_and(|error| error.is_missing_context());
        let _runtime = is_outside.then(|| self.runtime.enter());
        let task = token.task().clone();
        self.admission.withdraw(self, &task);
        let error = match cause {
            Some(Cause::Dependency(task)) => TaskError::DependencyFailed { task },
            Some(Cause::Memory(needed_bytes)) => TaskError::MemoryHeld { needed_bytes },
            Some(Cause::Stalled(needed_bytes)) => TaskError::Stalled { needed_bytes },
            Some(Cause::Budget { needed_bytes, budget_bytes }) => {
                TaskError::Unsatisfiable { needed_bytes, budget_bytes }
            }
            // Only the total timeout can pass while a task waits.
            None => TaskError::of_outcome(outcome, NEVER),
        };
        let finalized = token.discard(error.clone(), outcome).finalize();
        self.report_end(&task, outcome, 0, || error.to_string().into());
        drop(finalized);
    }

    /// Whether the end of every task has to be reported.
    #[inline]
    pub(crate) fn reports_all(&self) -> bool {
        !self.callbacks.is_empty() || self.events.has_listeners()
    }

    /// Whether a task's end may have callbacks. The answer never changes, although a kind can get
    /// callbacks at any time.
    #[inline]
    fn may_have_callbacks(&self, task: &TaskRef) -> bool {
        !self.callbacks.is_empty()
            || task.kind().is_some()
            || task.extra().is_some_and(|extra| !extra.callbacks.is_empty())
    }

    /// Makes a shutdown wait for the [report](Self::report_end) of an end. Called under the lock
    /// that records the end.
    #[inline]
    fn expect_report(&self, task: &TaskRef) {
        if self.may_have_callbacks(task) {
            self.callback_threads.expect_end();
        }
    }

    /// Reports the end of a task to callbacks and listeners. `error` says why it did not succeed.
    #[inline]
    fn report_end(
        &self,
        task: &TaskRef,
        outcome: LifecycleEnd,
        ran_ns: u64,
        error: impl FnOnce() -> Arc<str>,
    ) {
        if self.may_have_callbacks(task) {
            self.run_callbacks(task, outcome, ran_ns, error);
        }
        self.notify_listeners(task.id());
    }

    fn run_callbacks(
        &self,
        task: &TaskRef,
        outcome: LifecycleEnd,
        ran_ns: u64,
        error: impl FnOnce() -> Arc<str>,
    ) {
        let extra = task.extra();
        let own = extra.map_or(&[][..], |extra| &extra.callbacks);
        let kind = task.kind();
        let of_kind = kind.map(|kind| kind.callbacks());
        let of_kind = of_kind.as_deref().unwrap_or_default();
        if own.is_empty() && of_kind.is_empty() && self.callbacks.is_empty() {
            return self.callback_threads.call_none();
        }
        let attempt = extra.map_or(1, |extra| extra.attempt().max(1));
        let error = (outcome != LifecycleEnd::Succeeded).then(error);
        let end = TaskEnd {
            id: task.id(),
            kind: kind.map(|kind| Arc::clone(kind.shared_name())),
            priority: task.priority(),
            status: TaskStatus::ended(outcome, error.clone(), attempt),
            error,
            duration: Duration::from_nanos(ran_ns),
            heap_peak_bytes: self.admission.counted_heap().map(|_| task.ended_heap_peak_bytes()),
        };
        self.callback_threads.call(own.iter().chain(of_kind).chain(&self.callbacks), end);
    }

    /// Queues a woken task for its next poll.
    pub(crate) fn wake(&self, token: Token) {
        let priority = token.task().priority();
        if !self.woken.push(token) {
            self.drivers.hurry();
        } else {
            self.drivers.wake_for(priority);
            // Either `end_with_runtime` finds the token, or this thread sees that the runtime has
            // ended, because both use the lock of the woken queue.
            if self.has_runtime_ended.load(Ordering::Relaxed) {
                self.drop_woken();
            }
        }
    }

    /// Polls a task with a higher priority from now on, even if it was woken with its old priority.
    fn raise_polls(&self, task: &TaskRef, priority: Priority) {
        let level = task.priority().index();
        task.set_priority(priority);
        let woken = self.woken.take_task(level, task.ptr());
        let taken = || {
            self.drivers.remotes().iter().find_map(|remote| remote.run_queue.take_task(task.ptr()))
        };
        // A waiting task is polled once more, so that it raises the tasks that it awaits.
        if let Some(token) = woken.or_else(taken).or_else(|| task.wake()) {
            self.wake(token);
        }
    }

    /// Cancels a task and its children. Returns false if the task had already ended or been told to
    /// stop.
    pub(crate) fn cancel(&self, id: TaskId) -> bool {
        let now = self.clock.now_ns();
        let mut state = self.state_with_submissions();
        self.recall(&mut state);
        let SchedulerState { queue, effects, .. } = &mut *state;
        let is_stopped = queue.stop(now, id, LifecycleEvent::CancelRequested, effects);
        // Conclude even if nothing was stopped, because new tasks may have entered the queue from
        // the inbox.
        let missed = self.conclude(state, now);
        is_stopped && !missed.contains(&id)
    }

    /// Notes that the task `awaiter` awaits the task `awaited`, and so lends its permits to that
    /// task.
    #[cold]
    pub(crate) fn add_await(&self, awaiter: TaskId, awaited: TaskId) {
        self.change(|state, _| state.queue.add_await(awaiter, awaited));
    }

    /// Removes the record that a task awaits `awaited`, because the handle of `awaited` is gone.
    #[cold]
    pub(crate) fn remove_await(&self, awaited: TaskId) {
        self.state_without_recall().queue.remove_await(awaited);
    }

    /// Frees the permit of a request that waits for its client or is paused, so that another task
    /// can have it. This is done only if the heap is limited, because nothing else would bound the
    /// number of such requests.
    #[cfg(feature = "tower")]
    pub(crate) fn free_permit(&self, task: &TaskRef) {
        if self.admission.limits_heap() && !self.free_permit_on_credit(task) {
            self.change_without_recall(|state, _| state.queue.free_permit(task.id()));
        }
    }

    /// Lets a running task time out after `timeout`.
    pub(crate) fn set_timeout(&self, id: TaskId, timeout: Duration) {
        let due_ns = Clock::add(self.clock.now_ns(), timeout);
        self.change(|state, _| state.queue.set_timeout(id, due_ns));
    }

    /// Starts the timeout of a task.
    pub(crate) fn limit_run(&self, task: &TaskRef, due_ns: u64) {
        if !self.limit_run_on_credit(task, due_ns) {
            self.change_without_recall(|state, _| state.queue.limit_run(task.id(), due_ns));
        }
    }
}

impl DeferredActions {
    /// Whether there are actions other than reporting ends and waking a driver.
    #[inline]
    fn has_rare_actions(&self) -> bool {
        self.sets_alarm
            || self.wakes_pools != [false; 2]
            || self.makes_room
            || self.refreshes_memory_requests
            || self.ends_group
            || self.is_drained
            || !(self.discards.is_empty()
                && self.returned.is_empty()
                && self.woken.is_empty()
                && self.stopped.is_empty()
                && self.raised.is_empty()
                && self.started.is_empty())
    }
}

impl fmt::Debug for SchedulerCore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared")
            .field("pending", &self.pending)
            .field("is_scarce", &self.is_scarce)
            .field("drivers", &self.drivers)
            .finish_non_exhaustive()
    }
}
