//! The collector: all families of a process, by name.
//!
//! One lock protects the registry. It is held only for look-ups and insertions, never while user
//! code runs.

mod parts;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::panic::Location;
use std::path::Path;
use std::time::{Duration, SystemTime};

use self::parts::IncludedFamilies;
pub use self::parts::PartMetrics;
use crate::counter::{Counter, FloatCounter};
use crate::definition::{Definition, SeriesType, SummaryShape, check_labels};
use crate::error::{ConflictKind, RegisterError};
use crate::family::{DEFAULT_SERIES_MAX, Family, FamilyBuilder, with_outcome};
use crate::gauge::Gauge;
use crate::histogram::{DEFAULT_BUCKETS, Histogram, default_bounds};
use crate::labels::write_pair;
use crate::metric::Metric;
use crate::page::{self, Format, OpenMetrics, Text004};
use crate::resume::{self, Flusher, PersistentCells, ResumeError, Resumed, Survival};
#[cfg(any(feature = "history", feature = "http"))]
use crate::sampler::SamplerBuilder;
#[cfg(any(feature = "history", feature = "http"))]
use crate::scan::{FamilyScan, Scan};
use crate::series::SeriesSet;
use crate::shared::{Clock, CollectorState};
use crate::snapshot::{self, Snapshot};
use crate::summary::{DEFAULT_QUANTILES, DEFAULT_WINDOWS, Summary};
use crate::sync::{Arc, Ordering, RwLock, read, write};
use crate::timer::Timer;

/// Holds the metrics of a process and exports them as a page.
///
/// Cheap to clone; clones share the families. Every collector has two families of its own:
/// `tripod_metrics_observations_dropped_total` counts values that could not be recorded, such as
/// NaN in a histogram, and `tripod_metrics_label_sets_overflowed_total` counts look-ups beyond the
/// series limit of a family.
///
/// A program that forks without `exec` must create its collector in the child: a lock that another
/// thread of the parent held would stay locked there.
///
/// # Examples
/// ```
/// # use tripod_metrics::MetricsCollector;
/// let metrics = MetricsCollector::new();
/// let requests = metrics.counter("requests_total", "Requests.").labels(["path"]).register()?;
/// requests.with(&["/"])?.inc();
///
/// assert!(metrics.encode_text().contains("requests_total{path=\"/\"} 1\n"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct MetricsCollector {
    inner: Arc<Inner>,
}

struct Inner {
    constant_labels: Vec<(String, String)>,
    /// The constant labels in exposition format.
    constant: String,
    shared: Arc<CollectorState>,
    overflowed: std::sync::OnceLock<Family<Counter>>,
    registry: RwLock<Registry>,
    /// The history that a sampler writes to.
    #[cfg(feature = "history")]
    history: RwLock<Option<Arc<tripod_history::Store>>>,
}

/// Builds a [`MetricsCollector`].
///
/// # Examples
/// ```
/// # use tripod_metrics::MetricsCollector;
/// let metrics = MetricsCollector::builder().constant_label("zone", "b").build()?;
/// metrics.register_counter("jobs_total", "Jobs taken.")?.inc();
/// assert!(metrics.encode_text().contains("jobs_total{zone=\"b\"} 1\n"));
/// # Ok::<(), tripod_metrics::RegisterError>(())
/// ```
#[must_use = "a builder does nothing until it is built"]
#[derive(Default)]
pub struct MetricsCollectorBuilder {
    constant_labels: Vec<(String, String)>,
    clock: Option<Clock>,
    shows_created: bool,
}

impl std::fmt::Debug for MetricsCollectorBuilder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsCollectorBuilder")
            .field("constant_labels", &self.constant_labels)
            .finish_non_exhaustive()
    }
}

