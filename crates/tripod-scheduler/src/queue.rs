//! The scheduler's state machine: which tasks wait and for what, which run, and which one starts
//! next.
//!
//! The queue is pure: it has no clock, lock, waker, future or randomness. Time is passed in as
//! nanoseconds since an epoch of the caller. Each method changes the state and returns what the
//! caller has to do, so tests can compare decisions exactly. It guarantees that
//!
//! - a task is in exactly one place: in one list, running, or ended. None is lost or started twice;
//! - no more tasks run than the [`permits`], their kind and their key allow, and each permit is
//!   returned exactly once. A task that awaits another task does not count while the awaited task
//!   runs with its permits, see [`loans`];
//! - the next task to start is the one that is due first in the highest priority that has any,
//!   except that every [`OVERDUE_EVERY`](priority_queue::OVERDUE_EVERY)th start may be an overdue
//!   task;
//! - while a permit is free and a task is queued, [`Queue::startable`] says so;
//! - submitting, starting, finishing and cancelling cost O(1), apart from deadlines (see [`level`])
//!   and related tasks.
//!
//! A submitted task gets an entry in [`slots`]. [`related`] links it to others, and [`admission`]
//! adds it to the [`priority_queue`] of its executor, or lets it wait at a [`limiter`] or for
//! memory. [`stopping`] ends it early, by request or by a timer of the [`wheel`]. While no task
//! waits, threads draw permits as [`credit`], and the queue learns of their tasks later.
//!
//! The queue knows how much memory each task needs and which ones wait for it. The caller reserves
//! the memory. `P` is the caller's data for each task, of which the queue returns copies.

mod adaptive;
mod admission;
mod arrivals;
mod by_length;
mod cold_fields;
mod credit;
pub(crate) mod discipline;
pub(crate) mod drain;
mod level;
pub(crate) mod lifecycle;
mod limiter;
mod loans;
pub(crate) mod passed;
mod permits;
pub(crate) mod prefetch;
mod priority_queue;
mod related;
mod reserved_ids;
mod slots;
mod sorted;
mod stopping;
mod view;
mod wheel;

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use tripod_model::Priority;

use crate::queue::discipline::Discipline;
use crate::queue::drain::Drain;
use crate::queue::lifecycle::{LifecycleEnd, LifecycleEvent, LifecycleState};

#[cfg(feature = "tower")]
pub(crate) use admission::WaitingLine;
pub(crate) use cold_fields::{CancelScope, ColdFields};
pub(crate) use credit::{EndedOnCredit, StartedOnCredit};
pub(crate) use limiter::Rate;
pub(crate) use permits::UNLIMITED;
pub(crate) use slots::Executor;
pub use slots::TaskId;
pub use view::WaitReason;
pub(crate) use view::{Search, TaskSnapshot};

use adaptive::Adaptive;
use level::QueuePosition;
use limiter::Limiters;
use loans::Loans;
use permits::Permits;
use priority_queue::PriorityQueue;
use slots::{SlotList, Slots};
use wheel::Wheel;

/// A time that is never reached.
pub(crate) const NEVER: u64 = u64::MAX;

/// Converts a duration to nanoseconds; a duration that is too long becomes [`NEVER`].
pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(NEVER)
}

/// One call of `dispatch` looks at no more than this many tasks beyond the number that it was asked
/// to start. It then returns even if it has started fewer, so that the lock is released soon.
const CHECKS_MAX: usize = 64;

/// The settings of a queue.
#[derive(Clone, Debug)]
pub(crate) struct Rules {
    /// How many tasks may run in all.
    pub(crate) concurrency: u32,
    /// How many tasks may run on each executor.
    pub(crate) threads: [u32; Executor::COUNT],
    /// How many emergencies may run in addition to each of these limits.
    pub(crate) emergency_slots: u32,
    /// How many tasks may wait.
    pub(crate) waiting_max: usize,
    /// Whether a new task replaces the oldest one when the queue is full, instead of being refused.
    pub(crate) drops_oldest: bool,
    /// After how long a task of each priority is overdue.
    pub(crate) max_wait_ns: [u64; Priority::COUNT],
    pub(crate) discipline: Discipline,
    /// How many ended tasks are remembered, and for how long.
    pub(crate) history_max: u32,
    pub(crate) history_ns: u64,
}

/// Why a task was not queued.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SubmitRefusal {
    Full,
    Closed,
    /// A task that the new one depends on does not exist, or was forgotten.
    Unknown(TaskId),
}

