//! Counts the heap of each attempt of a task, and holds it against the budget.
//!
//! It is active only if the global allocator is a [`CountingAllocator`](tripod_memory::CountingAllocator). The allocator
//! only counts. Around each poll, the bytes beyond the task's reservation are charged to the budget, and
//! [the rules](crate::queue::overdraft) decide who waits. [`admission`] does that for starts.
//!
//! No model of loom has such an allocator, so the atomics are those of the standard library.

mod admission;
#[cfg(feature = "tower")]
mod input;
mod report;

#[cfg(feature = "tower")]
pub(crate) use input::reserve_for_input;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::task::{Context, Poll, Waker};

use tripod_memory::Budget;
use tripod_memory::heap::{
    GroupRoom, HeapAccount, HeapCharge, HeapTotal, STEP_BYTES, Spend, have_one_manager,
};
use tripod_model::Priority;

use crate::adaptive::HeapForecast;
use crate::api::error::TaskError;
use crate::engine::cell::{TaskPtr, TaskRef};
use crate::engine::current;
use crate::engine::extra::Extra;
use crate::engine::panics::catch;
use crate::engine::shared::{SchedulerState, Shared};
use crate::queue::overdraft::{Activity, Debt, Overdraft, Seniority};
use crate::queue::{Executor, NEVER, Queue, TaskId};

const NO_DEBT: Debt = Debt { bytes: 0, limit_bytes: 0 };

/// The heap of all tasks of a scheduler.
#[derive(Debug)]
pub(crate) struct Heap {
    /// That of tasks without a kind.
    unnamed: Arc<HeapTotal>,
    /// Their peaks are unlike, so only blocking tasks reserve them. The control group keeps room for all.
    unnamed_peaks: Mutex<HeapForecast>,
    /// `None` without a budget.
    charge: Option<Arc<HeapCharge>>,
    room: Option<Mutex<GroupRoom>>,
    /// Whether the task that was last checked has found too little of that.
    lacks_room: AtomicBool,
    /// How many attempts have reserved more for their input than that room. This counts as an overdraft.
    crowding: AtomicUsize,
    starts: AtomicU64,
    /// The sum of the highest heaps of the emergencies that run.
    emergency_bytes: AtomicU64,
    has_paused: AtomicBool,
    /// Whether a task has started beyond the budget, and none has found room since.
    is_stuck: AtomicBool,
    /// Whether the log has said that the control group is full.
    has_warned: AtomicBool,
    /// How many attempts run on threads that they may block.
    blocking: AtomicUsize,
    /// When the last of those has started without a forecast.
    unknown_blocking_start: Mutex<Option<std::time::Instant>>,
}

/// The part of it that is behind the scheduler's lock.
#[derive(Debug)]
pub(crate) struct HeapState {
    rules: Overdraft<Arc<Attempt>, Waker>,
    /// The task that has last started beyond the budget.
    forced: TaskId,
    /// When unused reservations were last looked for.
    searched_ns: u64,
    /// When the memory requester has to run again.
    pub(crate) review_ns: u64,
    /// The running tasks that wait for a buffer or a reservation.
    pub(crate) waiting_for_memory: BTreeSet<TaskId>,
}

/// The heap of the tasks of one kind.
#[derive(Debug)]
pub(crate) struct KindHeap {
    pub(crate) total: Arc<HeapTotal>,
    forecast: Mutex<HeapForecast>,
}

/// The heap of one task.
#[derive(Debug, Default)]
pub(crate) struct TaskHeap {
    pub(crate) limit_bytes: Option<u64>,
    /// Whether its reservation is the forecast of its kind.
    pub(crate) is_learned: bool,
    /// Whether it runs on a thread that it may block. It is polled only once, and so never paused.
    pub(crate) is_blocking: bool,
    /// Whether its next attempt starts beyond the budget.
    is_forced: AtomicBool,
    attempt: Mutex<Option<Arc<Attempt>>>,
    /// Its heap when it was cancelled for its limit.
    exceeded_bytes: OnceLock<u64>,
    /// The peak of its last attempt.
    peak_bytes: AtomicU64,
}

