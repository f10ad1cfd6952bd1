//! Counts the heap of each task, and keeps the heap of the whole process within the budget.
//!
//! The heap is counted only if the global allocator is a
//! [`CountingAllocator`](tripod_memory::CountingAllocator). The [`meter`] measures all other
//! memory, and so also serves a program without that allocator. Before a
//! task starts or is polled, its [`attempt`] asks for as much memory as the [`forecast`] of its
//! [`class`] predicts, and the [`rule`] decides whether it may proceed. While the heap is [`calm`],
//! small tasks skip all that as [`light`] attempts. This module knows nothing of the engine, which
//! reaches it through [`admission`](crate::admission).
//!
//! No loom model uses such an allocator, so this module uses the locks and atomics of the standard
//! library.

mod attempt;
mod backlog;
mod calm;
mod children;
mod class;
mod crowd;
mod explain;
mod forecast;
mod growth;
mod handoff;
mod host;
mod light;
mod meter;
#[cfg(feature = "tower")]
mod overload;
mod probe;
#[cfg(feature = "tower")]
mod requests;
mod review;
mod rule;
mod share;
mod witnesses;

use std::cmp::Reverse;
use std::collections::HashMap;
use std::ops::RangeInclusive;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use tokio::sync::Notify;
use tripod_memory::Budget;
use tripod_memory::heap::{
    GroupRoom, HeapAccount, HeapLoad, HeapTotal, Load, Margin, consumed_by_thread_bytes,
    note_async_thread, outside_bytes, uncounted,
};
use tripod_model::Priority;

pub(crate) use attempt::{Attempt, BatchPlace, Sort, TaskFacts};
use attempt::{AttemptState, GateStatus, MemoryAtOpening};
pub(crate) use class::{Class, Forecasts, Source};
pub(crate) use forecast::HandlerEnding;
use handoff::Handoff;
pub(crate) use handoff::note_own_spawn;
pub(crate) use light::Light;
pub(crate) use probe::{as_polling_thread, note_submission};
#[cfg(feature = "tower")]
pub(crate) use rule::BRIEF_NS;
pub(crate) use rule::{Awaits, SETTLE_NS, STALL_NS};
use rule::{Gate, HeapSituation, RunPermission, line_of};

/// How many threads can poll tasks without sharing a cache line. Within these bounds, there are two
/// shards for each processor.
const SHARDS: RangeInclusive<usize> = 8..=128;

/// The user's choices about the heap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HeapOptions {
    pub(crate) is_strict: bool,
    pub(crate) has_brake: bool,
    pub(crate) avoids_huge_pages: bool,
    /// Whether the scheduler runs on tokio's paused clock. Blocks that a test has not touched then
    /// count in full, so that the kernel has no say in the test.
    pub(crate) is_simulated: bool,
}

impl Default for HeapOptions {
    fn default() -> Self {
        Self { is_strict: false, has_brake: true, avoids_huge_pages: true, is_simulated: false }
    }
}

