//! A handle that does not detach its task.

use std::fmt;
use std::ops::Deref;
use std::pin::Pin;
use std::task::{Context, Poll};

use crate::api::handle::TaskHandle;

/// The handle of a task that is cancelled when the handle is dropped; created by
/// [`TaskHandle::cancel_on_drop`].
///
/// It has all methods of a [`TaskHandle`].
///
/// # Examples
/// ```
/// use tripod_scheduler::{Task, TaskScheduler, TaskStatus};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let answer = scheduler.submit(Task::new(async { 7 }))?.cancel_on_drop();
/// let id = answer.id();
/// // As when a client goes away, and the server drops its request.
/// drop(answer);
/// assert_eq!(scheduler.status(id), Some(TaskStatus::Cancelled));
/// # Ok(())
/// # }
/// ```
#[must_use = "the task is cancelled when this is dropped"]
pub struct CancelOnDrop<T>(TaskHandle<T>);

impl<T> CancelOnDrop<T> {
    /// `handle` must cancel its task when it is dropped.
    pub(crate) fn new(handle: TaskHandle<T>) -> Self {
        Self(handle)
    }

    /// Returns the ordinary handle, whose drop lets the task continue.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let handle = scheduler.submit(Task::new(async { 7 }))?.cancel_on_drop();
    /// assert_eq!(handle.detach().await?, 7);
    /// # Ok(())
    /// # }
    /// ```
    pub fn detach(self) -> TaskHandle<T> {
        self.0.detached()
    }
}

impl<T> Deref for CancelOnDrop<T> {
    type Target = TaskHandle<T>;

    fn deref(&self) -> &TaskHandle<T> {
        &self.0
    }
}

impl<T> Future for CancelOnDrop<T> {
    type Output = <TaskHandle<T> as Future>::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<T> fmt::Debug for CancelOnDrop<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("CancelOnDrop").field(&self.0).finish()
    }
}