/// One attempt of a task, while it runs. Its flags are written by the thread that polls, or under the scheduler's lock.
#[derive(Debug)]
struct Attempt {
    task: TaskRef,
    account: HeapAccount,
    priority: Priority,
    /// Its number among the starts. It gets a new one if it reserves more for its input.
    arrival: AtomicU64,
    /// The size of the input that it has collected; 0 before that.
    input_bytes: AtomicU64,
    /// Whether it has overdrawn the budget or the control group for that input, and has not been polled since.
    has_overdrawn: AtomicBool,
    /// Whether it is one of [`Heap::crowding`].
    is_crowding: AtomicBool,
    /// Whether it has started beyond the budget.
    is_forced: bool,
    /// [`NEVER`] during a poll.
    polled_ns: AtomicU64,
    /// The most that it has had after a poll, in steps, and when it reached that or started.
    high_bytes: AtomicU64,
    grown_ns: AtomicU64,
    covered_bytes: AtomicU64,
    /// Whether its last poll has taken it further beyond its reservation than ever. One that only returns to an earlier
    /// size may be a consumer, which frees the memory of others.
    has_grown: AtomicBool,
    /// Whether it has given up a reservation that it may still need, so that any poll may make it grow.
    is_unreserved: AtomicBool,
    /// Whether its need is learned, and it has not grown yet. Without a kind, that ends with its first poll.
    is_unknown: AtomicBool,
    /// The forecast of its kind at its start.
    expected_bytes: Option<u64>,
    /// Whether the rules know it, or it has ended.
    is_known: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Polls a future as a part of `task`, unless the task is paused.
#[inline]
pub(crate) fn poll_within<R>(
    task: &TaskRef,
    cx: &mut Context<'_>,
    poll: impl FnOnce(&mut Context<'_>) -> Poll<R>,
) -> Poll<R> {
    let Some(attempt) = task.extra().and_then(|extra| extra.heap.as_ref()?.attempt()) else {
        return current::within(task, || poll(cx));
    };
    let may_grow = [&attempt.has_grown, &attempt.is_unreserved, &attempt.has_overdrawn]
        .into_iter()
        .any(|flag| flag.load(Relaxed));
    let may_pause = attempt.of_task().is_some_and(|task| !task.is_blocking);
    if may_pause && (may_grow || attempt.may_follow_its_kind()) && attempt.is_paused(cx.waker()) {
        return Poll::Pending;
    }
    if attempt.has_overdrawn.load(Relaxed) {
        attempt.has_overdrawn.store(false, Relaxed);
        attempt.stop_crowding();
        attempt.shared().heap.iter().for_each(|heap| heap.clear_for(0));
    }
    attempt.polled_ns.store(NEVER, Relaxed);
    let result = attempt.account.count(|| current::within(task, || poll(cx)));
    attempt.after_poll(result.is_pending());
    result
}

/// Offers what the current task does not use of a learned reservation, for a buffer of `budget`.
pub(super) fn spend_unused(budget: &Budget, spend: &mut Spend<'_>) {
    if let Some(task) = current::task()
        && let Some(own) = task.shared().memory.as_ref().filter(|own| have_one_manager(own, budget))
        && let Some(attempt) = task.extra().and_then(|extra| extra.heap.as_ref()?.attempt())
    {
        attempt.release_of_unused(|unused_bytes| spend(own, unused_bytes));
    }
}

impl Default for HeapState {
    fn default() -> Self {
        Self {
            rules: Overdraft::default(),
            forced: TaskId::NONE,
            searched_ns: 0,
            review_ns: NEVER,
            waiting_for_memory: BTreeSet::new(),
        }
    }
}

impl Heap {
    /// `None` if the allocator does not count.
    pub(crate) fn new(budget: Option<&Budget>) -> Option<Self> {
        let unnamed: Arc<HeapTotal> = tripod_memory::heap::is_counted().then(Arc::default)?;
        Some(Self {
            charge: budget.map(|budget| HeapCharge::new(&unnamed, budget)),
            unnamed,
            unnamed_peaks: Mutex::default(),
            room: budget.map(|budget| Mutex::new(GroupRoom::new(budget))),
            lacks_room: AtomicBool::new(false),
            crowding: AtomicUsize::new(0),
            starts: AtomicU64::new(0),
            emergency_bytes: AtomicU64::new(0),
            has_paused: AtomicBool::new(false),
            is_stuck: AtomicBool::new(false),
            has_warned: AtomicBool::new(false),
            blocking: AtomicUsize::new(0),
            unknown_blocking_start: Mutex::default(),
        })
    }

    pub(crate) fn of_kind(&self) -> Box<KindHeap> {
        Box::new(KindHeap { total: self.unnamed.sibling(), forecast: Mutex::default() })
    }

    /// Brings the budget up to date.
    pub(crate) fn update_charge(&self) {
        if let Some(charge) = &self.charge {
            charge.update();
        }
    }

    pub(crate) fn charged_bytes(&self) -> u64 {
        self.charge.as_ref().map_or(0, |charge| charge.bytes())
    }

    /// Prepares the control group for a task that goes on in any case, and needs `bytes` beyond its reservation.
    fn clear_for(&self, bytes: u64) {
        self.room
            .iter()
            .for_each(|room| lock(room).clear_for(self.unnamed.unallocated_bytes() + bytes));
    }

    pub(crate) fn lacks_room(&self) -> bool {
        self.lacks_room.load(Relaxed)
    }

    /// Whether tasks run that only another thread can watch.
    pub(crate) fn has_blocking(&self) -> bool {
        self.blocking.load(std::sync::atomic::Ordering::SeqCst) > 0
    }
}

impl TaskHeap {
    fn attempt(&self) -> Option<Arc<Attempt>> {
        lock(&self.attempt).clone()
    }

    /// The error of a task that was cancelled for its limit.
    pub(crate) fn error(&self) -> Option<TaskError> {
        Some(TaskError::HeapLimit {
            used_bytes: *self.exceeded_bytes.get()?,
            limit_bytes: self.limit_bytes?,
        })
    }

    /// What the running attempt has allocated.
    pub(crate) fn bytes(&self) -> Option<u64> {
        Some(self.attempt()?.account.usage().bytes)
    }

    /// Gives up what the task does not use of a learned reservation, because its peak is past.
    #[cfg(feature = "tower")]
    pub(crate) fn release_unused(&self) {
        self.attempt().inspect(|attempt| _ = attempt.release_unused());
    }

    pub(crate) fn running_peak_bytes(&self) -> Option<u64> {
        Some(self.attempt()?.account.usage().peak_bytes)
    }

    /// The peak of the last attempt that has ended.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.peak_bytes.load(Relaxed)
    }

    pub(crate) fn is_paused(&self, state: &HeapState) -> bool {
        self.attempt().is_some_and(|attempt| state.rules.is_paused(attempt.seniority()))
    }
}

impl Attempt {
    fn shared(&self) -> &Shared {
        self.task.shared()
    }