/// The heap of all tasks of a scheduler.
#[derive(Debug)]
pub(crate) struct Heap {
    pub(crate) total: Arc<HeapTotal>,
    /// The classes of tasks without a kind.
    places: Mutex<HashMap<Source, Arc<Class>>>,
    budget: Option<(HeapLoad, Mutex<GroupRoom>)>,
    gate: Mutex<Gate<Arc<Attempt>>>,
    /// Lock order: first these, then the gate.
    backlogs: Mutex<backlog::Backlogs>,
    /// Notified when a [review](Self::review) may be able to start or resume a task.
    pub(crate) changed: Notify,
    arrivals: AtomicU64,
    /// The lowest size that the heap outside of tasks has had. It is passed to the rule as
    /// [`HeapSituation::initial_bytes`].
    initial_bytes: AtomicU64,
    /// Whether the control group had too little room when it was last checked.
    lacks_room: AtomicBool,
    /// How many open attempts belong to blocking tasks.
    blocking: AtomicUsize,
    /// When a standstill was last logged.
    logged_ns: AtomicU64,
    warnings: explain::Warnings,
    /// Whether only the safe limit keeps a standstill from ending.
    is_at_safe_limit: AtomicBool,
    options: HeapOptions,
    measures: host::Measures,
    meter: meter::Meter,
    calm: calm::Calm,
    shards: Box<[light::Shard]>,
    /// The room that the tiny tasks of [crowds](crowd) have taken for their current polls.
    polls_bytes: AtomicU64,
    /// Whether the global allocator counts the heap.
    pub(crate) is_counted: bool,
    processors: usize,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Heap {
    /// Creates the heap accounting; `None` if there is neither a counting allocator nor a budget.
    pub(crate) fn new(
        budget: Option<&Budget>,
        options: HeapOptions,
        processors: usize,
    ) -> Option<Self> {
        let is_counted = tripod_memory::heap::is_counted();
        let total: Arc<HeapTotal> = (is_counted || budget.is_some()).then(Arc::default)?;
        let shards = (2 * processors).clamp(*SHARDS.start(), *SHARDS.end());
        Some(Self {
            budget: budget
                .map(|budget| (HeapLoad::new(&total, budget), Mutex::new(GroupRoom::new(budget)))),
            total,
            places: Mutex::default(),
            gate: Mutex::default(),
            backlogs: Mutex::default(),
            changed: Notify::new(),
            arrivals: AtomicU64::new(0),
            initial_bytes: AtomicU64::new(u64::MAX),
            lacks_room: AtomicBool::new(false),
            blocking: AtomicUsize::new(0),
            logged_ns: AtomicU64::new(0),
            warnings: explain::Warnings::default(),
            is_at_safe_limit: AtomicBool::new(false),
            options,
            measures: host::Measures::default(),
            meter: meter::Meter::new(shards),
            calm: calm::Calm::new(),
            shards: (0..shards).map(|_| light::Shard::default()).collect(),
            polls_bytes: AtomicU64::new(0),
            is_counted,
            processors,
        })
    }

    pub(crate) fn new_class(&self) -> Arc<Class> {
        Class::within(&self.total, &self.meter.is_half_full)
    }

    /// The class of the tasks without a kind that have one source.
    pub(crate) fn class_of(&self, source: Source) -> Arc<Class> {
        Arc::clone(lock(&self.places).entry(source).or_insert_with(|| self.new_class()))
    }

    /// Opens an attempt that is about to [start](Self::may_start), or to [take
    /// over](Self::take_over) the `account` of a light one.
    pub(crate) fn open(
        &self,
        mut task: TaskFacts,
        priority: Priority,
        kind: Option<&Arc<Class>>,
        route: Option<&str>,
        account: Option<HeapAccount>,
        now_ns: u64,
    ) -> Arc<Attempt> {
        self.review_calm(now_ns);
        let resident_bytes = self.most_resident_bytes();
        self.initial_bytes.fetch_min(outside_bytes().min(resident_bytes), Relaxed);
        if task.sort == Sort::Blocking {
            self.blocking.fetch_add(1, SeqCst);
        }
        let source = Source { location: task.location, future: task.future, priority };
        let mut class = kind.cloned().unwrap_or_else(|| self.class_of(source));
        if let Some(route) = route {
            class = class.route(route);
        }
        task.is_extra |= class.members.fetch_add(1, Relaxed) >= self.processors as u64;
        Attempt::new(
            task,
            (Reverse(priority), self.arrivals.fetch_add(1, Relaxed)),
            class,
            self.limits(now_ns),
            account,
        )
    }

    fn limits(&self, now_ns: u64) -> MemoryAtOpening {
        self.read_meter(now_ns);
        MemoryAtOpening {
            budget_bytes: self.limit_bytes(),
            native_bytes: self.native_room_bytes(),
            is_counted: self.is_counted,
            is_full: self.is_full(),
            unchecked_max: self.exceeds_budget().then_some(self.processors as u64),
        }
    }

    fn exceeds_budget(&self) -> bool {
        let load = || self.load(self.gate().held_bytes());
        !self.is_calm() && load().is_some_and(|load| self.allocated_bytes(&load) > load.limit_bytes)
    }

    /// Returns true if an attempt may start now. Otherwise queues the attempt until a
    /// [review](Self::review) starts it.
    pub(crate) fn may_start(&self, attempt: &Arc<Attempt>, given_bytes: u64, now_ns: u64) -> bool {
        let mut state = attempt.state();
        attempt.set_given(&mut state, given_bytes);
        if self.is_limited() && !attempt.is_tiny(&state) {
            drop(state);
            self.take_measures(&attempt.task, now_ns);
            return self.ask(attempt, Some(given_bytes), now_ns);
        }
        attempt.start(&mut state);
        self.report(attempt, state, None);
        true
    }

    /// Polls a future as a part of `attempt`, or returns `None` if the attempt is paused. After a
    /// poll, the caller must call [`measure`](Self::measure). A task that `is_stopping` is not
    /// paused, because it frees its memory only by continuing.
    pub(crate) fn poll<R>(
        &self,
        attempt: &Arc<Attempt>,
        is_stopping: bool,
        now_ns: u64,
        cx: &Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<R>,
    ) -> Option<Poll<R>> {
        if attempt.task.sort != Sort::Blocking {
            note_async_thread();
        }
        attempt.probe.forward_to(cx.waker());
        let mut state = attempt.state();
        let need = self.is_limited().then(|| attempt.need(&state));
        let is_new = need.is_some_and(|need| attempt.is_new(&state, need));
        let asks = matches!(state.status, GateStatus::Running | GateStatus::Resumed)
            && need.is_some_and(|need| attempt.must_ask(&state, need));
        let mut room = None;
        if (asks || state.is_paused()) && !is_stopping {
            let size_bytes = need.and_then(|need| attempt.size_in_crowd(&state, need));
            drop(state);
            // Ask only if the task itself was woken. Its caller may be polling it for the sake of
            // another future, and asking then could make two tasks wake each other for ever.
            if !asks || !attempt.probe.is_due() {
                return None;
            }
            room = size_bytes.and_then(|bytes| self.room_for_poll(&attempt.class, bytes, now_ns));
            if room.is_none() && !uncounted(|| self.ask(attempt, None, now_ns)) {
                return None;
            }
            state = attempt.state();
        }
        attempt.note_poll(&mut state, now_ns);
        let awaited_work = state.awaits_work;
        if state.has_native_forecast() && state.touched_before_bytes.is_none() {
            state.touched_before_bytes = Some(uncounted(|| self.touched_bytes()));
        }
        drop(state);
        let before_bytes = consumed_by_thread_bytes();
        if awaited_work {
            self.note_handoff(attempt, false, now_ns);
        }
        let result = match need {
            Some(_) => self.poll_metered(attempt, is_new, now_ns, poll),
            None => attempt.poll(poll).0,
        };
        drop(room);
        let consumed_bytes = consumed_by_thread_bytes() - before_bytes;
        if consumed_bytes > 0 {
            attempt.state().growth.note_consumed(consumed_bytes);
        }
        Some(result)
    }

    /// Runs a poll under the [`meter`], and notes whether it has handed off work.
    fn poll_metered<R>(
        &self,
        attempt: &Arc<Attempt>,
        is_new: bool,
        now_ns: u64,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<R>,
    ) -> Poll<R> {
        let is_due = attempt.probe.is_due();
        let mut has_used_heap = false;
        let poll = || {
            let result;
            (result, has_used_heap) = attempt.poll(poll);
            result
        };
        let metered = self.note_poll(attempt, now_ns);
        let ((result, handoff), new_children) = match attempt.task.sort {
            Sort::Blocking => ((poll(), None), Vec::new()),
            Sort::Async | Sort::Request => children::watch(|| handoff::watch(is_new, poll)),
        };
        let mut state = attempt.state();
        // Every spawn allocates, so without that, another thread has spawned meanwhile.
        let handoff = handoff.filter(|_| has_used_heap || !self.is_counted);
        let handoff = if new_children.is_empty() { handoff } else { Some(Handoff::Thread) };
        let awaits_child = state.children.renew(new_children);
        if result.is_pending() && !awaits_child && (is_due || handoff.is_some()) {
            // An idle thread takes work without a sign, and a batch exists to do such work.
            let may_be_unseen = attempt.task.batch.is_some() && !self.options.is_simulated;
            attempt.note_progress(&mut state, may_be_unseen.then_some(Handoff::Thread).or(handoff));
        }
        let awaits_work = result.is_pending() && state.awaits_work;
        drop(state);
        metered.end(now_ns);
        if awaits_work {
            self.note_handoff(attempt, true, now_ns);
        }
        result
    }

    /// Records how much an attempt has allocated. `given_bytes` is the current size of its
    /// reservation in the budget, which the task may have changed.
    pub(crate) fn measure(
        &self,
        attempt: &Arc<Attempt>,
        given_bytes: u64,
        is_pending: bool,
        now_ns: u64,
    ) {
        if !self.is_calm() {
            self.log_excess(now_ns);
        }
        let mut state = attempt.state();
        if matches!(state.status, GateStatus::Polled | GateStatus::Running) {
            state.busy_ns += now_ns.saturating_sub(std::mem::replace(&mut state.polled_ns, now_ns));
            state.status = GateStatus::Running;
            attempt.set_given(&mut state, given_bytes);
            attempt.measure(&mut state, is_pending, now_ns);
            // After its last poll, a task stays in the gate until it is closed, so that its end
            // counts as progress.
            if is_pending || attempt.task.sort == Sort::Request {
                self.report(attempt, state, None);
            }
        }
    }

    /// Ends an attempt. Memory that the attempt leaves on the heap still counts afterwards.
    pub(crate) fn close(&self, attempt: &Arc<Attempt>, is_complete: bool, now_ns: u64) {
        let has_native = attempt.native_forecast_bytes() > 0;
        let is_short = has_native && self.gate().has_waiters();
        let mut state = attempt.state();
        // Another thread may have changed the attempt's share, and not yet have taken note of it.
        attempt.measure_native(&mut state, now_ns);
        let status = std::mem::replace(&mut state.status, GateStatus::Ended);
        if status != GateStatus::Unstarted {
            attempt.class.started.fetch_sub(1, Relaxed);
            attempt.teach(&state, is_complete.then(HandlerEnding::default));
        }
        if is_complete {
            attempt.teach_miss(&mut state);
            attempt.teach_end(&state);
            let lasting_bytes = attempt.large_native_rest(&state).map_or(0, |it| self.lasting(it));
            let before_bytes = state.touched_before_bytes.filter(|_| is_short);
            let touched_bytes = before_bytes.map(|it| self.touched_bytes().saturating_sub(it));
            attempt.teach_native_end(&state, lasting_bytes, touched_bytes);
        }
        attempt.release_to(&mut state, 0);
        attempt.set_given(&mut state, 0);
        let is_known = state.reported.is_some()
            || matches!(status, GateStatus::Unstarted | GateStatus::Paused);
        let (run_ns, awaits_work) = (state.age_ns(now_ns), state.awaits_work);
        drop(state);
        if awaits_work {
            self.note_handoff(attempt, false, now_ns);
        }
        attempt.class.members.fetch_sub(1, Relaxed);
        if attempt.task.sort == Sort::Blocking {
            self.blocking.fetch_sub(1, SeqCst);
        }
        if is_known {
            let mut gate = self.gate();
            if is_complete {
                let (has_stood_still, is_doubtful) =
                    gate.take_standstill(attempt.seniority, attempt);
                let run_time = &mut attempt.class.forecasts().run_time;
                if has_stood_still {
                    run_time.forget();
                }
                run_time.learn(run_ns, is_doubtful);
            }
            gate.note_done(attempt.seniority, now_ns);
            gate.remove(attempt.seniority, attempt);
            self.unlock(gate);
        }
    }

    fn touched_bytes(&self) -> u64 {
        self.budget.as_ref().map_or(0, |(_, room)| lock(room).touched_bytes())
    }

    /// Returns `bytes` if an attempt has really left them in use, and 0 if they were free pages of
    /// the allocator.
    fn lasting(&self, bytes: u64) -> u64 {
        let returned_bytes = self.budget.as_ref().map(|(_, room)| lock(room).return_free_pages());
        if returned_bytes < Some(bytes / 2) { bytes } else { 0 }
    }

    /// How many bytes the first waiting task lacks, and since when its line has not moved; `None`
    /// if no task waits.
    fn first_wait(&self, now_ns: u64) -> Option<(u64, u64)> {
        let gate = self.gate();
        let wait = || self.decide(now_ns, gate.held_bytes(), |at| gate.first_wait(at));
        gate.has_waiters().then(wait).flatten()
    }

    fn ask(&self, attempt: &Arc<Attempt>, given_bytes: Option<u64>, now_ns: u64) -> bool {
        let mut gate = self.gate();
        let mut state = attempt.state();
        let was_resumed = state.status == GateStatus::Resumed;
        match state.status {
            // The task of a request can end on another thread, so the attempt may have ended
            // meanwhile.
            GateStatus::Ended => return true,
            GateStatus::Unstarted => {}
            _ => (state.status, state.paused_ns) = (GateStatus::Paused, now_ns),
        }
        drop(state);
        let Some(grant) = self.decide(now_ns, gate.held_bytes(), |at| {
            gate.ask(attempt.seniority, attempt, given_bytes, at)
        }) else {
            // A task that only waits for trials keeps its permits. Otherwise the whole queue would
            // move into this line, and lose the order of its tenants and forecasts. Work in place
            // does not, so that a shutdown sees that it has not started. Nor does a task behind a
            // crowd, so that further ones wait in a backlog.
            let keeps_permits = given_bytes.is_some()
                && attempt.task.sort == Sort::Async
                && attempt.task.batch.is_none()
                && !attempt.task.is_in_place
                && gate.had_room(attempt.seniority)
                && gate
                    .line_length(line_of(attempt.class.id(), attempt.task.size_bytes.unwrap_or(0)))
                    < class::CROWD as usize;
            let mut state = attempt.state();
            state.keeps_permits |= keeps_permits;
            if was_resumed && attempt.return_room_for_poll(&mut state) {
                let hold = attempt.hold(&state).unwrap_or_default();
                state.reported = Some(hold);
                gate.update(attempt.seniority, attempt, hold);
            }
            drop(state);
            self.calm.end();
            self.unlock(gate);
            return keeps_permits;
        };
        self.carry_out(&mut gate, &grant, now_ns);
        drop(gate);
        if grant.is_beyond {
            self.log_exemption(attempt, now_ns);
        }
        true
    }

    /// Measures the budget. The heap that running tasks hold, which is `held_bytes`, counts in
    /// full, because they may be about to fill it. All other heap counts for no more than the
    /// process has resident, so the spare capacity of a table takes no room.
    fn load(&self, held_bytes: u64) -> Option<Load> {
        let (load, room) = self.budget.as_ref()?;
        let mut load = load.now();
        let lasting_bytes = load.outside_bytes + self.total.bytes().saturating_sub(held_bytes);
        if lasting_bytes > self.most_resident_bytes() {
            // The meter's reading may date from before this heap was filled.
            let resident_bytes = lock(room).resident_bytes().unwrap_or(u64::MAX);
            let untouched_bytes = lasting_bytes.saturating_sub(resident_bytes);
            let of_outside_bytes = untouched_bytes.min(load.outside_bytes);
            load.outside_bytes -= of_outside_bytes;
            load.used_bytes = load.used_bytes.saturating_sub(untouched_bytes - of_outside_bytes);
        }
        Some(load)
    }

    fn decide<R>(
        &self,
        now_ns: u64,
        held_bytes: u64,
        decide: impl FnOnce(&HeapSituation<'_>) -> Option<R>,
    ) -> Option<R> {
        let ((counted, room), mut load) = self.budget.as_ref().zip(self.load(held_bytes))?;
        load.limit_bytes = load.limit_bytes.min(lock(room).limit_bytes(now_ns).unwrap_or(u64::MAX));
        let allocated_bytes = self.allocated_bytes(&load);
        let advance_bytes = self.advance_bytes() + self.polls_bytes.load(Relaxed);
        let promised_bytes = self.total.unallocated_bytes() + advance_bytes;
        load.used_bytes += advance_bytes;
        if self.measures.has_brake.load(Relaxed) {
            let counted = counted.now();
            let heap_bytes = self.total.bytes() + counted.outside_bytes;
            let buffer_bytes = self.allocated_bytes(&counted).saturating_sub(heap_bytes);
            lock(room).set_brake(load.limit_bytes, buffer_bytes);
        }
        let fits_group = |bytes, margin| {
            let fits = lock(room).fits(now_ns, bytes, allocated_bytes, margin);
            // What fits with the narrow margin may still have to wait for the usual one.
            if !(fits && margin == Margin::Narrow) {
                self.lacks_room.store(!fits, Relaxed);
            }
            fits
        };
        decide(&HeapSituation {
            now_ns,
            load,
            initial_bytes: self.initial_bytes.load(Relaxed),
            promised_bytes,
            resident_bytes: self.most_resident_bytes(),
            consumed_bytes: self.total.consumed_bytes(),
            is_strict: self.options.is_strict,
            is_counted: self.is_counted,
            fits_group: &fits_group,
        })
    }

    fn carry_out(
        &self,
        gate: &mut Gate<Arc<Attempt>>,
        RunPermission { task, claim, is_exempt, .. }: &RunPermission<Arc<Attempt>>,
        now_ns: u64,
    ) {
        let mut state = task.state();
        if state.status == GateStatus::Ended {
            return;
        }
        task.take(&mut state, *claim, *is_exempt, now_ns);
        self.calm.note_grant(claim.need);
        let hold = task.hold(&state).unwrap_or_default();
        state.reported = Some(hold);
        gate.update(task.seniority, task, hold);
    }

    /// Tells the gate, which decides which tasks may run, how much memory an attempt holds, if that
    /// has changed. `done_ns` is the current time if the attempt has finished its work.
    fn report(
        &self,
        attempt: &Arc<Attempt>,
        state: MutexGuard<'_, AttemptState>,
        done_ns: Option<u64>,
    ) {
        if state.reported == attempt.hold(&state) {
            return;
        }
        drop(state);
        let mut gate = self.gate();
        let mut state = attempt.state();
        if matches!(state.status, GateStatus::Ended | GateStatus::Paused) {
            return;
        }
        done_ns.inspect(|now_ns| gate.note_done(attempt.seniority, *now_ns));
        state.reported = attempt.hold(&state);
        match state.reported {
            Some(hold) => gate.update(attempt.seniority, attempt, hold),
            None => gate.remove(attempt.seniority, attempt),
        }
        drop(state);
        self.unlock(gate);
    }

    fn gate(&self) -> MutexGuard<'_, Gate<Arc<Attempt>>> {
        lock(&self.gate)
    }

    /// Releases the lock of the gate after a change, and requests a review if any task waits.
    fn unlock(&self, gate: MutexGuard<'_, Gate<Arc<Attempt>>>) {
        let has_waiters = gate.has_waiters();
        drop(gate);
        if has_waiters {
            self.changed.notify_one();
        }
    }
}

/// Queries about the state of the heap.
impl Heap {
    fn limit_bytes(&self) -> u64 {
        self.budget.as_ref().map_or(u64::MAX, |(load, _)| load.limit_bytes())
    }