impl MetricsCollectorBuilder {
    /// Adds a label to every series of the collector; default: none.
    ///
    /// The value may be any UTF-8. Constant labels come first on the page, in the order added.
    pub fn constant_label(mut self, name: impl Into<String>, value: impl Into<String>) -> Self {
        self.constant_labels.push((name.into(), value.into()));
        self
    }

    /// Sets the clock for creation times, idle times and the windows of summaries; default: the
    /// system clock. Timers have a clock of their own.
    ///
    /// With such a clock, each observation of a summary reads it and takes a short lock.
    pub fn clock(mut self, clock: impl Fn() -> SystemTime + Send + Sync + 'static) -> Self {
        self.clock = Some(Box::new(clock));
        self
    }

    /// Sets whether OpenMetrics pages contain a `_created` line for each series that is not a
    /// gauge; default: no.
    ///
    /// Prometheus stores each of these lines as a series of its own, and uses them only if it was
    /// started with `--enable-feature=created-timestamp-zero-ingestion`.
    pub fn created_lines(mut self, are_wanted: bool) -> Self {
        self.shows_created = are_wanted;
        self
    }

    /// Builds the collector.
    ///
    /// # Errors
    /// [`RegisterError::InvalidLabelName`] and [`RegisterError::DuplicateLabel`] if a constant
    /// label breaks the rules for labels.
    pub fn build(self) -> Result<MetricsCollector, RegisterError> {
        check_labels(self.constant_labels.iter().map(|(name, _)| name.as_str()))?;
        Ok(MetricsCollector::with_checked(self, None))
    }

