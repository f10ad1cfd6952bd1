//! The view that a running task has of itself.

use std::any::Any;
use std::fmt;
use std::panic::Location;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use tripod_memory::Reservation;
use tripod_model::Priority;

use crate::admission::Applicant;
use crate::api::handle::TaskHandle;
use crate::api::retry::Retry;
use crate::api::task::IntoTask;
#[cfg(doc)]
use crate::api::task::Task;
use crate::engine::cell::TaskRef;
use crate::engine::current;
use crate::engine::shared::SchedulerCore;
use crate::queue::lifecycle::{LifecycleEnd, StopReason};
use crate::queue::{CancelScope, TaskId};
use crate::reports::error::SubmitError;
use crate::reports::status::Progress;

/// The view that a running task has of itself; cheap to clone.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Task, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().state(String::from("shared")).build()?;
/// let task = Task::with_context(|context| async move {
///     context.set_progress(0.5, "halfway");
///     (context.attempt(), context.state::<String>().map(String::len))
/// });
/// assert_eq!(scheduler.submit(task)?.await?, (1, Some(6)));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct TaskContext {
    task: TaskRef,
    memory: Option<Arc<Reservation>>,
    attempt: u32,
}

impl TaskContext {
    /// Returns the context of the task that this thread polls.
    ///
    /// # Panics
    /// Outside of a poll. Only futures of the scheduler call this function.
    pub(crate) fn current() -> Self {
        let task = current::task().expect("the scheduler's futures are polled by it");
        let extra = task.extra();
        let memory = extra.and_then(|extra| extra.holdings.reservation());
        let attempt = extra.map_or(1, |extra| extra.attempt().max(1));
        Self { task, memory, attempt }
    }

