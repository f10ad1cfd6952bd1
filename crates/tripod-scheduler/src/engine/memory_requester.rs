//! Requests memory for waiting tasks, in a task of the user's runtime.
//!
//! The first waiting task of each priority has a request in the queue of the memory ledger. The memory of a task must
//! be free before its end is reported. So the thread that ends it [cancels](MemoryRequester::cancel) its request, and
//! waits while the requester is using it.
//!
//! Buffers and reservations have the ledger's lowest priority by default. `Normal` tasks queue with them, or a stream of
//! tasks would starve them. Such a request may wait for memory that is freed only after the task has run, though. So the
//! task goes ahead if an awaited one lacks memory, or after [`PATIENCE_NS`].

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::thread::{self, ThreadId};

use tokio::sync::Notify;
use tripod_memory::Reserve;
use tripod_model::Priority;

use crate::engine::inner_waits::{InnerWait, InnerWaits, PATIENCE_NS, for_start};
use crate::engine::shared::Shared;
use crate::queue::{NEVER, TaskId};

#[derive(Debug, Default)]
pub(crate) struct MemoryRequester {
    requests: Mutex<Requests>,
    /// Notified when a request is no longer in use.
    released: Condvar,
    /// Notified when other tasks wait for memory than before.
    changed: Notify,
}

/// A request for memory in the queue of the ledger.
#[derive(Debug)]
struct Request {
    task: TaskId,
    reserve: Reserve,
    /// Until when it queues with plain requests.
    yields_until_ns: Option<u64>,
}

#[derive(Debug, Default)]
struct Requests {
    of_priority: [Option<Request>; Priority::COUNT],
    /// The task whose request a thread has taken out, and that thread.
    in_use: Option<(TaskId, ThreadId)>,
    /// The waits for buffers and reservations that have begun since their last review.
    inner_waits: Vec<InnerWait>,
}

/// Requests memory for the first waiting task of each priority.
pub(crate) async fn request_memory(shared: Arc<Shared>) {
    let memory_requester = &shared.memory_requester;
    let mut inner_waits = InnerWaits::default();
    while !shared.termination.is_over() {
        let due_ns = memory_requester.refresh(&shared);
        let due_ns = due_ns.min(inner_waits.review(&shared));
        if due_ns != NEVER {
            shared.change(|state, _| state.heap.review_ns = state.heap.review_ns.min(due_ns));
        }
        tokio::select! {
            () = memory_requester.changed.notified() => {}
            () = poll_fn(|cx| for_start(|| memory_requester.poll(&shared, cx))) => {}
        }
    }
}

impl MemoryRequester {
    /// Has the requester check which tasks wait for memory.
    pub(crate) fn refresh_soon(&self) {
        self.changed.notify_one();
    }

    pub(super) fn add(&self, wait: InnerWait) {
        let mut requests = self.lock();
        requests.inner_waits.push(wait);
        if requests.inner_waits.len() == 1 {
            drop(requests);
            self.refresh_soon();
        }
    }

    pub(super) fn has_inner_waits(&self) -> bool {
        !self.lock().inner_waits.is_empty()
    }

    pub(super) fn take_inner_waits(&self) -> Vec<InnerWait> {
        std::mem::take(&mut self.lock().inner_waits)
    }

    /// Cancels the request of a task that has ended, and releases memory that was granted to it.
    pub(crate) fn cancel(&self, task: TaskId) {
        let own = thread::current().id();
        let mut requests = self.lock();
        // It may be this thread, if a waker that it woke has ended the task.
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

    /// Keeps the requests of tasks that still wait, and creates missing ones. Returns when to do that again at the latest.
    fn refresh(&self, shared: &Shared) -> u64 {
        let (now, wanted) = (shared.clock.now_ns(), shared.state().queue.wanted_memory());
        let normal = Priority::Normal.index();
        let may_yield =
            wanted[normal].is_some() && shared.state().queue.awaited_memory().0.is_empty();
        let mut is_held = false;
        for (priority, wanted) in Priority::ALL.into_iter().zip(wanted).rev() {
            let wanted = wanted.filter(|_| !is_held);
            let level = priority.index();
            let (has, until_ns) = self.lock().of_priority[level]
                .as_ref()
                .map(|it| (it.task, it.yields_until_ns))
                .unzip();
            let is_same = has == wanted.map(|wanted| wanted.0);
            let goes_ahead =
                until_ns.flatten().is_some_and(|until_ns| !may_yield || now >= until_ns);
            // The ledger cannot tell `Low` from a `Normal` that yields.
            is_held |= wanted.is_some() && level == normal;
            if is_same && !goes_ahead {
                continue;
            }
            // Memory that was granted goes to others, whose wakers are user code.
            self.with_request(level, |_| None);
            let yields = level == normal && may_yield && !is_same;
            let new = wanted.zip(shared.memory.as_ref()).and_then(|((task, bytes), budget)| {
                let reserve = budget.reserve(shared.bytes_to_request(task, bytes)?);
                let reserve = reserve.priority(if yields { 0 } else { level as u8 });
                Some(Request {
                    task,
                    reserve,
                    yields_until_ns: yields.then_some(now + PATIENCE_NS),
                })
            });
            // A task that lacks room in the control group has no request, so it has to hold back lower priorities here.
            is_held |= wanted.is_some() && new.is_none();
            self.lock().of_priority[level] = new;
        }
        shared.resolve_memory_waits();
        shared.review_heap();
        self.lock().of_priority[normal].as_ref().and_then(|it| it.yields_until_ns).unwrap_or(NEVER)
    }

    /// Passes granted memory to its tasks; ready if there was any.
    fn poll(&self, shared: &Shared, cx: &mut Context<'_>) -> Poll<()> {
        let mut answer = Poll::Pending;
        for level in (0..Priority::COUNT).rev() {
            self.with_request(level, |mut request| match Pin::new(&mut request.reserve).poll(cx) {
                Poll::Pending => Some(request),
                Poll::Ready(granted) => {
                    match granted {
                        Ok(reservation) => shared.grant_memory(request.task, reservation, false),
                        Err(_) => shared.refuse_memory(request.task),
                    }
                    answer = Poll::Ready(());
                    None
                }
            });
        }
        answer
    }

    /// Takes out a request, if there is one, and stores what `edit` returns. The lock is not held during the call.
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