    /// Builds a collector whose counters continue from the values of the previous process.
    ///
    /// The values are stored in files in `directory`, which is created if missing. Nothing counted
    /// is lost if the process is killed: the next process that uses the directory continues from
    /// the exact values. All series of a family continue, with their creation times, when the
    /// family is registered again with the same name, type, buckets and labels. Until then they
    /// stay in the files. Only an [`idle_timeout`](FamilyBuilder::idle_timeout), or another type or
    /// other buckets for their name, delete them. Whenever the files may be damaged, everything
    /// starts from zero, and so it does after a reboot; see [`build_durable`](Self::build_durable).
    /// A counter never continues from a value lower than one already exported, because Prometheus
    /// would take that for a restart and count twice.
    ///
    /// Counters, histograms, and the sum and count of summaries continue. Gauges, observed series,
    /// exemplars and windows do not. Updates are as fast as without files. Creating a series takes
    /// one more system call, and the memory of threads that have ended is kept for new threads.
    ///
    /// Choose a directory in memory, such as `/run/NAME` or `/dev/shm/NAME`: on a disk, write-back
    /// by the kernel can delay updates. It takes 4 KiB per thread for each 512 counters, and about
    /// 100 bytes per series. If the file system is full, new values are kept only in memory,
    /// `tripod_metrics_resume_failures_total` grows, and the next process starts from zero. No
    /// other program may write to the files; truncating one kills the process. After a `fork`
    /// without `exec`, only one of the two processes may update metrics, because they share the
    /// cells.
    ///
    /// # Errors
    /// [`ResumeError::InUse`] if another collector uses the directory; [`ResumeError::Io`] if it
    /// cannot be read or written, and always in WebAssembly;
    /// [`ResumeError::Exposed`] if every user may write to it;
    /// [`ResumeError::Labels`] for invalid constant labels, as in [`build`](Self::build).
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::{MetricsCollector, Start};
    /// # let place = tempfile::tempdir()?;
    /// # let directory = place.path().join("my-service");
    /// let (metrics, resumed) = MetricsCollector::builder().build_resumed(&directory)?;
    /// assert_eq!(resumed.start, Start::First);
    /// metrics.register_counter("jobs_total", "Jobs taken.")?.add(3);
    /// # drop(metrics);
    ///
    /// // In the next process:
    /// let (metrics, resumed) = MetricsCollector::builder().build_resumed(&directory)?;
    /// assert_eq!((resumed.start, resumed.series), (Start::Continued, 1));
    /// let jobs = metrics.register_counter("jobs_total", "Jobs taken.")?;
    /// assert_eq!(jobs.get(), 3);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn build_resumed(
        self,
        directory: impl AsRef<Path>,
    ) -> Result<(MetricsCollector, Resumed), ResumeError> {
        self.build_with(|constant| resume::open(directory.as_ref(), constant, Survival::Crash))
    }

    /// Builds a collector whose counters survive a reboot, in `directory` on a disk.
    ///
    /// The same values continue as with [`build_resumed`](Self::build_resumed), and either method
    /// opens the directories of the other. But this collector counts in memory, so no update waits
    /// for the disk. It *flushes* all values to the disk:
    /// - on a thread of its own, every `flush_interval`, but at most every 10 ms;
    /// - before it returns a page or a snapshot, so that no counter continues below an exported
    ///   value. An export therefore waits for the disk;
    /// - when you call [`flush`](MetricsCollector::flush);
    /// - when the collector and all its handles have been dropped.
    ///
    /// A crash or a power failure loses what was counted since the last flush, and the next process
    /// gets [`Start::LastFlush`](crate::Start::LastFlush). A flush replaces one file of about 100
    /// bytes per series, unless nothing has changed. If it fails, the previous file stays, and
    /// `tripod_metrics_resume_failures_total` grows. The directory may be copied or moved.
    ///
    /// # Errors
    /// As for [`build_resumed`](Self::build_resumed).
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_metrics::MetricsCollector;
    /// # let place = tempfile::tempdir()?;
    /// # let directory = place.path().join("my-service");
    /// let builder = MetricsCollector::builder();
    /// let (metrics, _) = builder.build_durable(&directory, Duration::from_secs(10))?;
    /// metrics.register_counter("orders", "Orders taken.")?.inc();
    /// metrics.flush()?; // Before `std::process::exit`, which drops nothing.
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn build_durable(
        self,
        directory: impl AsRef<Path>,
        flush_interval: Duration,
    ) -> Result<(MetricsCollector, Resumed), ResumeError> {
        let open = |constant: &str| resume::open(directory.as_ref(), constant, Survival::Reboot);
        let (collector, resumed) = self.build_with(open)?;
        collector.start_flushing(resumed.generation, flush_interval)?;
        Ok((collector, resumed))
    }

    pub(crate) fn build_with(
        self,
        open: impl FnOnce(&str) -> Result<(PersistentCells, Resumed), ResumeError>,
    ) -> Result<(MetricsCollector, Resumed), ResumeError> {
        check_labels(self.constant_labels.iter().map(|(name, _)| name.as_str()))?;
        let (persistent, resumed) = open(&self.constant())?;
        Ok((MetricsCollector::with_checked(self, Some(Arc::new(persistent))), resumed))
    }

    /// The constant labels in exposition format.
    fn constant(&self) -> String {
        let mut constant = String::new();
        self.constant_labels
            .iter()
            .for_each(|(name, value)| write_pair(&mut constant, name, value));
        constant
    }
}

impl MetricsCollector {
    /// Makes a collector without constant labels.
    #[must_use]
    pub fn new() -> Self {
        Self::with_checked(MetricsCollectorBuilder::default(), None)
    }

    /// Returns a builder.
    pub fn builder() -> MetricsCollectorBuilder {
        MetricsCollectorBuilder::default()
    }

    /// Registers a counter without labels, or returns the existing one.
    ///
    /// See [`counter`](Self::counter) for the name, labels and options.
    ///
    /// # Errors
    /// As for [`FamilyBuilder::register`].
    ///
    /// # Panics
    /// If the series has [an observer](Family::set_observer).
    #[track_caller]
    pub fn register_counter(
        &self,
        name: impl Into<String>,
        help: impl Into<String>,
    ) -> Result<Counter, RegisterError> {
        Ok(self.counter(name, help).register()?.plain())
    }

