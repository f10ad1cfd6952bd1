//! A memory manager, a task scheduler and a metrics collector that work together.
//!
//! A [`Tripod`] connects three components: a [`MemoryManager`] with a hard budget, a
//! [`TaskScheduler`] that starts a task only when its memory is free, and a [`MetricsCollector`]
//! that both report to.
//!
//! # Examples
//! ```
//! use tripod::{Drain, Priority, Task, Tripod};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), tripod::Error> {
//! let tripod = Tripod::new()?;
//! assert_eq!(tripod.submit(async { 1 + 1 })?.await?, 2);
//!
//! let index = Task::new(async { "indexed" }).priority(Priority::High).memory_bytes(16 << 20);
//! assert_eq!(tripod.submit(index)?.await?, "indexed");
//!
//! assert_eq!(tripod.shutdown(Drain::Finish).await.finished, 2);
//! assert!(tripod.metrics().encode_text().contains("tripod_memory_budget_bytes"));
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
//! | `queue` | durable tasks, which are stored in a directory and survive the process |
//!
//! # Features
//! All are off by default. Each enables the feature of the same name in one component, unless said
//! otherwise:
//! - `allocator-api2`: makes `Budget::allocator` of [`memory`] work with the collections of that
//!   crate and of `hashbrown`.
//! - `cluster`: adds `cluster` to `queue`, for one durable queue on several machines.
//! - `dashboard`: adds `dashboard`, a page that shows what goes on in this process, live in a
//!   browser.
//! - `durable`: adds `queue`. Durable tasks run in this process, under the same limits as all other
//!   tasks. `TripodBuilder::durable` has an example.
//! - `protected`: adds `protected` to [`memory`], for blocks that detect and repair changed bits.
//! - `remote`: adds `RemoteQueue` to `queue`, which runs the tasks of `tripod serve` in this
//!   process.
//! - `sealed`: adds `sealed` to [`memory`], for buffers that are encrypted while not in use, such
//!   as tokens and keys.
//! - `cron`, `rayon`, `serde` and `tower`: see [`scheduler`]. `tower` also adds
//!   `Tripod::http_layer`.
//! - `facade`, `history`, `http`, `https`, `otlp`, `process`, `promql`, `remote-write` and `tokio`:
//!   see [`metrics`].

mod builder;
#[cfg(feature = "dashboard")]
pub mod dashboard;
mod error;
#[cfg(doctest)]
mod guides;
mod shutdown;

pub use tripod_memory as memory;
pub use tripod_metrics as metrics;
#[cfg(feature = "durable")]
pub use tripod_queue as queue;
pub use tripod_scheduler as scheduler;

pub use builder::TripodBuilder;
pub use error::Error;
#[cfg(feature = "durable")]
pub use error::NotDurable;
pub use memory::MemoryManager;
pub use metrics::MetricsCollector;
pub use scheduler::{
    BatchExt, Container, Drain, KindLimits, ParallelExt, Priority, Recurrence, Retry, Task,
    TaskContext, TaskError, TaskHandle, TaskScheduler, TaskStatus,
};
pub use shutdown::Shutdown;

#[cfg(feature = "durable")]
use queue::TaskQueue;
use scheduler::{IntoTask, SubmitError};

/// A memory manager, a task scheduler and a metrics collector that work together.
///
/// Cheap to clone; clones share the same components. When the last clone is dropped without a
/// [`shutdown`](Self::shutdown), every task is cancelled, and the log says so.
///
/// A program that daemonizes must fork first and build this in the child, as with a tokio runtime.
///
/// # Examples
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), tripod::Error> {
/// let tripod = tripod::Tripod::new()?;
/// let buffer = tripod.memory().acquire(4096)?;
/// let handle = tripod.submit(async move { buffer.len() })?;
/// assert_eq!(handle.await?, 4096);
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Tripod {
    #[cfg(feature = "durable")]
    queue: Option<TaskQueue>,
    memory: MemoryManager,
    scheduler: TaskScheduler,
    metrics: MetricsCollector,
}

impl Tripod {
    /// Creates the components, with a budget of [80 % of the container's
    /// memory](TripodBuilder::memory_budget_from_container). Must be called within a tokio runtime,
    /// which then runs the tasks.
    ///
    /// # Errors
    /// [`Error::BuildScheduler`] outside of a tokio runtime.
    pub fn new() -> Result<Self, Error> {
        Self::builder().build()
    }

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
    #[cfg(feature = "durable")]
    pub fn queue(&self) -> Result<&TaskQueue, NotDurable> {
        self.queue.as_ref().ok_or(NotDurable)
    }

    /// Queues a future, or a [`Task`] with options; see [`TaskScheduler::submit`].
    ///
    /// # Errors
    /// As there: if the task needs more memory than the budget has, the queue is full, or shutdown
    /// has begun.
    #[track_caller]
    pub fn submit<W: IntoTask>(&self, work: W) -> Result<TaskHandle<W::Output>, SubmitError> {
        self.scheduler.submit(work)
    }

    /// Runs a future within the budget, and returns its result; see [`TaskScheduler::run`]. The
    /// future may borrow.
    ///
    /// # Examples
    /// ```
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), tripod::Error> {
    /// let tripod = tripod::Tripod::new()?;
    /// let text = String::from("a long document");
    /// assert_eq!(tripod.run(async { text.split(' ').count() }).await?, 3);
    /// # Ok(())
    /// # }
    /// ```
    #[inline]
    #[track_caller]
    pub fn run<W: scheduler::IntoRun>(&self, work: W) -> W::Run {
        self.scheduler.run(work)
    }

    /// Returns a layer for axum or tonic, which starts each request when its memory is free. For
    /// priorities, timeouts and other options, build a
    /// [`SchedulerLayer`](scheduler::SchedulerLayer) instead.
    ///
    /// # Examples
    /// ```
    /// use axum::{Router, routing::get};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), tripod::Error> {
    /// let tripod = tripod::Tripod::new()?;
    /// let service: Router = Router::new().route("/", get("hello")).layer(tripod.http_layer());
    /// # Ok(())
    /// # }
    /// ```
    #[cfg(feature = "tower")]
    #[must_use]
    #[track_caller]
    pub fn http_layer<B>(&self) -> scheduler::HttpSchedulerLayer<B> {
        scheduler::SchedulerLayer::new(&self.scheduler).http()
    }

    /// Ends the tasks as `drain` says and waits until they have ended and their callbacks have
    /// returned; see [`TaskScheduler::shutdown`]. A task that may finish may still submit others.
    ///
    /// Durable tasks that have not started, or that [`Drain::Now`] cancels, stay in their directory
    /// for the next process.
    pub fn shutdown(&self, drain: Drain) -> Shutdown {
        #[cfg(feature = "durable")]
        if let Some(queue) = &self.queue {
            return Shutdown::of_queue(queue.shutdown(drain));
        }
        Shutdown::of_scheduler(self.scheduler.shutdown(drain))
    }
}
