//! The memory manager and its builder.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod_metrics::MetricsCollector;

use crate::accounting::classes::{SizeClassError, SizeClasses};
use crate::accounting::layout::ClassLayout;
use crate::api::acquire_when_free::AcquireWhenFree;
use crate::api::budget::{Budget, BudgetBuilder};
use crate::api::buffer::{AcquireError, Buffer};
use crate::api::reserve::{Reservation, Reserve, ReserveError};
use crate::api::stats::{ClassStats, MemoryStats};
use crate::engine::collector;
use crate::engine::leaks::{LeakReport, OnLeak};
use crate::engine::meter::{EngineMetrics, MeterError};
use crate::engine::{ClassSums, CollectStats, Engine, ReclaimMode, Ttl};
use crate::pressure::{Pressure, PressureSubscription, SystemMemory};
use crate::sys::page_bytes;

/// Pooled buffers and reservations under one hard budget.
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
            classes: SizeClasses::default(),
            ttl: TTL_DEFAULT,
            class_ttls: Vec::new(),
            metrics: None,
            is_collected_in_background: true,
            system: SystemMemory::new(),
            on_leak: None,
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

    /// Hands out a buffer of `len` bytes, charged to the root.
    ///
    /// The buffer comes from the pool of the smallest size class that holds `len`; from 64 bytes
    /// on, the default classes leave at most a fifth unused. A length above the largest class is
    /// mapped and unmapped individually. A length of 0 gives an empty buffer, which has no memory
    /// and is not counted.
    ///
    /// This method never waits for room: it uses free memory even while reservations wait (see
    /// [`Reserve`]), and returns idle buffers of other classes to the system before it fails. It
    /// does not call [spillers](crate::Spill).
    ///
    /// # Errors
    /// See [`AcquireError`]. Nothing is charged then.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{AcquireError, MemoryManager};
    /// let memory = MemoryManager::builder().budget_bytes(5000).build()?;
    /// let page = memory.acquire(4096)?;
    /// let refused = memory.acquire(1024).unwrap_err();
    /// assert!(matches!(refused, AcquireError::OverBudget { free_bytes: 904, .. }));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    #[inline]
    pub fn acquire(&self, len: usize) -> Result<Buffer, AcquireError> {
        self.root.acquire_with(len, ReclaimMode::Everything)
    }

    /// Hands out a buffer with room for `capacity` bytes, none of which are visible yet; see
    /// [`Budget::acquire_empty`].
    ///
    /// # Errors
    /// See [`AcquireError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let mut file = std::fs::File::open("Cargo.toml")?;
    /// let mut buffer = memory.acquire_empty(64 << 10)?;
    /// while buffer.read_from(&mut file)? > 0 {}
    /// assert!(buffer.starts_with(b"[package]"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    #[inline]
    pub fn acquire_empty(&self, capacity: usize) -> Result<Buffer, AcquireError> {
        self.root.acquire_empty(capacity)
    }

    /// Waits until there is room for a buffer of `len` bytes; see [`Budget::acquire_when_free`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
    /// assert_eq!(memory.acquire_when_free(4096).await?.len(), 4096);
    /// # Ok(())
    /// # }
    /// ```
    pub fn acquire_when_free(&self, len: usize) -> AcquireWhenFree {
        self.root.acquire_when_free(len)
    }

    /// Hands out a buffer of `len` bytes if that is possible at once; see [`Budget::try_acquire`].
    ///
    /// # Errors
    /// See [`AcquireError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let buffer = memory.try_acquire(1500)?;
    /// assert_eq!((buffer.len(), buffer.capacity()), (1500, 1536));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    #[inline]
    pub fn try_acquire(&self, len: usize) -> Result<Buffer, AcquireError> {
        self.root.acquire_with(len, ReclaimMode::Nothing)
    }

    /// Hands out a buffer of `len` zeroed bytes; see [`Budget::acquire_zeroed`].
    ///
    /// # Errors
    /// See [`AcquireError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// memory.acquire(1500)?.fill(7);
    /// assert!(memory.acquire_zeroed(1500)?.iter().all(|&byte| byte == 0));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn acquire_zeroed(&self, len: usize) -> Result<Buffer, AcquireError> {
        self.root.acquire_zeroed(len)
    }

    /// Hands out `count` buffers of `len` bytes, or none at all; see [`Budget::acquire_many`].
    ///
    /// # Errors
    /// See [`AcquireError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let ring = memory.acquire_many(4096, 8)?;
    /// assert_eq!((ring.len(), memory.stats().used_bytes), (8, 32_768));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn acquire_many(&self, len: usize, count: usize) -> Result<Vec<Buffer>, AcquireError> {
        self.root.acquire_many(len, count)
    }

    /// Reserves `bytes` of the root budget, and waits until they are free; see [`Reserve`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let reservation = memory.reserve(600).await?;
    /// assert_eq!(memory.stats().reserved_bytes, 600);
    /// # drop(reservation);
    /// # Ok(())
    /// # }
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn reserve(&self, bytes: u64) -> Reserve {
        self.root.reserve(bytes)
    }

    /// Reserves `bytes` of the root budget, and blocks the thread until they are free.
    /// [`Budget::reserve_blocking`] says how to avoid deadlocks with rayon and async code.
    ///
    /// # Errors
    /// The same as for [`Reserve`](Reserve#output).
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let first = memory.reserve_blocking(800)?;
    /// std::thread::spawn(move || drop(first));
    /// assert_eq!(memory.reserve_blocking(600)?.bytes(), 600);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn reserve_blocking(&self, bytes: u64) -> Result<Reservation, ReserveError> {
        self.reserve(bytes).wait()
    }

    /// Reserves `bytes` of the root budget if [`reserve`](Self::reserve) would not have to wait.
    ///
    /// # Errors
    /// The same as for [`Budget::try_reserve`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let reservation = memory.try_reserve(600)?;
    /// assert!(memory.try_reserve(600).is_err());
    /// drop(reservation);
    /// assert!(memory.try_reserve(600).is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    #[inline]
    pub fn try_reserve(&self, bytes: u64) -> Result<Reservation, ReserveError> {
        self.root.try_reserve(bytes)
    }

    /// Starts the configuration of a budget below the root; see [`Budget::budget`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let cache = memory.budget("cache").limit_bytes(1 << 20).create()?;
    /// assert!(cache.acquire(2 << 20).is_err());
    /// assert!(memory.acquire(2 << 20).is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn budget(&self, name: &str) -> BudgetBuilder {
        self.root.budget(name)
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
    /// system that has been idle for too long, ends [leases](Self::lease), and drops objects of
    /// [pools](Self::object_pool).
    ///
    /// Then it updates [followed accounts](Budget::follow), and samples the [memory
    /// pressure](Self::pressure) if that is in use. If a request waits or a budget is overdrawn, it
    /// calls [spillers](Self::register_spiller), for as long as they take.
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
    /// let pressure = memory.subscribe();
    /// assert_eq!(pressure.current().limit_bytes, u64::MAX);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn subscribe(&self) -> PressureSubscription {
        self.root.engine().housekeeping.pressure.subscribe()
    }

    /// Returns how many bytes of the pools are in physical memory; `None` if the system does not
    /// report it.
    ///
    /// This queries every page (`mincore(2)`), which takes some microseconds per region of 2 MiB;
    /// the manager's lock is held for one region at a time. The result may be lower than the
    /// committed bytes, if memory has not been touched yet, or slightly higher, because each region
    /// has a page for metadata. Buffers above the largest size class are not included.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().background_collection(false).build()?;
    /// let mut buffer = memory.acquire(1 << 20)?;
    /// let untouched = memory.resident_bytes();
    /// buffer.fill(1);
    /// if let (Some(before), Some(after)) = (untouched, memory.resident_bytes()) {
    ///     assert!(after >= before + (1 << 19));
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn resident_bytes(&self) -> Option<u64> {
        self.root.engine().resident_bytes()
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
            leases: engine.housekeeping.leases.count(),
            expired_leases: engine.meter.expired_leases.get(),
            spilled_bytes: engine.meter.spilled_bytes.get(),
            uncharged_bytes: engine.housekeeping.accounts.uncharged_bytes(),
            panics: engine.housekeeping.panics(),
        }
    }

    /// Returns the counters and bytes of each size class, in ascending order of size. The last
    /// entry is for buffers above the largest class.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().size_classes([4096, 65_536])?.build()?;
    /// let buffer = memory.acquire(5000)?;
    /// let classes = memory.class_stats();
    /// let sizes: Vec<_> = classes.iter().map(|class| class.size_bytes).collect();
    /// assert_eq!(sizes, [4096, 65_536, 0]);
    /// assert_eq!((classes[1].requested_bytes, classes[1].used_bytes), (5000, 65_536));
    /// # drop(buffer);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn class_stats(&self) -> Vec<ClassStats> {
        let stats = |class: ClassSums| ClassStats {
            size_bytes: class.size,
            hits: class.counts.acquires.saturating_sub(class.misses),
            misses: class.misses,
            requested_bytes: class.counts.requested_bytes,
            handed_out_bytes: class.handed_out,
            used_bytes: class.used,
            committed_bytes: class.committed,
        };
        self.root.engine().class_sums().into_iter().map(stats).collect()
    }

    /// Reports the memory that is currently held: buffers, leases and reservations.
    ///
    /// In debug builds the report lists the lines that requested it; see [`LeakReport`], which has
    /// an example. [`on_leak`](crate::MemoryManagerBuilder::on_leak) gets the same report when the
    /// manager ends.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let reservation = memory.try_reserve(1000)?;
    /// assert_eq!(memory.outstanding().reserved_bytes, 1000);
    /// drop(reservation);
    /// assert!(memory.outstanding().is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn outstanding(&self) -> LeakReport {
        self.root().engine().outstanding()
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
    classes: SizeClasses,
    ttl: Duration,
    class_ttls: Vec<(usize, Duration)>,
    metrics: Option<MetricsCollector>,
    is_collected_in_background: bool,
    system: SystemMemory,
    on_leak: Option<OnLeak>,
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
    /// # Errors
    /// [`SizeClassError`] if the list is empty, not strictly ascending, longer than 127, or has a
    /// size of 0 or of 128 GiB and more.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().size_classes([4096, 65536])?.build()?;
    /// assert_eq!(memory.acquire(5000)?.capacity(), 65536);
    /// assert!(MemoryManager::builder().size_classes([4096, 4096]).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn size_classes(
        mut self,
        sizes: impl IntoIterator<Item = usize>,
    ) -> Result<Self, SizeClassError> {
        self.classes = SizeClasses::new(sizes)?;
        Ok(self)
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
    /// assert_eq!(&memory.acquire(6)?[..], [0; 6]);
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
    /// let refused = MemoryManager::builder().size_classes([4096])?.class_ttl(8192, hour).build();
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

    /// Sets a function that is called if buffers or reservations are still held when the manager
    /// ends, that is, when the last handle to it or one of its budgets is dropped. Default: none.
    ///
    /// Such buffers and reservations stay usable and keep their memory: holding them is not an
    /// error by itself. In debug builds the report lists the lines that requested them. The
    /// function runs on the thread that drops the last handle; a panic in it is ignored.
    ///
    /// # Examples
    /// ```
    /// # use std::sync::mpsc;
    /// # use tripod_memory::MemoryManager;
    /// let (leaks, told) = mpsc::channel();
    /// let memory = MemoryManager::builder()
    ///     .on_leak(move |report| drop(leaks.send(report.to_string())))
    ///     .build()?;
    /// let buffer = memory.acquire(4096)?;
    /// drop(memory);
    /// assert!(told.recv()?.starts_with("1 buffers of 4096 bytes and 0 reserved bytes are still held"));
    /// # drop(buffer);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn on_leak(mut self, notify: impl Fn(&LeakReport) + Send + Sync + 'static) -> Self {
        self.on_leak = Some(OnLeak(Arc::new(notify)));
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
        let ttl = Ttl::new(Instant::now(), &self.ttls()?);
        let metrics = self.metrics.clone().unwrap_or_default();
        let meter = EngineMetrics::new(&metrics, self.metrics.is_some())?;
        let layouts =
            self.classes.sizes().iter().map(|&size| ClassLayout::of(page_bytes(), size)).collect();
        let housekeeping = (self.system, self.on_leak);
        let engine = Engine::new(
            (self.budget_bytes, self.wipes),
            self.classes,
            layouts,
            ttl,
            meter,
            housekeeping,
        );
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
    fn ttls(&self) -> Result<Vec<Duration>, BuildError> {
        let mut ttls = vec![self.ttl; self.classes.count()];
        for &(size_bytes, ttl) in &self.class_ttls {
            let class = self.classes.class_of(size_bytes);
            let class = class.ok_or(BuildError::NoClass { size_bytes })?;
            ttls[class] = ttl;
        }
        if self.ttl.is_zero() || ttls.iter().any(Duration::is_zero) {
            return Err(BuildError::ZeroTtl);
        }
        Ok(ttls)
    }
}

/// Why [`MemoryManagerBuilder::build`] failed.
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
    /// The time to live is 0, so memory could not be pooled.
    #[error("the time to live is 0; to keep nothing, call `trim`")]
    ZeroTtl,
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