    fn of_task(&self) -> Option<&TaskHeap> {
        self.task.extra()?.heap.as_deref()
    }

    fn seniority(&self) -> Seniority {
        (Reverse(self.priority), self.arrival.load(Relaxed))
    }

    fn emergency_bytes(&self) -> Option<&AtomicU64> {
        let heap = self.shared().heap.as_ref().filter(|_| self.priority == Priority::Emergency);
        heap.map(|heap| &heap.emergency_bytes)
    }

    fn stop_crowding(&self) {
        let heap = self.shared().heap.as_ref().filter(|_| self.is_crowding.swap(false, Relaxed));
        heap.inspect(|heap| _ = heap.crowding.fetch_sub(1, Relaxed));
    }

    /// Teaches its kind a peak, for the size that the task was given and for that of the input that it has collected.
    fn learn(&self, peak_bytes: u64, is_lower_bound: bool) {
        let Some(extra) = self.task.extra() else { return };
        let Some(of_kind) = extra.kind.as_ref().and_then(|kind| kind.heap.as_ref()) else {
            let unnamed = self.shared().heap.as_ref().map(|heap| &heap.unnamed_peaks);
            return unnamed
                .into_iter()
                .for_each(|it| lock(it).note(None, peak_bytes, is_lower_bound));
        };
        let given = extra.input_bytes();
        let collected =
            Some(self.input_bytes.load(Relaxed)).filter(|bytes| *bytes > 0 && given.is_none());
        for size_bytes in [given].into_iter().chain(collected.map(Some)) {
            lock(&of_kind.forecast).note(size_bytes, peak_bytes, is_lower_bound);
        }
    }