    /// Registers a gauge without labels, or returns the existing one.
    ///
    /// See [`gauge`](Self::gauge) for the name, labels and options.
    ///
    /// # Errors
    /// As for [`FamilyBuilder::register`].
    ///
    /// # Panics
    /// If the series has [an observer](Family::set_observer).
    #[track_caller]
    pub fn register_gauge(
        &self,
        name: impl Into<String>,
        help: impl Into<String>,
    ) -> Result<Gauge, RegisterError> {
        Ok(self.gauge(name, help).register()?.plain())
    }

    /// Registers a histogram without labels, or returns the existing one.
    ///
    /// See [`histogram`](Self::histogram) for the name, labels and options.
    ///
    /// # Errors
    /// As for [`FamilyBuilder::register`].
    #[track_caller]
    pub fn register_histogram(
        &self,
        name: impl Into<String>,
        help: impl Into<String>,
    ) -> Result<Histogram, RegisterError> {
        Ok(self.histogram(name, help).register()?.plain())
    }

    /// Registers a summary without labels, or returns the existing one.
    ///
    /// See [`summary`](Self::summary) for the name, labels and options.
    ///
    /// # Errors
    /// As for [`FamilyBuilder::register`].
    #[track_caller]
    pub fn register_summary(
        &self,
        name: impl Into<String>,
        help: impl Into<String>,
    ) -> Result<Summary, RegisterError> {
        Ok(self.summary(name, help).register()?.plain())
    }

    /// Registers a timer without labels, or returns the existing one.
    ///
    /// See [`timer`](Self::timer) for the name, labels and options.
    ///
    /// # Errors
    /// As for [`FamilyBuilder::register`].
    #[track_caller]
    pub fn register_timer(
        &self,
        name: impl Into<String>,
        help: impl Into<String>,
    ) -> Result<Timer, RegisterError> {
        Ok(self.timer(name, help).register()?.plain())
    }

    /// Declares a family of counters. The name gets the suffix `_total` unless it has it.
    ///
    /// Names match `[a-zA-Z_][a-zA-Z0-9_]*`; the help text is any UTF-8 that is not blank. Both are
    /// checked by [`register`](FamilyBuilder::register).
    #[track_caller]
    pub fn counter(
        &self,
        name: impl Into<String>,
        help: impl Into<String>,
    ) -> FamilyBuilder<Counter> {
        self.describe(name.into(), help.into(), SeriesType::Counter, Location::caller())
    }

    /// Declares a family of counters with fractional values; rules as for
    /// [`counter`](Self::counter).
    #[track_caller]
    pub fn float_counter(
        &self,
        name: impl Into<String>,
        help: impl Into<String>,
    ) -> FamilyBuilder<FloatCounter> {
        self.describe(name.into(), help.into(), SeriesType::FloatCounter, Location::caller())
    }

    /// Declares a family of gauges; rules as for [`counter`](Self::counter), but the name gets no
    /// suffix, and must not end in `_total`.
    #[track_caller]
    pub fn gauge(&self, name: impl Into<String>, help: impl Into<String>) -> FamilyBuilder<Gauge> {
        self.describe(name.into(), help.into(), SeriesType::Gauge, Location::caller())
    }

    /// Declares a family of histograms; rules as for [`gauge`](Self::gauge).
    ///
    /// Unless [`buckets`](FamilyBuilder::buckets) or [`exponential`](FamilyBuilder::exponential)
    /// chooses others, the end of the name decides the buckets:
    ///
    /// | the name ends in | upper bounds |
    /// |---|---|
    /// | `_seconds` | 0.005, 0.01, 0.025, 0.05, 0.1 and so on, up to 10 |
    /// | `_bytes` | the powers of two from 64 bytes to 16 GiB |
    /// | anything else | as for seconds, but up to 10^9 |
    ///
    /// A [resumed](MetricsCollectorBuilder::build_resumed) histogram that was stored with the
    /// bounds for seconds keeps them, and so its counts.
    #[track_caller]
    pub fn histogram(
        &self,
        name: impl Into<String>,
        help: impl Into<String>,
    ) -> FamilyBuilder<Histogram> {
        let shape = SeriesType::classic(DEFAULT_BUCKETS.to_vec());
        self.describe(name.into(), help.into(), shape, Location::caller())
    }

