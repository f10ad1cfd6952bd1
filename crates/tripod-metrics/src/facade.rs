//! Records metrics of the [`metrics`] facade in a collector.
//!
//! Crates that use `metrics::counter!` and similar macros need not know this crate. A
//! [`FacadeRecorder`] stores their metrics in a [`MetricsCollector`], which exports them with all
//! others. It records what is reported through version 0.25 or 0.24 of the facade, and a name is
//! the same metric in both.
//!
//! Prometheus is stricter than the facade, so names are mapped:
//!
//! | facade | here |
//! |---|---|
//! | a character other than an ASCII letter, digit or `_` | `_` |
//! | a name that begins with a digit, or is empty | prefixed with `_` |
//! | a counter whose name does not end in `_total` | `_total` is appended |
//! | a gauge or histogram whose name ends in `_total` | `_total` is removed |
//! | a label called `le`, `quantile`, `otel_metric_overflow`, `__…`, or like a constant label | prefixed with `exported_` |
//! | a description, if it comes before the first series of its name | help text and unit |
//!
//! If the name ends in the unit, the unit is exported as such, otherwise in the help text. A metric
//! without a description gets a help text that says so.
//!
//! Guarantees:
//! - two facade metrics never share a series. If two metric or label names map to the same one, or
//!   a name is used with two types, the second is refused: its handle does nothing, and
//!   `tripod_metrics_facade_refused_total` counts it with the reason. So is a gauge beyond the
//!   limit of series;
//! - a handle stays valid: values recorded through the handle are exported, however long it was
//!   idle;
//! - `counter!("x", "a" => "b").increment(1)` takes no lock and allocates nothing once the calling
//!   thread has used `x{a="b"}` (the macro itself allocates for label values that are not
//!   literals).
//!
//! Levels, targets and module paths of the facade are ignored.
//!
//! # Examples
//! ```
//! use tripod_metrics::{MetricsCollector, facade::FacadeRecorder};
//!
//! let collector = MetricsCollector::new();
//! let recorder = FacadeRecorder::builder(&collector).build()?;
//! // In a program: `recorder.install_global()?`
//! metrics::with_local_recorder(&recorder, || {
//!     metrics::describe_counter!("http.requests", "Requests answered.");
//!     metrics::counter!("http.requests", "status" => "200").increment(1);
//!     metrics::gauge!("queue-length").set(3.0);
//! });
//! let page = collector.encode_text();
//! assert!(page.contains("# HELP http_requests_total Requests answered.\n"));
//! assert!(page.contains("http_requests_total{status=\"200\"} 1\n"));
//! assert!(page.contains("queue_length 3\n"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod cache;
mod handle;
mod name;
mod registry;
mod versions;

use std::error::Error;
use std::fmt;
use std::panic::Location;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use self::handle::Handle;
use self::registry::{FacadeRefusal, Registry};
use self::versions::Key;
use crate::collector::MetricsCollector;
use crate::counter::Counter;
use crate::definition::{Definition, SeriesType, SummaryShape};
use crate::error::RegisterError;
use crate::family::{DEFAULT_SERIES_MAX, Family};
use crate::summary::{DEFAULT_QUANTILES, DEFAULT_WINDOWS};
use crate::sync::{Mutex, lock};

/// The help text of a metric without a description.
const DEFAULT_HELP: &str = "Recorded through the metrics facade, without a description.";

/// The type of metric that a facade name refers to. Each name has one type.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// The ID of the next recorder.
static NEXT_ID: AtomicU64 = AtomicU64::new(0);

/// Records metrics of the `metrics` facade in a [`MetricsCollector`].
///
/// Install it for the whole process with [`install_global`](Self::install_global), which covers
/// both versions of the facade. `metrics::with_local_recorder` sets it for a piece of code, but
/// only for the version whose function you call. Several recorders can share a collector. Names
/// that they share are the same metrics, but each recorder detects only its own name conflicts.
///
/// `Counter::absolute` raises the counter to the given value if it is lower. It is the only update
/// that takes a lock. See the [module](self) for names, help texts and conflicts.
pub struct FacadeRecorder {
    id: u64,
    collector: MetricsCollector,
    options: Options,
    refused: Family<Counter>,
    registry: Mutex<Registry>,
    /// Held while a counter is raised, so that two threads do not both add the same difference.
    raising: Arc<Mutex<()>>,
}