    #[cold]
    fn is_paused(&self, waker: &Waker) -> bool {
        let shared = self.shared();
        let (waker, now) = (waker.clone(), shared.clock.now_ns());
        shared.heap.iter().for_each(Heap::update_charge);
        let mut state = shared.state();
        // A task that has to stop frees its memory by going on.
        let debt = if self.task.stop().is_none() { shared.debt() } else { NO_DEBT };
        let SchedulerState { queue, heap, .. } = &mut *state;
        let (is_paused, wakers) = heap.rules.pause(
            now,
            (self.seniority(), waker),
            debt,
            progress(queue, &heap.waiting_for_memory),
        );
        if !is_paused {
            // Under the lock, or the next task would take it for idle, and go on too.
            self.polled_ns.store(NEVER, Relaxed);
        }
        shared.publish_pauses(heap);
        drop(state);
        drop(wakers);
        if is_paused {
            shared.memory_requester.refresh_soon();
        }
        is_paused
    }

    fn after_poll(self: &Arc<Self>, is_pending: bool) {
        let shared = self.shared();
        let (usage, covered_bytes, now) =
            (self.account.usage(), self.cover(), shared.clock.now_ns());
        let bytes = usage.bytes;
        let has_grown = bytes >= self.high_bytes.load(Relaxed) + STEP_BYTES;
        if has_grown {
            let grown_bytes = bytes - self.high_bytes.swap(bytes, Relaxed);
            self.emergency_bytes().inspect(|sum| _ = sum.fetch_add(grown_bytes, Relaxed));
            self.grown_ns.store(now, Relaxed);
            self.is_unknown.store(false, Relaxed);
            // Others of its kind should not have to wait for its end to learn that.
            self.learn(usage.peak_bytes, true);
        }
        if self.task.kind().is_none() {
            self.is_unknown.store(false, Relaxed);
        }
        let is_beyond = bytes.saturating_sub(covered_bytes) >= STEP_BYTES;
        self.has_grown.store(has_grown && is_beyond && is_pending, Relaxed);
        self.polled_ns.store(now, Relaxed);
        if bytes >= STEP_BYTES {
            self.make_known();
        }
        if is_pending {
            self.check_limit(bytes);
        }
        shared.settle_heap();
    }

    /// Tells the account the size of the reservation, which the task can change, and returns that.
    fn cover(&self) -> u64 {
        let memory = self.task.extra().and_then(Extra::memory);
        let bytes = memory.map_or(0, |memory| memory.bytes());
        if self.covered_bytes.swap(bytes, Relaxed) != bytes {
            self.account.cover(bytes);
        }
        bytes
    }

