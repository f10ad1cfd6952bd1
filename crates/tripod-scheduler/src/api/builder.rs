//! Builds a scheduler from its settings.

use std::any::Any;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tripod_memory::watch::QueueOf;
use tripod_memory::{Budget, MemoryManager, SystemMemory};
use tripod_metrics::{MetricsCollector, PartMetrics};
use tripod_model::Priority;

use crate::adaptive::Learner;
use crate::admission::Admission;
use crate::api::scheduler::TaskScheduler;
use crate::engine::alarm;
use crate::engine::callback::Callback;
use crate::engine::clock::has_tokio_stopped;
use crate::engine::driver::{Driver, stand_in};
use crate::engine::shared::{Parts, SchedulerCore};
use crate::engine::telemetry::Telemetry;
use crate::engine::user_values::UserValues;
use crate::engine::watchdog::Watchdog;
use crate::engine::{panics, patrol};
use crate::heap::{Heap, HeapOptions};
use crate::queue::discipline::Discipline;
use crate::queue::nanos;
use crate::queue::passed::PassedPriorities;
use crate::queue::{Queue, Rules, UNLIMITED};
use crate::reports::error::TelemetryError;
use crate::reports::status::TaskEnd;

/// The default limit of waiting tasks.
const QUEUE_LIMIT: usize = 1_000_000;
const REPORT_BLOCKING_AFTER: Duration = Duration::from_millis(100);
const HISTORY_MAX: u32 = 10_000;
const HISTORY: Duration = Duration::from_secs(3600);
/// How long a task of each priority may wait by default before it is overdue, from `Low` to
/// `Emergency`.
const MAX_WAIT: [Duration; Priority::COUNT] = [
    Duration::from_secs(60),
    Duration::from_secs(20),
    Duration::from_secs(10),
    Duration::from_secs(5),
    Duration::from_secs(1),
];

/// Why a [`TaskScheduler`] could not be built.
///
/// # Examples
/// ```
/// use tripod_scheduler::{BuildError, TaskScheduler};
///
/// // Outside of a tokio runtime.
/// assert!(matches!(TaskScheduler::builder().build(), Err(BuildError::NoRuntime)));
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// There is no current tokio runtime, and none was given.
    #[error("no tokio runtime; build the scheduler within one, or pass a runtime handle")]
    NoRuntime,
    /// A limit is 0, so no task could run.
    #[error("`{option}` is 0, so no task could run; set it to at least 1, or leave it out")]
    ZeroLimit {
        /// The name of the builder's method.
        option: &'static str,
    },
    /// The metrics could not be registered.
    #[error("cannot register the scheduler's metrics: {0}")]
    Telemetry(#[from] TelemetryError),
    /// The system has refused the threads of rayon's global pool. Only with the feature `rayon`.
    #[error("cannot start the threads for compute tasks")]
    NoThreads,
}

/// The memory that a scheduler reserves from: a [`Budget`], the root budget of a
/// [`MemoryManager`], or the [`Container`].
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_scheduler::TaskScheduler;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let memory = MemoryManager::builder().build()?;
/// let imports = memory.budget("imports").limit_bytes(1 << 30).create()?;
/// let scheduler = TaskScheduler::builder().memory(&imports).build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct TaskMemory(Budget);

impl TaskMemory {
    pub(crate) fn budget(&self) -> &Budget {
        &self.0
    }
}

/// A budget of [80 % of the container's memory](SystemMemory::budget_bytes), for
/// [`map_within`](crate::ParallelExt::map_within) without a memory manager. All its uses in a
/// process share that budget. Only Linux reports its memory, so elsewhere it has no limit.
#[derive(Clone, Copy, Debug)]
pub struct Container;

impl From<Container> for TaskMemory {
    fn from(_: Container) -> Self {
        static MEMORY: LazyLock<MemoryManager> = LazyLock::new(|| {
            let bytes = SystemMemory::new().budget_bytes().map_or(u64::MAX, |bytes| bytes.max(1));
            let memory = MemoryManager::builder().budget_bytes(bytes).background_collection(false);
            memory.build().expect("a manager without a thread or a collector needs only a budget")
        });
        Self::from(&*MEMORY)
    }
}

impl From<Budget> for TaskMemory {
    fn from(budget: Budget) -> Self {
        Self(budget)
    }
}

impl From<&Budget> for TaskMemory {
    fn from(budget: &Budget) -> Self {
        Self(budget.clone())
    }
}

