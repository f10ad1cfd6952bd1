//! Builds the components, and connects them.

#[cfg(feature = "durable")]
use std::path::PathBuf;

use crate::memory::{self, MemoryManager, SystemMemory};
use crate::metrics::MetricsCollector;
#[cfg(feature = "durable")]
use crate::queue::{DurableQueue, TaskQueue};
use crate::scheduler::TaskSchedulerBuilder;
use crate::{Error, Tripod};

/// Builds a [`Tripod`]; created by [`Tripod::builder`].
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing before build()"]
pub struct TripodBuilder {
    memory: Option<MemoryManager>,
    memory_budget_bytes: Option<u64>,
    scheduler: TaskSchedulerBuilder,
    concurrency: Option<usize>,
    queue_limit: Option<usize>,
    metrics: Option<MetricsCollector>,
    #[cfg(feature = "durable")]
    durable: Option<PathBuf>,
}

impl TripodBuilder {
    /// Sets how many bytes buffers and tasks may hold in total; default: [what the container
    /// allows](Self::memory_budget_from_container). `u64::MAX` is no limit.
    pub fn memory_budget_bytes(mut self, bytes: u64) -> Self {
        self.memory_budget_bytes = Some(bytes);
        self
    }

    /// Sets the budget to [80 % of the container's memory](SystemMemory::budget_bytes), or of the
    /// machine's available memory if that is less. This is the default, unless a [given
    /// manager](Self::memory) has a limit.
    ///
    /// Only Linux reports these figures. On other systems, a budget that you have set before stays.
    /// Without one, the log warns that the budget is unlimited.
    pub fn memory_budget_from_container(mut self) -> Self {
        self.memory_budget_bytes = SystemMemory::new().budget_bytes().or(self.memory_budget_bytes);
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

    /// Sets how many tasks may run at the same time; default: as many as fit into memory. See
    /// [`TaskSchedulerBuilder::concurrency`].
    pub fn concurrency(mut self, tasks: usize) -> Self {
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
    #[cfg(feature = "durable")]
    pub fn durable(mut self, directory: impl Into<PathBuf>) -> Self {
        self.durable = Some(directory.into());
        self
    }

    /// Builds the components and opens the durable tasks, if a directory is set; that takes about a
    /// second per million tasks. Must be called within a tokio runtime, which then runs the tasks.
    ///
    /// # Errors
    /// [`Error::BuildScheduler`] outside of a tokio runtime, or for a concurrency of 0; that or
    /// [`Error::BuildMemory`] if the collector has conflicting metrics; the latter for a budget of
    /// 0; `Error::OpenQueue` if the directory cannot be used, for example because another process
    /// uses it.
    pub fn build(self) -> Result<Tripod, Error> {
        let metrics = self.choose_metrics();
        let budget_bytes = self.choose_budget_bytes();
        let memory = match self.memory {
            _ if budget_bytes == 0 => return Err(memory::BuildError::ZeroBudget.into()),
            Some(memory) => {
                memory.set_limit_bytes(budget_bytes);
                memory
            }
            None => {
                MemoryManager::builder().budget_bytes(budget_bytes).metrics(&metrics).build()?
            }
        };
        let scheduler = self.scheduler.memory(&memory).metrics(&metrics).build()?;
        #[cfg(feature = "durable")]
        let queue = match self.durable {
            Some(directory) => {
                let queue = DurableQueue::builder(directory).metrics(&metrics).open()?;
                Some(TaskQueue::new(queue, &scheduler)?)
            }
            None => None,
        };
        Ok(Tripod {
            #[cfg(feature = "durable")]
            queue,
            memory,
            scheduler,
            metrics,
        })
    }

    fn choose_budget_bytes(&self) -> u64 {
        let of_manager = self.memory.as_ref().map(|memory| memory.limit_bytes());
        let chosen = (self.memory_budget_bytes)
            .or(of_manager.filter(|bytes| *bytes < u64::MAX))
            .or_else(|| SystemMemory::new().budget_bytes());
        chosen.unwrap_or_else(|| {
            tracing::warn!(
                "the system reports no memory limit, so the budget is unlimited; set `memory_budget_bytes`"
            );
            u64::MAX
        })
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
            || (self.memory.is_none() && metrics.has_family("tripod_memory_bytes"));
        #[cfg(feature = "durable")]
        let is_in_use =
            is_in_use || (self.durable.is_some() && metrics.has_family("tripod_queue_tasks"));
        if is_in_use {
            tracing::warn!(
                "the collector that a component was given already has the metrics of another scheduler, memory manager \
                 or queue, so this `Tripod` does not report to it; read `tripod.metrics()`"
            );
        }
        !is_in_use
    }
}
