//! The history of a collector's series, stored by the process itself.
//!
//! A [`Sampler`](crate::Sampler) with a [`Store`] appends every sample to it. Names are those of
//! the text format: a histogram has `_bucket`, `_sum` and `_count`, with exponential buckets merged
//! to powers of two; a summary has quantiles, `_sum` and `_count`. A removed series gets a stale
//! marker, as from a Prometheus scraper.
//!
//! Values are floats, so counts above 2^53 are rounded, as in Prometheus.
//!
//! # Examples
//! ```
//! use std::sync::Arc;
//! use std::time::{Duration, SystemTime};
//! use tripod_metrics::MetricsCollector;
//! use tripod_metrics::history::{Store, StoreConfig};
//!
//! let metrics = MetricsCollector::new();
//! metrics.counter("jobs_total", "Jobs.").labels(["kind"]).register()?.add(&["a"], 7)?;
//! let store = Arc::new(Store::in_memory(StoreConfig::default())?);
//! let sampler = metrics.sampler().history(store).start()?; // The first sample is taken here.
//!
//! let last_minute = SystemTime::now() - Duration::from_secs(60)..=SystemTime::now();
//! let series = metrics.query("jobs_total", &[("kind", "a")], last_minute)?;
//! assert_eq!(series[0].points[0].value, 7.0);
//! # drop(sampler);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use std::error::Error;
use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tripod_history::{ColumnId, ColumnKind, MatchOp, Matcher, MatcherError, NAME_LABEL};
pub use tripod_history::{
    Finding, Labels, Point, SelectError, SeriesPoints, Source, Store, StoreConfig, StoreStats, Tier,
};

use tripod_frames::Number;

use crate::collector::MetricsCollector;
use crate::definition::Definition;
use crate::samples::{Sample, SamplePart};
use crate::scan::{ColumnReader, Columns, Scan};
use crate::snapshot::Kind;

/// The name of the series that is 1 at every tick, which shows when the process was running.
const UP: &str = "up";

/// The minimum interval between log messages about the same problem.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// Why a history query failed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum QueryError {
    /// The collector has no history.
    NoHistory,
    /// A label matcher is invalid.
    Matcher(MatcherError),
    /// The store could not be read.
    Select(SelectError),
}

impl fmt::Display for QueryError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoHistory => {
                f.write_str("no sampler with a history was started for this collector")
            }
            Self::Matcher(error) => error.fmt(f),
            Self::Select(error) => error.fmt(f),
        }
    }
}

impl Error for QueryError {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        match self {
            Self::NoHistory => None,
            Self::Matcher(error) => error.source(),
            Self::Select(error) => error.source(),
        }
    }
}

impl From<MatcherError> for QueryError {
    fn from(error: MatcherError) -> Self {
        Self::Matcher(error)
    }
}

impl From<SelectError> for QueryError {
    fn from(error: SelectError) -> Self {
        Self::Select(error)
    }
}

impl MetricsCollector {
    /// Returns the points of all series called `name` with these label values, within `range`, from
    /// the history that a [`Sampler`](crate::Sampler) writes.
    ///
    /// Other labels may have any value. `name` is the name of a line, such as `x_count` for a
    /// histogram `x`. The points include stale markers; see [`is_stale`](tripod_history::is_stale).
    ///
    /// # Errors
    /// [`QueryError::NoHistory`] if there is no history, the other variants if the query is invalid
    /// or the store cannot be read.
    pub fn query(
        &self,
        name: &str,
        labels: &[(&str, &str)],
        range: RangeInclusive<SystemTime>,
    ) -> Result<Vec<SeriesPoints>, QueryError> {
        let store = self.history().ok_or(QueryError::NoHistory)?;
        let wanted = [(NAME_LABEL, name)].into_iter().chain(labels.iter().copied());
        let matchers: Result<Vec<Matcher>, MatcherError> =
            wanted.map(|(name, value)| Matcher::new(name, MatchOp::Equal, value)).collect();
        Ok(store.select(&matchers?, unix_ms(*range.start()), unix_ms(*range.end()), 0)?)
    }
}