impl From<MemoryManager> for TaskMemory {
    fn from(manager: MemoryManager) -> Self {
        Self::from(&manager)
    }
}

impl From<&MemoryManager> for TaskMemory {
    fn from(manager: &MemoryManager) -> Self {
        Self(manager.root().clone())
    }
}

/// What [`TaskScheduler::submit`] does when the queue is full.
///
/// [`TaskScheduler::submit_when_free`] waits for room in either case.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Overflow, Task, TaskError, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let newest = TaskScheduler::builder().queue_limit(1).overflow(Overflow::DropOldest).build()?;
/// let old = newest.submit(Task::new(async {}))?;
/// let new = newest.submit(Task::new(async {}))?;
/// assert_eq!((old.await, new.await), (Err(TaskError::Expired), Ok(())));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Overflow {
    /// Refuses the new task; the default.
    #[default]
    Reject,
    /// Drops the oldest queued task of the lowest priority, unless that priority is above the new
    /// task's. The dropped task ends as [`Expired`](crate::TaskError::Expired). If there is no such
    /// task, the new one is refused.
    DropOldest,
}

/// Builds a [`TaskScheduler`]; created by [`TaskScheduler::builder`].
///
/// | option | default |
/// |---|---|
/// | [`concurrency`](Self::concurrency) | no limit |
/// | [`emergency_slots`](Self::emergency_slots) | 1 |
/// | [`blocking_threads`](Self::blocking_threads) | as many as tokio's `spawn_blocking` has |
/// | [`queue_limit`](Self::queue_limit) | 1 000 000 |
/// | [`overflow`](Self::overflow) | [`Overflow::Reject`] |
/// | [`discipline`](Self::discipline) | [`Discipline::Priority`] |
/// | [`learner`](Self::learner) | a new one |
/// | [`max_wait`](Self::max_wait) | 60, 20, 10, 5 and 1 s from `Low` to `Emergency` |
/// | [`history`](Self::history) | 10 000 tasks, 1 h |
/// | [`memory`](Self::memory) | none |
/// | [`count_heap`](Self::count_heap) | if the allocator counts |
/// | [`strict_heap`](Self::strict_heap) | no |
/// | [`allocator_brake`](Self::allocator_brake), [`avoid_huge_pages`](Self::avoid_huge_pages) | yes |
/// | [`report_blocking_after`](Self::report_blocking_after) | 100 ms |
/// | [`metrics`](Self::metrics) | a collector of its own |
/// | [`runtime`](Self::runtime) | the one that `build` is called in |
///
/// # Examples
/// ```
/// use tripod_scheduler::TaskScheduler;
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().concurrency(1000).queue_limit(100_000).build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default)]
#[must_use = "a builder does nothing before build()"]
pub struct TaskSchedulerBuilder {
    concurrency: Option<usize>,
    emergency_slots: Option<usize>,
    blocking_threads: Option<usize>,
    queue_limit: Option<usize>,
    overflow: Overflow,
    discipline: Discipline,
    learner: Option<Learner>,
    max_wait: Option<[Duration; Priority::COUNT]>,
    history: Option<(u32, Duration)>,
    memory: Option<TaskMemory>,
    ignores_heap: bool,
    heap: HeapOptions,
    report_blocking_after: Option<Duration>,
    metrics: Option<MetricsCollector>,
    runtime: Option<Handle>,
    user_values: UserValues,
    callbacks: Vec<Callback>,
    #[cfg(feature = "rayon")]
    compute_pool: Option<Arc<rayon::ThreadPool>>,
}

impl TaskSchedulerBuilder {
    /// Sets how many tasks may run at the same time; default: as many as fit into memory.
    ///
    /// The limit is exact, since it may stand for connections. It counts async, blocking and
    /// compute tasks together, also while they wait for a socket or a timer. An urgent task waits
    /// for a place like any other, unless it can use an [emergency slot](Self::emergency_slots).
    pub fn concurrency(mut self, tasks: usize) -> Self {
        self.concurrency = Some(tasks);
        self
    }

    /// Sets how many tasks of [`Priority::Emergency`] may run beyond the
    /// [concurrency](Self::concurrency) and the number of [threads](Self::blocking_threads);
    /// default: 1.
    ///
    /// Emergencies use these slots first, so that they take as few permits as possible from other
    /// tasks.
    ///
    /// # Examples
    /// ```
    /// let strict = tripod_scheduler::TaskScheduler::builder().emergency_slots(0);
    /// # drop(strict);
    /// ```
    pub fn emergency_slots(mut self, tasks: usize) -> Self {
        self.emergency_slots = Some(tasks);
        self
    }

