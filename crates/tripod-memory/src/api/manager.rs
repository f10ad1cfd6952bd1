//! The memory manager and its builder.

use std::ops::Deref;
use std::time::{Duration, Instant};

use tripod_metrics::MetricsCollector;

use crate::accounting::classes::{SizeClassError, SizeClasses};
use crate::accounting::layout::ClassLayout;
use crate::api::budget::Budget;
use crate::api::stats::MemoryStats;
use crate::engine::collector;
use crate::engine::meter::{EngineMetrics, MeterError};
use crate::engine::{CollectStats, Engine, Ttl};
use crate::pressure::{Pressure, PressureSubscription, SystemMemory};
use crate::sys::page_bytes;

/// Pooled buffers and reservations under one hard budget.
///
/// A manager derefs to its root [`Budget`], whose methods hand out buffers and reservations.
///
/// Handles are cheap to clone, and all clones refer to the same manager. Reservations, buffers and
/// budgets keep its memory alive; nothing has to be closed.
///
/// **Fork first.** A program that daemonises or forks workers must build its managers after the
/// fork. When a process with several threads forks, locks that other threads held stay locked
/// forever in the child, and no thread collects an inherited manager there. A child that calls
/// `exec` at once, as with [`std::process::Command`], is safe.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
/// let buffer = memory.acquire(4000)?;
/// let reservation = memory.try_reserve(1 << 19)?;
/// assert_eq!(memory.stats().committed_bytes, 4096 + (1 << 19));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct MemoryManager {
    root: Budget,
    /// The metrics collector, if the manager made its own. A collector from the caller is not kept
    /// here, because its observers may hold this manager.
    own_metrics: Option<MetricsCollector>,
}

impl MemoryManager {
    /// Starts the configuration of a manager; see the builder's methods for the defaults.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(256 << 20).build()?;
    /// assert_eq!(memory.root().limit_bytes(), 256 << 20);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn builder() -> MemoryManagerBuilder {
        MemoryManagerBuilder {
            budget_bytes: u64::MAX,
            classes: Ok(SizeClasses::default()),
            ttl: TTL_DEFAULT,
            class_ttls: Vec::new(),
            metrics: None,
            is_collected_in_background: true,
            system: SystemMemory::new(),
            stall_timeout: None,
            wipes: false,
        }
    }

    /// Returns the collector that the manager made for its metrics; `None` if it was
    /// [given one](MemoryManagerBuilder::metrics).
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let page = memory.own_metrics().expect("none was given").encode_text();
    /// assert!(page.contains("tripod_memory_peak_bytes 0\n"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn own_metrics(&self) -> Option<&MetricsCollector> {
        self.own_metrics.as_ref()
    }

    /// Returns the topmost budget.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let buffer = memory.acquire(4096)?;
    /// assert_eq!((memory.root().path(), memory.root().used_bytes()), ("root", 4096));
    /// # drop(buffer);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn root(&self) -> &Budget {
        &self.root
    }

    /// Returns all idle memory to the system. The result is the number of bytes that were returned.
    ///
    /// This includes memory that other threads have cached, except for threads that are acquiring
    /// or releasing a buffer at that moment. It costs one system call per run of idle memory,
    /// without holding a lock.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// drop(memory.acquire(4096)?);
    /// assert_eq!(memory.trim(), 4096);
    /// assert_eq!(memory.stats().idle_bytes, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn trim(&self) -> u64 {
        self.root.engine().trim()
    }

    /// Does the work that is due at `now`, for about as long as `budget`: returns memory to the
    /// system that has been idle for too long, and drops objects of [pools](Self::object_pool).
    ///
    /// Then it samples the [memory pressure](Self::subscribe) if that is in use. If a request waits
    /// or a budget is overdrawn, it calls [spillers](Budget::register_spiller), for as long as they
    /// take.
    ///
    /// This runs in the background unless [`background_collection`] is turned off. In that case,
    /// call this method at least once per eighth of the shortest time to live; otherwise memory is
    /// returned late. Also call it whenever spillers should run. Do not pass a `now` that is ahead
    /// of later calls, because nothing is due until they have caught up. Other threads continue,
    /// since the manager's lock is held only for microseconds at a time.
    ///
    /// Panics of spillers, of destructors and of wakers are caught and
    /// [counted](MemoryStats::panics).
    ///
    /// [`background_collection`]: MemoryManagerBuilder::background_collection
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, Instant};
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder()
    ///     .ttl(Duration::from_secs(8))
    ///     .background_collection(false)
    ///     .build()?;
    /// drop(memory.acquire(100_000)?);
    /// let start = Instant::now();
    /// for second in 1..=10 {
    ///     memory.collect(start + Duration::from_secs(second), Duration::from_millis(1));
    /// }
    /// assert_eq!(memory.stats().idle_bytes, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn collect(&self, now: Instant, budget: Duration) -> CollectStats {
        self.root.engine().collect(now, budget)
    }

    /// Returns the current memory pressure.
    ///
    /// The system's values come from the latest collection. They are read at most once a second,
    /// and only while there is a subscription or a call within the last minute. So the first result
    /// reflects only the budget, which this call samples itself if the latest sample is more than a
    /// second old.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, PressureLevel, SystemMemory};
    /// let memory = MemoryManager::builder().budget_bytes(1000)
    ///     # .system_memory(SystemMemory::at("/nothing/there"))
    ///     .build()?;
    /// let reservation = memory.try_reserve(960)?;
    /// let pressure = memory.pressure();
    /// assert_eq!((pressure.level, pressure.used_bytes), (PressureLevel::Critical, 960));
    /// # drop(reservation);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn pressure(&self) -> Pressure {
        self.root.engine().pressure()
    }

    /// Subscribes to the memory pressure, to wait until its level changes. See
    /// [`PressureSubscription`], which has an example.
    ///
    /// While a subscription exists, the pressure is sampled once a second, and as soon as a request
    /// has to wait. Without background collection, only [`collect`](Self::collect) samples it.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let mut pressure = memory.subscribe();
    /// let next_level = async move { Some(pressure.changed().await?.level) };
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn subscribe(&self) -> PressureSubscription {
        self.root.engine().housekeeping.pressure.subscribe()
    }

    /// Returns the current counters and bytes. This takes a lock and reads every thread's counters.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// drop(memory.acquire(1500)?);
    /// let buffer = memory.acquire(1500)?;
    /// let stats = memory.stats();
    /// assert_eq!((stats.hits, stats.misses, stats.requested_bytes), (1, 1, 3000));
    /// assert_eq!((stats.used_bytes, stats.reserved_bytes), (1536, 0));
    /// # drop(buffer);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn stats(&self) -> MemoryStats {
        let engine = self.root.engine();
        let sums = engine.sums();
        MemoryStats {
            hits: sums.acquires.saturating_sub(sums.misses),
            misses: sums.misses,
            refused: engine.meter.refusals(),
            requested_bytes: sums.requested,
            reserved_bytes: sums.reserved,
            used_bytes: sums.used,
            idle_bytes: sums.idle,
            committed_bytes: sums.reserved + sums.used + sums.idle,
            peak_bytes: sums.peak,
            budget_bytes: self.root.limit_bytes(),
            waits: engine.meter.waits.get(),
            waiting: sums.waiting,
            waited: engine.meter.total_waited(),
            spilled_bytes: engine.meter.spilled_bytes.get(),
            panics: engine.housekeeping.panics(),
        }
    }
}

