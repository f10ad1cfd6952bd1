//! The submitter's handle of a task: its result, its status, and the way to cancel it.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use crate::api::cancel_on_drop::CancelOnDrop;
use crate::api::events::TaskWatch;
use crate::engine::cell::{HandleRef, TaskRef};
use crate::engine::current;
use crate::engine::shared::SchedulerCore;
use crate::queue::TaskId;
use crate::reports::error::TaskError;
use crate::reports::status::TaskStatus;

/// The handle of an accepted task; awaiting it returns the result.
///
/// When the handle resolves, the future of the task has been dropped, and its permits and memory
/// are free. Dropping the handle detaches the task: it continues, and its result is dropped.
/// Awaiting is cancel-safe. A handle does not keep the scheduler open: when the last
/// [`TaskScheduler`](crate::TaskScheduler) is dropped, the handle resolves to
/// [`TaskError::Cancelled`].
///
/// If another task of the scheduler awaits the handle, the awaited task is raised to the awaiting
/// task's priority and borrows its permits. So a task can await its children even where only one
/// task may run. Memory is not lent. If the awaited task needs memory that the awaiting task holds,
/// it fails with [`TaskError::MemoryHeld`].
///
/// # Panics
/// If polled again after it has resolved.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Task, TaskError, TaskScheduler, TaskStatus};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let mut handle = scheduler.submit(Task::new(std::future::pending::<()>()))?;
/// assert_eq!(handle.status(), TaskStatus::Queued { position: 0 });
/// assert!(handle.cancel());
/// assert_eq!((&mut handle).await, Err(TaskError::Cancelled));
/// assert_eq!(handle.status(), TaskStatus::Cancelled);
/// # Ok(())
/// # }
/// ```
pub struct TaskHandle<T> {
    task: HandleRef<T>,
    awaiter: Awaiter,
    /// Whether the drop of the handle cancels the task.
    cancels: bool,
}

impl<T> TaskHandle<T> {
    pub(crate) fn new(task: HandleRef<T>) -> Self {
        Self { task, awaiter: Awaiter::default(), cancels: false }
    }

    #[inline]
    pub(crate) fn task(&self) -> &TaskRef {
        self.task.task()
    }

    /// Ends a wait, so that the end of the task wakes nothing.
    #[inline]
    pub(crate) fn stop_waiting(&mut self) {
        self.awaiter.leave(self.task.task().shared(), self.task.task().id());
        self.task.stop_waiting();
    }