    /// Sets how many [blocking tasks](crate::Task::blocking) may run at the same time, each on its
    /// own thread; default: no limit but that of tokio's `spawn_blocking`, whose threads they use.
    pub fn blocking_threads(mut self, threads: usize) -> Self {
        self.blocking_threads = Some(threads);
        self
    }

    /// Sets the pool for [compute tasks](crate::Task::compute); default: rayon's global pool.
    /// Requires the feature `rayon`.
    ///
    /// # Examples
    /// ```
    /// # use std::sync::Arc;
    /// let pool = rayon::ThreadPoolBuilder::new().num_threads(1).build()?;
    /// let scheduler = tripod_scheduler::TaskScheduler::builder().compute_pool(Arc::new(pool));
    /// # Ok::<(), rayon::ThreadPoolBuildError>(())
    /// ```
    #[cfg(feature = "rayon")]
    pub fn compute_pool(mut self, pool: Arc<rayon::ThreadPool>) -> Self {
        self.compute_pool = Some(pool);
        self
    }

    /// Sets how many tasks may wait, not counting running tasks; default: 1 000 000. Tasks that
    /// wait for a dependency, a time, a limit or their next attempt count too. With 0 every task is
    /// refused.
    pub fn queue_limit(mut self, tasks: usize) -> Self {
        self.queue_limit = Some(tasks);
        self
    }

    /// Sets what happens to a new task when the queue is full; default: [`Overflow::Reject`].
    pub fn overflow(mut self, overflow: Overflow) -> Self {
        self.overflow = overflow;
        self
    }

    /// Sets the order in which waiting tasks start; default: [`Discipline::Priority`].
    pub fn discipline(mut self, discipline: Discipline) -> Self {
        self.discipline = discipline;
        self
    }

