//! A task that holds permits and memory for a future that its caller polls.
//!
//! The scheduler decides when such a future starts, counts its heap and can stop it, but does not
//! order its polls. The caller itself lets the task end, so a driver is needed only if the task has
//! to wait for its start, or is stopped.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use crate::api::handle::TaskHandle;
use crate::api::task::Task;
use crate::engine::caller::Caller;
use crate::engine::cell::TaskRef;
use crate::engine::current;
use crate::engine::driver::LONG_POLL_NS;
use crate::reports::error::TaskError;

/// The caller's side of a placeholder task. Dropping it cancels the task.
#[derive(Debug)]
pub(crate) struct Placeholder(TaskHandle<()>);

/// Creates a placeholder task, which the caller has to submit.
pub(crate) fn task() -> Task<()> {
    let poll = |task: &TaskRef| caller(task).map(Caller::poll_task);
    Task::new(poll_fn(move |_| current::with(poll).flatten().unwrap_or(Poll::Ready(()))))
        .into_placeholder()
}

fn caller(task: &TaskRef) -> Option<&Caller> {
    task.extra()?.caller.as_ref()
}

impl Placeholder {
    pub(crate) fn new(handle: TaskHandle<()>) -> Self {
        Self(handle.cancelling())
    }

    /// Returns `Ready` when the task has started, or has ended without a start.
    pub(crate) fn poll_start(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TaskError>> {
        if caller(self.0.task()).is_some_and(|caller| caller.has_started(cx.waker())) {
            // A caller that starts one request after the other must not keep its worker from all
            // other work.
            return tokio::task::coop::poll_proceed(cx).map(|budget| {
                budget.made_progress();
                Ok(())
            });
        }
        // Polling the handle makes a task that waits here lend its permits to the placeholder.
        Pin::new(&mut self.0).poll(cx).map(|ended| Err(ended.err().unwrap_or(TaskError::Cancelled)))
    }

    /// Polls a future as a part of the task. Also returns `Ready`, without a poll, if the task was
    /// cancelled or has timed out.
    #[inline]
    pub(crate) fn poll(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<()> {
        let task = self.0.task();
        // Without a grace period, a driver is about to end a task that was told to stop.
        let is_stopped = task.has_ended()
            || (task.stop().is_some() && !task.extra().is_some_and(|extra| extra.has_grace()));
        let is_ready = !is_stopped && poll_within(task, cx, poll).is_ready();
        if is_ready || self.0.has_ended(cx) { Poll::Ready(()) } else { Poll::Pending }
    }

    pub(crate) fn task(&self) -> &TaskRef {
        self.0.task()
    }

    pub(crate) fn cancel(&self) {
        self.0.cancel();
    }

    /// Lets the task end. The returned handle resolves with the outcome once the task's permits are
    /// free.
    pub(crate) fn finish(mut self) -> TaskHandle<()> {
        self.0.stop_waiting();
        let task = self.0.task();
        caller(task).inspect(|caller| caller.finish());
        // Without a token, the task has ended already, or another thread polls it.
        if let Some(token) = task.wake() {
            let shared = task.shared();
            tripod_memory::heap::uncounted(|| shared.poll_here(token, shared.clock.now_ns()));
        }
        self.0.detached()
    }
}

#[inline]
fn poll_within<R>(
    task: &TaskRef,
    cx: &mut Context<'_>,
    poll: impl FnMut(&mut Context<'_>) -> Poll<R>,
) -> Poll<R> {
    let shared = task.shared();
    let begin_ns = shared.clock.now_ns();
    let polled = shared.watchdog.watch(|current| {
        current.begin(task.id());
        shared.poll_within(task, cx, poll)
    });
    let took_ns = shared.clock.now_ns().saturating_sub(begin_ns);
    if took_ns > LONG_POLL_NS {
        shared.note_long_poll(task.id(), task.kind().map(|kind| &**kind), task.location(), took_ns);
    }
    polled
}
