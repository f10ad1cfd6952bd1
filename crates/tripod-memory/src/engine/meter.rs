//! The manager's metrics.
//!
//! Events are counted in the counters of the metrics collector, which
//! [`MemoryStats`](crate::MemoryStats) reads too. Bytes are read from the ledger when metrics are
//! exported, so each value is stored in one place. A size class gets series when it is first used,
//! and a budget gets a histogram of waits with its first wait.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tripod_metrics::{
    Counter, Family, Gauge, Histogram, LabelError, MetricsCollector, PartMetrics, RegisterError,
};

use crate::accounting::handle::CLASSES_MAX;
use crate::accounting::ledger::NodeId;
use crate::engine::housekeeping::Housekeeping;
use crate::engine::record::{BudgetRecord, WaitTimes};
use crate::engine::{ClassSums, Engine, EngineTotals};

/// The counters, and the metric families for budgets and size classes.
#[derive(Debug)]
pub(crate) struct EngineMetrics {
    acquires: Family<Counter>,
    /// The number of refused buffers. It is not a labelled counter, because a refusal for lack of
    /// memory must not allocate.
    refused: AtomicU64,
    waited_ns: AtomicU64,
    pub(crate) waits: Counter,
    pub(crate) spilled_bytes: Counter,
    collections: Histogram,
    collected_bytes: Counter,
    bytes: Family<Gauge>,
    peak_bytes: Family<Gauge>,
    budgets: Budgets,
    classes: Classes,
    housekeeping: HousekeepingMetrics,
    pub(crate) part: PartMetrics,
}

/// Metrics with a series per budget.
#[derive(Debug)]
struct Budgets {
    limit_bytes: Family<Gauge>,
    used_bytes: Family<Gauge>,
    peak_bytes: Family<Gauge>,
    wait_seconds: Family<Histogram>,
}

/// Metrics with series per size class.
#[derive(Debug)]
struct Classes {
    /// Which classes have series, one bit each.
    watched: [AtomicU64; (CLASSES_MAX + 1).div_ceil(64)],
    acquires: Family<Counter>,
    requested_bytes: Family<Counter>,
    handed_out_bytes: Family<Counter>,
    bytes: Family<Gauge>,
}

/// Metrics of memory pressure and user code.
#[derive(Debug)]
struct HousekeepingMetrics {
    pressure: Family<Gauge>,
    panics: Family<Counter>,
}

/// Registers metric families in a collector.
struct Families<'a>(&'a MetricsCollector);