/// Appends the numbers of each tick to a store.
#[derive(Debug)]
pub(crate) struct Recorder {
    store: Arc<Store>,
    constant_labels: Vec<(String, String)>,
    columns: Columns<ColumnId>,
    /// The column of the series `up`. `None` before the first tick, and if the program has a family
    /// of that name.
    up: Option<ColumnId>,
    logged: Option<SystemTime>,
    ticked_ms: i64,
    // Reused for its capacity.
    row: Vec<(ColumnId, f64)>,
}

/// The row of a tick, while it is collected.
struct NextRow<'a> {
    store: &'a Store,
    values: &'a mut Vec<(ColumnId, f64)>,
    now_ms: i64,
}

impl Recorder {
    /// Creates a recorder that writes to `store`. Also exports the store's own metrics in
    /// `collector`.
    pub(crate) fn new(collector: &MetricsCollector, store: Arc<Store>) -> Self {
        if let Err(error) = show_stats(collector, &store) {
            tracing::warn!(%error, "cannot register the metrics of the history");
        }
        let constant_labels = collector.constant_labels().to_vec();
        let columns = Columns::new(&constant_labels);
        let row = Vec::new();
        Self { store, constant_labels, columns, up: None, logged: None, ticked_ms: i64::MIN, row }
    }

    /// Appends the numbers of a tick and runs due maintenance.
    pub(crate) fn tick(&mut self, scan: &Scan) {
        let now_ms = unix_ms(scan.time);
        self.ticked_ms = now_ms;
        self.row.clear();
        self.columns
            .follow(scan, &mut NextRow { store: &self.store, values: &mut self.row, now_ms });
        // Record the series `up`, as Prometheus does for each target, unless the program has a
        // family of this name.
        let has_own = scan.families.iter().any(|family| family.set.definition.name == UP);
        if has_own {
            self.retire_up(now_ms);
        } else {
            let up = self.up();
            self.row.push((up, 1.0));
        }
        if let Err(error) = self.store.append(now_ms, &self.row) {
            self.log(scan.time, &error);
        }
        self.maintain(scan.time, Store::maintain);
    }

    /// Appends a tick out of turn, unless no time has passed since the one before.
    pub(crate) fn last_tick(&mut self, scan: &Scan) {
        if unix_ms(scan.time) > self.ticked_ms {
            self.tick(scan);
        }
    }

    /// Ends all series, and writes everything that is not in a file yet.
    pub(crate) fn end(&mut self, now: SystemTime) {
        self.columns.drain().for_each(|column| self.store.retire(column, unix_ms(now)));
        self.retire_up(unix_ms(now));
        self.maintain(now, Store::flush);
    }

    fn up(&mut self) -> ColumnId {
        let Self { store, constant_labels, up, .. } = self;
        let labels = || labels_of(UP, constant_labels, SamplePart::Value);
        *up.get_or_insert_with(|| store.column(&labels(), ColumnKind::Gauge))
    }

    fn retire_up(&mut self, now_ms: i64) {
        if let Some(up) = self.up.take() {
            self.store.retire(up, now_ms);
        }
    }

    fn maintain<E: std::error::Error>(
        &mut self,
        now: SystemTime,
        run: impl FnOnce(&Store, i64) -> Result<tripod_history::MaintenanceStats, E>,
    ) {
        match run(&self.store, unix_ms(now)) {
            Ok(done) => {
                for finding in done.findings {
                    tracing::warn!(%finding, "a file of the history is damaged");
                }
            }
            Err(error) => self.log(now, &error),
        }
    }

    /// Logs an error, at most once a minute; the store counts every error.
    fn log(&mut self, now: SystemTime, error: &dyn std::error::Error) {
        if is_due(self.logged, now) {
            self.logged = Some(now);
            tracing::warn!(%error, "cannot write the metric history; recording continues");
        }
    }
}

impl ColumnReader for NextRow<'_> {
    type Column = ColumnId;

    fn open(
        &mut self,
        family: &Definition,
        labels: &[(String, String)],
        Sample { part, .. }: Sample,
    ) -> Option<ColumnId> {
        Some(
            self.store.column(&labels_of(&family.name, labels, part), kind_of(family.kind(), part)),
        )
    }

    fn retire(&mut self, column: ColumnId) {
        self.store.retire(column, self.now_ms);
    }

    fn write(&mut self, column: ColumnId, number: Number) {
        self.values.push((column, number.as_f64()));
    }
}