    /// Gives up what it does not use of a learned reservation; false if there is nothing.
    fn release_unused(&self) -> bool {
        self.release_of_unused(|all| all)
    }

    fn release_of_unused(&self, part: impl FnOnce(u64) -> u64) -> bool {
        let learned = self
            .task
            .extra()
            .filter(|extra| extra.heap.as_ref().is_some_and(|heap| heap.is_learned));
        let Some(memory) = learned.and_then(Extra::memory) else { return false };
        let unused_bytes = memory.bytes().saturating_sub(self.account.usage().bytes);
        let releases = unused_bytes >= STEP_BYTES;
        if releases {
            memory.shrink(part(unused_bytes));
            self.cover();
        }
        releases
    }

    fn make_known(self: &Arc<Self>) {
        if !self.is_known.load(Relaxed) {
            let mut state = self.shared().state();
            if !self.is_known.swap(true, Relaxed) {
                state.heap.rules.add(self.seniority(), Arc::clone(self), self.is_forced);
            }
        }
    }

    fn check_limit(&self, bytes: u64) {
        let Some(heap) = self.of_task() else { return };
        let is_over = heap.limit_bytes.is_some_and(|limit_bytes| bytes > limit_bytes);
        if is_over && self.task.stop().is_none() && heap.exceeded_bytes.set(bytes).is_ok() {
            self.shared().cancel(self.task.id());
        }
    }
}

fn activity(queue: &Queue<TaskPtr>) -> impl Activity<Arc<Attempt>> {
    |attempt: &Arc<Attempt>| {
        (!queue.is_awaiting(attempt.task.id())).then(|| attempt.polled_ns.load(Relaxed))
    }
}

/// As [`activity`], but tasks that wait for memory count as idle too: no pause of another task frees any for them.
fn progress(queue: &Queue<TaskPtr>, waiting: &BTreeSet<TaskId>) -> impl Activity<Arc<Attempt>> {
    |attempt: &Arc<Attempt>| {
        activity(queue)(attempt).filter(|_| !waiting.contains(&attempt.task.id()))
    }
}

impl Shared {
    fn debt(&self) -> Debt {
        self.memory.as_ref().zip(self.heap.as_ref()).map_or(NO_DEBT, |(budget, heap)| Debt {
            bytes: budget.overdraft_bytes().max(heap.crowding.load(Relaxed) as u64),
            limit_bytes: budget.limit_bytes(),
        })
    }

    /// Whether tasks wait because of their heap.
    #[inline]
    pub(crate) fn limits_heap(&self) -> bool {
        self.heap.is_some()
            && self.memory.as_ref().is_some_and(|budget| budget.limit_bytes() < u64::MAX)
    }

    /// Prepares a task that is about to be submitted.
    pub(crate) fn count_heap_of(&self, extra: &mut Extra, executor: Executor) {
        let is_given = extra.cold.as_ref().is_some_and(|cold| cold.memory_bytes > 0);
        let heap = extra.heap.get_or_insert_default();
        (heap.is_learned, heap.is_blocking) =
            (self.limits_heap() && !is_given, executor != Executor::Driver);
        if heap.is_learned {
            extra.cold.get_or_insert_default().is_memory_learned = true;
        }
    }

