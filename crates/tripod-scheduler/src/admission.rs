//! Gives a task its memory: first the reservation that it has asked for, then room for its
//! [heap](crate::heap).
//!
//! The engine calls [`Admission::admit`] before a start, [`Admission::poll`] for each poll, and
//! [`Admission::end_attempt`]. A task that has to wait goes back to the queue, and the
//! [`requester`] makes it ready again once its memory is free. [`deadlocks`] handles running code
//! that waits for buffers and reservations.
//!
//! This module knows the engine only through the trait [`AdmissionHost`].

mod deadlocks;
mod engine;
mod holdings;
mod light;
mod report;
mod requester;
mod task_heap;
mod timeout;

use std::sync::Arc;
use std::task::{Context, Poll};

use tripod_memory::Budget;
use tripod_memory::heap::{HeapAccount, uncounted};
use tripod_memory::watch::QueueOf;
use tripod_model::Priority;

use crate::heap::{Attempt, Awaits, Heap, Sort, TaskFacts};
use crate::queue::{Cause, NEVER, TaskId, TaskStart};
use crate::reports::error::{SubmitError, TaskError};
use deadlocks::WaitingRequests;
pub(crate) use deadlocks::describe_holders;
pub(crate) use engine::{AdmissionHost, Applicant};
pub(crate) use holdings::Holdings;
use requester::MemoryRequester;
pub(crate) use task_heap::{Route, TaskHeap};

#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// The accounting of the tasks' memory; `None` if there is neither a counting allocator nor a
    /// budget.
    pub(crate) heap: Option<Heap>,
    pub(crate) budget: Option<Budget>,
    requester: MemoryRequester,
    waits: WaitingRequests,
}

impl Admission {
    pub(crate) fn new(heap: Option<Heap>, budget: Option<Budget>) -> Self {
        Self { heap, budget, ..Self::default() }
    }

    /// The accounting of the tasks' heap; `None` if the heap is not counted.
    #[inline]
    pub(crate) fn counted_heap(&self) -> Option<&Heap> {
        self.heap.as_ref().filter(|heap| heap.is_counted)
    }

    /// The accounting of the tasks' memory, if there is a budget with a limit.
    pub(crate) fn limited_heap(&self) -> Option<&Heap> {
        self.heap.as_ref().filter(|heap| heap.is_limited())
    }

    /// The accounting of the tasks' memory, if that is counted or limited.
    #[inline]
    pub(crate) fn measured_heap(&self) -> Option<&Heap> {
        self.heap.as_ref().filter(|heap| heap.is_counted || heap.is_limited())
    }

    /// Whether the heap is counted against a budget with a limit, so that tasks may have to wait
    /// for room.
    #[cfg(feature = "tower")]
    #[inline]
    pub(crate) fn limits_heap(&self) -> bool {
        self.counted_heap().is_some_and(Heap::is_limited)
    }

    /// Refuses a task that needs more memory than the budget could ever provide.
    pub(crate) fn check(&self, needed_bytes: u64) -> Result<(), SubmitError> {
        if needed_bytes == 0 {
            return Ok(());
        }
        let Some(budget) = &self.budget else {
            return Err(SubmitError::NoMemoryManager { needed_bytes });
        };
        let budget_bytes = budget.limit_bytes();
        if needed_bytes > budget_bytes {
            return Err(SubmitError::Unsatisfiable { needed_bytes, budget_bytes });
        }
        Ok(())
    }