impl Deref for MemoryManager {
    type Target = Budget;

    #[inline(always)]
    fn deref(&self) -> &Budget {
        &self.root
    }
}

/// How long idle memory is kept by default. jemalloc keeps its idle pages for the same time.
const TTL_DEFAULT: Duration = Duration::from_secs(10);

/// Configures a manager before it is built; comes from [`MemoryManager::builder`].
///
/// # Examples
/// ```
/// # use std::time::Duration;
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder()
///     .budget_bytes(1 << 30)
///     .ttl(Duration::from_secs(60))
///     .background_collection(false)
///     .build()?;
/// assert_eq!(memory.stats().budget_bytes, 1 << 30);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a manager exists only once it is built"]
pub struct MemoryManagerBuilder {
    budget_bytes: u64,
    classes: Result<SizeClasses, SizeClassError>,
    ttl: Duration,
    class_ttls: Vec<(usize, Duration)>,
    metrics: Option<MetricsCollector>,
    is_collected_in_background: bool,
    system: SystemMemory,
    stall_timeout: Option<Duration>,
    wipes: bool,
}

impl MemoryManagerBuilder {
    /// Sets the root's limit in bytes. Default: `u64::MAX`, unlimited. Zero is refused.
    ///
    /// Pooled memory is committed in whole pages, so a budget of less than one page only allows
    /// reservations.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{BuildError, MemoryManager};
    /// let refused = MemoryManager::builder().budget_bytes(0).build();
    /// assert!(matches!(refused, Err(BuildError::ZeroBudget)));
    /// ```
    pub fn budget_bytes(mut self, bytes: u64) -> Self {
        self.budget_bytes = bytes;
        self
    }