    /// Sets the learner that forecasts durations, if the [discipline](Self::discipline) uses them;
    /// default: a new one without data.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Discipline, TaskScheduler};
    /// use tripod_scheduler::adaptive::Learner;
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let path = std::env::temp_dir().join(format!("tripod-builder-{}", std::process::id()));
    /// let (learner, _) = Learner::open(&path)?;
    /// let builder = TaskScheduler::builder().discipline(Discipline::Adaptive).learner(&learner);
    /// let scheduler = builder.build()?;
    /// // ... and before the end:
    /// learner.save(&path)?;
    /// # std::fs::remove_file(path)?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn learner(mut self, learner: &Learner) -> Self {
        self.learner = Some(learner.clone());
        self
    }

    /// Sets after how long a waiting task of `priority` is overdue; default: 60, 20, 10, 5 and 1 s
    /// from `Low` to `Emergency`.
    ///
    /// An overdue task starts before all others, whatever their priorities. At most every fifth
    /// start is an overdue task, so overdue tasks get a fifth of the starts even when many urgent
    /// tasks wait. The same applies to the polls of started tasks.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_scheduler::{Priority, TaskScheduler};
    /// let patient = TaskScheduler::builder().max_wait(Priority::Low, Duration::from_secs(3600));
    /// # drop(patient);
    /// ```
    pub fn max_wait(mut self, priority: Priority, time: Duration) -> Self {
        self.max_wait.get_or_insert(MAX_WAIT)[priority.index()] = time;
        self
    }

    /// Sets how many ended tasks are remembered for queries, and for how long; default: 10 000
    /// tasks, 1 h.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// let forgetful = tripod_scheduler::TaskScheduler::builder().history(0, Duration::ZERO);
    /// # drop(forgetful);
    /// ```
    pub fn history(mut self, tasks: u32, time: Duration) -> Self {
        self.history = Some((tasks, time));
        self
    }

    /// Sets the memory that tasks can reserve; default: none, so tasks that need memory are
    /// refused.
    pub fn memory(mut self, memory: impl Into<TaskMemory>) -> Self {
        self.memory = Some(memory.into());
        self
    }

    /// Sets whether the memory of each task is measured; default: true. Counting the heap needs a
    /// [`CountingAllocator`](tripod_memory::CountingAllocator) as the global allocator. Without
    /// one, a scheduler with a budget measures how much its tasks add to the process.
    ///
    /// Memory that a task allocates while it is polled counts for that task until any thread frees
    /// it. Each allocation counts as at least 32 bytes. With a [budget](Self::memory), the heap of
    /// the whole process counts against the budget:
    ///
    /// - A task without [`memory_bytes`](crate::Task::memory_bytes) starts when the recent peak of
    ///   its [kind](crate::Task::kind) fits, adjusted to the [size of its
    ///   input](crate::Task::input_bytes) if it has one. While the kind is unknown, the task
    ///   reserves 128 times its input size, up to half of the budget.
    /// - A task that needs more is paused at its next `await` until the extra memory fits. No
    ///   allocation, buffer or reservation fails or waits because the heap fills the budget.
    /// - Tasks may wait for each other in ways that the scheduler cannot see. So when waiting does
    ///   not help, one task at a time may grow beyond the budget, unless the heap is
    ///   [strict](Self::strict_heap).
    ///
    /// `docs/guide/waiting.md` has the rule, and `docs/reference/heap.md` its details.
    ///
    /// Turn counting off if the tasks make their own reservations for their heap, or their heap
    /// would count twice.
    ///
    /// # Examples
    /// ```standalone_crate
    /// use tripod_memory::CountingAllocator;
    /// use tripod_scheduler::{Task, TaskError, TaskScheduler};
    ///
    /// #[global_allocator]
    /// static ALLOCATOR: CountingAllocator = CountingAllocator::new();
    ///
    /// #[tokio::main(flavor = "current_thread")]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let scheduler = TaskScheduler::builder().build()?;
    ///     let greedy = Task::new(async {
    ///         let rows = vec![1_u8; 5 << 20];
    ///         tokio::task::yield_now().await;
    ///         rows.len()
    ///     });
    ///     let error = scheduler.submit(greedy.heap_limit_bytes(1 << 20))?.await;
    ///     assert!(matches!(error, Err(TaskError::HeapLimit { used_bytes: 5_242_880.., .. })));
    ///     Ok(())
    /// }
    /// ```
    pub fn count_heap(mut self, counts: bool) -> Self {
        self.ignores_heap = !counts;
        self
    }

    /// Sets whether the [counted heap](Self::count_heap) gets nothing beyond the budget; default:
    /// false.
    ///
    /// The scheduler cannot tell tasks that wait for a slow database from tasks that wait for each
    /// other. By default it lends memory after a while, so that every program ends. A strict
    /// scheduler waits and warns instead. So a program that really needs more than its budget then
    /// waits for ever, unless its tasks have a timeout.
    ///
    /// # Examples
    /// ```
    /// let strict = tripod_scheduler::TaskScheduler::builder().strict_heap(true);
    /// # drop(strict);
    /// ```
    pub fn strict_heap(mut self, is_strict: bool) -> Self {
        self.heap.is_strict = is_strict;
        self
    }

    /// Sets whether threads outside the runtime may wait in the allocator; default: true.
    ///
    /// They wait only in an HTTP service or a [batch](crate::BatchExt) whose [counted
    /// heap](Self::count_heap) exceeds the budget and nears the limit of its container. Turn this
    /// off if such threads allocate while they hold locks that your handlers need.
    pub fn allocator_brake(mut self, is_on: bool) -> Self {
        self.heap.has_brake = is_on;
        self
    }

    /// Sets whether the scheduler may turn transparent huge pages off for the process and its
    /// children; default: true.
    ///
    /// It does so if the [heap is counted](Self::count_heap) against a budget of more than half of
    /// the container's limit, once the process fills that half, or at once if the limit is below
    /// 512 MiB. Huge pages can make the heap half as large again.
    pub fn avoid_huge_pages(mut self, avoids: bool) -> Self {
        self.heap.avoids_huge_pages = avoids;
        self
    }

    /// Sets each of the two limits unless it is already set. The builder of a `Tripod` uses this.
    #[doc(hidden)]
    pub fn or_limits(mut self, concurrency: Option<usize>, queue_limit: Option<usize>) -> Self {
        self.concurrency = self.concurrency.or(concurrency);
        self.queue_limit = self.queue_limit.or(queue_limit);
        self
    }

    /// Sets after how long a single poll counts as blocking its thread; default: 100 ms, and
    /// [`Duration::MAX`] is never.
    ///
    /// While a task blocks, it is reported with its kind and the place where it was submitted: in
    /// an [event](TaskScheduler::events), a warning in the log, [`why`](TaskScheduler::why),
    /// [`stats`](TaskScheduler::stats) and the metrics. A watchdog thread checks every 10 ms while
    /// tasks are polled. It cannot distinguish `block_in_place` from other blocking, although
    /// `block_in_place` holds up no other task; use [`Task::blocking`](crate::Task::blocking)
    /// instead.
    pub fn report_blocking_after(mut self, time: Duration) -> Self {
        self.report_blocking_after = Some(time);
        self
    }

    /// Sets where the metrics are registered; default: a collector of its own.
    ///
    /// The [memory manager](Self::memory) and a durable queue that runs in this scheduler appear in
    /// the collector too, unless they were given another. Likewise, a scheduler without a collector
    /// appears in theirs.
    ///
    /// Use a separate collector for each scheduler. If two share one, their counters add up, also
    /// in [`TaskScheduler::stats`], and the gauges show the scheduler that was built last.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::MetricsCollector;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let metrics = MetricsCollector::new();
    /// let scheduler = tripod_scheduler::TaskScheduler::builder().metrics(&metrics).build()?;
    /// assert!(metrics.encode_text().contains("tripod_scheduler_running 0\n"));
    /// # Ok(())
    /// # }
    /// ```
    pub fn metrics(mut self, metrics: &MetricsCollector) -> Self {
        self.metrics = Some(metrics.clone());
        self
    }

    /// Returns the collector that was set. The builder of a `Tripod` uses this.
    #[doc(hidden)]
    #[must_use]
    pub fn given_metrics(&self) -> Option<&MetricsCollector> {
        self.metrics.as_ref()
    }

    /// Sets the runtime that polls the tasks; default: the runtime that `build` is called in.
    ///
    /// If the runtime has no time driver, the scheduler logs a warning and starts a thread for the
    /// delays and timeouts of tasks. [`TaskScheduler::repeat`] needs the time driver.
    ///
    /// # Examples
    /// ```
    /// let runtime = tokio::runtime::Runtime::new()?;
    /// let scheduler = tripod_scheduler::TaskScheduler::builder().runtime(runtime.handle().clone());
    /// assert!(scheduler.build().is_ok());
    /// # Ok::<(), std::io::Error>(())
    /// ```
    pub fn runtime(mut self, runtime: Handle) -> Self {
        self.runtime = Some(runtime);
        self
    }

    /// Adds a value that all tasks can [access](crate::TaskContext::state) by its type; default:
    /// none. A second value of the same type replaces the first.
    pub fn state<S: Any + Send + Sync>(mut self, value: S) -> Self {
        self.user_values.insert(value);
        self
    }

    /// Calls `call` when any task has ended, whatever its outcome; see
    /// [`Task::on_complete`](crate::Task::on_complete).
    ///
    /// # Examples
    /// ```
    /// let told = tripod_scheduler::TaskScheduler::builder().on_complete(|end| println!("{}", end.id));
    /// # drop(told);
    /// ```
    pub fn on_complete(mut self, call: impl Fn(&TaskEnd) + Send + Sync + 'static) -> Self {
        self.callbacks.push(Callback::on_complete(call));
        self
    }

    /// Calls `call` when any task has ended without success.
    ///
    /// # Examples
    /// ```
    /// let told = tripod_scheduler::TaskScheduler::builder().on_failure(|end| eprintln!("{}", end.status));
    /// # drop(told);
    /// ```
    pub fn on_failure(mut self, call: impl Fn(&TaskEnd) + Send + Sync + 'static) -> Self {
        self.callbacks.push(Callback::on_failure(call));
        self
    }

    fn rules(&self) -> Rules {
        let blocking = self.blocking_threads.unwrap_or(usize::MAX);
        let (history_max, history) = self.history.unwrap_or((HISTORY_MAX, HISTORY));
        let count = |tasks: usize| u32::try_from(tasks).unwrap_or(u32::MAX);
        Rules {
            concurrency: self.concurrency.map_or(UNLIMITED, count),
            threads: [UNLIMITED, count(blocking), count(self.compute_threads())],
            emergency_slots: count(self.emergency_slots.unwrap_or(1)),
            waiting_max: self.queue_limit.unwrap_or(QUEUE_LIMIT),
            discipline: self.discipline,
            drops_oldest: self.overflow == Overflow::DropOldest,
            max_wait_ns: match self.discipline {
                // All tasks are due at once, so the oldest is due first.
                Discipline::Fifo => [0; Priority::COUNT],
                _ => self.max_wait.unwrap_or(MAX_WAIT).map(nanos),
            },
            history_max,
            history_ns: nanos(history),
        }
    }

    fn compute_threads(&self) -> usize {
        #[cfg(feature = "rayon")]
        return match &self.compute_pool {
            Some(pool) => pool.current_num_threads(),
            None => rayon::current_num_threads(),
        };
        #[cfg(not(feature = "rayon"))]
        0
    }

    /// Builds the scheduler, and spawns the tokio tasks that poll its tasks.
    ///
    /// # Errors
    /// [`BuildError::NoRuntime`] outside of a tokio runtime if none was set,
    /// [`BuildError::ZeroLimit`] for a concurrency or a number of threads of 0,
    /// [`BuildError::Telemetry`] if the collector has other metrics of the same names,
    /// [`BuildError::NoThreads`] if rayon's global pool cannot start.
    pub fn build(self) -> Result<TaskScheduler, BuildError> {
        let limits =
            [("concurrency", self.concurrency), ("blocking_threads", self.blocking_threads)];
        if let Some((option, _)) = limits.into_iter().find(|(_, limit)| *limit == Some(0)) {
            return Err(BuildError::ZeroLimit { option });
        }
        let runtime = match &self.runtime {
            Some(runtime) => runtime.clone(),
            None => Handle::try_current().map_err(|_| BuildError::NoRuntime)?,
        };
        #[cfg(feature = "rayon")]
        if self.compute_pool.is_none() && !crate::engine::compute_pool::start_default_pool() {
            return Err(BuildError::NoThreads);
        }
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let rules = self.rules();
        let metrics = self.metrics.clone().unwrap_or_default();
        let workers = runtime.metrics().num_workers().max(1);
        let max_wait = self.max_wait.unwrap_or(MAX_WAIT);
        let memory = self.memory.clone().map(|memory| memory.0);
        // Without this, the clock could not follow the runtime's clock; see `Clock::new`.
        let _runtime = runtime.enter();
        let options = HeapOptions { is_simulated: has_tokio_stopped(), ..self.heap };
        let new_heap = || Heap::new(memory.as_ref(), options, processors);
        let heap = if self.ignores_heap { None } else { new_heap() };
        let report_after = self.report_blocking_after.unwrap_or(REPORT_BLOCKING_AFTER);
        let shared = Arc::new(SchedulerCore::new(Parts {
            queue_limit: rules.waiting_max,
            queue: Queue::new(rules),
            drivers: workers,
            processors,
            telemetry: Telemetry::register(&metrics)?,
            admission: Admission::new(heap, memory),
            watchdog: Watchdog::new(report_after),
            user_values: self.user_values,
            learner: self.discipline.learns().then(|| self.learner.unwrap_or_default()),
            callbacks: self.callbacks,
            runtime: runtime.clone(),
            #[cfg(feature = "rayon")]
            compute_pool: self.compute_pool,
        }));
        shared.observe(&metrics)?;
        panics::record_locations();
        shared.set_up_pools();
        let has_threads = runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
        if has_threads {
            shared.drivers.stand_ins.jobs.set(&shared, stand_in);
        }
        let needs_watchdog =
            has_threads || shared.admission.heap.is_some() || report_after < Duration::MAX;
        // Miri reports a thread that outlives the program as an error.
        if needs_watchdog && (cfg!(miri) || !patrol::start(&shared)) {
            shared.drivers.stand_ins.expect_blocking();
        }
        // With a single worker, a driver that spins in search of work would block the tasks that
        // could create work.
        let may_search = has_threads && workers > 1;
        for number in 0..workers {
            let passed = PassedPriorities::new(max_wait);
            runtime.spawn(Driver::new(Arc::clone(&shared), number, passed, may_search).drive());
        }
        runtime.spawn(Arc::clone(&shared).watch_runtime());
        runtime.spawn(alarm::ring(Arc::clone(&shared)));
        if let Some(budget) = &shared.admission.budget {
            QueueOf(budget).watch(Arc::<SchedulerCore>::downgrade(&shared));
            runtime.spawn(Arc::clone(&shared).request_memory());
        }
        let part = PartMetrics::new(&metrics, "tripod_scheduler_", self.metrics.is_some());
        Ok(TaskScheduler::of(shared, part))
    }
}