    /// The bytes of buffers and of the counted heap.
    fn allocated_bytes(&self, load: &Load) -> u64 {
        load.used_bytes.saturating_sub(self.total.unallocated_bytes()) + load.outside_bytes
    }

    /// Whether the budget, the container and the machine all have room for as much again as is in
    /// use. Without a counting allocator, the budget holds the growth of the process beyond
    /// `initial_resident_bytes`.
    pub(crate) fn is_half_empty(&self, initial_resident_bytes: u64, now_ns: u64) -> bool {
        let resident_bytes = self.resident_bytes(now_ns);
        let held_bytes = self.gate().held_bytes();
        let Some(load) = self.load(held_bytes) else { return true };
        let used_bytes = match self.is_counted {
            true => self.allocated_bytes(&load),
            false => resident_bytes.saturating_sub(initial_resident_bytes),
        };
        used_bytes <= load.limit_bytes / 2 && resident_bytes <= self.meter.capacity_bytes() / 2
    }

    /// Whether there is a budget with a limit, so that tasks may have to wait for room for their
    /// heap.
    pub(crate) fn is_limited(&self) -> bool {
        self.limit_bytes() < u64::MAX
    }

    /// How much of the budget the heap of all tasks takes beyond their reservations.
    pub(crate) fn charged_bytes(&self) -> u64 {
        self.budget.as_ref().map_or(0, |_| self.total.excess_bytes())
    }

