//! Requests memory for waiting tasks, in a task of the user's runtime.
//!
//! The first waiting task of each priority has a request in the queue of the memory ledger. The
//! memory of a task must be free before its end is reported. So the thread that ends a task
//! [cancels](MemoryRequester::cancel) the task's request, and first waits if the requester is using
//! that request.
//!
//! Buffers and reservations have the ledger's lowest priority by default. `Normal` tasks queue at
//! that same priority, because a stream of tasks would otherwise starve such requests. But a
//! request ahead of a task may be waiting for memory that is freed only after the task has run. So
//! the task goes ahead if any awaited task lacks memory.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::thread::{self, ThreadId};

use tokio::sync::Notify;
use tripod_memory::{Budget, Reservation, Reserve, ReserveError};
use tripod_model::Priority;

use super::{Admission, AdmissionHost, Applicant};
use crate::queue::{Cause, TaskId};

#[derive(Debug, Default)]
pub(super) struct MemoryRequester {
    requests: Mutex<Requests>,
    /// Notified when a request is no longer in use.
    released: Condvar,
    /// Notified when the set of tasks that wait for memory has changed.
    changed: Notify,
}

/// A request for memory in the queue of the ledger.
#[derive(Debug)]
struct Request {
    task: TaskId,
    reserve: Reserve,
    /// Whether the request queues at the lowest priority, together with ordinary buffers and
    /// reservations.
    yields: bool,
}

#[derive(Debug, Default)]
struct Requests {
    of_priority: [Option<Request>; Priority::COUNT],
    /// The task whose request a thread has temporarily taken out of `of_priority`, and the ID of
    /// that thread.
    in_use: Option<(TaskId, ThreadId)>,
}

impl Admission {
    /// Requests memory for the first waiting task of each priority, until the scheduler has ended.
    pub(crate) async fn request_memory(&self, engine: &impl AdmissionHost) {
        let Some(budget) = &self.budget else { return };
        let heap_changed = async || {
            self.heap.as_ref()?.changed.notified().await;
            Some(())
        };
        while !engine.is_over() {
            self.requester.refresh(engine, budget);
            engine.resolve_memory_waits(budget.limit_bytes());
            engine.review_at(self.review_heap(engine).min(self.review_waits(engine)));
            tokio::select! {
                () = self.requester.changed.notified() => {}
                Some(()) = heap_changed() => {}
                () = poll_fn(|cx| self.requester.poll(engine, budget, cx)) => {}
            }
        }
    }

    /// Wakes the requester, so that it checks which tasks wait for memory.
    pub(crate) fn review_soon(&self) {
        self.requester.changed.notify_one();
    }
}

/// Gives a task the memory that it has waited for.
fn grant(engine: &impl AdmissionHost, id: TaskId, reservation: Reservation) {
    let Some(task) = engine.task(id) else { return };
    if let Some(holdings) = task.holdings() {
        holdings.set_reservation(reservation);
        if !engine.change_queue(|queue, now, _| queue.got_memory(now, id)) {
            holdings.release_reservation();
        }
    }
}

/// Ends a task that cannot get its memory.
fn refuse(engine: &impl AdmissionHost, budget: &Budget, id: TaskId, error: &ReserveError) {
    let cause = match *error {
        ReserveError::Unsatisfiable { needed_bytes, .. } => {
            let budget_bytes = budget.limit_bytes();
            // If the limit has risen again, the task is not refused, and requests its memory again.
            (needed_bytes > budget_bytes).then_some(Cause::Budget { needed_bytes, budget_bytes })
        }
        ReserveError::Stalled { needed_bytes, .. } => Some(Cause::Stalled(needed_bytes)),
        _ => None,
    };
    if let Some(cause) = cause {
        engine.change_queue(|queue, now, effects| queue.refuse_memory(now, id, cause, effects));
    }
}

impl MemoryRequester {
    /// Cancels the request of a task that has ended, and releases memory that was granted to it.
    pub(super) fn cancel(&self, task: TaskId) {
        let own = thread::current().id();
        let mut requests = self.lock();
        // Do not wait for this thread itself. It is using the request if it has woken a waker that
        // then ended the task.
        while requests.in_use.is_some_and(|(at, by)| at == task && by != own) {
            requests = self.released.wait(requests).unwrap_or_else(PoisonError::into_inner);
        }
        let of_task = |request: &mut Request| request.task == task;
        let request = requests.of_priority.iter_mut().find_map(|request| request.take_if(of_task));
        drop(requests);
        drop(request);
    }

    fn lock(&self) -> MutexGuard<'_, Requests> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Keeps the requests of tasks that still wait, and creates missing ones.
    fn refresh(&self, engine: &impl AdmissionHost, budget: &Budget) {
        let wanted = engine.read_queue(|queue| queue.wanted_memory());
        let normal = Priority::Normal.index();
        let may_yield = wanted[normal].is_some()
            && engine.read_queue(|queue| queue.awaited_memory().0.is_empty());
        let mut is_held = false;
        for (priority, wanted) in Priority::ALL.into_iter().zip(wanted).rev() {
            let wanted = wanted.filter(|_| !is_held);
            let level = priority.index();
            let (has, yields) =
                self.lock().of_priority[level].as_ref().map(|it| (it.task, it.yields)).unzip();
            let is_same = has == wanted.map(|wanted| wanted.0);
            let goes_ahead = yields == Some(true) && !may_yield;
            // Hold back `Low` while a `Normal` task waits. The ledger cannot distinguish `Low` from
            // a `Normal` request that yields.
            is_held |= wanted.is_some() && level == normal;
            if is_same && !goes_ahead {
                continue;
            }
            // Drop the old request without holding the lock. Its granted memory goes to other
            // requests, whose wakers are user code.
            self.with_request(level, |_| None);
            let yields = level == normal && may_yield && !is_same;
            self.lock().of_priority[level] = wanted.map(|(task, bytes)| {
                let reserve = budget.reserve(bytes).priority(if yields { 0 } else { level as u8 });
                Request { task, reserve, yields }
            });
        }
    }

    /// Passes granted memory to the waiting tasks. Returns `Ready` if any request was granted or
    /// refused.
    fn poll(&self, engine: &impl AdmissionHost, budget: &Budget, cx: &mut Context<'_>) -> Poll<()> {
        let mut answer = Poll::Pending;
        for level in (0..Priority::COUNT).rev() {
            self.with_request(level, |mut request| match Pin::new(&mut request.reserve).poll(cx) {
                Poll::Pending => Some(request),
                Poll::Ready(granted) => {
                    match granted {
                        Ok(reservation) => grant(engine, request.task, reservation),
                        Err(error) => refuse(engine, budget, request.task, &error),
                    }
                    answer = Poll::Ready(());
                    None
                }
            });
        }
        answer
    }

    /// Takes out a request, if there is one, and stores what `edit` returns. The lock is not held
    /// during the call.
    fn with_request(&self, level: usize, edit: impl FnOnce(Request) -> Option<Request>) {
        let mut requests = self.lock();
        let Some(request) = requests.of_priority[level].take() else { return };
        requests.in_use = Some((request.task, thread::current().id()));
        drop(requests);
        let request = edit(request);
        let mut requests = self.lock();
        requests.in_use = None;
        requests.of_priority[level] = request;
        drop(requests);
        self.released.notify_all();
    }
}
