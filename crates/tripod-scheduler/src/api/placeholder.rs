//! A task that holds permits and memory for a future that its caller polls.
//!
//! The scheduler decides when such a future starts, counts its heap and can stop it, but does not order its polls.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::sync::oneshot;

use crate::api::cancel_on_drop::CancelOnDrop;
use crate::api::handle::TaskHandle;
use crate::api::task::Task;
use crate::engine::cell::TaskRef;
use crate::engine::driver::LONG_POLL_NS;
use crate::engine::panics::Panic;
use crate::reports::error::TaskError;

/// The caller's side of a placeholder task that has not started yet.
#[derive(Debug)]
pub(crate) struct Queued {
    started: oneshot::Receiver<TaskRef>,
    end: oneshot::Sender<Option<Panic>>,
}

/// The caller's side of a placeholder task that has started. Dropping it cancels the task.
#[derive(Debug)]
pub(crate) struct Placeholder {
    task: TaskRef,
    /// This field is declared before `end` and so is dropped first. The task is then cancelled before it can end by
    /// itself.
    handle: CancelOnDrop<()>,
    end: oneshot::Sender<Option<Panic>>,
}

/// Creates a placeholder task, which the caller has to submit.
pub(crate) fn task() -> (Task<()>, Queued) {
    let (start, started) = oneshot::channel();
    let (end, ended) = oneshot::channel::<Option<Panic>>();
    let task = Task::with_context(|context| async move {
        if start.send(context.task().clone()).is_ok()
            && let Ok(Some(panic)) = ended.await
        {
            context.fail(panic.message, None).await;
        }
    });
    (task.into_placeholder(), Queued { started, end })
}

impl Queued {
    /// Waits until the task has started. If this future is dropped, the task is cancelled.
    pub(crate) fn start(
        self,
        handle: TaskHandle<()>,
    ) -> impl Future<Output = Result<Placeholder, TaskError>> {
        let mut handle = handle.cancel_on_drop();
        async move {
            // Polling the handle makes a task that waits here lend its permits to the placeholder.
            tokio::select! {
                biased;
                Ok(task) = self.started => Ok(Placeholder { task, handle, end: self.end }),
                ended = &mut handle => Err(ended.err().unwrap_or(TaskError::Cancelled)),
            }
        }
    }
}

impl Placeholder {
    /// Polls a future as a part of the task; `None` if the task was cancelled or has timed out.
    pub(crate) fn poll<R>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<R>,
    ) -> Poll<Option<R>> {
        if self.end.poll_closed(cx).is_ready() {
            return Poll::Ready(None);
        }
        let task = &self.task;
        let shared = self.task.shared();
        if task.stop().is_some() && !task.extra().is_some_and(|extra| extra.has_grace()) {
            // A driver is about to drop the placeholder task's future, which wakes this future.
            return Poll::Pending;
        }
        let begin_ns = shared.clock.now_ns();
        let polled = shared.watchdog.watch(|current| {
            current.begin(task.id());
            shared.poll_within(task, cx, poll)
        });
        let took_ns = shared.clock.now_ns().saturating_sub(begin_ns);
        if took_ns > LONG_POLL_NS {
            shared.note_long_poll(
                task.id(),
                task.kind().map(|kind| &**kind),
                task.location(),
                took_ns,
            );
        }
        polled.map(Some)
    }

    /// Runs a future as a part of the task. If the task is cancelled or times out, drops the future and returns `None`.
    pub(crate) async fn run<F: Future>(&mut self, future: F) -> Option<F::Output> {
        let mut future = std::pin::pin!(future);
        poll_fn(|cx| self.poll(cx, |cx| Pin::as_mut(&mut future).poll(cx))).await
    }

    #[cfg(feature = "tower")]
    pub(crate) fn task(&self) -> &TaskRef {
        &self.task
    }

    #[cfg(feature = "tower")]
    pub(crate) fn cancel(&self) {
        self.handle.cancel();
    }

    /// Lets the task end, as a failure if there is a `panic`. The returned handle resolves with the outcome once the
    /// task's permits are free.
    pub(crate) fn finish(self, panic: Option<Panic>) -> TaskHandle<()> {
        // Sending fails if the task was stopped, which is harmless.
        let _ = self.end.send(panic);
        self.handle.detach()
    }
}
