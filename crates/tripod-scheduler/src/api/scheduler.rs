//! The scheduler and its public methods.

use std::fmt;
use std::panic::Location;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tripod_metrics::PartMetrics;

use crate::api::builder::TaskSchedulerBuilder;
use crate::api::events::TaskEvents;
use crate::api::group::TaskGroup;
use crate::api::handle::TaskHandle;
use crate::api::kind_limits::KindLimits;
use crate::api::run::IntoRun;
use crate::api::shutdown::Shutdown;
use crate::api::task::{IntoTask, Task};
use crate::engine::shared::{IfFull, SchedulerCore};
use crate::queue::drain::Drain;
use crate::queue::{Search, TaskId};
use crate::reports::error::SubmitError;
use crate::reports::stats::SchedulerStats;
use crate::reports::status::{TaskInfo, TaskStatus};
use crate::reports::why::Why;

/// Closes the scheduler when the last [`TaskScheduler`] is dropped. Drivers, tasks and handles only
/// hold the shared state.
#[derive(Debug)]
struct CloseOnDrop {
    shared: Arc<SchedulerCore>,
    metrics: PartMetrics,
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.shared.abandon("the scheduler was dropped");
    }
}

/// Runs tasks by priority, within limits of concurrency and memory.
///
/// Among the tasks that can be polled, one of the highest [`Priority`](crate::Priority) is polled
/// next. This applies to every poll, not only to the start. So an emergency only waits for the
/// current polls, however many tasks have started before it. An overdue task occasionally goes
/// first, which prevents starvation; see [`max_wait`](crate::TaskSchedulerBuilder::max_wait).
///
/// The tasks run in the user's tokio runtime, with its timers and sockets. Cheap to clone; all
/// clones are the same scheduler. When the last one is dropped without a
/// [`shutdown`](Self::shutdown), all tasks that have not ended are cancelled, with a warning in the
/// log. An idle scheduler uses no CPU time.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Drain, Priority, Task, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().concurrency(1).build()?;
/// let report = scheduler.submit(Task::new(async { "report" }).priority(Priority::Low))?;
/// let alarm = scheduler.submit(Task::new(async { "alarm" }).priority(Priority::Emergency))?;
/// assert_eq!(alarm.await?, "alarm");
/// assert_eq!(report.await?, "report");
/// assert_eq!(scheduler.shutdown(Drain::Finish).await.finished, 2);
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct TaskScheduler {
    owner: Arc<CloseOnDrop>,
}

impl fmt::Debug for TaskScheduler {
    /// Shows only constant fields, so that it takes no lock.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskScheduler")
            .field("queue_limit", &self.shared().queue_limit)
            .finish_non_exhaustive()
    }
}