    /// Returns the ID of the task.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let handle = scheduler.submit(Task::with_context(|context| async move { context.id() }))?;
    /// let id = handle.id();
    /// assert_eq!(handle.await?, id);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn id(&self) -> TaskId {
        self.task.id()
    }

    /// Returns the kind of the task, or `None` if it has none.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let task = Task::with_context(|context| async move { context.kind().map(str::to_owned) });
    /// assert_eq!(scheduler.submit(task.kind("index"))?.await?.as_deref(), Some("index"));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn kind(&self) -> Option<&str> {
        self.task.extra()?.kind.as_ref().map(|kind| kind.name())
    }

    /// Returns the priority of the task, which may have been raised.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Priority, Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let task = Task::with_context(|context| async move { context.priority() });
    /// assert_eq!(scheduler.submit(task.priority(Priority::Low))?.await?, Priority::Low);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn priority(&self) -> Priority {
        self.task.priority()
    }

    /// Returns the number of this attempt, from 1.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let task = Task::with_context(|context| async move { context.attempt() });
    /// assert_eq!(scheduler.submit(task)?.await?, 1);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.attempt
    }

    /// Waits until the task is told to stop, by a cancellation or its timeout.
    ///
    /// Cancel-safe; resolves at once if the task was already told to stop. This needs a
    /// [grace](Task::cancel_grace): with the default of zero, the task's future is dropped before
    /// it can react.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let task = Task::with_context(|context| async move { context.cancelled().await });
    /// let handle = scheduler.submit(task.cancel_grace(Duration::from_secs(10)))?;
    /// tokio::task::yield_now().await;
    /// assert!(handle.cancel());
    /// assert!(handle.await.is_err());
    /// # Ok(())
    /// # }
    /// ```
    pub async fn cancelled(&self) {
        if let Some(extra) = self.task.extra() {
            let flag = extra.stop_flag();
            // The task may have been told to stop before the flag existed.
            if !self.is_cancelled() {
                flag.wait().await;
            }
        } else {
            std::future::pending::<()>().await;
        }
    }

    /// Returns whether the task was told to stop. Blocking tasks have to check this.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let task = Task::blocking(|context| {
    ///     while !context.is_cancelled() {
    ///         std::thread::yield_now();
    ///     }
    /// });
    /// let handle = scheduler.submit(task)?;
    /// handle.cancel();
    /// assert!(handle.await.is_err());
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.task.stop().is_some()
    }

    /// Returns why the task was told to stop, or `None` if it was not.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let task = Task::with_context(|context| async move { context.stop_reason() });
    /// assert_eq!(scheduler.submit(task)?.await?, None);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn stop_reason(&self) -> Option<StopReason> {
        self.task.stop().map(|outcome| match outcome {
            LifecycleEnd::TimedOut => StopReason::TimedOut,
            _ => StopReason::Cancelled,
        })
    }

    /// Lets this attempt time out after `timeout` from now. Use it if the task begins with a wait
    /// that should not count towards the timeout.
    ///
    /// This is meant for a task without a [`timeout`](Task::timeout) of its own. Each call replaces
    /// the one before. The [total timeout](Task::total_timeout) still applies, and a task that was
    /// told to stop keeps its grace. Takes the scheduler's lock.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_scheduler::{Task, TaskError, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let task = Task::with_context(|context| async move {
    ///     context.set_timeout(Duration::from_millis(5));
    ///     std::future::pending::<()>().await;
    /// });
    /// assert!(matches!(scheduler.submit(task)?.await, Err(TaskError::TimedOut { .. })));
    /// # Ok(())
    /// # }
    /// ```
    pub fn set_timeout(&self, timeout: Duration) {
        self.shared().set_timeout(self.id(), timeout);
    }

    /// Returns the memory that was reserved for the task, or `None` if it asked for none.
    ///
    /// A task that needs more can grow its reservation. All of it is released when the attempt has
    /// ended, even if a clone of this context still exists.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
    /// let scheduler = TaskScheduler::builder().memory(&memory).build()?;
    /// let task = Task::with_context(|context| async move { context.memory().map(|m| m.bytes()) });
    /// assert_eq!(scheduler.submit(task.memory_bytes(1000))?.await?, Some(1000));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn memory(&self) -> Option<&Reservation> {
        self.memory.as_deref()
    }

    /// Returns the peak heap of the running attempt, in bytes; `None` unless the [heap is
    /// counted](crate::TaskSchedulerBuilder::count_heap).
    #[must_use]
    pub fn heap_peak_bytes(&self) -> Option<u64> {
        self.task.running_heap_peak_bytes()
    }

    /// Reports progress: `fraction` from 0 to 1, and a note. Both are shown in the task's
    /// [status](crate::TaskStatus::Running).
    ///
    /// Costs an allocation and a short lock, so call it only for changes that matter to a person.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let task = Task::with_context(|context| async move {
    ///     for page in 0..10 {
    ///         context.set_progress(page as f32 / 10.0, format!("page {page} of 10"));
    ///     }
    /// });
    /// scheduler.submit(task)?.await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn set_progress(&self, fraction: f32, note: impl Into<Arc<str>>) {
        if let Some(extra) = self.task.extra() {
            let fraction = if fraction.is_nan() { 0.0 } else { fraction.clamp(0.0, 1.0) };
            extra.set_progress(Progress { fraction, note: Some(note.into()) });
            self.shared().notify_listeners(self.id());
        }
    }

    /// Returns the value of this type that the scheduler was [built
    /// with](crate::TaskSchedulerBuilder::state).
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// struct Database(&'static str);
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().state(Database("orders")).build()?;
    /// let task = Task::with_context(|context| async move {
    ///     context.state::<Database>().map(|database| database.0)
    /// });
    /// assert_eq!(scheduler.submit(task)?.await?, Some("orders"));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn state<S: Any + Send + Sync>(&self) -> Option<&S> {
        self.task.shared().user_values.get()
    }

    /// Submits a child of this task. If this task is told to stop, so is the child.
    ///
    /// The child continues if this task ends by itself.
    ///
    /// # Errors
    /// Like [`TaskScheduler::submit`](crate::TaskScheduler::submit).
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let parent = Task::with_context(|context| async move {
    ///     let child = context.submit(Task::new(async { 7 })).expect("the scheduler is open");
    ///     child.await
    /// });
    /// assert_eq!(scheduler.submit(parent)?.await?, Ok(7));
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn submit<W: IntoTask>(&self, work: W) -> Result<TaskHandle<W::Output>, SubmitError> {
        work.into_task()
            .submitted_at(Location::caller())
            .in_family(CancelScope::Of(self.id()))
            .submit_to(self.task.shared())
    }

    /// Returns how long to wait before the next attempt; `None` if the task is not retried.
    pub(crate) fn retry_delay(
        &self,
        retry: &Retry,
        is_worth_it: impl FnOnce() -> bool,
    ) -> Option<Duration> {
        let shared = self.task.shared();
        let is_allowed =
            self.attempt < retry.attempts_max() && !self.is_cancelled() && is_worth_it();
        is_allowed.then(|| retry.delay(self.attempt, shared.random(self.id(), self.attempt)))
    }

    /// Records the error of this attempt. With a `delay`, postpones the task and returns true when
    /// its next attempt starts. Without one, returns false.
    pub(crate) async fn fail(&self, error: String, delay: Option<Duration>) -> bool {
        let Some(extra) = self.task.extra() else { return false };
        extra.fail(error, delay.is_none());
        let Some(delay) = delay else { return false };
        self.task.shared().telemetry.retried();
        self.postpone(delay).await;
        true
    }

    /// Releases permits and memory until the delay has passed and the task starts again.
    pub(crate) async fn postpone(&self, delay: Duration) {
        if let Some(extra) = self.task.extra() {
            extra.postpone(delay);
        }
        let mut is_back = false;
        // Return `Pending` once. After this poll, the scheduler finds the delay and puts the task
        // back into its queue.
        std::future::poll_fn(|_| {
            if std::mem::replace(&mut is_back, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
    }

    pub(crate) fn shared(&self) -> &Arc<SchedulerCore> {
        self.task.shared()
    }
}

impl fmt::Debug for TaskContext {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskContext")
            .field("id", &self.id())
            .field("kind", &self.kind())
            .field("priority", &self.priority())
            .field("attempt", &self.attempt)
            .field("stop_reason", &self.stop_reason())
            .finish_non_exhaustive()
    }
}