    /// Gets the memory of a task that is about to start, and returns true. If the memory is not
    /// free, puts the task back into the queue and returns false. A task that was told to stop in
    /// the meantime starts anyway, and reacts when it is polled.
    #[inline]
    pub(crate) fn admit<E: AdmissionHost>(
        &self,
        engine: &E,
        start: &TaskStart<E::Payload>,
        task: &E::Task,
        now_ns: u64,
    ) -> bool {
        if let Some(heap) = self.measured_heap() {
            if light::start(heap, task, start.priority, now_ns) {
                return true;
            }
            if uncounted(|| defer(engine, heap, start, task)) {
                return false;
            }
            uncounted(|| task.task_heap_or_new());
        }
        let Some(holdings) = task.holdings() else { return true };
        if start.memory_bytes > 0 && !self.reserve(start, holdings) {
            return !engine.change_queue(|queue, now, effects| {
                queue.return_for_memory(now, start.id, effects)
            });
        }
        let (Some(heap), Some(of_task)) = (self.measured_heap(), &holdings.heap) else {
            return true;
        };
        if of_task.attempt().is_some_and(|attempt| attempt.has_started()) {
            return true;
        }
        let waiting = uncounted(|| {
            // If the task's priority was raised while it waited, it has an old attempt. Close that
            // attempt and open a new one.
            self.close_heap(engine, holdings, false);
            let given_bytes = holdings.reserved_bytes();
            let attempt =
                open_attempt(heap, task, start.priority, of_task, None, given_bytes, now_ns);
            of_task.begin(Arc::clone(&attempt));
            (!heap.may_start(&attempt, given_bytes, engine.now_ns())).then_some(attempt)
        });
        waiting.is_none_or(|attempt| !return_for_heap(engine, heap, &attempt))
    }

    /// Reserves the memory that a task needs to start; false if it is not free.
    fn reserve<P>(&self, start: &TaskStart<P>, holdings: &Holdings) -> bool {
        let Some(budget) = &self.budget else { return true };
        let reserved = QueueOf(budget).reserve_in_turn(start.memory_bytes).or_else(|refused| {
            if !start.may_overtake {
                return Err(refused);
            }
            // A direct reservation is refused while others wait for memory. This task may overtake
            // them, so grow an empty reservation instead.
            let reservation = budget.try_reserve(0)?;
            reservation.try_grow(start.memory_bytes)?;
            Ok(reservation)
        });
        reserved.map(|reservation| holdings.set_reservation(reservation)).is_ok()
    }

    /// Polls a future as a part of `task`, unless the task is paused.
    #[inline]
    pub(crate) fn poll<E: AdmissionHost, R>(
        &self,
        engine: &E,
        task: &E::Task,
        cx: &mut Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<R>,
    ) -> Poll<R> {
        let Some(heap) = &self.heap else { return poll(cx) };
        if task.light().is_on()
            && let Some(result) = light::poll(engine, heap, task, || poll(cx))
        {
            return result;
        }
        poll_in_full(engine, heap, task, cx, &mut poll)
    }

    /// Measures the heap of blocking tasks. Async tasks are measured after each poll instead.
    pub(crate) fn measure_blocking_tasks(&self, engine: &impl AdmissionHost) {
        let Some(heap) = &self.heap else { return };
        for attempt in heap.holders().iter().filter(|it| it.task.sort == Sort::Blocking) {
            if let Some(task) = engine.task(attempt.task.id) {
                measure(engine, heap, &task, attempt, true);
            }
        }
    }

    /// Releases the memory of an attempt that has ended.
    #[inline]
    pub(crate) fn end_attempt<E: AdmissionHost>(&self, engine: &E, task: &E::Task) {
        if let Some((heap, light)) = self.heap.as_ref().zip(task.light().take()) {
            heap.end_light(task.id(), light);
        } else if let Some(holdings) = task.holdings() {
            self.close_heap(engine, holdings, !task.is_stopping());
            holdings.release_reservation();
        }
    }

    /// Releases the memory of a task that has left the queue without starting, and cancels its
    /// request for memory.
    pub(crate) fn withdraw<E: AdmissionHost>(&self, engine: &E, task: &E::Task) {
        if let (Some(holdings), Some(_)) = (task.holdings(), &self.budget) {
            self.requester.cancel(task.id());
            self.close_heap(engine, holdings, false);
            holdings.release_reservation();
        }
    }

    #[inline]
    fn close_heap(&self, engine: &impl AdmissionHost, holdings: &Holdings, is_complete: bool) {
        if let Some(heap) = &self.heap
            && let Some(attempt) = holdings.heap.as_ref().and_then(|of_task| of_task.end())
        {
            heap.close(&attempt, is_complete, engine.now_ns());
        }
    }

