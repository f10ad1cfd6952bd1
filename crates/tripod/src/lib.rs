//! A memory manager, a task scheduler and a metrics collector that work together.
//!
//! [`Tripod::builder`] connects three components: a [`MemoryManager`] with a hard budget, a
//! [`TaskScheduler`] that starts a task only when its memory is reserved, and a
//! [`MetricsCollector`] that both report to.
//!
//! # Examples
//! At most four tasks run at once here, and together they may reserve 256 MiB:
//! ```
//! use std::num::NonZeroUsize;
//! use tripod::{Drain, Priority, Task, Tripod};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), tripod::Error> {
//! let tripod = Tripod::builder()
//!     .memory_budget_bytes(256 << 20)
//!     .concurrency(NonZeroUsize::new(4).expect("4 is not 0"))
//!     .build()?;
//!
//! let index = Task::new(async { "indexed" }).priority(Priority::High).memory_bytes(64 << 20);
//! assert_eq!(tripod.submit(index)?.await?, "indexed");
//!
//! assert_eq!(tripod.shutdown(Drain::Finish).allow_subtasks().await.finished, 1);
//! assert!(tripod.metrics().encode_text().contains("tripod_memory_peak_bytes 67108864\n"));
//! # Ok(())
//! # }
//! ```
//!
//! # Start with these
//! | type | use it to |
//! |---|---|
//! | [`Tripod`] | build the components, submit tasks, and shut down |
//! | [`Task`] | describe a piece of work, with its [`Priority`] and its memory |
//! | [`TaskHandle`] | await or cancel a task |
//! | [`MemoryManager`] | get buffers and reservations within the budget |
//! | [`MetricsCollector`] | add metrics of your own, and write the page for Prometheus |
//!
//! # Where the rest is
//! Each component is a crate of its own, re-exported as a module. This crate adds no behaviour, so
//! the first page of each component says what it guarantees.
//!
//! | module | content |
//! |---|---|
//! | [`memory`] | buffers, reservations, budgets for parts of a program, memory pressure |
//! | [`scheduler`] | retries, limits, recurring tasks, and why a task waits |
//! | [`metrics`] | counters, gauges, histograms, and ways to export them |
//! | [`queue`] | durable tasks, which are stored in a directory and survive the process |
//!
//! Durable tasks run in this process, under the same limits as all other tasks.
//! [`TripodBuilder::durable`] has an example.
//!
//! # Features
//! All are off by default. Each enables the feature of the same name in one component, unless said
//! otherwise:
//! - `allocator-api2`: makes `Budget::allocator` of [`memory`] work with the collections of that
//!   crate and of `hashbrown`.
//! - `cluster`: adds `cluster` to [`queue`], for one durable queue on several machines.
//! - `dashboard`: adds `dashboard`, a page that shows what goes on in this process, live in a
//!   browser.
//! - `protected`: adds `protected` to [`memory`], for blocks that detect and repair changed bits.
//! - `remote`: adds `RemoteQueue` to [`queue`], which runs the tasks of `tripod serve` in this
//!   process.
//! - `sealed`: adds `sealed` to [`memory`], for buffers that are encrypted while not in use, such
//!   as tokens and keys.
//! - `rayon` and `tower`: see [`scheduler`]; compute-bound tasks, and requests as tasks.
//! - `facade`, `history`, `http`, `https`, `otlp`, `process`, `promql`, `remote-write` and
//!   `tokio`: see [`metrics`].

#[cfg(feature = "dashboard")]
pub mod dashboard;
mod error;
#[cfg(doctest)]
mod guides;
mod shutdown;

use std::num::NonZeroUsize;
use std::path::PathBuf;

pub use tripod_memory as memory;
pub use tripod_metrics as metrics;
pub use tripod_queue as queue;
pub use tripod_scheduler as scheduler;

pub use error::{Error, NotDurable};
pub use memory::MemoryManager;
pub use metrics::MetricsCollector;
pub use scheduler::{BatchExt, Drain, ParallelExt, Priority, Task, TaskHandle, TaskScheduler};
pub use shutdown::Shutdown;

// These can be imported from the root too, but only their own crates document them, which keeps the
// first page short.
#[doc(hidden)]
pub use memory::{Budget, Buffer, MemoryStats, Reservation};
#[doc(hidden)]
pub use metrics::{Counter, Family, Gauge, Histogram, TEXT_CONTENT_TYPE};
#[doc(hidden)]
pub use scheduler::{
    KindLimits, Recurrence, Retry, SchedulerStats, ShutdownReport, StopReason, SubmitError,
    TaskContext, TaskError, TaskId, TaskSchedulerBuilder, TaskStatus,
};