    /// Sets the sizes of pooled buffers in bytes. Default: four per doubling from 64 B to 64 MiB.
    ///
    /// [`build`](Self::build) refuses a list that is empty, not strictly ascending, longer than
    /// 127, or has a size of 0 or of 128 GiB and more.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().size_classes([4096, 65536]).build()?;
    /// assert_eq!(memory.acquire(5000)?.capacity(), 65536);
    /// assert!(MemoryManager::builder().size_classes([4096, 4096]).build().is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn size_classes(mut self, sizes: impl IntoIterator<Item = usize>) -> Self {
        self.classes = SizeClasses::new(sizes);
        self
    }

    /// Sets the collector for the manager's metrics. Default: [its
    /// own](MemoryManager::own_metrics).
    ///
    /// A scheduler or a `Tripod` that uses the manager appears in this collector too, unless it was
    /// given another.
    ///
    /// Give each manager its own collector: two managers in one would add up in its counters, and
    /// so in their [`stats`](MemoryManager::stats), while its gauges would show the newer manager.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let metrics = tripod_metrics::MetricsCollector::new();
    /// let memory = MemoryManager::builder().metrics(&metrics).build()?;
    /// drop(memory.acquire(4096)?);
    /// let text = metrics.encode_text();
    /// assert!(text.contains("tripod_memory_peak_bytes 4096\n"), "{text}");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn metrics(mut self, metrics: &MetricsCollector) -> Self {
        self.metrics = Some(metrics.clone());
        self
    }

    /// Sets whether all budgets [wipe their buffers](crate::BudgetBuilder::wipe_on_release) on
    /// release. Default: no.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().wipe_on_release(true).build()?;
    /// memory.acquire(6)?.copy_from_slice(b"secret");
    /// assert_eq!(&memory.acquire_unwiped(6)?[..], [0; 6]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn wipe_on_release(mut self, is_wanted: bool) -> Self {
        self.wipes = is_wanted;
        self
    }

    /// Ends a wait for memory with the error `Stalled` once the queue has not moved for this long.
    /// Default: never, since a program may rightly wait for an hour. The time is checked four times
    /// a second.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_memory::{MemoryManager, ReserveError};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().budget_bytes(100).stall_timeout(Duration::from_millis(200)).build()?;
    /// let _held = memory.reserve(60).await?;
    /// assert!(matches!(memory.reserve(60).await, Err(ReserveError::Stalled { .. })));
    /// # Ok(())
    /// # }
    /// ```
    pub fn stall_timeout(mut self, timeout: Duration) -> Self {
        self.stall_timeout = Some(timeout);
        self
    }

    /// Sets how long memory may be idle before it is returned to the system. Default: 10 s.
    ///
    /// Memory is returned when it has been idle for between five eighths of `ttl` and the whole
    /// `ttl`. It is returned earlier if other requests need new memory. Zero is refused: call
    /// [`trim`](MemoryManager::trim) to keep nothing. [`Duration::MAX`] keeps idle memory forever.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_memory::{BuildError, MemoryManager};
    /// let refused = MemoryManager::builder().ttl(Duration::ZERO).build();
    /// assert!(matches!(refused, Err(BuildError::ZeroTtl)));
    /// ```
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets a separate time to live for the pool with buffers of `size_bytes`. Default: the value
    /// of [`ttl`](Self::ttl). If one pool is set several times, the last value applies.
    ///
    /// Zero is refused, and so is a size above the largest class. A time much longer than the
    /// shortest of all pools is accurate to an eighth of itself. It is limited to 2^31 eighths of
    /// the shortest time.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_memory::{BuildError, MemoryManager};
    /// let hour = Duration::from_secs(3600);
    /// MemoryManager::builder().class_ttl(1 << 20, hour).build()?;
    /// let refused = MemoryManager::builder().size_classes([4096]).class_ttl(8192, hour).build();
    /// assert!(matches!(refused, Err(BuildError::NoClass { size_bytes: 8192 })));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn class_ttl(mut self, size_bytes: usize, ttl: Duration) -> Self {
        self.class_ttls.push((size_bytes, ttl));
        self
    }

    /// Sets whether a background thread collects memory that is idle for too long. Default: yes.
    ///
    /// One thread serves all managers of the process. It is called `tripod-memory`, and sleeps
    /// while there is nothing to do. Without it, call [`collect`](MemoryManager::collect). The
    /// thread then starts only when a request has to wait, and only watches this manager's queue of
    /// requests: it changes their order if the queue is stuck, and applies the
    /// [`stall_timeout`](Self::stall_timeout).
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, Instant};
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().background_collection(false).build()?;
    /// drop(memory.acquire(4096)?);
    /// let start = Instant::now();
    /// memory.collect(start, Duration::from_millis(1));
    /// assert_eq!(memory.stats().idle_bytes, 4096);
    /// for eighth in 1..=8 {
    ///     memory.collect(start + Duration::from_secs(30) / 8 * eighth, Duration::from_millis(1));
    /// }
    /// assert_eq!(memory.stats().idle_bytes, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn background_collection(mut self, is_wanted: bool) -> Self {
        self.is_collected_in_background = is_wanted;
        self
    }

    /// Sets where the system's memory pressure is read. Default: this machine.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, SystemMemory};
    /// // The host's files, as mounted in a container.
    /// let builder = MemoryManager::builder().system_memory(SystemMemory::at("/host"));
    /// # builder.build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn system_memory(mut self, system: SystemMemory) -> Self {
        self.system = system;
        self
    }

    /// Builds the manager.
    ///
    /// # Errors
    /// See [`BuildError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// assert!(MemoryManager::builder().build().is_ok());
    /// assert!(MemoryManager::builder().budget_bytes(0).build().is_err());
    /// ```
    pub fn build(self) -> Result<MemoryManager, BuildError> {
        if self.budget_bytes == 0 {
            return Err(BuildError::ZeroBudget);
        }
        let classes = self
            .classes
            .clone()
            .map_err(|error| BuildError::SizeClasses { reason: error.to_string() })?;
        let ttl = Ttl::new(Instant::now(), &self.ttls(&classes)?);
        let metrics = self.metrics.clone().unwrap_or_default();
        let meter = EngineMetrics::new(&metrics, self.metrics.is_some())?;
        let layouts =
            classes.sizes().iter().map(|&size| ClassLayout::of(page_bytes(), size)).collect();
        let engine =
            Engine::new((self.budget_bytes, self.wipes), classes, layouts, ttl, meter, self.system);
        if let Some(timeout) = self.stall_timeout {
            engine.set_stall_timeout(timeout);
        }
        engine.meter.watch_sums(&engine).map_err(MeterError::from)?;
        engine.meter.watch_budget(&engine, &engine.root()).map_err(MeterError::from)?;
        if self.is_collected_in_background && !cfg!(loom) {
            collector::enlist(&engine).map_err(|error| BuildError::Thread(error.kind()))?;
        }
        Ok(MemoryManager {
            root: Budget::root(engine),
            own_metrics: self.metrics.is_none().then_some(metrics),
        })
    }

    /// The time to live of each class.
    fn ttls(&self, classes: &SizeClasses) -> Result<Vec<Duration>, BuildError> {
        let mut ttls = vec![self.ttl; classes.count()];
        for &(size_bytes, ttl) in &self.class_ttls {
            let class = classes.class_of(size_bytes);
            let class = class.ok_or(BuildError::NoClass { size_bytes })?;
            ttls[class] = ttl;
        }
        if self.ttl.is_zero() || ttls.iter().any(Duration::is_zero) {
            return Err(BuildError::ZeroTtl);
        }
        Ok(ttls)
    }
}