    /// Starts or resumes the tasks whose heap now has room. Returns the time by which this must be
    /// called again.
    fn review_heap(&self, engine: &impl AdmissionHost) -> u64 {
        let Some(heap) = &self.heap else { return NEVER };
        self.promote_holders(engine);
        let review = heap.review(|| self.awaits(engine, heap), engine.now_ns());
        if !review.started.is_empty() {
            engine.change_queue(|queue, now, _| {
                review.started.iter().for_each(|it| queue.got_heap(now, it.task.id));
            });
        }
        recall(engine, &review.recalled);
        review.woken.iter().for_each(|attempt| engine.resume(attempt));
        if let Some((attempt, needed_bytes)) = review.hopeless {
            fail_at_safe_limit(engine, &attempt, needed_bytes);
        }
        review.next_ns.unwrap_or(NEVER)
    }

    fn awaits(&self, engine: &impl AdmissionHost, heap: &Heap) -> Awaits {
        let (awaiting, awaited) = engine.read_queue(|queue| queue.awaits());
        // An awaited task may go first, so the gate has to know it.
        let tasks = awaited.iter().filter_map(|id| engine.task(*id));
        tasks.for_each(|task| light::move_up(engine, heap, &task));
        recall(engine, &awaited);
        let seniority = |id: TaskId| Some(engine.task(id)?.holdings()?.attempt()?.seniority);
        let callers_of = |id: &TaskId| {
            let next = |id: &TaskId| engine.task(*id)?.caller();
            let callers = std::iter::successors(next(id), next).filter_map(seniority);
            Some((seniority(*id)?, callers.collect()))
        };
        let callers = awaited.iter().filter_map(callers_of).collect();
        let [awaiting, awaited, in_queue] = [awaiting, awaited, self.tasks_in_queue()]
            .map(|ids| ids.into_iter().filter_map(seniority).collect());
        Awaits { awaiting, awaited, in_queue, callers }
    }
}

/// Polls a future as a part of a full attempt. This is kept apart from the polls of light attempts,
/// which are compiled for each type of future.
#[inline(never)]
fn poll_in_full<E: AdmissionHost, R>(
    engine: &E,
    heap: &Heap,
    task: &E::Task,
    cx: &mut Context<'_>,
    poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<R>,
) -> Poll<R> {
    let Some(attempt) = task.holdings().and_then(Holdings::attempt) else { return poll(cx) };
    let resumed = |cx: &mut Context<'_>| {
        timeout::resume(engine, task);
        poll(cx)
    };
    let Some(result) = heap.poll(&attempt, task.is_stopping(), engine.now_ns(), cx, resumed) else {
        if heap.is_at_safe_limit() {
            timeout::resume(engine, task);
        } else if attempt.is_paused() {
            timeout::suspend(engine, task, cx);
        }
        return Poll::Pending;
    };
    measure(engine, heap, task, &attempt, result.is_pending());
    result
}

fn open_attempt(
    heap: &Heap,
    task: &impl Applicant,
    priority: Priority,
    of_task: &TaskHeap,
    account: Option<HeapAccount>,
    given_bytes: u64,
    now_ns: u64,
) -> Arc<Attempt> {
    let (kind, class) = task.kind_and_class().unzip();
    let batch = task.holdings().and_then(Holdings::batch_place).cloned();
    let identity = TaskFacts {
        id: task.id(),
        kind: kind.cloned(),
        location: task.location(),
        future: task.future_type().filter(|_| batch.is_none()),
        sort: match task.route() {
            Some(_) => Sort::Request,
            None if of_task.is_blocking => Sort::Blocking,
            None => Sort::Async,
        },
        is_given: given_bytes > 0,
        size_bytes: task.input_bytes(),
        has_effects: task.route().is_some_and(|route| route.has_effects),
        batch,
        is_extra: false,
        is_in_place: task.caller().is_some(),
        has_deadline: task.has_deadline() || (task.is_timed_in_pauses() && task.has_timeout()),
    };
    let route = task.route().map(|route| route.name.as_str());
    heap.open(identity, priority, class.flatten(), route, account, now_ns)
}