use queue::{DurableQueue, TaskQueue};

/// Builds a [`Tripod`]; created by [`Tripod::builder`].
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing before build()"]
pub struct TripodBuilder {
    memory: Option<MemoryManager>,
    memory_budget_bytes: Option<u64>,
    scheduler: TaskSchedulerBuilder,
    concurrency: Option<NonZeroUsize>,
    queue_limit: Option<usize>,
    metrics: Option<MetricsCollector>,
    durable: Option<PathBuf>,
}

impl TripodBuilder {
    /// Sets how many bytes buffers and tasks may hold in total; default: unlimited.
    pub fn memory_budget_bytes(mut self, bytes: u64) -> Self {
        self.memory_budget_bytes = Some(bytes);
        self
    }

    /// Sets the budget to [80 % of the container's memory](memory::SystemMemory::budget_bytes), or
    /// of the machine's available memory if that is less.
    ///
    /// Only Linux reports these figures. On other systems, a budget that you have set before stays.
    /// Without one, the log warns that the budget is unlimited.
    pub fn memory_budget_from_container(mut self) -> Self {
        self.memory_budget_bytes =
            memory::SystemMemory::new().budget_bytes().or(self.memory_budget_bytes);
        if self.memory_budget_bytes.is_none() {
            tracing::warn!(
                "the system reports no memory limit, so the budget is unlimited; set `memory_budget_bytes`"
            );
        }
        self
    }

    /// Sets the memory manager; default: a new manager.
    /// [`memory_budget_bytes`](Self::memory_budget_bytes) changes its limit.
    ///
    /// Unless [another collector](Self::metrics) is set, the `Tripod` reports to the manager's, so
    /// one page shows all components.
    ///
    /// # Examples
    /// ```
    /// use tripod::{MemoryManager, Tripod};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), tripod::Error> {
    /// let memory = MemoryManager::builder().budget_bytes(64 << 20).wipe_on_release(true).build()?;
    /// let tripod = Tripod::builder().memory(memory).build()?;
    /// assert!(tripod.metrics().encode_text().contains("tripod_memory_budget_bytes"));
    /// # Ok(())
    /// # }
    /// ```
    pub fn memory(mut self, memory: MemoryManager) -> Self {
        self.memory = Some(memory);
        self
    }

    /// Sets how many tasks may run at the same time; default: the available parallelism.
    pub fn concurrency(mut self, tasks: NonZeroUsize) -> Self {
        self.scheduler = self.scheduler.concurrency(tasks);
        self.concurrency = Some(tasks);
        self
    }

    /// Sets how many tasks may be queued, not counting running ones; default: 1 000 000.
    pub fn queue_limit(mut self, tasks: usize) -> Self {
        self.scheduler = self.scheduler.queue_limit(tasks);
        self.queue_limit = Some(tasks);
        self
    }

