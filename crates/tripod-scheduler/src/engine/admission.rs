//! Gives a task its memory: first the reservation that it has asked for, then room for its [heap](crate::heap).
//!
//! The drivers call [`Shared::admit`] before a start, [`poll_within`] for each poll, and [`Shared::end_attempt`]. A task that
//! has to wait goes back to the queue, and the [`requester`] brings it out again. [`deadlocks`] looks after the buffers and
//! reservations that running code waits for.

pub(crate) mod deadlocks;
mod report;
pub(crate) mod requester;

use std::sync::Arc;
use std::task::{Context, Poll};

use tripod_memory::heap::uncounted;
use tripod_memory::watch::QueueOf;

use crate::api::error::SubmitError;
use crate::engine::cell::{TaskPtr, TaskRef};
use crate::engine::current;
use crate::engine::extra::Extra;
use crate::engine::panics::catch;
use crate::engine::shared::{SchedulerState, Shared};
use crate::engine::task_heap::TaskHeap;
use crate::heap::{Attempt, Awaits, Heap, Identity, Sort};
use crate::queue::{Cause, NEVER, Start, TaskId};

/// Polls a future as a part of `task`, unless the task is paused.
#[inline]
pub(crate) fn poll_within<R>(
    task: &TaskRef,
    cx: &mut Context<'_>,
    poll: impl FnOnce(&mut Context<'_>) -> Poll<R>,
) -> Poll<R> {
    let shared = task.shared();
    let (Some(heap), Some(attempt)) = (&shared.heap, task.extra().and_then(Extra::heap_attempt))
    else {
        return current::within(task, || poll(cx));
    };
    // A task that has to stop frees its memory by going on.
    let pause_at = || task.stop().is_none().then(|| shared.clock.now_ns());
    let Some(result) = heap.poll(&attempt, pause_at, cx, |cx| current::within(task, || poll(cx)))
    else {
        return Poll::Pending;
    };
    measure(heap, task, &attempt, result.is_pending());
    result
}

fn measure(heap: &Heap, task: &TaskRef, attempt: &Arc<Attempt>, goes_on: bool) {
    let Some(extra) = task.extra() else { return };
    heap.measure(attempt, extra.memory_bytes(), goes_on);
    if goes_on
        && task.stop().is_none()
        && extra.heap.as_ref().is_some_and(|it| it.exceeds_limit(attempt))
    {
        task.shared().cancel(task.id());
    }
}

impl Shared {
    /// Whether tasks wait because of the heap.
    #[inline]
    pub(crate) fn limits_heap(&self) -> bool {
        self.heap.as_ref().is_some_and(Heap::is_limited)
    }

    /// Refuses a task that needs more memory than there can ever be.
    pub(crate) fn check_memory(&self, needed_bytes: u64) -> Result<(), SubmitError> {
        if needed_bytes == 0 {
            return Ok(());
        }
        let Some(budget) = &self.memory else {
            return Err(SubmitError::NoMemoryManager { needed_bytes });
        };
        let budget_bytes = budget.limit_bytes();
        if needed_bytes > budget_bytes {
            return Err(SubmitError::Unsatisfiable { needed_bytes, budget_bytes });
        }
        Ok(())
    }

    /// Gets the memory of a task that starts, or gives the task back to the queue and returns false. A task that was told to
    /// stop in the meantime starts anyway, and reacts when it is polled.
    #[inline]
    pub(crate) fn admit(&self, start: &Start<TaskPtr>, task: &TaskRef) -> bool {
        let Some(extra) = task.extra() else { return true };
        if start.memory_bytes > 0 && !self.reserve(start, extra) {
            return !self.change(|state, now| {
                state.queue.return_for_memory(now, start.id, &mut state.effects)
            });
        }
        let (Some(heap), Some(of_task)) = (&self.heap, &extra.heap) else { return true };
        let Err(attempt) = uncounted(|| self.admit_heap(heap, start, task, (extra, of_task)))
        else {
            if of_task.is_blocking {
                self.watchdog.wake();
            }
            return true;
        };
        // Nothing runs alone in a budget of nothing.
        if let Some(needed_bytes) = heap.need_in_closed_budget(&attempt) {
            return !self.change(|SchedulerState { queue, effects, .. }, now| {
                let is_back = queue.return_for_memory(now, start.id, effects);
                queue.refuse_memory(
                    now,
                    start.id,
                    Cause::Budget { needed_bytes, budget_bytes: 0 },
                    effects,
                );
                is_back
            });
        }
        // A review may have found room already.
        self.change(|SchedulerState { queue, effects, .. }, now| {
            attempt.has_started() || !queue.return_for_heap(now, start.id, effects)
        })
    }

    /// Reserves the memory that a task needs to start; false if it is not free.
    fn reserve(&self, start: &Start<TaskPtr>, extra: &Extra) -> bool {
        let Some(budget) = &self.memory else { return true };
        let reserved = QueueOf(budget).reserve_in_turn(start.memory_bytes).or_else(|refused| {
            if !start.may_overtake {
                return Err(refused);
            }
            // It refuses while others wait for memory, and this task may overtake them.
            let reservation = budget.try_reserve(0)?;
            reservation.try_grow(start.memory_bytes)?;
            Ok(reservation)
        });
        reserved.map(|reservation| extra.set_memory(reservation)).is_ok()
    }

    /// The error is the attempt that waits.
    fn admit_heap(
        &self,
        heap: &Heap,
        start: &Start<TaskPtr>,
        task: &TaskRef,
        (extra, of_task): (&Extra, &TaskHeap),
    ) -> Result<(), Arc<Attempt>> {
        if of_task.attempt().is_some_and(|attempt| attempt.has_started()) {
            return Ok(());
        }
        // A task whose priority was raised while it waited asks anew.
        self.close_heap(extra, false);
        let (kind, given_bytes) = (extra.kind.as_ref(), extra.memory_bytes());
        let identity = Identity {
            id: start.id,
            kind: kind.map(|kind| Arc::clone(kind.shared_name())),
            location: task.location(),
            sort: match of_task.route {
                Some(_) => Sort::Request,
                None if of_task.is_blocking => Sort::Blocking,
                None => Sort::Async,
            },
            is_given: given_bytes > 0,
            size_bytes: extra.input_bytes(),
        };
        let attempt = heap.open(
            identity,
            start.priority,
            kind.and_then(|kind| kind.heap.as_ref()),
            of_task.route.as_deref(),
        );
        of_task.begin(Arc::clone(&attempt));
        if heap.may_start(&attempt, given_bytes, self.clock.now_ns()) {
            Ok(())
        } else {
            Err(attempt)
        }
    }

    /// Releases the memory of an attempt that has ended.
    #[inline]
    pub(crate) fn end_attempt(&self, task: &TaskRef) {
        if let Some(extra) = task.extra() {
            self.release(extra, task.stop().is_none());
        }
    }

    /// Releases the memory of a task that has ended without running, and cancels its request for memory.
    pub(crate) fn withdraw_memory(&self, task: &TaskRef) {
        if let (Some(extra), Some(_)) = (task.extra(), &self.memory) {
            self.memory_requester.cancel(task.id());
            self.release(extra, false);
        }
    }

    fn release(&self, extra: &Extra, is_complete: bool) {
        self.close_heap(extra, is_complete);
        extra.release_memory();
    }

    #[inline]
    fn close_heap(&self, extra: &Extra, is_complete: bool) {
        if let Some((heap, attempt)) =
            self.heap.as_ref().and_then(|heap| Some((heap, extra.heap.as_ref()?.end()?)))
        {
            heap.close(&attempt, is_complete, self.clock.now_ns());
        }
    }

    /// Lets the tasks go on for whose heap there is room now. Returns when to do that again at the latest.
    fn review_heap(&self) -> u64 {
        let Some(heap) = &self.heap else { return NEVER };
        let review = heap.review(|| self.awaits(), self.clock.now_ns());
        if !review.started.is_empty() {
            self.change(|state, now| {
                review.started.iter().for_each(|it| state.queue.got_heap(now, it.task.id))
            });
        }
        for attempt in review.resumed {
            if let Err(panic) = catch(|| attempt.wake()) {
                panic.log("the waker of a paused task");
            }
        }
        review.next_ns.unwrap_or(NEVER)
    }

    fn awaits(&self) -> Awaits {
        let (awaiting, awaited) = self.state().queue.awaits();
        let seniority = |id: TaskId| Some(self.live_task(id)?.extra()?.heap_attempt()?.seniority);
        let [awaiting, awaited, in_queue] = [awaiting, awaited, self.tasks_in_queue()]
            .map(|ids| ids.into_iter().filter_map(seniority).collect());
        Awaits { awaiting, awaited, in_queue }
    }

    /// Does for blocking tasks what is done for the others after each poll.
    pub(crate) fn watch_blocking_heap(&self) {
        let Some(heap) = &self.heap else { return };
        for attempt in heap.holders().iter().filter(|it| it.task.sort == Sort::Blocking) {
            if let Some(task) = self.live_task(attempt.task.id) {
                measure(heap, &task, attempt, true);
            }
        }
    }
}