impl TaskScheduler {
    /// Returns a builder with default settings.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = tripod_scheduler::TaskScheduler::builder().queue_limit(10_000).build()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn builder() -> TaskSchedulerBuilder {
        TaskSchedulerBuilder::default()
    }

    pub(crate) fn of(shared: Arc<SchedulerCore>, metrics: PartMetrics) -> Self {
        let scheduler = Self { owner: Arc::new(CloseOnDrop { shared, metrics }) };
        scheduler.share_metrics(None);
        scheduler
    }

    /// Shows the scheduler, its memory manager and the `other` part in the collector that one of
    /// them was given.
    #[doc(hidden)]
    pub fn share_metrics(&self, other: Option<&PartMetrics>) {
        let memory = self.shared().admission.budget.as_ref().map(|budget| budget.part_metrics());
        let parts = [Some(&self.owner.metrics), memory, other];
        PartMetrics::share(&parts.into_iter().flatten().collect::<Vec<_>>());
    }

    pub(crate) fn shared(&self) -> &Arc<SchedulerCore> {
        &self.owner.shared
    }

    /// Queues a task or a plain future, which starts when it is its turn and its limits allow it.
    ///
    /// Never blocks, and can be called from any thread. Costs O(1), apart from
    /// [deadlines](Task::deadline).
    ///
    /// # Errors
    /// [`SubmitError::QueueFull`] at the queue limit, [`SubmitError::NoMemoryManager`] and
    /// [`SubmitError::Unsatisfiable`] for memory that can never be available,
    /// [`SubmitError::UnknownDependency`], [`SubmitError::NameTooLong`] and
    /// [`SubmitError::HeapNotCounted`] for invalid options, [`SubmitError::ShuttingDown`] once a
    /// [`shutdown`](Self::shutdown) has begun, unless the caller is a task that it
    /// finishes.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::{SubmitError, Task, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// assert_eq!(scheduler.submit(async { 6 * 7 })?.await?, 42);
    ///
    /// let refused = scheduler.submit(Task::new(async {}).memory_bytes(1 << 20)).unwrap_err();
    /// assert_eq!(refused, SubmitError::NoMemoryManager { needed_bytes: 1 << 20 });
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn submit<W: IntoTask>(&self, work: W) -> Result<TaskHandle<W::Output>, SubmitError> {
        work.into_task().submitted_at(Location::caller()).submit_to(self.shared())
    }

    /// Runs a future once its memory and its permits are free, and returns its result.
    ///
    /// The caller itself polls the future, so it may borrow, need not be `Send`, and sees the
    /// caller's task-locals and spans. In all else the work is a task: it waits by its priority,
    /// its heap is counted, a panic becomes an error, and a shutdown waits for it. Priorities
    /// decide which work starts next, but not which is polled next. The [`Run`](crate::Run) takes
    /// options, and dropping it cancels the work.
    ///
    /// A [`Task`], such as one that [blocks](Task::blocking), is [submitted](Self::submit) and
    /// awaited instead, and is likewise cancelled by a drop.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::{Priority, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let rows = vec![1, 2, 3];
    /// let sum = scheduler.run(async { rows.iter().sum::<u32>() });
    /// assert_eq!(sum.priority(Priority::High).timeout(Duration::from_secs(5)).await?, 6);
    /// # Ok(())
    /// # }
    /// ```
    #[inline]
    #[track_caller]
    pub fn run<W: IntoRun>(&self, work: W) -> W::Run {
        work.into_run(self, Location::caller())
    }

    /// Like [`submit`](Self::submit), but waits while the queue is full.
    ///
    /// If less than an eighth of the queue is free, it waits until a quarter is, as long as tasks
    /// leave the queue. So a fast submitter is not woken for each task that starts. The first to
    /// wait is served first. Cancel-safe: if the future is dropped before it is ready, the task is
    /// dropped without having been submitted.
    ///
    /// # Errors
    /// Like [`submit`](Self::submit), without [`SubmitError::QueueFull`].
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::{Task, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().queue_limit(10).build()?;
    /// for _ in 0..1000 {
    ///     drop(scheduler.submit_when_free(Task::new(async { /* .. */ })).await?);
    /// }
    /// assert!(scheduler.stats().queued <= 10);
    /// # Ok(())
    /// # }
    /// ```
    #[track_caller]
    pub fn submit_when_free<W: IntoTask>(
        &self,
        work: W,
    ) -> impl Future<Output = Result<TaskHandle<W::Output>, SubmitError>> {
        self.submit_task_when_free(work.into_task())
    }

    async fn submit_task_when_free<T>(
        &self,
        mut task: Task<T>,
    ) -> Result<TaskHandle<T>, SubmitError> {
        let shared = self.shared();
        let is_refused = || shared.is_closing() && shared.refuses(&shared.state(), None);
        loop {
            if !shared.is_nearly_full() || is_refused() {
                task = match task.try_submit_to(shared, IfFull::Refuse) {
                    Ok(handle) => {
                        // Several tasks may have left the queue at once, so the next waiter may
                        // have room too.
                        shared.notify_next_waiter();
                        return Ok(handle);
                    }
                    Err((SubmitError::QueueFull { .. }, refused)) => refused,
                    Err((error, _)) => return Err(error),
                };
            }
            shared.capacity_waiters.wait(|| is_refused() || shared.has_room(&shared.state())).await;
        }
    }

    /// Changes how many tasks may run at the same time, as [the
    /// builder](TaskSchedulerBuilder::concurrency) sets it.
    ///
    /// If more tasks are running already, they continue. No other task starts until their number is
    /// below the new limit. With 0, only emergencies start.
    pub fn set_concurrency(&self, tasks: usize) {
        let permits = u32::try_from(tasks).unwrap_or(u32::MAX);
        self.shared().change(|state, _| state.queue.set_concurrency(permits));
    }

    /// Sets the limits of a kind of task, replacing earlier ones.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::{KindLimits, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// scheduler.limit_kind("encode", KindLimits::new().concurrency(2));
    /// # Ok(())
    /// # }
    /// ```
    pub fn limit_kind(&self, kind: impl Into<Arc<str>>, limits: KindLimits) {
        let shared = self.shared();
        shared.limit_kind(&kind.into(), limits.into_limits());
    }

    /// Returns how many tasks of a kind may run at once now; `None` if there is no limit.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::{KindLimits, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// assert_eq!(scheduler.kind_concurrency("encode"), None);
    /// scheduler.limit_kind("encode", KindLimits::new().concurrency(2));
    /// assert_eq!(scheduler.kind_concurrency("encode"), Some(2));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn kind_concurrency(&self, kind: &str) -> Option<u32> {
        self.shared().kind_concurrency(kind)
    }

    /// Creates a group, whose members can be cancelled together.
    #[must_use]
    pub fn group(&self) -> TaskGroup {
        static NUMBERS: AtomicU64 = AtomicU64::new(0);
        TaskGroup::new(NUMBERS.fetch_add(1, Ordering::Relaxed), self.shared())
    }

    /// Returns the status of a task, or `None` if it is unknown.
    ///
    /// Ended tasks are remembered for [a while](crate::TaskSchedulerBuilder::history). A
    /// [`TaskHandle`] always knows the final status.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler, TaskStatus};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let handle = scheduler.submit(Task::new(async {}))?;
    /// let id = handle.id();
    /// handle.await?;
    /// assert_eq!(scheduler.status(id), Some(TaskStatus::Succeeded));
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn status(&self, id: TaskId) -> Option<TaskStatus> {
        self.shared().status(id)
    }

    /// Returns information on a task, or `None` if it is unknown; see [`status`](Self::status).
    #[must_use]
    pub fn task(&self, id: TaskId) -> Option<TaskInfo> {
        self.shared().info(id)
    }

    /// Finds tasks that have not ended, and ended ones that are remembered, in no particular order.
    ///
    /// Reads all tasks in several steps, so that other threads are not blocked. Tasks that arrive
    /// or end in the meantime may be missing.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::{Task, TaskFilter, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// for order in ["17", "18"] {
    ///     drop(scheduler.submit(Task::new(async {}).kind("invoice").label(order))?);
    /// }
    /// assert_eq!(scheduler.tasks(&TaskFilter::new().kind("invoice")).len(), 2);
    /// assert_eq!(scheduler.tasks(&TaskFilter::new().label("18").live(true)).len(), 1);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn tasks(&self, filter: &TaskFilter) -> Vec<TaskInfo> {
        self.shared().search(&filter.search)
    }

    /// Returns why a task has not started, or `None` if it is unknown; see [`Why`].
    #[must_use]
    pub fn why(&self, id: TaskId) -> Option<Why> {
        self.shared().why(id)
    }

    /// Cancels a task, as [`TaskHandle::cancel`] does; returns true if this call has cancelled it.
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
    pub fn cancel(&self, id: TaskId) -> bool {
        self.shared().cancel(id)
    }

    /// Returns the current counts, which are consistent with each other.
    #[must_use]
    pub fn stats(&self) -> SchedulerStats {
        self.shared().stats()
    }

    /// Returns all changes of tasks from now on.
    #[must_use]
    pub fn events(&self) -> TaskEvents {
        TaskEvents::new(self.shared())
    }

    /// Refuses new tasks, ends existing ones as `drain` says, and waits until all have ended and
    /// their [callbacks](Task::on_complete) have returned.
    ///
    /// A drain that finishes a task also accepts and finishes its *subtasks*. A subtask is
    /// submitted by the code of a running task, or through that task's
    /// [context](crate::TaskContext::submit) from any thread. If your tasks submit their successors
    /// for ever, set a [time limit](Shutdown::within) or [refuse
    /// subtasks](Shutdown::refuse_subtasks). The log names the tasks that the shutdown waits for.
    ///
    /// The report counts every task that was ever accepted, and contains the tasks that were not
    /// run. A further call waits for the same counts. Its `drain` has an effect only if it is
    /// stricter. The shutdown begins when the returned future is first polled, and continues even
    /// if the future is dropped. A task that awaits the shutdown of its own scheduler waits for
    /// itself.
    ///
    /// A shutdown that a callback creates or begins waits for tasks, but not for callbacks. Any
    /// other shutdown waits for callbacks until its [time limit](Shutdown::within). Without a
    /// limit, it stops waiting once no callback has returned for 30 seconds, since a callback may
    /// be waiting for the shutdown. The report and the log
    /// [count](crate::ShutdownReport::unfinished_callbacks) the callbacks that are left.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::{Drain, Task, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// drop(scheduler.submit(Task::new(std::future::pending::<()>()))?);
    /// // After 10 ms, running tasks are cancelled.
    /// let report = scheduler.shutdown(Drain::Finish).within(Duration::from_millis(10)).await;
    /// assert_eq!((report.aborted, report.total()), (1, 1));
    /// # Ok(())
    /// # }
    /// ```
    pub fn shutdown(&self, drain: Drain) -> Shutdown {
        Shutdown::new(Arc::clone(self.shared()), drain)
    }
}