/// Whether to log at `now` after a message at `logged`; also true if the clock went back since
/// then.
fn is_due(logged: Option<SystemTime>, now: SystemTime) -> bool {
    let since = logged.map(|logged| now.duration_since(logged).unwrap_or(LOG_INTERVAL));
    since.is_none_or(|since| since >= LOG_INTERVAL)
}

fn labels_of(family: &str, labels: &[(String, String)], part: SamplePart) -> Labels {
    let name = format!("{family}{}", part.suffix());
    let mut text = String::new();
    let own = labels.iter().map(|(name, value)| (&**name, &**value));
    Labels::new(own.chain(part.label_text(&mut text)).chain([(NAME_LABEL, &*name)]))
}

fn kind_of(family: Kind, part: SamplePart) -> ColumnKind {
    match (family, part) {
        (Kind::Gauge, _) | (_, SamplePart::Quantile(_)) => ColumnKind::Gauge,
        _ => ColumnKind::Cumulative,
    }
}

/// Exports the counters of the store.
fn show_stats(
    collector: &MetricsCollector,
    store: &Arc<Store>,
) -> Result<(), Box<dyn std::error::Error>> {
    type Count = fn(StoreStats) -> u64;
    let counts: [(&str, &str, Count); 4] = [
        ("tripod_metrics_history_flush_failures_total", "Failed writes of the history.", |stats| {
            stats.flush_failures
        }),
        (
            "tripod_metrics_history_damaged_files_total",
            "Damaged files found in the history.",
            |stats| stats.blocks_damaged,
        ),
        (
            "tripod_metrics_history_dropped_ticks_total",
            "Samples that the history refused.",
            |stats| stats.ticks_dropped,
        ),
        (
            "tripod_metrics_history_dropped_blocks_total",
            "Blocks of the history removed early to stay within a limit.",
            |stats| stats.blocks_dropped,
        ),
    ];
    for (name, help, count) in counts {
        let store = Arc::downgrade(store);
        let family = collector.counter(name, help).register()?;
        family.set_observer(&[], move || Some(count(store.upgrade()?.stats())))?;
    }
    let name = "tripod_metrics_history_bytes";
    let help = "Size of the history, by where it is.";
    let bytes = collector.gauge(name, help).unit("bytes").labels(["place"]).register()?;
    for (place, size) in
        [("disk", (|s| s.disk_bytes) as Count), ("memory", |s| s.memory_bytes as u64)]
    {
        let store = Arc::downgrade(store);
        bytes.set_observer(&[place], move || Some(size(store.upgrade()?.stats()) as f64))?;
    }
    Ok(())
}