/// Builds a [`FacadeRecorder`].
#[derive(Debug, Clone)]
#[must_use = "a builder does nothing until it is built"]
pub struct FacadeRecorderBuilder {
    collector: MetricsCollector,
    options: Options,
}

/// How a recorder creates families.
#[derive(Debug, Clone)]
struct Options {
    distribution: SeriesType,
    /// Classic buckets for names that match; the first match applies.
    buckets: Vec<(String, SeriesType)>,
    series_max: usize,
    idle_timeout: Option<Duration>,
    place: &'static Location<'static>,
}

impl FacadeRecorderBuilder {
    /// Creates summaries with the default quantiles and windows instead of exponential histograms.
    pub fn summaries(mut self) -> Self {
        let quantiles = DEFAULT_QUANTILES.to_vec();
        let windows = DEFAULT_WINDOWS.to_vec();
        self.options.distribution =
            SeriesType::Summary(Arc::new(SummaryShape { quantiles, windows }));
        self
    }

    /// Creates histograms with these classic buckets for names that match `pattern`; the first
    /// matching pattern applies.
    ///
    /// In a pattern, `*` matches any number of characters. It is compared with the original facade
    /// name. The rules for bounds are those of
    /// [`FamilyBuilder::buckets`](crate::FamilyBuilder::buckets).
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::{MetricsCollector, facade::FacadeRecorder};
    /// let collector = MetricsCollector::new();
    /// let recorder = FacadeRecorder::builder(&collector)
    ///     .buckets("http.*.seconds", [0.1, 1.0])
    ///     .build()?;
    /// metrics::with_local_recorder(&recorder, || metrics::histogram!("http.get.seconds").record(0.3));
    /// assert!(collector.encode_text().contains("http_get_seconds_bucket{le=\"0.1\"} 0\n"));
    /// # Ok::<(), tripod_metrics::RegisterError>(())
    /// ```
    pub fn buckets(mut self, pattern: impl Into<String>, bounds: impl Into<Vec<f64>>) -> Self {
        self.options.buckets.push((pattern.into(), SeriesType::classic(bounds.into())));
        self
    }

    /// Sets the maximum number of series per name; default: 2000. Further label values share an
    /// overflow series, or are refused for a gauge; see
    /// [`FamilyBuilder::max_series`](crate::FamilyBuilder::max_series).
    pub fn max_series(mut self, series_max: usize) -> Self {
        self.options.series_max = series_max;
        self
    }

    /// Removes series that have not been used for this long; default: never. See
    /// [`FamilyBuilder::idle_timeout`](crate::FamilyBuilder::idle_timeout).
    ///
    /// A series stays while a handle to it exists. Threads also cache handles. A thread drops
    /// handles that it has not used between two scrapes or ticks of a sampler,
    /// but only when it next records something: a sleeping thread keeps the series that it used
    /// last.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.options.idle_timeout = Some(timeout);
        self
    }

    /// Builds the recorder.
    ///
    /// # Errors
    /// [`RegisterError`] if buckets are invalid, or the collector has another family
    /// called `tripod_metrics_facade_refused_total`.
    pub fn build(self) -> Result<FacadeRecorder, RegisterError> {
        let Self { collector, mut options } = self;
        options.check()?;
        let refused = collector
            .counter(
                "tripod_metrics_facade_refused_total",
                "Metrics and descriptions of the metrics facade that were refused.",
            )
            .labels(["reason"])
            .register()?;
        let recorder = FacadeRecorder {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            collector,
            options,
            refused,
            registry: Mutex::default(),
            raising: Arc::default(),
        };
        // Start each counter at 0. If a counter first appears with a count above 0, queries show no
        // increase for that count.
        FacadeRefusal::ALL.into_iter().for_each(|refusal| recorder.count(refusal, 0));
        Ok(recorder)
    }
}

/// Why a recorder was not installed.
#[derive(Debug)]
#[non_exhaustive]
pub struct InstallError;

impl fmt::Display for InstallError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("another recorder of the metrics facade is already installed in this process")
    }
}

impl Error for InstallError {}

impl FacadeRecorder {
    /// Returns a builder of a recorder that writes to `collector`.
    ///
    /// A [`RegisterError::Conflict`] with a family of the facade gives the source location of this
    /// call.
    #[track_caller]
    pub fn builder(collector: &MetricsCollector) -> FacadeRecorderBuilder {
        let options = Options {
            distribution: SeriesType::Exponential(3),
            buckets: Vec::new(),
            series_max: DEFAULT_SERIES_MAX,
            idle_timeout: None,
            place: Location::caller(),
        };
        FacadeRecorderBuilder { collector: collector.clone(), options }
    }