    /// The bytes that an attempt needs, if the budget's limit is 0 and the attempt needs any memory
    /// at all.
    pub(crate) fn need_in_closed_budget(&self, attempt: &Attempt) -> Option<u64> {
        (self.limit_bytes() == 0)
            .then(|| attempt.need(&attempt.state()).bytes())
            .filter(|bytes| *bytes > 0)
    }

    /// Whether tasks are at a standstill that no exemption can end.
    pub(crate) fn is_at_safe_limit(&self) -> bool {
        self.is_at_safe_limit.load(Relaxed)
    }

    pub(crate) fn lacks_room(&self) -> bool {
        self.lacks_room.load(Relaxed)
    }

    /// Whether there are blocking tasks, whose heap only another thread can measure.
    pub(crate) fn has_blocking(&self) -> bool {
        self.blocking.load(SeqCst) > 0
    }

    /// Whether a task waits for room for its heap.
    pub(crate) fn has_waiters(&self) -> bool {
        self.gate().has_waiters()
    }

    pub(crate) fn paused(&self) -> usize {
        self.paused_in_backlogs() + self.gate().paused()
    }

    /// The attempts that the gate tracks: all that block a thread, have a reservation, or have at
    /// least `STEP_BYTES` of heap.
    pub(crate) fn holders(&self) -> Vec<Arc<Attempt>> {
        self.gate().holders().cloned().collect()
    }
}