    /// Sets all other settings of the scheduler. An earlier [`concurrency`](Self::concurrency) or
    /// [`queue_limit`](Self::queue_limit) stays unless `scheduler` has its own. The `Tripod` always
    /// supplies the scheduler's memory manager. A collector of `scheduler` is the collector of all
    /// components, unless [another](Self::metrics) is set.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod::{Priority, TaskScheduler, Tripod};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), tripod::Error> {
    /// let scheduler = TaskScheduler::builder().max_wait(Priority::Low, Duration::from_secs(3600));
    /// let tripod = Tripod::builder().scheduler(scheduler).build()?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn scheduler(mut self, scheduler: TaskSchedulerBuilder) -> Self {
        self.scheduler = scheduler.or_limits(self.concurrency, self.queue_limit);
        self
    }

    /// Sets the collector that all components report to; default: the collector of the
    /// [scheduler](Self::scheduler), or else that of the [memory manager](Self::memory), or else a
    /// new one. A manager that was given a different collector keeps reporting only to that one.
    ///
    /// Each `Tripod` needs a collector of its own: if two shared a collector, their figures would
    /// add up. So a collector that was given to a component is passed over, with a warning, if it
    /// is already in such use.
    pub fn metrics(mut self, metrics: MetricsCollector) -> Self {
        self.metrics = Some(metrics);
        self
    }

    /// Stores durable tasks in `directory`, which is created if missing; default: no durable tasks.
    ///
    /// # Examples
    /// A durable task is kept until it has run, even if the process crashes:
    /// ```
    /// use serde::{Deserialize, Serialize};
    /// use tripod::queue::NewTask;
    /// use tripod::{Drain, Priority, Tripod};
    ///
    /// #[derive(Serialize, Deserialize)]
    /// struct Resize {
    ///     image: String,
    ///     width: u32,
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), tripod::Error> {
    /// # let jobs = tempfile::tempdir().expect("a directory");
    /// # let jobs = &jobs.path().join("jobs");
    /// # let jobs = jobs.as_path();
    /// let tripod = Tripod::builder().memory_budget_bytes(256 << 20).durable(jobs).build()?;
    /// let queue = tripod.queue()?;
    /// # assert_eq!(queue.durable().directory(), jobs);
    /// queue
    ///     .register("resize", |attempt, args: Resize| async move {
    ///         attempt.progress("reading").await?;
    ///         Ok(format!("{}-{}", args.width, args.image))
    ///     })
    ///     .concurrency(4)
    ///     .memory_bytes(64 << 20)
    ///     .await?;
    ///
    /// let resize = Resize { image: "7.png".into(), width: 640 };
    /// let added = queue.enqueue("resize", &resize).await?;
    /// let ended = queue.durable().wait(added.id).await.expect("it is kept");
    /// assert_eq!(ended.result::<String>()?, "640-7.png");
    ///
    /// // With a priority and other options:
    /// let urgent = NewTask::json("resize", &resize)?.priority(Priority::High).attempts(3);
    /// queue.durable().enqueue(urgent).await?;
    /// tripod.shutdown(Drain::FinishRunning).await;
    /// # Ok(())
    /// # }
    /// ```
    pub fn durable(mut self, directory: impl Into<PathBuf>) -> Self {
        self.durable = Some(directory.into());
        self
    }

    /// Builds the components and opens the durable tasks, if a directory is set; that takes about a
    /// second per million tasks. Must be called within a tokio runtime, which then runs the tasks.
    ///
    /// # Errors
    /// [`Error::BuildScheduler`] outside of a tokio runtime; that or [`Error::BuildMemory`] if the
    /// collector has conflicting metrics; [`Error::BuildMemory`] for an invalid budget;
    /// [`Error::OpenQueue`] if the directory cannot be used, for example because another process
    /// uses it.
    pub fn build(self) -> Result<Tripod, Error> {
        let metrics = self.choose_metrics();
        let memory = match (self.memory, self.memory_budget_bytes) {
            (_, Some(0)) => return Err(memory::BuildError::ZeroBudget.into()),
            (Some(memory), bytes) => {
                if let Some(bytes) = bytes {
                    memory.root().set_limit_bytes(bytes);
                }
                memory
            }
            (None, bytes) => {
                let memory = MemoryManager::builder().budget_bytes(bytes.unwrap_or(u64::MAX));
                memory.metrics(&metrics).build()?
            }
        };
        let scheduler = self.scheduler.memory(&memory).metrics(&metrics).build()?;
        let queue = match self.durable {
            Some(directory) => {
                let queue = DurableQueue::builder(directory).metrics(&metrics).open()?;
                Some(TaskQueue::new(queue, &scheduler)?)
            }
            None => None,
        };
        Ok(Tripod { queue, memory, scheduler, metrics })
    }

    /// Returns the collector in which the new components register.
    fn choose_metrics(&self) -> MetricsCollector {
        let of_scheduler = self.scheduler.given_metrics().cloned();
        let of_memory =
            self.memory.as_ref().and_then(|memory| memory.root().part_metrics().given());
        let mut of_components = of_scheduler.into_iter().chain(of_memory);
        (self.metrics.clone())
            .or_else(|| of_components.find(|metrics| self.may_take_over(metrics)))
            .or_else(|| self.memory.as_ref()?.own_metrics().cloned())
            .unwrap_or_default()
    }

    /// Whether `metrics` has none of the components that `build` creates. Warns if it has, since
    /// their counters would add up, also in their statistics.
    fn may_take_over(&self, metrics: &MetricsCollector) -> bool {
        let is_in_use = metrics.has_family("tripod_scheduler_running")
            || (self.memory.is_none() && metrics.has_family("tripod_memory_bytes"))
            || (self.durable.is_some() && metrics.has_family("tripod_queue_tasks"));
        if is_in_use {
            tracing::warn!(
                "the collector that a component was given already has the metrics of another scheduler, memory manager \
                 or queue, so this `Tripod` does not report to it; read `tripod.metrics()`"
            );
        }
        !is_in_use
    }
}