    /// Declares a family of summaries; rules as for [`gauge`](Self::gauge).
    #[track_caller]
    pub fn summary(
        &self,
        name: impl Into<String>,
        help: impl Into<String>,
    ) -> FamilyBuilder<Summary> {
        let quantiles = DEFAULT_QUANTILES.to_vec();
        let windows = DEFAULT_WINDOWS.to_vec();
        let shape = SeriesType::Summary(Arc::new(SummaryShape { quantiles, windows }));
        self.describe(name.into(), help.into(), shape, Location::caller())
    }

    /// Declares a family of timers: histograms in seconds with an additional label `outcome`.
    ///
    /// Rules as for [`gauge`](Self::gauge), but the name gets the suffix `_seconds` unless it has
    /// it.
    #[track_caller]
    pub fn timer(&self, name: impl Into<String>, help: impl Into<String>) -> FamilyBuilder<Timer> {
        let shape = SeriesType::classic(DEFAULT_BUCKETS.to_vec());
        self.describe(name.into(), help.into(), shape, Location::caller()).unit("seconds")
    }

    /// Returns all series in the text format; see [`write_text`](Self::write_text).
    ///
    /// # Panics
    /// If an observer panics.
    #[must_use]
    pub fn encode_text(&self) -> String {
        self.encode::<Text004>()
    }