/// Why a manager or an object pool could not be built.
///
/// # Examples
/// ```
/// # use tripod_memory::{BuildError, MemoryManager};
/// let refused = MemoryManager::builder().budget_bytes(0).build().unwrap_err();
/// assert!(matches!(refused, BuildError::ZeroBudget));
/// assert_eq!(refused.to_string(), "the memory budget is 0 bytes");
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum BuildError {
    /// The budget is 0 bytes, so it could grant nothing.
    #[error("the memory budget is 0 bytes")]
    ZeroBudget,
    /// The time to live is 0, so nothing could be pooled.
    #[error("the time to live is 0, so the pool could keep nothing")]
    ZeroTtl,
    /// The list of [size classes](MemoryManagerBuilder::size_classes) is invalid.
    #[error("{reason}")]
    SizeClasses {
        /// What is wrong with the list.
        reason: String,
    },
    /// An object pool may keep 0 idle objects, so it could reuse nothing.
    #[error("the object pool may keep 0 idle objects; set `idle_max` to 1 or more")]
    ZeroIdleMax,
    /// A time to live was set for a size above the largest class.
    #[error(
        "cannot set a time to live for {size_bytes} bytes, which are above the largest size class"
    )]
    NoClass {
        /// The requested size in bytes.
        size_bytes: usize,
    },
    /// The system could not create the thread that collects idle memory.
    #[error("cannot create a thread to collect idle memory: {0}")]
    Thread(std::io::ErrorKind),
    /// The metrics collector refused the manager's metrics.
    #[error("cannot register the metrics of the memory manager: {0}")]
    Metrics(#[from] MeterError),
}