/// Gives a task back to the queue without an attempt, if it belongs in a backlog. A task goes there
/// only once, so it keeps its turn when it is recalled.
fn defer<E: AdmissionHost>(
    engine: &E,
    heap: &Heap,
    start: &TaskStart<E::Payload>,
    task: &E::Task,
) -> bool {
    let is_special = |it: &Holdings| {
        it.batch_place().is_some() || it.reserved_bytes() > 0 || it.attempt().is_some()
    };
    if start.memory_bytes > 0
        || task.route().is_some()
        || task.light().was_deferred()
        || task.holdings().is_some_and(is_special)
    {
        return false;
    }
    let size_bytes = task.input_bytes().unwrap_or(0);
    let class = task.light_class(start.priority);
    let Some(backlog) =
        class.and_then(|it| heap.find_backlog(it, size_bytes, start.priority, false))
    else {
        return false;
    };
    task.light().note_deferred();
    if task.caller().is_some() {
        // That also makes room for the waker of the caller.
        task.task_heap_or_new();
    }
    let is_back =
        engine.change_queue(|queue, now, effects| queue.return_for_heap(now, start.id, effects));
    if is_back {
        heap.defer(backlog, start.id);
    }
    is_back
}

/// Lets those of the tasks start anew or go on that wait in a backlog.
fn recall(engine: &impl AdmissionHost, ids: &[TaskId]) {
    let mut deferred = Vec::new();
    for task in ids.iter().filter_map(|id| engine.task(*id)) {
        let light = task.light();
        if light.recall() {
            engine.wake(&task);
        } else if light.was_deferred() && task.holdings().and_then(Holdings::attempt).is_none() {
            deferred.push(task.id());
        }
    }
    if !deferred.is_empty() {
        engine
            .change_queue(|queue, now, _| deferred.iter().for_each(|id| queue.got_heap(now, *id)));
    }
}

/// Gives a task whose heap has no room back to the queue; false if it has to start after all.
fn return_for_heap(engine: &impl AdmissionHost, heap: &Heap, attempt: &Attempt) -> bool {
    let id = attempt.task.id;
    // If the budget is zero, even a task that would run alone cannot start.
    if let Some(needed_bytes) = heap.need_in_closed_budget(attempt) {
        return engine.change_queue(|queue, now, effects| {
            let is_back = queue.return_for_memory(now, id, effects);
            queue.refuse_memory(now, id, Cause::Budget { needed_bytes, budget_bytes: 0 }, effects);
            is_back
        });
    }
    // A review may have found room already.
    engine.change_queue(|queue, now, effects| {
        !attempt.has_started() && queue.return_for_heap(now, id, effects)
    })
}

/// Ends a waiting task whose need the container or the machine cannot hold.
fn fail_at_safe_limit(engine: &impl AdmissionHost, attempt: &Attempt, needed_bytes: u64) {
    let id = attempt.task.id;
    tracing::error!(task = %id, needed_bytes, "a task fails, because the container or the machine cannot hold its heap");
    if !attempt.is_paused() {
        return engine.change_queue(|queue, now, effects| {
            queue.refuse_memory(now, id, Cause::Stalled(needed_bytes), effects)
        });
    }
    let task = engine.task(id);
    let of_task = task.as_ref().and_then(|task| task.holdings()?.heap.as_ref());
    if of_task.is_some_and(|of_task| of_task.fail(TaskError::Stalled { needed_bytes })) {
        engine.stop(id);
    }
}

/// Records how much a task has allocated, and stops the task if it exceeds its own heap limit.
fn measure<E: AdmissionHost>(
    engine: &E,
    heap: &Heap,
    task: &E::Task,
    attempt: &Arc<Attempt>,
    goes_on: bool,
) {
    let Some(holdings) = task.holdings() else { return };
    heap.measure(attempt, holdings.reserved_bytes(), goes_on, engine.now_ns());
    if goes_on
        && !task.is_stopping()
        && holdings.heap.as_ref().is_some_and(|it| it.exceeds_limit(attempt))
    {
        engine.stop(task.id());
    }
}
