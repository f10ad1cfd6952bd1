//! Runs a future *in place*: its caller polls it, and the scheduler sees it as a task.
//!
//! The scheduler decides when such work starts, counts its heap, and can pause and stop it, but
//! does not order its polls. A driver is needed only if the work has to wait for its start, or is
//! stopped between two polls.

#[cfg(all(test, loom))]
mod model;
#[cfg(all(test, not(loom)))]
mod tests;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tripod_memory::heap::uncounted;

use crate::api::handle::TaskHandle;
use crate::api::task::Task;
use crate::engine::cell::{PollLock, TaskRef};
use crate::engine::current;
use crate::engine::driver::LONG_POLL_NS;
use crate::engine::panics::Panic;
use crate::engine::shared::site::Site;
use crate::reports::error::{SubmitError, TaskError};

/// Holds the permits and the memory of work in place. Dropping it cancels the work, and releases
/// them. After any method has returned an error, the guard must only be dropped.
#[derive(Debug)]
pub(crate) struct Guard {
    handle: TaskHandle<()>,
    lock: Option<PollLock>,
    /// When the last poll ended, or the work was admitted.
    seen_ns: u64,
    /// Whether the timeout has started.
    is_timed: bool,
}

impl Guard {
    /// Starts or queues work with the options of `task`.
    #[inline]
    pub(crate) fn new(task: Task<()>, site: Arc<Site>) -> Result<Self, SubmitError> {
        let seen_ns = site.core.clock.now_ns();
        let handle = uncounted(|| task.admit_in_place(site, seen_ns))?;
        // The driver that starts queued work also starts its timeout.
        let is_timed = !handle.task().is_with_caller();
        Ok(Self { handle, lock: None, seen_ns, is_timed })
    }

    #[inline]
    pub(crate) fn task(&self) -> &TaskRef {
        self.handle.task()
    }

    /// Returns `Ready` when the work has started, or has ended without a start.
    #[inline]
    pub(crate) fn poll_start(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TaskError>> {
        let task = self.task();
        let has_started = || {
            task.extra().inspect(|extra| extra.await_start(cx.waker()));
            task.is_with_caller()
        };
        if !task.is_with_caller() && !has_started() {
            return self.poll_end(cx).map(Err);
        }
        Poll::Ready(Ok(()))
    }

    /// Polls a future as a part of the started work, unless that is paused or has been stopped.
    /// After a value, the caller must [`rest`](Self::rest) or [`finish`](Self::finish).
    #[inline]
    pub(crate) fn poll<R>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnMut(&mut Context<'_>) -> Poll<R>,
    ) -> Poll<Result<R, TaskError>> {
        current::with(|awaiter| self.handle.lend_priority(awaiter));
        if self.lock_poll() {
            let task = self.handle.task();
            let shared = task.shared();
            let begin_ns = shared.clock.now_ns();
            task.extra().inspect(|extra| extra.note_poll());
            let polled = shared.watchdog.watch(|current| {
                current.begin(task.id());
                shared.poll_within(task, cx, poll)
            });
            self.seen_ns = shared.clock.now_ns();
            let took_ns = self.seen_ns.saturating_sub(begin_ns);
            if took_ns > LONG_POLL_NS {
                let kind = task.kind().map(|kind| &**kind);
                shared.note_long_poll(task.id(), kind, task.location(), took_ns);
            }
            if let Poll::Ready(value) = polled {
                return Poll::Ready(Ok(value));
            }
            self.start_timeout(begin_ns);
            self.rest();
        }
        self.poll_end(cx).map(Err)
    }

    /// Whether the caller has the lock now. It still has that of a poll which has panicked.
    #[inline]
    fn lock_poll(&mut self) -> bool {
        if self.lock.is_none() {
            self.lock = self.task().lock_poll();
        }
        self.lock.is_some()
    }

    #[inline]
    fn start_timeout(&mut self, begin_ns: u64) {
        let task = self.handle.task();
        task.shared().start_timeout(task, &mut self.is_timed, begin_ns);
    }

    /// Lets the scheduler stop the work, and time it out, until its next poll.
    #[inline]
    pub(crate) fn rest(&mut self) {
        self.start_timeout(self.seen_ns);
        if let Some(token) = self.lock.take().and_then(PollLock::unlock) {
            uncounted(|| self.task().shared().poll_here(token, self.seen_ns));
        }
    }

    /// Returns `Ready` once the scheduler has ended the work. A task that waits here lends its
    /// priority and its permits to the work.
    #[inline]
    fn poll_end(&mut self, cx: &mut Context<'_>) -> Poll<TaskError> {
        Pin::new(&mut self.handle).poll(cx).map(|ended| ended.err().unwrap_or(TaskError::Cancelled))
    }

    /// Ends the work, whose future must be gone. `Ok` says whether that has returned an `Err`.
    /// Fails after a panic, or if the work was told to stop.
    #[inline]
    pub(crate) fn finish(&mut self, result: Result<bool, Panic>) -> Result<(), TaskError> {
        let lock = self.lock.take().or_else(|| {
            self.seen_ns = self.task().shared().clock.now_ns();
            self.task().lock_poll()
        });
        let Some(lock) = lock else { return Err(TaskError::Cancelled) };
        let error = result.as_ref().err().map(|panic| TaskError::from(panic.clone()));
        self.handle.stop_waiting();
        let (task, ended) = (self.task(), lock.end(result));
        uncounted(|| {
            task.shared().end_attempt(task);
            task.shared().finalize_one(ended, self.seen_ns);
        });
        error.or_else(|| Some(task.stop_error(task.stop()?))).map_or(Ok(()), Err)
    }
}

impl Drop for Guard {
    #[inline]
    fn drop(&mut self) {
        if !self.task().has_ended() {
            // With the lock, the request to stop needs no driver.
            self.lock_poll();
            let task = self.task();
            self.seen_ns = uncounted(|| {
                task.shared().cancel_in_place(task);
                task.shared().clock.now_ns()
            });
            _ = self.finish(Ok(false));
        }
    }
}