/// Which tasks [`TaskScheduler::tasks`] returns; all by default.
///
/// # Examples
/// ```
/// let ended_imports = tripod_scheduler::TaskFilter::new().kind("import").live(false);
/// # drop(ended_imports);
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "a filter finds nothing by itself"]
pub struct TaskFilter {
    search: Search,
}

impl TaskFilter {
    /// Finds all tasks.
    ///
    /// # Examples
    /// ```
    /// let all = tripod_scheduler::TaskFilter::new();
    /// # drop(all);
    /// ```
    pub fn new() -> Self {
        Self::default()
    }

    /// Finds only tasks of this kind.
    ///
    /// # Examples
    /// ```
    /// let imports = tripod_scheduler::TaskFilter::new().kind("import");
    /// # drop(imports);
    /// ```
    pub fn kind(mut self, kind: impl Into<Arc<str>>) -> Self {
        self.search.kind = Some(kind.into());
        self
    }

    /// Finds only tasks with this label.
    ///
    /// # Examples
    /// ```
    /// let nightly = tripod_scheduler::TaskFilter::new().label("nightly");
    /// # drop(nightly);
    /// ```
    pub fn label(mut self, label: impl Into<Arc<str>>) -> Self {
        self.search.label = Some(label.into());
        self
    }

    /// Finds only tasks that have not ended, or only those that have.
    ///
    /// # Examples
    /// ```
    /// let ended = tripod_scheduler::TaskFilter::new().live(false);
    /// # drop(ended);
    /// ```
    pub fn live(mut self, is_live: bool) -> Self {
        self.search.is_live = Some(is_live);
        self
    }
}