/// Why a metrics collector refused the metrics of a manager, a vault or a protected pool.
///
/// # Examples
/// ```
/// # use tripod_memory::{BuildError, MemoryManager, MeterError};
/// let metrics = tripod_metrics::MetricsCollector::new();
/// metrics.gauge("tripod_memory_bytes", "Something else.").register()?.with(&[])?.set(1.0);
/// let refused = MemoryManager::builder().metrics(&metrics).build().unwrap_err();
/// assert!(matches!(refused, BuildError::Metrics(MeterError::Register(_))));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MeterError {
    /// The name belongs to another metric.
    #[error(transparent)]
    Register(#[from] RegisterError),
    /// The series is already set elsewhere.
    #[error(transparent)]
    Label(#[from] LabelError),
}

impl EngineMetrics {
    /// Registers the families. `is_given` says whether the user has chosen the collector.
    pub(crate) fn new(metrics: &MetricsCollector, is_given: bool) -> Result<Self, MeterError> {
        let families = Families(metrics);
        Ok(Self {
            acquires: families.counter(
                "tripod_memory_acquires_total",
                "Requests for buffers, by result.",
                &["result"],
            )?,
            refused: AtomicU64::new(0),
            waited_ns: AtomicU64::new(0),
            waits: families.count(
                "tripod_memory_reservation_waits_total",
                "Requests for reservations and buffers that had to wait.",
            )?,
            spilled_bytes: families.count(
                "tripod_memory_spilled_bytes_total",
                "Bytes that spillers reported as freed.",
            )?,
            collections: families.collections()?,
            collected_bytes: families.count(
                "tripod_memory_collected_bytes_total",
                "Bytes returned to the system because they were idle for too long.",
            )?,
            bytes: families.gauge(
                "tripod_memory_bytes",
                "Bytes reserved, handed out as buffers, and idle in pools.",
                &["state"],
            )?,
            peak_bytes: families.gauge(
                "tripod_memory_peak_bytes",
                "Highest sum of reserved, used and idle bytes so far.",
                &[],
            )?,
            budgets: Budgets::new(&families)?,
            classes: Classes::new(&families)?,
            housekeeping: HousekeepingMetrics::new(&families)?,
            // This comes last, when all families are registered.
            part: PartMetrics::new(metrics, "tripod_memory_", is_given),
        })
    }

    /// Counts a refused buffer.
    pub(crate) fn refused(&self) {
        // The counter is only a statistic, so it is written and read with Relaxed.
        self.refused.fetch_add(1, Ordering::Relaxed);
    }

    /// The total time that requests have waited.
    pub(crate) fn total_waited(&self) -> Duration {
        Duration::from_nanos(self.waited_ns.load(Ordering::Relaxed))
    }

    /// How many buffers were refused.
    pub(crate) fn refusals(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    /// Counts one collection.
    pub(crate) fn collected(&self, took: Duration, bytes: u64) {
        self.collections.observe(took.as_secs_f64());
        self.collected_bytes.add(bytes);
    }

    /// Exports the sums of `engine` while it exists.
    pub(crate) fn watch_sums(&self, engine: &Arc<Engine>) -> Result<(), LabelError> {
        let count = |result: &str, read: fn(EngineTotals) -> u64| {
            let engine = Arc::downgrade(engine);
            let read = monotonic(move || Some(read(engine.upgrade()?.sums())));
            self.acquires.set_observer(&[result], read)
        };
        count("hit", |sums| sums.acquires.saturating_sub(sums.misses))?;
        count("miss", |sums| sums.misses)?;
        let weak = Arc::downgrade(engine);
        let refusals = move || Some(weak.upgrade()?.meter.refusals());
        self.acquires.set_observer(&["refused"], refusals)?;
        self.watch_housekeeping(engine)?;
        let observe = |family: &Family<Gauge>, labels: &[&str], read: fn(EngineTotals) -> u64| {
            let engine = Arc::downgrade(engine);
            family.set_observer(labels, move || Some(read(engine.upgrade()?.sums()) as f64))
        };
        observe(&self.bytes, &["reserved"], |sums| sums.reserved)?;
        observe(&self.bytes, &["used"], |sums| sums.used)?;
        observe(&self.bytes, &["idle"], |sums| sums.idle)?;
        observe(&self.peak_bytes, &[], |sums| sums.peak)
    }

    /// Exports the numbers of the engine's housekeeping.
    fn watch_housekeeping(&self, engine: &Arc<Engine>) -> Result<(), LabelError> {
        let observe = |family: &Family<Gauge>, read: fn(&Housekeeping) -> f64| {
            let engine = Arc::downgrade(engine);
            family.set_observer(&[], move || Some(read(&engine.upgrade()?.housekeeping)))
        };
        observe(&self.housekeeping.pressure, |housekeeping| {
            f64::from(housekeeping.pressure.latest().level as u8)
        })?;
        let engine = Arc::downgrade(engine);
        self.housekeeping
            .panics
            .set_observer(&[], move || Some(engine.upgrade()?.housekeeping.panics()))
    }

    /// Exports a size class on its first use. Unused classes have no series.
    pub(crate) fn watch_class(&self, engine: &Weak<Engine>, class: usize) {
        let word = &self.classes.watched[class / 64];
        let bit = 1 << (class % 64);
        // These accesses only decide which thread registers the series, so they are Relaxed.
        if word.load(Ordering::Relaxed) & bit != 0 || !has_memory(SERIES_BYTES) {
            return;
        }
        if word.fetch_or(bit, Ordering::Relaxed) & bit == 0 {
            // Registration fails if another part of the program already sets such a series. The
            // manager's series is then missing, but the buffer is not refused.
            drop(self.try_watch_class(engine, class));
        }
    }

    fn try_watch_class(&self, engine: &Weak<Engine>, class: usize) -> Result<(), LabelError> {
        let Some(size) = engine.upgrade().map(|engine| engine.class_sums_at(class).size) else {
            return Ok(());
        };
        let size = if size == 0 { "larger".to_owned() } else { size.to_string() };
        let count = |family: &Family<Counter>, labels: &[&str], read: fn(ClassSums) -> u64| {
            let engine = engine.clone();
            let read = monotonic(move || Some(read(engine.upgrade()?.class_sums_at(class))));
            family.set_observer(labels, read)
        };
        let hits = |sums: ClassSums| sums.counts.acquires.saturating_sub(sums.misses);
        count(&self.classes.acquires, &[&size, "hit"], hits)?;
        count(&self.classes.acquires, &[&size, "miss"], |sums| sums.misses)?;
        count(&self.classes.requested_bytes, &[&size], |sums| sums.counts.requested_bytes)?;
        count(&self.classes.handed_out_bytes, &[&size], |sums| sums.handed_out)?;
        let show = |state: &str, read: fn(ClassSums) -> u64| {
            let engine = engine.clone();
            let read = move || Some(read(engine.upgrade()?.class_sums_at(class)) as f64);
            self.classes.bytes.set_observer(&[&size, state], read)
        };
        show("used", |sums| sums.used)?;
        show("committed", |sums| sums.committed)
    }

    /// Counts a wait for room in a budget.
    pub(crate) fn waited(&self, waits: &WaitTimes, time: Duration) {
        let time_ns = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.waited_ns.fetch_add(time_ns, Ordering::Relaxed);
        if waits.histogram.get().is_none()
            && let Ok(histogram) = self.budgets.wait_seconds.with(&[&waits.budget])
        {
            waits.histogram.get_or_init(|| histogram);
        }
        if let Some(histogram) = waits.histogram.get() {
            histogram.observe(time.as_secs_f64());
        }
    }

    /// Removes the series that [`watch_budget`](Self::watch_budget) added.
    pub(crate) fn forget_budget(&self, record: &BudgetRecord) {
        let Budgets { limit_bytes, used_bytes, peak_bytes, .. } = &self.budgets;
        for family in [limit_bytes, used_bytes, peak_bytes] {
            family.remove_observed(&[&record.path]);
        }
    }

    /// Exports the budget of `record`. A second call replaces the first.
    pub(crate) fn watch_budget(
        &self,
        engine: &Arc<Engine>,
        record: &Arc<BudgetRecord>,
    ) -> Result<(), LabelError> {
        let engine = Arc::downgrade(engine);
        let budget = Arc::downgrade(record);
        let node = record.node;
        let limit_status = record.limit_status.clone();
        let watch = |family: &Family<Gauge>, read: fn(&Engine, NodeId) -> u64| {
            let engine = engine.clone();
            let budget = budget.clone();
            family.set_observer(&[&record.path], move || {
                let engine = engine.upgrade()?;
                // Report nothing for a removed budget, because another budget may have reused its
                // node.
                (budget.strong_count() > 0).then(|| read(&engine, node) as f64)
            })
        };
        watch(&self.budgets.peak_bytes, |engine, node| engine.node_bytes(node).1)?;
        watch(&self.budgets.used_bytes, |engine, node| engine.node_bytes(node).0)?;
        self.budgets.limit_bytes.set_observer(&[&record.path], move || {
            let limit_bytes = limit_status.limit_bytes();
            (budget.strong_count() > 0 && limit_bytes < u64::MAX).then_some(limit_bytes as f64)
        })
    }
}

impl Budgets {
    fn new(families: &Families<'_>) -> Result<Self, RegisterError> {
        let gauge = |name, help| families.gauge(name, help, &["budget"]);
        Ok(Self {
            limit_bytes: gauge(
                "tripod_memory_budget_bytes",
                "Limit of a budget in bytes; absent if unlimited.",
            )?,
            used_bytes: gauge(
                "tripod_memory_budget_used_bytes",
                "Bytes reserved and handed out through a budget and those below it.",
            )?,
            peak_bytes: gauge(
                "tripod_memory_budget_peak_bytes",
                "Highest number of bytes reserved and handed out through a budget so far.",
            )?,
            wait_seconds: families.waits()?,
        })
    }
}

impl Classes {
    fn new(families: &Families<'_>) -> Result<Self, RegisterError> {
        Ok(Self {
            watched: Default::default(),
            acquires: families.counter(
                "tripod_memory_class_acquires_total",
                "Buffers handed out, by size class and whether they came from pooled memory.",
                &["size", "result"],
            )?,
            requested_bytes: families.counter(
                "tripod_memory_class_requested_bytes_total",
                "Requested bytes of all buffers handed out.",
                &["size"],
            )?,
            handed_out_bytes: families.counter(
                "tripod_memory_class_handed_out_bytes_total",
                "Capacity in bytes of all buffers handed out.",
                &["size"],
            )?,
            bytes: families.gauge(
                "tripod_memory_class_bytes",
                "Bytes of a size class that are in use, and that are committed.",
                &["size", "state"],
            )?,
        })
    }
}

impl HousekeepingMetrics {
    fn new(families: &Families<'_>) -> Result<Self, RegisterError> {
        let gauge = |name, help| families.gauge(name, help, &[]);
        Ok(Self {
            pressure: gauge(
                "tripod_memory_pressure",
                "Memory pressure: 0 none, 1 moderate, 2 critical.",
            )?,
            panics: families.counter(
                "tripod_memory_panics_total",
                "Caught panics of spillers, of wakers, and of destructors of pooled objects.",
                &[],
            )?,
        })
    }
}

impl Families<'_> {
    fn counter(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<Family<Counter>, RegisterError> {
        self.0.counter(name, help).labels(labels.iter().copied()).register()
    }

    fn gauge(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
    ) -> Result<Family<Gauge>, RegisterError> {
        self.0.gauge(name, help).labels(labels.iter().copied()).register()
    }

    /// A counter without labels.
    fn count(&self, name: &str, help: &str) -> Result<Counter, MeterError> {
        Ok(self.counter(name, help, &[])?.with(&[])?)
    }

    fn collections(&self) -> Result<Histogram, MeterError> {
        let family = self.0.histogram(
            "tripod_memory_collection_seconds",
            "Duration of a step of collecting idle memory, without spillers.",
        );
        let family = family.buckets([1e-5, 1e-4, 2.5e-4, 5e-4, 1e-3, 2.5e-3, 1e-2]);
        Ok(family.register()?.with(&[])?)
    }

    fn waits(&self) -> Result<Family<Histogram>, RegisterError> {
        let family = self.0.histogram(
            "tripod_memory_reservation_wait_seconds",
            "Waiting time of granted requests that had to wait.",
        );
        let family = family.labels(["budget"]).buckets([1e-4, 1e-3, 1e-2, 0.1, 1.0, 10.0, 100.0]);
        // Only the histograms of removed budgets time out. The other budgets keep a handle to
        // theirs.
        family.idle_timeout(WAITS_KEPT).register()
    }
}

/// How long the histogram of waits is still exported after its budget was removed.
const WAITS_KEPT: Duration = Duration::from_secs(600);

/// An upper bound for the heap that the metric series of one size class need.
const SERIES_BYTES: usize = 64 << 10;

/// Whether `bytes` can be allocated on the heap at the moment. Allocations in the metrics collector
/// cannot fail gracefully, so code that must not fail because of a statistic checks first, and
/// skips the metric while memory is exhausted.
fn has_memory(bytes: usize) -> bool {
    let mut asked = Vec::<u8>::new();
    let has_memory = asked.try_reserve_exact(bytes).is_ok();
    // Otherwise the compiler may remove the unused allocation and assume that it succeeded.
    std::hint::black_box(&asked);
    has_memory
}

/// Wraps `read` so that its results never decrease. A counter that is summed from several parts may
/// briefly seem to decrease.
fn monotonic(
    read: impl Fn() -> Option<u64> + Send + Sync,
) -> impl Fn() -> Option<u64> + Send + Sync {
    let most = AtomicU64::new(0);
    move || {
        let read = read()?;
        Some(read.max(most.fetch_max(read, Ordering::Relaxed)))
    }
}