    /// Installs this as the recorder of the process, permanently, for versions 0.24 and 0.25 of the
    /// facade.
    ///
    /// For one version alone, pass the recorder to that version's `set_global_recorder`.
    ///
    /// # Errors
    /// [`InstallError`] if a version has a recorder already. That recorder stays. If the other
    /// version had none, it gets this one.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::{MetricsCollector, facade::FacadeRecorder};
    /// let collector = MetricsCollector::new();
    /// FacadeRecorder::builder(&collector).build()?.install_global()?;
    /// metrics::counter!("jobs").increment(2);
    /// assert!(collector.encode_text().contains("jobs_total 2\n"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn install_global(self) -> Result<(), InstallError> {
        let recorder = Arc::new(self);
        let has_previous = metrics_0_24::set_global_recorder(Arc::clone(&recorder)).is_ok();
        let has_current = metrics::set_global_recorder(recorder).is_ok();
        if has_previous && has_current { Ok(()) } else { Err(InstallError) }
    }

    /// Finds or creates the handle of a key.
    #[inline]
    fn handle(&self, kind: Kind, key: &impl Key) -> Handle {
        // Without a timeout, cached handles never expire, so a constant will do.
        let moment = match self.options.idle_timeout {
            Some(_) => self.collector.shared().maintenances.load(Ordering::Relaxed),
            None => 0,
        };
        let asked = cache::LookUp { recorder: self.id, kind, key, moment };
        cache::find(&asked).unwrap_or_else(|| self.make(&asked))
    }

    #[cold]
    fn make(&self, asked: &cache::LookUp<'_, impl Key>) -> Handle {
        let cache::LookUp { kind, key, .. } = *asked;
        let found = lock(&self.registry).find(&self.collector, &self.options, kind, key);
        let is_full = matches!(found, Err(FacadeRefusal::Series));
        let handle = match found {
            Ok((held, cell)) => Handle::new(held, cell, &self.raising),
            Err(refusal) => {
                self.count(refusal, 1);
                Handle::Refused(kind)
            }
        };
        // A full family may have room again later.
        if !is_full {
            cache::remember(asked, handle.clone());
        }
        handle
    }

    fn describe(&self, kind: Kind, name: &str, unit: Option<&'static str>, text: &str) {
        let described = lock(&self.registry).describe(kind, name, unit, text);
        described.unwrap_or_else(|refusal| self.count(refusal, 1));
    }

    fn count(&self, refusal: FacadeRefusal, times: u64) {
        let counted = self.refused.add(&[refusal.as_str()], times);
        debug_assert!(counted.is_ok(), "{counted:?}");
    }
}

impl std::fmt::Debug for FacadeRecorder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("FacadeRecorder")
            .field("collector", &self.collector)
            .field("options", &self.options)
            .finish_non_exhaustive()
    }
}

impl Options {
    /// Validates the bucket shapes.
    fn check(&mut self) -> Result<(), RegisterError> {
        let buckets = self.buckets.iter();
        let checked = buckets.map(|(pattern, shape)| Ok((pattern.clone(), self.checked(shape)?)));
        self.buckets = checked.collect::<Result<_, RegisterError>>()?;
        Ok(())
    }

    fn checked(&self, shape: &SeriesType) -> Result<SeriesType, RegisterError> {
        let name = "histograms_of_the_facade".to_owned();
        let help = DEFAULT_HELP.to_owned();
        Ok(self.definition(name, help, None, shape.clone()).check(&[])?.shape)
    }

    fn shape(&self, kind: Kind, facade_name: &str) -> SeriesType {
        match kind {
            Kind::Counter => SeriesType::Counter,
            Kind::Gauge => SeriesType::Gauge,
            Kind::Histogram => {
                let mut buckets = self.buckets.iter();
                let found = buckets.find(|(pattern, _)| name::matches(pattern, facade_name));
                found.map_or(&self.distribution, |(_, shape)| shape).clone()
            }
        }
    }

    fn definition(
        &self,
        name: String,
        help: String,
        unit: Option<String>,
        shape: SeriesType,
    ) -> Definition {
        Definition {
            shape,
            name,
            help,
            unit,
            label_names: Vec::new(),
            has_free_labels: true,
            series_max: self.series_max,
            idle_timeout: self.idle_timeout,
            place: self.place,
        }
    }
}