/// Milliseconds since 1970, negative before.
fn unix_ms(time: SystemTime) -> i64 {
    let ms = |span: Duration| i64::try_from(span.as_millis()).unwrap_or(i64::MAX);
    match time.duration_since(UNIX_EPOCH) {
        Ok(since) => ms(since),
        Err(before) => -ms(before.duration()),
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use std::assert_matches;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// A collector with a clock that only the test advances.
    fn with_clock() -> (MetricsCollector, Arc<AtomicU64>) {
        let seconds = Arc::new(AtomicU64::new(1_764_000_000));
        let clock = Arc::clone(&seconds);
        let now = move || UNIX_EPOCH + Duration::from_secs(clock.load(Ordering::SeqCst));
        (MetricsCollector::builder().clock(now).build().unwrap(), seconds)
    }

    #[test]
    fn what_was_sampled_is_there_when_the_directory_is_opened_again() {
        let dir = tempfile::tempdir().unwrap();
        let (metrics, seconds) = with_clock();
        let start = metrics.now();
        let family = metrics.counter("jobs_total", "Jobs.").labels(["kind"]).register().unwrap();
        let sizes = metrics.histogram("size", "Size.").buckets([1.0]).register().unwrap().plain();
        let (store, findings) =
            Store::open(dir.path(), StoreConfig::default(), unix_ms(start)).unwrap();
        assert!(findings.is_empty(), "{findings:?}");
        let mut recorder = Recorder::new(&metrics, Arc::new(store));
        for _ in 0..100 {
            family.add(&["a"], 3).unwrap();
            sizes.observe(0.5);
            recorder.tick(&metrics.scan());
            seconds.fetch_add(1, Ordering::SeqCst);
        }
        recorder.end(metrics.now());
        drop(recorder);

        let (store, findings) =
            Store::open(dir.path(), StoreConfig::default(), unix_ms(metrics.now())).unwrap();
        assert!(findings.is_empty(), "{findings:?}");
        metrics.attach_history(Arc::new(store));
        let all = start..=metrics.now();
        let jobs = metrics.query("jobs_total", &[("kind", "a")], all.clone()).unwrap();
        let values: Vec<f64> = jobs[0].points.iter().map(|point| point.value).collect();
        let expected: Vec<f64> = (1..=100).map(|tick| f64::from(tick) * 3.0).collect();
        assert_eq!((jobs.len(), &values[..100]), (1, &expected[..]));
        assert!(tripod_history::is_stale(values[100]), "the series ended with the sampler");
        let buckets = metrics.query("size_bucket", &[("le", "1")], all.clone()).unwrap();
        assert_eq!(buckets[0].points[99].value, 100.0);
        assert!(metrics.query("jobs_total", &[("kind", "b")], all).unwrap().is_empty());
    }

    #[test]
    fn a_series_that_goes_is_marked_stale_and_may_come_back() {
        let (metrics, seconds) = with_clock();
        let start = metrics.now();
        let level = Arc::new(AtomicU64::new(5));
        let read = Arc::clone(&level);
        let gauge = metrics.gauge("level", "Level.").register().unwrap();
        gauge
            .set_observer(&[], move || {
                Some(read.load(Ordering::SeqCst) as f64).filter(|level| *level > 0.0)
            })
            .unwrap();
        let store = Arc::new(Store::in_memory(StoreConfig::default()).unwrap());
        metrics.attach_history(Arc::clone(&store));
        let mut recorder = Recorder::new(&metrics, store);
        for value in [5, 0, 7] {
            level.store(value, Ordering::SeqCst);
            recorder.tick(&metrics.scan());
            seconds.fetch_add(1, Ordering::SeqCst);
        }
        let series = metrics.query("level", &[], start..=metrics.now()).unwrap();
        let points: Vec<Option<f64>> = series[0]
            .points
            .iter()
            .map(|point| (!tripod_history::is_stale(point.value)).then_some(point.value))
            .collect();
        assert_eq!(points, [Some(5.0), None, Some(7.0)]);
    }

    #[test]
    fn the_same_trouble_is_logged_once_a_minute() {
        let at = |seconds| UNIX_EPOCH + Duration::from_secs(seconds);
        assert!(is_due(None, at(0)));
        for (now, expected) in [(100, false), (159, false), (160, true), (99, true)] {
            assert_eq!(is_due(Some(at(100)), at(now)), expected, "{now}");
        }
    }

    #[test]
    #[cfg_attr(windows, ignore = "it removes open files")]
    fn a_history_that_cannot_be_written_is_counted_and_recording_goes_on() {
        let dir = tempfile::tempdir().unwrap();
        let (metrics, seconds) = with_clock();
        let start = metrics.now();
        let (store, _) = Store::open(dir.path(), StoreConfig::default(), unix_ms(start)).unwrap();
        let mut recorder = Recorder::new(&metrics, Arc::new(store));
        let jobs = metrics.counter("jobs_total", "Jobs.").register().unwrap().plain();
        metrics.attach_history(Arc::clone(&recorder.store));
        std::fs::remove_dir_all(dir.path()).unwrap();
        for _ in 0..130 {
            jobs.inc();
            recorder.tick(&metrics.scan());
            seconds.fetch_add(1, Ordering::SeqCst);
        }
        let page = metrics.encode_text();
        let failures = "tripod_metrics_history_flush_failures_total ";
        let counted = page.lines().find_map(|line| line.strip_prefix(failures));
        assert!(counted.is_some_and(|count| count != "0"), "{page}");
        let series = metrics.query("jobs_total", &[], start..=metrics.now()).unwrap();
        assert_eq!(series[0].points.len(), 130);
    }

    #[test]
    fn a_collector_without_a_history_says_so() {
        let metrics = MetricsCollector::new();
        let error = metrics.query("x", &[], UNIX_EPOCH..=SystemTime::now()).unwrap_err();
        assert_matches!(error, QueryError::NoHistory);
    }
}
