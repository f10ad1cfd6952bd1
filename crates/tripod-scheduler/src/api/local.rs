//! Tasks that cannot leave their thread.
//!
//! The scheduler cannot poll such futures, but it decides when they start. For each local future an
//! ordinary task is queued, which holds the permits until the future has ended.

use std::fmt;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};

use tokio::task::JoinHandle;

use crate::api::handle::Awaiter;
use crate::api::placeholder::{self, Placeholder};
use crate::api::scheduler::TaskScheduler;
use crate::api::task::Task;
use crate::engine::current;
use crate::engine::panics::catch;
use crate::queue::TaskId;
use crate::reports::error::SubmitError;
use crate::reports::error::TaskError;

/// A task on the thread that submitted it; awaiting it gives the result.
///
/// As with a [`TaskHandle`](crate::TaskHandle), dropping it detaches the task.
#[must_use = "dropping the handle detaches the task"]
pub struct LocalTaskHandle<T> {
    id: TaskId,
    scheduler: std::sync::Weak<crate::engine::shared::SchedulerCore>,
    result: JoinHandle<Result<T, TaskError>>,
    awaiter: Awaiter,
}

impl<T> LocalTaskHandle<T> {
    /// Returns the ID of the task.
    #[must_use]
    pub fn id(&self) -> TaskId {
        self.id
    }

    /// Cancels the task, as [`TaskHandle::cancel`](crate::TaskHandle::cancel) does.
    pub fn cancel(&self) -> bool {
        self.scheduler.upgrade().is_some_and(|shared| shared.cancel(self.id))
    }
}

impl<T> Future for LocalTaskHandle<T> {
    type Output = Result<T, TaskError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let joined = Pin::new(&mut self.result).poll(cx);
        if joined.is_ready() {
            self.awaiter.forget();
        } else if let (Some(awaiter), Some(shared)) = (current::task(), self.scheduler.upgrade()) {
            let id = self.id;
            self.awaiter.lend(&awaiter, &shared, id);
        }
        // A join error means that the `LocalSet` was dropped, and the future with it.
        joined.map(|joined| joined.unwrap_or(Err(TaskError::Cancelled)))
    }
}

impl<T> Drop for LocalTaskHandle<T> {
    fn drop(&mut self) {
        if let Some(shared) = self.scheduler.upgrade() {
            self.awaiter.leave(&shared, self.id);
        }
    }
}

impl<T> fmt::Debug for LocalTaskHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LocalTaskHandle").field("id", &self.id).finish_non_exhaustive()
    }
}

impl TaskScheduler {
    /// Submits a future that is not [`Send`], which runs on this thread.
    ///
    /// `options` sets everything that a [`Task`] can have: priority, limits, memory, timeouts. The
    /// task starts in the same order as all others, and holds its permits and memory until it has
    /// ended. tokio decides which started task is polled next on this thread.
    ///
    /// # Errors
    /// Like [`submit`](Self::submit).
    ///
    /// # Panics
    /// Outside of a [`LocalSet`](tokio::task::LocalSet).
    ///
    /// # Examples
    /// ```
    /// use std::rc::Rc;
    /// use tripod_scheduler::{Priority, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let here = tokio::task::LocalSet::new();
    /// let shared = Rc::new(7);
    /// let sum = here.run_until(async {
    ///     let other = Rc::clone(&shared);
    ///     let options = |task: tripod_scheduler::Task<()>| task.priority(Priority::High);
    ///     scheduler.submit_local(options, async move { *other + 1 })?.await.map_err(Box::from)
    /// });
    /// assert_eq!(sum.await.map_err(|error: Box<dyn std::error::Error>| error)?, 8);
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn submit_local<F>(
        &self,
        options: impl FnOnce(Task<()>) -> Task<()>,
        future: F,
    ) -> Result<LocalTaskHandle<F::Output>, SubmitError>
    where
        F: Future + 'static,
    {
        let handle = self.submit(options(placeholder::task()))?;
        let id = handle.id();
        let result = tokio::task::spawn_local(run(future, Placeholder::new(handle)));
        let scheduler = std::sync::Arc::downgrade(self.shared());
        Ok(LocalTaskHandle { id, scheduler, result, awaiter: Awaiter::default() })
    }
}

/// Runs the future while the ordinary task holds its permits.
async fn run<F: Future>(future: F, mut placeholder: Placeholder) -> Result<F::Output, TaskError> {
    std::future::poll_fn(|cx| placeholder.poll_start(cx)).await?;
    let outcome = {
        let mut future = pin!(future);
        let caught = std::future::poll_fn(|cx| match catch(|| future.as_mut().poll(cx)) {
            Ok(poll) => poll.map(Ok),
            Err(panic) => Poll::Ready(Err(panic)),
        });
        placeholder.run(caught).await
    };
    placeholder
        .finish(outcome.as_ref().and_then(|outcome| outcome.as_ref().err().cloned()))
        .await?;
    outcome.ok_or(TaskError::Cancelled)?.map_err(TaskError::from)
}