    /// Returns the ID of the task.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let handle = scheduler.submit(Task::new(async {}))?;
    /// assert!(scheduler.cancel(handle.id()));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn id(&self) -> TaskId {
        self.task.task().id()
    }

    /// Whether the task has ended, so that awaiting the handle does not wait.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let mut handle = scheduler.submit(Task::new(async {}))?;
    /// assert!(!handle.is_finished());
    /// (&mut handle).await?;
    /// assert!(handle.is_finished());
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn is_finished(&self) -> bool {
        self.status().is_final()
    }

    /// Returns the status of the task, even after its end.
    ///
    /// Takes a lock for a short time. For a queued task it may have to read up to a thousand
    /// others.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler, TaskStatus};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let mut handle = scheduler.submit(Task::new(async {}))?;
    /// (&mut handle).await?;
    /// assert_eq!(handle.status(), TaskStatus::Succeeded);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn status(&self) -> TaskStatus {
        let task = self.task.task();
        task.shared().status(task.id()).unwrap_or_else(|| {
            if !task.has_ended() {
                return TaskStatus::GivenBack;
            }
            // The task ended so long ago that the scheduler has forgotten it.
            let error = task.error();
            TaskStatus::ended(
                task.outcome(),
                error,
                task.extra().map_or(1, |extra| extra.attempt()),
            )
        })
    }

    /// Returns a watch that reports the status of the task each time it changes.
    #[must_use]
    pub fn watch(&self) -> TaskWatch {
        let task = self.task.task();
        TaskWatch::new(task.shared(), task.id())
    }

    /// Cancels the task; returns true if this call has cancelled it.
    ///
    /// A waiting task ends at once. A running one is told to stop, and ends after at most its
    /// [grace](crate::Task::cancel_grace). After `true` the handle never resolves to a value.
    /// `false` means that the task has ended or was told to stop before. Its children are cancelled
    /// as well. Costs O(1), apart from [deadlines](crate::Task::deadline).
    ///
    /// This call drops the future of a waiting task, so hold no lock that its destructor needs.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let handle = scheduler.submit(Task::new(async {}))?;
    /// assert_eq!((handle.cancel(), handle.cancel()), (true, false));
    /// # Ok(())
    /// # }
    /// ```
    pub fn cancel(&self) -> bool {
        let task = self.task.task();
        task.shared().cancel(task.id())
    }

    /// Makes the drop of the handle cancel the task, instead of detaching it.
    pub fn cancel_on_drop(mut self) -> CancelOnDrop<T> {
        self.cancels = true;
        CancelOnDrop::new(self)
    }

    /// Makes the drop of the handle detach the task.
    pub(crate) fn detached(mut self) -> Self {
        self.cancels = false;
        self
    }

    /// Raises the awaited task to the priority of the task that awaits it.
    #[inline]
    pub(crate) fn lend_priority(&self, awaiter: &TaskRef) {
        let task = self.task.task();
        let priority = awaiter.priority();
        if priority > task.priority() && !task.has_ended() {
            task.shared().raise(task.id(), priority);
        }
    }
}

impl<T> Future for TaskHandle<T> {
    type Output = Result<T, TaskError>;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Some(awaiter) = current::task() else { return self.task.poll(cx) };
        self.lend_priority(&awaiter);
        let Self { task, awaiter: known, .. } = &mut *self;
        let result = task.poll(cx);
        let task = task.task();
        if result.is_ready() {
            known.forget();
        } else if awaiter.extra().is_some() || task.may_need_permits() {
            known.lend(&awaiter, task.shared(), task.id());
        }
        result
    }
}

impl<T> Drop for TaskHandle<T> {
    fn drop(&mut self) {
        let task = self.task.task();
        self.awaiter.leave(task.shared(), task.id());
        if self.cancels && !task.has_ended() {
            self.cancel();
        }
    }
}

/// The ID of the task that awaits a handle, or `TaskId::NONE` if no such wait is registered with
/// the scheduler.
#[derive(Debug)]
pub(crate) struct Awaiter(TaskId);

impl Default for Awaiter {
    fn default() -> Self {
        Self(TaskId::NONE)
    }
}

impl Awaiter {
    /// Makes `awaiter` lend its permits to the task `awaited`.
    #[inline]
    pub(crate) fn lend(&mut self, awaiter: &TaskRef, shared: &Arc<SchedulerCore>, awaited: TaskId) {
        if self.0 != awaiter.id() && Arc::ptr_eq(awaiter.shared(), shared) {
            self.0 = awaiter.id();
            shared.add_await(self.0, awaited);
        }
    }

    /// Clears the awaiting task without telling the scheduler. Called when the awaited task has
    /// ended.
    #[inline]
    pub(crate) fn forget(&mut self) {
        self.0 = TaskId::NONE;
    }

    /// Tells the scheduler that the task `awaited` is no longer awaited, if a wait was registered.
    #[inline]
    pub(crate) fn leave(&mut self, shared: &Arc<SchedulerCore>, awaited: TaskId) {
        if self.0 != TaskId::NONE {
            self.forget();
            shared.remove_await(awaited);
        }
    }
}

impl<T> fmt::Debug for TaskHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskHandle")
            .field("id", &self.id())
            .field("status", &self.status())
            .finish_non_exhaustive()
    }
}