/// A task that starts now and has its permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TaskStart<P> {
    pub(crate) id: TaskId,
    pub(crate) payload: P,
    pub(crate) priority: Priority,
    pub(crate) waited_ns: u64,
    /// Memory that the caller must reserve. If that fails, the caller calls
    /// [`Queue::return_for_memory`].
    pub(crate) memory_bytes: u64,
    /// Whether the task may take that memory before tasks that already wait for memory.
    pub(crate) may_overtake: bool,
    /// Whether the task is overdue, so that it goes before all others.
    pub(crate) is_overdue: bool,
}

/// Why a waiting task was ended, if the reason is a dependency or memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cause {
    /// The given task, on which the ended task depends, did not succeed.
    Dependency(TaskId),
    /// The task needs this many bytes, and cannot get them because the tasks that await it hold too
    /// much memory.
    Memory(u64),
    /// The task needs this many bytes, and the queue for memory has not moved for too long.
    Stalled(u64),
    /// The budget has become smaller than the task's need.
    Budget { needed_bytes: u64, budget_bytes: u64 },
}

/// Something that the caller has to do for a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TaskEffect<P> {
    /// The task has ended while it waited for its first or next attempt. Drop its future and
    /// resolve its handle.
    Discard { id: TaskId, payload: P, outcome: LifecycleEnd, cause: Option<Cause> },
    /// The task is running and has to stop.
    Stop { payload: P, outcome: LifecycleEnd },
    /// The task's grace period is over, so its future has to be dropped.
    Abort { payload: P },
    /// The task's priority was raised.
    Raise { payload: P, priority: Priority },
    /// The task starts at once, with the permits of tasks that await it.
    Start { start: TaskStart<P>, executor: Executor },
}

/// The result of [`Queue::finish`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FinishResult {
    pub(crate) priority: Priority,
    pub(crate) outcome: LifecycleEnd,
    pub(crate) attempt: EndedAttempt,
}

/// One attempt of a task that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EndedAttempt {
    pub(crate) ended_ns: u64,
    pub(crate) ran_ns: u64,
    /// How many tasks of the task's kind were running, including the task itself; 0 if it has no
    /// kind.
    pub(crate) of_kind: u32,
}

/// The queued tasks and the threads of one executor.
#[derive(Debug)]
struct ExecutorQueue {
    /// Tasks that could start now.
    ready: PriorityQueue,
    threads: Permits,
}

/// The tasks of one scheduler.
#[derive(Debug)]
pub(crate) struct Queue<P> {
    rules: Rules,
    slots: Slots<P>,
    places: Permits,
    executors: [ExecutorQueue; Executor::COUNT],
    limiters: Limiters,
    loans: Loans,
    wheel: Wheel,
    /// Tasks that wait for memory.
    memory_waiters: [SlotList; Priority::COUNT],
    /// How many tasks have got memory after a wait.
    memory_grants: u64,
    /// Whether the set of tasks that wait for memory has changed since the caller last asked.
    have_memory_waiters_changed: bool,
    /// How many tasks have overtaken the first task that waits for memory.
    overtakes: u32,
    /// Queued and throttled tasks by priority and age, if new tasks may replace them.
    oldest: BTreeSet<(Priority, u64, u32)>,
    /// When the latest task was queued.
    arrived_ns: u64,
    /// Counts the arrivals of tasks that have `ColdFields` (rarely used options), to order tasks
    /// that arrive at the same time; may wrap.
    arrivals: u32,
    /// How many tasks of each priority or a higher one have started; may wrap.
    started: [u32; Priority::COUNT],
    families: HashMap<CancelScope, BTreeSet<TaskId>>,
    /// Whether a group has lost its last member since the caller last asked.
    has_group_ended: bool,
    waiting: [u32; Priority::COUNT],
    /// How many IDs are reserved for future tasks.
    reserved: usize,
    /// How many permits threads have drawn as [`credit`]. They count as running tasks.
    credit: u32,
    /// Running tasks that were told to stop.
    stopping: u32,
    drain: Option<Drain>,
    /// Whether a shutdown has said that running tasks may not submit tasks.
    refuses_subtasks: bool,
    /// The subtasks of running tasks, which start although the drain is `FinishRunning`.
    subtasks: HashSet<TaskId>,
    /// How often a task was throttled.
    #[cfg(test)]
    holds: usize,
}