    /// Opens the account of an attempt that starts.
    pub(crate) fn open_heap(&self, task: &TaskRef, of_task: &TaskHeap) {
        let Some(heap) = &self.heap else { return };
        let of_kind = task.kind().and_then(|kind| kind.heap.as_ref());
        let (now, is_forced) = (self.clock.now_ns(), of_task.is_forced.swap(false, Relaxed));
        let attempt = Arc::new(Attempt {
            task: task.clone(),
            account: HeapAccount::open(of_kind.map_or(&heap.unnamed, |kind| &kind.total)),
            priority: task.priority(),
            arrival: AtomicU64::new(heap.starts.fetch_add(1, Relaxed)),
            input_bytes: AtomicU64::new(0),
            has_overdrawn: AtomicBool::new(false),
            is_crowding: AtomicBool::new(false),
            is_forced,
            polled_ns: AtomicU64::new(now),
            high_bytes: AtomicU64::new(0),
            grown_ns: AtomicU64::new(now),
            is_unreserved: AtomicBool::new(false),
            covered_bytes: AtomicU64::new(0),
            has_grown: AtomicBool::new(false),
            is_unknown: AtomicBool::new(of_task.is_learned),
            expected_bytes: of_kind.filter(|_| of_task.is_learned).and_then(|kind| {
                lock(&kind.forecast).bytes(task.extra().and_then(Extra::input_bytes))
            }),
            is_known: AtomicBool::new(false),
        });
        if attempt.cover() > 0 || of_task.is_blocking {
            attempt.make_known();
        }
        *lock(&of_task.attempt) = Some(attempt);
        if of_task.is_blocking {
            heap.blocking.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
            self.watchdog.wake();
        }
    }

    /// Releases the memory of an attempt that has ended. What it leaves on the heap stays charged.
    #[inline]
    pub(crate) fn end_attempt(&self, extra: &Extra) {
        match (&self.heap, &extra.heap) {
            (Some(heap), Some(of_task)) => self.close_heap(heap, extra, of_task),
            _ => extra.release_memory(),
        }
    }

    fn close_heap(&self, heap: &Heap, extra: &Extra, of_task: &TaskHeap) {
        let Some(attempt) = lock(&of_task.attempt).take() else { return extra.release_memory() };
        let peak_bytes = attempt.account.usage().peak_bytes;
        of_task.peak_bytes.store(peak_bytes, Relaxed);
        attempt.learn(peak_bytes, attempt.task.stop().is_some());
        heap.blocking.fetch_sub(usize::from(of_task.is_blocking), Relaxed);
        attempt.stop_crowding();
        let high_bytes = attempt.high_bytes.load(Relaxed);
        attempt.emergency_bytes().inspect(|sum| _ = sum.fetch_sub(high_bytes, Relaxed));
        attempt.account.cover(0);
        heap.update_charge();
        extra.release_memory();
        if attempt.is_known.swap(true, Relaxed) {
            let mut state = self.state();
            let kept = state.heap.rules.remove(attempt.seniority());
            self.publish_pauses(&state.heap);
            drop(state);
            drop(kept);
            if heap.lacks_room() {
                self.memory_requester.refresh_soon();
            }
        }
        self.settle_heap();
    }

    /// Brings the budget up to date, and wakes the paused tasks that may go on.
    pub(crate) fn settle_heap(&self) {
        let Some(heap) = &self.heap else { return };
        heap.update_charge();
        if !heap.has_paused.load(Relaxed) {
            return;
        }
        let (now, mut state) = (self.clock.now_ns(), self.state());
        let SchedulerState { queue, heap, .. } = &mut *state;
        let wakers = heap.rules.resume(now, self.debt(), progress(queue, &heap.waiting_for_memory));
        self.publish_pauses(heap);
        drop(state);
        for waker in wakers {
            if let Err(panic) = catch(|| waker.wake()) {
                panic.log("the waker of a paused task");
            }
        }
    }

    fn publish_pauses(&self, state: &HeapState) {
        self.heap.iter().for_each(|heap| heap.has_paused.store(state.rules.paused() > 0, Relaxed));
    }

    /// Does for blocking tasks what is done for the others after each poll.
    pub(crate) fn watch_blocking_heap(&self) {
        let is_blocking =
            |attempt: &&Arc<Attempt>| attempt.of_task().is_some_and(|it| it.is_blocking);
        let attempts =
            Vec::from_iter(self.state().heap.rules.holders().filter(is_blocking).cloned());
        for attempt in attempts {
            attempt.check_limit(attempt.account.usage().bytes);
        }
        self.settle_heap();
    }
}