    /// Writes all series in the Prometheus text exposition format 0.0.4.
    ///
    /// Families are sorted by name, and their series are in order of creation; families without
    /// series are omitted. Series are read one after the other, each histogram as a whole.
    /// Observers run during this call, and a [durable](MetricsCollectorBuilder::build_durable)
    /// collector waits for its disk at the end. Serve the page as
    /// [`TEXT_CONTENT_TYPE`](crate::TEXT_CONTENT_TYPE). No lock is held while writing to `out`. The
    /// cost is one pass over the series, without an allocation for each.
    ///
    /// # Errors
    /// If `out` returns an error.
    ///
    /// # Panics
    /// If an observer panics.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::MetricsCollector;
    /// let metrics = MetricsCollector::new();
    /// metrics.register_gauge("temperature_celsius", "Of the room.")?.set(21.5);
    /// let mut page = String::new();
    /// metrics.write_text(&mut page)?;
    /// let lines: Vec<&str> = page.lines().take(3).collect();
    /// assert_eq!(lines, [
    ///     "# HELP temperature_celsius Of the room.",
    ///     "# TYPE temperature_celsius gauge",
    ///     "temperature_celsius 21.5",
    /// ]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn write_text(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        self.write_pieces::<Text004>(out)
    }

    /// Returns all series in the OpenMetrics text format 1.0.0, with units, creation times,
    /// exemplars and the closing `# EOF`.
    ///
    /// OpenMetrics does not allow sums and quantiles below 0, nor a sum and count for histograms
    /// with a bound below 0, so they are omitted here; the other formats include them. For the rest
    /// see [`write_text`](Self::write_text). Serve the page as
    /// [`OPENMETRICS_CONTENT_TYPE`](crate::OPENMETRICS_CONTENT_TYPE).
    ///
    /// # Panics
    /// If an observer panics.
    #[must_use]
    pub fn encode_openmetrics(&self) -> String {
        let mut page = self.encode::<OpenMetrics>();
        page.push_str(page::OPENMETRICS_END);
        page
    }

    /// Writes the page of [`encode_openmetrics`](Self::encode_openmetrics) in pieces.
    #[cfg(feature = "http")]
    pub(crate) fn write_openmetrics(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        self.write_pieces::<OpenMetrics>(out)?;
        out.write_str(page::OPENMETRICS_END)
    }

    /// Returns all series as plain data.
    ///
    /// It copies names and labels, so avoid it on hot paths.
    ///
    /// # Panics
    /// If an observer panics.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::{MetricsCollector, snapshot::Value};
    /// let metrics = MetricsCollector::new();
    /// metrics.register_counter("jobs_total", "Jobs taken.")?.add(3);
    /// let snapshot = metrics.snapshot();
    /// let jobs = snapshot.families.iter().find(|family| family.name == "jobs_total");
    /// assert_eq!(jobs.map(|jobs| &jobs.series[0].value), Some(&Value::Counter(3)));
    /// # Ok::<(), tripod_metrics::RegisterError>(())
    /// ```
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let time = self.inner.shared.now();
        let constant = &self.inner.constant_labels;
        let families =
            self.live_sets().iter().filter_map(|set| snapshot::family(set, constant)).collect();
        self.flush_exported();
        Snapshot { time, families }
    }

    /// Writes all values of a [durable](MetricsCollectorBuilder::build_durable) collector to its
    /// directory, and waits for the disk. Does nothing for other collectors.
    ///
    /// # Errors
    /// [`ResumeError::Io`] if the file cannot be written. The previous one stays.
    pub fn flush(&self) -> Result<(), ResumeError> {
        self.shared().flusher.get().map_or(Ok(()), Flusher::flush)
    }

    /// Flushes after the values of an export were read, so that the disk has none that are lower. A
    /// failure is counted in a metric, and must not keep that metric from being exported.
    fn flush_exported(&self) {
        let _ = self.flush();
    }

    pub(crate) fn start_flushing(
        &self,
        generation: u64,
        interval: Duration,
    ) -> Result<(), ResumeError> {
        let CollectorState { persistent, cells, flusher, .. } = &**self.shared();
        if let Some(persistent) = persistent.clone() {
            let _first =
                flusher.set(Flusher::start(persistent, Arc::clone(cells), generation, interval)?);
        }
        Ok(())
    }

    /// Reads the numbers of all series, without their names.
    #[cfg(any(feature = "history", feature = "http"))]
    pub(crate) fn scan(&self) -> Scan {
        let time = self.inner.shared.now();
        let families = self.sets().into_iter().map(FamilyScan::new);
        Scan { time, families: families.collect() }
    }

    /// Returns a builder of a thread that samples the collector, by default every second. It
    /// feeds the history and the live stream, and calls [`maintain`](Self::maintain).
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::MetricsCollector;
    /// let metrics = MetricsCollector::new();
    /// let sampler = metrics.sampler().start()?; // Stops when it is dropped.
    /// # drop(sampler);
    /// # Ok::<(), std::io::Error>(())
    /// ```
    #[cfg(any(feature = "history", feature = "http"))]
    pub fn sampler(&self) -> SamplerBuilder {
        SamplerBuilder::new(self.clone())
    }

    /// Removes [idle series](FamilyBuilder::idle_timeout), and returns their number.
    ///
    /// Each page, snapshot and tick of a sampler does this too.
    pub fn maintain(&self) -> usize {
        self.expire(&self.sets(), self.inner.shared.now_ms())
    }

    /// The families, sorted by name, after their idle series are removed.
    fn live_sets(&self) -> Vec<Arc<SeriesSet>> {
        let sets = self.sets();
        if sets.iter().any(|set| set.definition.idle_timeout.is_some()) {
            self.expire(&sets, self.inner.shared.now_ms());
        }
        sets
    }

    fn expire(&self, sets: &[Arc<SeriesSet>], now_ms: u64) -> usize {
        self.inner.shared.maintenances.fetch_add(1, Ordering::Relaxed);
        sets.iter().map(|set| set.expire(now_ms)).sum()
    }

    /// The history that a sampler writes to, if any.
    #[cfg(feature = "history")]
    pub(crate) fn history(&self) -> Option<Arc<tripod_history::Store>> {
        read(&self.inner.history).clone()
    }

    #[cfg(feature = "history")]
    pub(crate) fn attach_history(&self, store: Arc<tripod_history::Store>) {
        // Drop the old store outside of the lock: that may close files.
        let _before = write(&self.inner.history).replace(store);
    }

    pub(crate) fn constant_labels(&self) -> &[(String, String)] {
        &self.inner.constant_labels
    }

    /// The time by the collector's clock.
    #[cfg(feature = "history")]
    pub(crate) fn now(&self) -> SystemTime {
        self.inner.shared.now()
    }

    pub(crate) fn shared(&self) -> &Arc<CollectorState> {
        &self.inner.shared
    }

    fn encode<F: Format>(&self) -> String {
        let mut page = String::new();
        let keep = &mut |_: &mut String| Ok::<(), Infallible>(());
        for set in self.live_sets() {
            let Ok(()) = page::write_family::<F, _>(&mut page, &set, &self.inner.constant, keep);
        }
        self.flush_exported();
        page
    }

    fn write_pieces<F: Format>(&self, out: &mut impl std::fmt::Write) -> std::fmt::Result {
        let mut piece = String::new();
        let mut flush = |piece: &mut String| {
            out.write_str(piece)?;
            piece.clear();
            Ok(())
        };
        for set in self.live_sets() {
            page::write_family::<F, _>(&mut piece, &set, &self.inner.constant, &mut flush)?;
        }
        self.flush_exported();
        Ok(())
    }

    /// Creates a collector from validated constant labels.
    fn with_checked(
        builder: MetricsCollectorBuilder,
        persistent: Option<Arc<PersistentCells>>,
    ) -> Self {
        let constant = builder.constant();
        let MetricsCollectorBuilder { constant_labels, clock, shows_created } = builder;
        let mut shared = CollectorState::new(clock, persistent);
        shared.shows_created = shows_created;
        let collector = Self {
            inner: Arc::new(Inner {
                constant_labels,
                constant,
                shared: Arc::new(shared),
                overflowed: std::sync::OnceLock::new(),
                registry: RwLock::new(Registry::default()),
                #[cfg(feature = "history")]
                history: RwLock::new(None),
            }),
        };
        collector.register_own().expect("a new collector has no conflicting families");
        collector
    }

    /// Registers the collector's metrics about itself.
    fn register_own(&self) -> Result<(), Box<dyn std::error::Error>> {
        let name = "tripod_metrics_observations_dropped_total";
        let help = "Values that could not be recorded: NaN, or negative ones given to a counter.";
        let shared = Arc::clone(self.shared());
        let cells = Arc::clone(&shared.cells);
        let dropped = shared.dropped;
        let family = self.counter(name, help).register()?;
        family.set_observer(&[], move || Some(cells.sum(dropped)))?;
        let name = "tripod_metrics_label_sets_overflowed_total";
        let help = "Look-ups of label sets beyond the series limit of their family.";
        let builder = self.counter(name, help).labels(["family"]).max_series(usize::MAX);
        let _first = self.inner.overflowed.set(builder.register()?);
        if let Some(persistent) = self.shared().persistent.clone() {
            let name = "tripod_metrics_resume_failures_total";
            let help = "Failures to store values for the next process.";
            self.counter(name, help)
                .register()?
                .set_observer(&[], move || Some(persistent.failures()))?;
        }
        Ok(())
    }

    fn describe<M: Metric>(
        &self,
        name: String,
        help: String,
        shape: SeriesType,
        place: &'static Location<'static>,
    ) -> FamilyBuilder<M> {
        let definition = Definition {
            shape,
            name,
            help,
            unit: None,
            label_names: Vec::new(),
            has_free_labels: false,
            series_max: DEFAULT_SERIES_MAX,
            idle_timeout: None,
            place,
        };
        FamilyBuilder::new(self.clone(), definition)
    }

    /// The buckets of the histogram `name`, for which the user has chosen none.
    pub(crate) fn default_buckets(&self, name: &str) -> SeriesType {
        // Stored counts cannot be divided among other buckets.
        let for_seconds = SeriesType::classic(DEFAULT_BUCKETS.to_vec());
        match &self.shared().persistent {
            Some(persistent) if persistent.has_family(name, &for_seconds) => for_seconds,
            _ => SeriesType::classic(default_bounds(name)),
        }
    }

    pub(crate) fn register<M: Metric>(
        &self,
        definition: Definition,
    ) -> Result<Arc<SeriesSet>, RegisterError> {
        let definition = if M::HAS_OUTCOME { with_outcome(definition) } else { definition };
        let definition = definition.check(&self.inner.constant_labels)?;
        let set = Arc::new(SeriesSet::new(definition, Arc::clone(self.shared())));
        // The clock is user code, so it is read before the lock is taken.
        let resumed_ms = self.shared().persistent.as_ref().map(|_| self.shared().now_ms());
        let mut registry = write(&self.inner.registry);
        let (set, is_new) = registry.find_or_insert(set)?;
        if is_new && let Some(now_ms) = resumed_ms {
            set.resume(now_ms);
        }
        drop(registry);
        if is_new {
            self.watch_overflow(&set);
        }
        Ok(set)
    }

    /// Exports how many look-ups went beyond the series limit of this family. The count appears
    /// after the first overflow.
    fn watch_overflow(&self, set: &Arc<SeriesSet>) {
        let Some(overflowed) = self.inner.overflowed.get() else { return };
        let Definition { label_names, has_free_labels, series_max, .. } = &set.definition;
        if (label_names.is_empty() && !has_free_labels) || *series_max == usize::MAX {
            return;
        }
        let watched = Arc::downgrade(set);
        let observer = move || Some(watched.upgrade()?.overflowed()).filter(|count| *count > 0);
        let observed = overflowed.set_observer(&[&set.definition.name], observer);
        debug_assert!(observed.is_ok(), "{observed:?}");
    }
}