impl<P: Copy> Queue<P> {
    pub(crate) fn new(rules: Rules) -> Self {
        let executor_queue = |threads: u32| ExecutorQueue {
            ready: PriorityQueue::new(rules.discipline, threads.min(rules.concurrency)),
            threads: Permits::new(threads, rules.emergency_slots),
        };
        Self {
            places: Permits::new(rules.concurrency, rules.emergency_slots),
            executors: rules.threads.map(executor_queue),
            memory_grants: 0,
            slots: Slots::new(rules.max_wait_ns),
            rules,
            limiters: Limiters::default(),
            loans: Loans::default(),
            wheel: Wheel::default(),
            memory_waiters: Default::default(),
            have_memory_waiters_changed: false,
            overtakes: 0,
            oldest: BTreeSet::new(),
            arrived_ns: 0,
            arrivals: 0,
            started: [0; Priority::COUNT],
            families: HashMap::new(),
            has_group_ended: false,
            waiting: [0; Priority::COUNT],
            reserved: 0,
            credit: 0,
            stopping: 0,
            drain: None,
            refuses_subtasks: false,
            subtasks: HashSet::new(),
            #[cfg(test)]
            holds: 0,
        }
    }

    /// Accepts a task. If an older task is dropped to make room, `effects` reports it.
    pub(crate) fn submit(
        &mut self,
        now: u64,
        priority: Priority,
        executor: Executor,
        cold: Option<Box<ColdFields>>,
        payload: P,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> Result<TaskId, SubmitRefusal> {
        if self.refuses_all() {
            return Err(SubmitRefusal::Closed);
        }
        if let Some(cold) = &cold {
            self.check_known(cold)?;
        }
        let is_full = self.is_full();
        let victim = if is_full { self.find_victim(priority) } else { None };
        if is_full && victim.is_none() {
            return Err(SubmitRefusal::Full);
        }
        let slot = self.slots.take();
        let id = self.slots.id(slot);
        if self.drain == Some(Drain::FinishRunning) {
            self.subtasks.insert(id);
        }
        let entry = &mut self.slots[slot];
        (entry.executor, entry.cold) = (executor, cold);
        if self.rules.discipline.learns() {
            entry.cold.get_or_insert_default();
        }
        if entry.cold.is_some() {
            self.fill(now, slot, priority, payload);
            self.link_related(now, slot, effects);
        } else {
            self.enqueue_plain(now, slot, priority, payload);
            self.list_oldest(slot);
        }
        if let Some(victim) = victim
            && self.waiting() > self.rules.waiting_max
        {
            self.stop(now, self.slots.id(victim), LifecycleEvent::Expired, effects);
        }
        Ok(id)
    }

    /// Queues a new task that has none of the rarely used options in `ColdFields`.
    #[inline]
    fn enqueue_plain(&mut self, now: u64, slot: u32, priority: Priority, payload: P) {
        let queued_at = self.fill(now, slot, priority, payload);
        let due_ns = queued_at.saturating_add(self.slots.max_wait_ns(priority));
        let entry = &mut self.slots[slot];
        let ready = &mut self.executors[entry.executor as usize].ready;
        entry.ticket = ready.join(slot, priority, queued_at, due_ns);
    }

    /// Fills a slot with a new task, and returns when it was queued.
    #[inline]
    fn fill(&mut self, now: u64, slot: u32, priority: Priority, payload: P) -> u64 {
        let entry = &mut self.slots[slot];
        entry.payload = Some(payload);
        entry.priority = priority;
        entry.changed_at = now;
        self.waiting[priority.index()] += 1;
        self.arrive(now, slot)
    }

    /// Records that a task has become ready to start, apart from its limits. Returns the time of
    /// its arrival.
    #[inline]
    fn arrive(&mut self, now: u64, slot: u32) -> u64 {
        // Callers read the clock before they have the lock, so a time may be earlier than the
        // previous one.
        self.arrived_ns = self.arrived_ns.max(now);
        let entry = &mut self.slots[slot];
        entry.queued_at = self.arrived_ns;
        entry.started_before = self.started[entry.priority.index()];
        if let Some(cold) = entry.cold.as_deref_mut() {
            self.arrivals = self.arrivals.wrapping_add(1);
            cold.arrival = self.arrivals;
        }
        self.arrived_ns
    }

    /// Finds the task to drop from a full queue: the oldest task of the lowest priority, unless
    /// that priority is above `priority`.
    fn find_victim(&self, priority: Priority) -> Option<u32> {
        self.oldest.first().filter(|oldest| oldest.0 <= priority).map(|oldest| oldest.2)
    }

    /// Returns a time before which no queued task of the executor is overdue.
    #[inline]
    pub(crate) fn overdue_ns(&self, executor: Executor) -> u64 {
        self.executors[executor as usize].ready.overdue_ns()
    }

    /// Starts tasks of one priority until `starts` has `room` entries. Overdue tasks of any
    /// priority may be among them.
    ///
    /// Fewer than `room` does not mean that no more can start: check [`Queue::startable`].
    /// `effects` contains tasks whose time limit had passed when it was their turn.
    pub(crate) fn dispatch(
        &mut self,
        now: u64,
        executor: Executor,
        priority: Priority,
        room: usize,
        starts: &mut Vec<TaskStart<P>>,
        effects: &mut Vec<TaskEffect<P>>,
    ) {
        for _ in 0..room + CHECKS_MAX {
            if starts.len() >= room {
                return;
            }
            let allowed = self.startable(executor);
            let ready = &mut self.executors[executor as usize].ready;
            let turns = ready.turns();
            let Some((slot, is_overdue)) = ready.take(&mut self.slots, now, priority, allowed)
            else {
                return;
            };
            if self.slots[slot].cold.is_none() || self.may_start(now, slot, effects) {
                starts.push(self.start(now, slot, is_overdue));
            } else {
                // The task did not start, so it must not use up a turn.
                self.executors[executor as usize].ready.set_turns(turns);
            }
        }
    }

    /// Whether a task that has `ColdFields` (options such as limits and expiry) may start now. If
    /// not, this also throttles or ends the task.
    fn may_start(&mut self, now: u64, slot: u32, effects: &mut Vec<TaskEffect<P>>) -> bool {
        self.note_dequeued(slot);
        if self.waiting_ns(slot) <= now {
            // The task's time limit has passed, but its timer has not fired yet.
            let id = self.slots.id(slot);
            self.withdraw(slot);
            self.end_withdrawn(now, slot, self.late_event(now, slot), None, effects);
            self.stop_children(now, id, effects);
            return false;
        }
        let hold = self.find_hold(now, slot);
        if let Some(hold) = hold {
            self.withdraw(slot);
            self.throttle(now, slot, hold);
        }
        hold.is_none()
    }

    /// Tells the adaptive order, if there is one, that a task was taken out of the ready queue
    /// without starting.
    fn withdraw(&mut self, slot: u32) {
        let ready = &mut self.executors[self.slots[slot].executor as usize].ready;
        ready.withdraw(&mut self.slots, slot);
    }

    /// Tells the adaptive order, if there is one, that a task has stopped running. `note` is the
    /// method to call on it.
    fn note_stop(&mut self, now: u64, slot: u32, note: fn(&mut Adaptive, u64, u32)) {
        let entry = &self.slots[slot];
        if let Some(cold) = entry.cold.as_deref()
            && let Some(adaptive) = self.executors[entry.executor as usize].ready.adaptive()
        {
            note(adaptive, now, cold.record);
        }
    }

    #[inline]
    fn start(&mut self, now: u64, slot: u32, is_overdue: bool) -> TaskStart<P> {
        self.unlist_oldest(slot);
        let id = self.slots.id(slot);
        let entry = &mut self.slots[slot];
        entry.step(now, LifecycleEvent::Started);
        entry.attempt = entry.attempt.saturating_add(1);
        let priority = entry.priority;
        let waited_ns = now.saturating_sub(entry.queued_at);
        let payload = entry.payload.expect("a queued task has not ended");
        let (is_plain, executor) = (entry.cold.is_none(), entry.executor);
        self.take_permits(executor, priority);
        self.waiting[priority.index()] -= 1;
        self.count_start(priority);
        let (memory_bytes, may_overtake) =
            if is_plain { (0, false) } else { self.apply_start(now, slot) };
        TaskStart { id, payload, priority, waited_ns, memory_bytes, may_overtake, is_overdue }
    }

    #[inline]
    fn count_start(&mut self, priority: Priority) {
        for started in &mut self.started[..=priority.index()] {
            *started = started.wrapping_add(1);
        }
    }

    /// Updates limiters, timer and memory for a task that starts. Returns how many bytes the caller
    /// must reserve, and whether the task may take them before tasks that already wait for memory.
    fn apply_start(&mut self, now: u64, slot: u32) -> (u64, bool) {
        let limiter_ids = self.slots[slot].limiter_ids();
        self.limiters.for_each(limiter_ids, |limit| limit.enter(now));
        // If the limiters have more room, other tasks follow.
        self.admit_waiters(now, limiter_ids);
        self.set_timer(slot, self.end_ns(slot));
        let is_behind = self
            .first_memory_waiter()
            .is_some_and(|first| self.slots[slot].priority <= self.slots[first].priority);
        let is_any_short = self.first_memory_waiter().is_some();
        let executor = self.slots[slot].executor as usize;
        let Some(cold) = self.slots[slot].cold.as_deref_mut() else { return (0, false) };
        if let Some(adaptive) = self.executors[executor].ready.adaptive() {
            cold.length = None;
            adaptive.start(now, cold.record);
        }
        cold.position = QueuePosition::Arrival;
        if !cold.lacks_memory() {
            return (0, false);
        }
        cold.has_overtaken = is_behind;
        let bytes = cold.memory_bytes;
        self.overtakes += u32::from(is_behind);
        (bytes, is_any_short)
    }

    /// Ends a running task and takes its permits back. Tasks that waited for its kind or key may
    /// then be queued, and tasks that depend on it are unblocked or cancelled.
    ///
    /// `event` is [`LifecycleEvent::Returned`], [`LifecycleEvent::Failed`] or
    /// [`LifecycleEvent::Stopped`].
    ///
    /// # Panics
    /// If the task is not running, because its permit would be returned twice.
    #[inline]
    pub(crate) fn finish(
        &mut self,
        now: u64,
        id: TaskId,
        event: LifecycleEvent,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> FinishResult {
        let slot = self.slots.find(id).expect("a task that runs is known");
        self.settle_loans(slot);
        let attempt = self.attempt(now, slot);
        let entry = &mut self.slots[slot];
        self.stopping -= u32::from(matches!(entry.state, LifecycleState::Stopping(_)));
        entry.step(now, event);
        let LifecycleState::Ended(outcome) = entry.state else {
            unreachable!("{event:?} is final")
        };
        entry.payload.take().expect("a task ends once");
        let priority = entry.priority;
        let (has_cold_fields, executor, timer) =
            (entry.cold.is_some(), entry.executor, entry.timer);
        self.return_permits(executor, priority);
        if timer != wheel::Timer::NONE {
            self.set_timer(slot, NEVER);
        }
        if has_cold_fields {
            self.note_stop(now, slot, Adaptive::end);
            self.leave_limiters(now, slot);
            self.unlink_related(now, slot, outcome, effects);
        } else {
            self.remember(now, slot);
        }
        FinishResult { priority, outcome, attempt }
    }

    /// Describes a task's attempt that ends now.
    #[inline]
    fn attempt(&self, now: u64, slot: u32) -> EndedAttempt {
        let entry = &self.slots[slot];
        let of_kind =
            entry.limiter_ids().kind.map_or(0, |kind| self.limiters.limit(kind).running());
        EndedAttempt { ended_ns: now, ran_ns: now.saturating_sub(entry.changed_at), of_kind }
    }

    /// Stores the error message of a task that is about to end.
    pub(crate) fn note_error(&mut self, id: TaskId, error: Arc<str>) {
        if let Some(slot) = self.slots.find(id) {
            self.slots[slot].cold.get_or_insert_default().error = Some(error);
        }
    }

    /// Postpones a task whose attempt failed until its next attempt; `None` if it was told to stop.
    pub(crate) fn retry(&mut self, now: u64, id: TaskId, due_ns: u64) -> Option<EndedAttempt> {
        let slot = self.slots.find(id)?;
        if self.slots[slot].state != LifecycleState::Running {
            return None;
        }
        self.settle_loans(slot);
        let attempt = self.attempt(now, slot);
        self.step(now, slot, LifecycleEvent::RetryPlanned);
        let (executor, priority) = (self.slots[slot].executor, self.slots[slot].priority);
        self.return_permits(executor, priority);
        self.waiting[priority.index()] += 1;
        self.note_stop(now, slot, Adaptive::end);
        let cold = self.slots[slot].cold.get_or_insert_default();
        cold.run_at_ns = due_ns;
        cold.has_memory = false;
        cold.expires_ns = NEVER;
        self.leave_limiters(now, slot);
        self.set_timer(slot, due_ns.min(self.end_ns(slot)));
        Some(attempt)
    }

    fn step(&mut self, now: u64, slot: u32, event: LifecycleEvent) {
        self.slots[slot].step(now, event);
    }

    /// Forgets a task that has ended.
    pub(crate) fn forget(&mut self, id: TaskId) {
        if let Some(slot) = self.slots.find(id)
            && self.slots[slot].payload.is_none()
        {
            self.slots.hide(slot);
        }
    }

    /// Adds an ended task to the history, and drops the tasks that exceed the history's size or age
    /// limit.
    #[inline]
    fn remember(&mut self, now: u64, slot: u32) {
        self.forget_awaits(slot);
        let Rules { history_max, history_ns, .. } = self.rules;
        self.slots.remember(now, slot, history_max as usize, history_ns);
    }
}

#[cfg(test)]
mod tests;