/// A memory manager, a task scheduler and a metrics collector that work together.
///
/// Cheap to clone; clones share the same components. When the last clone is dropped without a
/// [`shutdown`](Self::shutdown), every task is cancelled.
///
/// A program that daemonizes must fork first and build this in the child, as with a tokio runtime.
///
/// # Examples
/// ```
/// use tripod::{Task, Tripod};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), tripod::Error> {
/// let tripod = Tripod::builder().build()?;
/// let buffer = tripod.memory().acquire(4096)?;
/// let handle = tripod.submit(Task::new(async move { buffer.len() }))?;
/// assert_eq!(handle.await?, 4096);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Tripod {
    queue: Option<TaskQueue>,
    memory: MemoryManager,
    scheduler: TaskScheduler,
    metrics: MetricsCollector,
}

impl Tripod {
    /// Returns a builder.
    pub fn builder() -> TripodBuilder {
        TripodBuilder::default()
    }

    /// Returns the memory manager.
    ///
    /// # Examples
    /// A `Vec` lives in pooled memory, under a budget:
    /// ```
    /// use tripod::MemoryManager;
    ///
    /// let memory = MemoryManager::builder().build()?;
    /// let index = memory.budget("index").limit_bytes(64 << 10).create()?;
    /// let mut numbers = Vec::new_in(index.allocator());
    /// numbers.extend(0..1000_u64);
    /// assert_eq!(index.used_bytes(), 8192);
    /// # Ok::<(), tripod::Error>(())
    /// ```
    #[must_use]
    pub fn memory(&self) -> &MemoryManager {
        &self.memory
    }

    /// Returns the scheduler.
    #[must_use]
    pub fn scheduler(&self) -> &TaskScheduler {
        &self.scheduler
    }

    /// Returns the metrics collector.
    #[must_use]
    pub fn metrics(&self) -> &MetricsCollector {
        &self.metrics
    }

    /// Returns the durable task queue, to add tasks and to register their handlers.
    ///
    /// # Errors
    /// [`NotDurable`] if [`TripodBuilder::durable`] was not called.
    ///
    /// # Examples
    /// Saved steps and added tasks belong to the queue, so they do not stay in the heap of tasks:
    /// ```standalone_crate
    /// use tripod::memory::CountingAllocator;
    /// use tripod::queue::{Attempt, Failure, NewTask};
    ///
    /// #[global_allocator]
    /// static ALLOCATOR: CountingAllocator = CountingAllocator::new();
    ///
    /// async fn ingest(attempt: Attempt, (): ()) -> Result<Vec<usize>, Failure> {
    ///     let text = attempt.step("fetch", async |_| Ok("x".repeat(500_000))).await?;
    ///     let lengths = attempt.map("measure", "length", [&text]).await?;
    ///     attempt.enqueue(NewTask::json("default", &text)?).await?;
    ///     Ok(lengths)
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let directory = tempfile::tempdir()?;
    /// let tripod = tripod::Tripod::builder().durable(directory.path()).build()?;
    /// let queue = tripod.queue()?;
    /// queue.register("length", async |_, text: String| Ok(text.len())).await?;
    /// queue.register("ingest", ingest).await?;
    /// let ended = queue.durable().wait(queue.enqueue("ingest", &()).await?.id).await;
    /// assert_eq!(ended.expect("it is kept").result::<Vec<usize>>()?, [500_000]);
    /// assert!(tripod.scheduler().stats().heap.expect("it is counted").bytes < 400_000);
    /// # Ok(())
    /// # }
    /// ```
    pub fn queue(&self) -> Result<&TaskQueue, NotDurable> {
        self.queue.as_ref().ok_or(NotDurable)
    }

    /// Queues a task; see [`TaskScheduler::submit`].
    ///
    /// # Errors
    /// As there: if the task needs more memory than the budget has, the queue is full, or shutdown
    /// has begun.
    #[track_caller]
    pub fn submit<T: Send + 'static>(&self, task: Task<T>) -> Result<TaskHandle<T>, SubmitError> {
        self.scheduler.submit(task)
    }

    /// Ends the tasks as `drain` says and waits until they have ended and their callbacks have
    /// returned; see [`TaskScheduler::shutdown`]. If tasks submit other tasks, [allow
    /// subtasks](Shutdown::allow_subtasks).
    ///
    /// Durable tasks that have not started, or that [`Drain::Now`] cancels, stay in their directory
    /// for the next process.
    pub fn shutdown(&self, drain: Drain) -> Shutdown {
        if let Some(queue) = &self.queue {
            return queue.shutdown(drain).into();
        }
        self.scheduler.shutdown(drain).into()
    }
}