impl Default for MetricsCollector {
    fn default() -> Self {
        Self::new()
    }
}

impl std::fmt::Debug for MetricsCollector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MetricsCollector")
            .field("constant_labels", &self.inner.constant_labels)
            .field("families", &read(&self.inner.registry).families.len())
            .finish_non_exhaustive()
    }
}

/// The families by name. The collector protects it with a lock.
#[derive(Default)]
struct Registry {
    families: BTreeMap<String, Arc<SeriesSet>>,
    /// Maps each line name that an export may contain, in any format, to the family that exports
    /// it.
    lines: BTreeMap<String, Arc<SeriesSet>>,
    guests: IncludedFamilies,
}

impl Registry {
    /// Returns the existing family that equals `set`, or inserts `set` and returns it. The flag is
    /// true if `set` was inserted.
    fn find_or_insert(
        &mut self,
        set: Arc<SeriesSet>,
    ) -> Result<(Arc<SeriesSet>, bool), RegisterError> {
        let definition = &set.definition;
        if let Some(existing) = self.families.get(&definition.name) {
            return match definition.conflict_kind(&existing.definition) {
                Some(clash) => Err(definition.conflict(&existing.definition, clash)),
                None => Ok((Arc::clone(existing), false)),
            };
        }
        let lines = definition.line_names();
        if let Some(existing) = lines.iter().find_map(|line| self.lines.get(line)) {
            return Err(definition.conflict(&existing.definition, ConflictKind::Lines));
        }
        self.lines.extend(lines.into_iter().map(|line| (line, Arc::clone(&set))));
        self.families.insert(definition.name.clone(), Arc::clone(&set));
        Ok((set, true))
    }
}
