//! Families: all series of one name, with different label values.

use std::marker::PhantomData;
use std::time::Duration;

use crate::collector::MetricsCollector;
use crate::counter::{Counter, FloatCounter};
use crate::definition::{Definition, SeriesType, SummaryShape};
use crate::error::{LabelError, RegisterError};
use crate::gauge::{self, Gauge};
use crate::histogram::{Histogram, observe_classic, observe_exponential};
use crate::metric::Metric;
use crate::reading::ObserverReading;
use crate::series::{Observer, OwnedCell, SeriesSet};
use crate::summary::Summary;
use crate::sync::{Arc, Ordering};
use crate::timer::{OUTCOME_LABEL, Timer, TimerGuard};
use crate::typed::{LabelSet, TypedFamily};

/// The default limit on the number of series in a family.
pub(crate) const DEFAULT_SERIES_MAX: usize = 2000;

/// Declares a family before it is registered.
///
/// Created by [`MetricsCollector::counter`] and similar methods.
///
/// # Examples
/// ```
/// # use tripod_metrics::MetricsCollector;
/// let metrics = MetricsCollector::new();
/// let requests = metrics
///     .counter("requests_total", "Requests answered.")
///     .labels(["method", "status"])
///     .register()?;
/// requests.inc(&["GET", "200"])?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use = "a family exists only once it is registered"]
pub struct FamilyBuilder<M> {
    collector: MetricsCollector,
    definition: Definition,
    /// Whether the user has chosen the bounds of a histogram.
    has_buckets: bool,
    metric: PhantomData<fn() -> M>,
}

impl<M: Metric> FamilyBuilder<M> {
    pub(crate) fn new(collector: MetricsCollector, definition: Definition) -> Self {
        Self { collector, definition, has_buckets: false, metric: PhantomData }
    }

    /// Declares the label names, in the order in which values will be given; default: none.
    ///
    /// Every label name matches `[a-zA-Z_][a-zA-Z0-9_]*` and does not begin with `__`; `le`,
    /// `quantile` and `otel_metric_overflow` are reserved.
    pub fn labels(mut self, names: impl IntoIterator<Item: Into<String>>) -> Self {
        self.definition.label_names = names.into_iter().map(Into::into).collect();
        self
    }

    /// Declares the labels by a type, so that values are not looked up by text; see
    /// [`label_set!`](crate::label_set).
    ///
    /// Replaces [`labels`](Self::labels). The series of such a family are never removed.
    pub fn labelled_by<L: LabelSet>(mut self) -> TypedFamilyBuilder<M, L> {
        self.definition.label_names = L::NAMES.iter().map(|name| (*name).to_owned()).collect();
        TypedFamilyBuilder { builder: self, labels: PhantomData }
    }

    /// Declares the unit, such as `seconds` or `bytes`; default: none.
    ///
    /// The name gets the unit as a suffix unless it has it already, before the `_total` of a
    /// counter. OpenMetrics and OTLP also export the unit itself.
    pub fn unit(mut self, unit: impl Into<String>) -> Self {
        self.definition.unit = Some(unit.into());
        self
    }

    /// Sets the maximum number of series; default: 2,000.
    ///
    /// Beyond it, a gauge with new label values is refused with [`LabelError::TooManySeries`]. In
    /// the other types, all further label values share one more series, whose only label is
    /// `otel_metric_overflow="true"`, so totals stay right.
    /// `tripod_metrics_label_sets_overflowed_total` counts the look-ups beyond the limit. The limit
    /// is not part of a family's identity: the first registration sets it.
    pub fn max_series(mut self, series_max: usize) -> Self {
        self.definition.series_max = series_max;
        self
    }

    /// Removes series that have not been used for this long; default: never.
    ///
    /// Every update is a use, even if it leaves the value as it was. A series is not removed while
    /// a handle to it exists, nor if it is observed. If gauges of the family are counted up and
    /// down, they are removed only at 0. A removed series that is used again starts at 0, with a
    /// new creation time. Each page, snapshot, tick of a sampler and [`MetricsCollector::maintain`]
    /// removes idle series; the time counts from the first of these events after the last use.
    /// After a [restart](crate::MetricsCollectorBuilder::build_resumed), it counts from the start
    /// of the first process that did not use the series.
    ///
    /// Look-ups by values take a few nanoseconds longer in such a family. The timeout is not part
    /// of a family's identity: the first registration sets it.
    pub fn idle_timeout(mut self, timeout: Duration) -> Self {
        self.definition.idle_timeout = Some(timeout);
        self
    }

    /// Adds the family to the collector, or returns the existing one.
    ///
    /// Two declarations are the same family if name, type, help, unit, labels and buckets are
    /// equal.
    ///
    /// # Errors
    /// [`RegisterError::Conflict`] if the name belongs to a family with another definition, or if
    /// both families would export lines of the same name; it names both places in the code. The
    /// other variants if the definition is invalid.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::MetricsCollector;
    /// let metrics = MetricsCollector::new();
    /// let first = metrics.counter("jobs_total", "Jobs taken.").register()?;
    /// let again = metrics.counter("jobs_total", "Jobs taken.").register()?;
    /// first.plain().inc();
    /// assert_eq!(again.plain().get(), 1);
    ///
    /// let refused = metrics.gauge("jobs_total", "Jobs taken.").register();
    /// assert!(refused.unwrap_err().to_string().contains("`_total`"));
    /// # Ok::<(), tripod_metrics::RegisterError>(())
    /// ```
    pub fn register(self) -> Result<Family<M>, RegisterError> {
        let mut definition = self.definition.with_suffixes();
        if matches!(definition.shape, SeriesType::Classic(_)) && !self.has_buckets {
            definition.shape = self.collector.default_buckets(&definition.name);
        }
        let set = self.collector.register::<M>(definition)?;
        Ok(Family { set, metric: PhantomData })
    }
}

impl FamilyBuilder<Histogram> {
    /// Sets the upper bounds of the buckets; the [default](MetricsCollector::histogram) depends on
    /// the name.
    ///
    /// Bounds are inclusive, finite and strictly ascending, at most 507. The bucket up to +Inf is
    /// implied and may be omitted.
    pub fn buckets(mut self, upper_bounds: impl Into<Vec<f64>>) -> Self {
        self.definition.shape = SeriesType::classic(upper_bounds.into());
        self.has_buckets = true;
        self
    }

    /// Uses exponential buckets, 2^`schema` for each doubling, instead of bounds.
    ///
    /// `schema` is 0 to 5; 3 is a good choice, with buckets 9 % wide. In the protobuf format such a
    /// histogram is a Prometheus native histogram.
    ///
    /// In the text formats, every series has a bound at 0 and at the same powers of two, so that
    /// queries can add up series. The end of the name decides which powers:
    ///
    /// | the name ends in | bounds | lines for each series |
    /// |---|---|---|
    /// | `_seconds` | 2^-20 to 2^20: a microsecond to 12 days | 43 |
    /// | `_bytes` | 1 to 2^44: up to 16 TiB | 47 |
    /// | anything else | 2^-16 to 2^47 | 66 |
    ///
    /// A series with values outside this range gets further bounds, which other series may lack.
    /// For fewer lines, choose your own [`buckets`](Self::buckets).
    pub fn exponential(mut self, schema: u8) -> Self {
        self.definition.shape = SeriesType::Exponential(schema);
        self
    }
}

impl FamilyBuilder<Timer> {
    /// Sets the upper bounds of the buckets in seconds; default: 5 ms to 10 s. The bounds follow
    /// the same rules as the bounds of a histogram.
    pub fn buckets(mut self, upper_bounds: impl Into<Vec<f64>>) -> Self {
        self.definition.shape = SeriesType::classic(upper_bounds.into());
        self.has_buckets = true;
        self
    }

    /// Uses exponential buckets, as for histograms.
    pub fn exponential(mut self, schema: u8) -> Self {
        self.definition.shape = SeriesType::Exponential(schema);
        self
    }
}

impl FamilyBuilder<Summary> {
    /// Sets the quantiles that are exported, 0 to 1, ascending; default:
    /// 0.5, 0.9, 0.99 and 0.999.
    pub fn quantiles(mut self, quantiles: impl Into<Vec<f64>>) -> Self {
        self.summary_mut().quantiles = quantiles.into();
        self
    }

    /// Sets the sliding windows, ascending and at least 1 s each; default:
    /// 10 s, 1 min and 5 min. The longest is exported.
    pub fn windows(mut self, windows: impl Into<Vec<Duration>>) -> Self {
        self.summary_mut().windows = windows.into();
        self
    }

    fn summary_mut(&mut self) -> &mut SummaryShape {
        let SeriesType::Summary(summary) = &mut self.definition.shape else {
            unreachable!("this is a builder of summaries");
        };
        Arc::make_mut(summary)
    }
}

/// A [`FamilyBuilder`] whose labels are declared by a type.
#[derive(Debug)]
#[must_use = "a family exists only once it is registered"]
pub struct TypedFamilyBuilder<M, L> {
    builder: FamilyBuilder<M>,
    labels: PhantomData<fn(L)>,
}

impl<M: Metric, L: LabelSet> TypedFamilyBuilder<M, L> {
    /// Adds the family to the collector; see [`FamilyBuilder::register`].
    ///
    /// # Errors
    /// As for [`FamilyBuilder::register`].
    pub fn register(mut self) -> Result<TypedFamily<M, L>, RegisterError> {
        // The series of all possible values are allocated, so none is removed and no limit applies.
        self.builder.definition.idle_timeout = None;
        self.builder.definition.series_max = usize::MAX;
        Ok(TypedFamily::new(self.builder.register()?))
    }
}

/// All series of one name.
///
/// Cheap to clone; clones share the series. [`with`](Self::with) returns a handle to one series, to
/// be stored where it is updated. Methods such as [`inc`](Family::inc) look up the series by its
/// values, which takes a few nanoseconds if the thread has used it before.
#[derive(Clone)]
pub struct Family<M> {
    set: Arc<SeriesSet>,
    metric: PhantomData<fn() -> M>,
}

impl<M: Metric> Family<M> {
    /// Returns a handle to the series with these label values, in the order of the declared names.
    ///
    /// Creates the series if it does not exist; it is exported from then on. Values may be any
    /// UTF-8, including the empty string. Threads that request the same new series concurrently get
    /// the same one. Past the family's limit it is the overflow series, except for gauges; see
    /// [`FamilyBuilder::max_series`].
    ///
    /// # Errors
    /// [`LabelError::Count`] if the number of values differs from the number of names,
    /// [`LabelError::Observed`] if an observer provides the value,
    /// [`LabelError::TooManySeries`] for a gauge beyond the limit.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::MetricsCollector;
    /// let metrics = MetricsCollector::new();
    /// let reads = metrics.counter("reads_total", "Reads.").labels(["disk", "file"]).register()?;
    /// reads.with(&["ab", "c"])?.inc();
    /// assert_eq!(reads.with(&["ab", "c"])?.get(), 1);
    /// assert_eq!(reads.with(&["a", "bc"])?.get(), 0);
    /// assert!(reads.with(&["ab"]).is_err());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn with(&self, values: &[&str]) -> Result<M, LabelError> {
        M::find(&self.set, values)
    }

    /// Removes the series with these label values if it is observed; returns whether it was.
    ///
    /// Use this when the observed thing is gone, such as a closed connection. Any gauge can be
    /// [removed](Family::remove). Other series end with
    /// [`idle_timeout`](FamilyBuilder::idle_timeout), since a thread may still write to them.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::MetricsCollector;
    /// let metrics = MetricsCollector::new();
    /// let lag = metrics.gauge("lag_seconds", "Lag.").labels(["peer"]).register()?;
    /// lag.set_observer(&["a"], || Some(0.5))?;
    /// assert!(metrics.encode_text().contains("lag_seconds{peer=\"a\"} 0.5"));
    /// assert!(lag.remove_observed(&["a"]) && !lag.remove_observed(&["a"]));
    /// assert!(!metrics.encode_text().contains("peer"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn remove_observed(&self, values: &[&str]) -> bool {
        self.set.remove_observed(values)
    }

    /// Returns the only series of a family without labels. If the family needs no options,
    /// [`MetricsCollector::register_counter`] and the like are shorter.
    ///
    /// # Panics
    /// If the family declared labels, or if its series is observed: both are programming errors.
    #[track_caller]
    pub fn plain(&self) -> M {
        match self.with(&[]) {
            Ok(metric) => metric,
            Err(error) => panic!("no plain series: {error}"),
        }
    }
}

impl Family<Counter> {
    /// Adds one to the series with these label values, creating it if necessary.
    ///
    /// # Errors
    /// As [`with`](Self::with).
    #[inline]
    pub fn inc(&self, values: &[&str]) -> Result<(), LabelError> {
        self.add(values, 1)
    }

    /// Adds `events` to the series with these label values, creating it if necessary.
    ///
    /// # Errors
    /// As [`with`](Self::with).
    #[inline]
    pub fn add(&self, values: &[&str], events: u64) -> Result<(), LabelError> {
        let cells = &self.set.shared.cells;
        self.set.record(values, |cell| {
            if let OwnedCell::Slot(slot) = cell {
                cells.add(*slot, events);
            }
        })
    }

    /// Turns the series with these label values into an observed one: every export calls `observer`
    /// for its value.
    ///
    /// The value must never decrease. For the rest see
    /// [`Family<Gauge>::set_observer`](Family::<Gauge>::set_observer).
    ///
    /// # Errors
    /// The same errors as for observing a gauge.
    pub fn set_observer(
        &self,
        values: &[&str],
        observer: impl Fn() -> Option<u64> + Send + Sync + 'static,
    ) -> Result<(), LabelError> {
        let observer = move || observer().map(ObserverReading::Count);
        self.set.observe(values, Observer(Arc::new(observer)))
    }
}

impl Family<FloatCounter> {
    /// Adds `amount` to the series with these label values, creating it if necessary; negative
    /// amounts and NaN are dropped.
    ///
    /// # Errors
    /// As [`with`](Self::with).
    #[inline]
    pub fn add(&self, values: &[&str], amount: f64) -> Result<(), LabelError> {
        let shared = &self.set.shared;
        self.set.record(values, |cell| match cell {
            OwnedCell::Slot(slot) if amount >= 0.0 => shared.cells.add_float(*slot, amount),
            _ => shared.drop_nan(),
        })
    }

    /// Turns the series with these label values into an observed one; see
    /// [`Family<Counter>::set_observer`](Family::<Counter>::set_observer). A negative value or NaN
    /// omits it from that export.
    ///
    /// # Errors
    /// The same errors as for observing a counter.
    pub fn set_observer(
        &self,
        values: &[&str],
        observer: impl Fn() -> Option<f64> + Send + Sync + 'static,
    ) -> Result<(), LabelError> {
        let observer = move || observer().filter(|total| *total >= 0.0).map(ObserverReading::Value);
        self.set.observe(values, Observer(Arc::new(observer)))
    }
}

impl Family<Histogram> {
    /// Records a value in the series with these label values, creating it if necessary.
    ///
    /// # Errors
    /// As [`with`](Self::with).
    #[inline]
    pub fn observe(&self, values: &[&str], value: f64) -> Result<(), LabelError> {
        let SeriesSet { definition, shared, .. } = &*self.set;
        self.set.record(values, |cell| match (cell, &definition.shape) {
            (OwnedCell::Slot(slot), SeriesType::Classic(bounds)) => {
                observe_classic(shared, bounds, *slot, value);
            }
            (OwnedCell::Exponential(series), _) => observe_exponential(shared, series, value),
            _ => {}
        })
    }
}

impl Family<Summary> {
    /// Records a value in the series with these label values, creating it if necessary.
    ///
    /// # Errors
    /// As [`with`](Self::with).
    #[inline]
    pub fn observe(&self, values: &[&str], value: f64) -> Result<(), LabelError> {
        let shared = &self.set.shared;
        // The clock is user code, so it is read before the look-up, which may take a lock.
        let now_ms = shared.ticker.is_off().then(|| shared.now_ms());
        self.set.record(values, |cell| {
            if let OwnedCell::Summary(series) = cell {
                if let Some(now_ms) = now_ms {
                    series.advance(now_ms);
                }
                observe_exponential(shared, &series.distribution, value);
            }
        })
    }
}

impl Family<Timer> {
    /// Starts a measurement in the timer with these label values, creating it if necessary. It is
    /// recorded when the returned guard is dropped.
    ///
    /// The look-up takes a short lock. On a hot path, keep the timer from [`with`](Self::with).
    ///
    /// # Errors
    /// As [`with`](Self::with).
    pub fn start(&self, values: &[&str]) -> Result<TimerGuard<'static>, LabelError> {
        self.with(values).map(TimerGuard::owning)
    }
}

impl Family<Gauge> {
    /// Sets the series with these label values, creating it if necessary.
    ///
    /// # Errors
    /// As [`with`](Self::with).
    #[inline]
    pub fn set(&self, values: &[&str], value: f64) -> Result<(), LabelError> {
        self.set.record(values, |cell| {
            if let OwnedCell::Gauge(bits) = cell {
                bits.store(value.to_bits(), Ordering::Relaxed);
            }
        })
    }

    /// Adds to the series with these label values, creating it if necessary; `amount` may be
    /// negative.
    ///
    /// # Errors
    /// As [`with`](Self::with).
    #[inline]
    pub fn add(&self, values: &[&str], amount: f64) -> Result<(), LabelError> {
        self.set.note_summed();
        self.set.record(values, |cell| {
            if let OwnedCell::Gauge(bits) = cell {
                gauge::update(bits, |value| value + amount);
            }
        })
    }

    /// Removes the series with these label values, observed or not; returns whether there was one.
    ///
    /// Its handles then change nothing on the page. If the values are used again, a new series
    /// starts at 0.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::MetricsCollector;
    /// let metrics = MetricsCollector::new();
    /// let lag = metrics.gauge("lag", "Lag.").labels(["peer"]).register()?;
    /// lag.set(&["a"], 5.0)?;
    /// assert!(lag.remove(&["a"]) && !metrics.encode_text().contains("peer"));
    /// lag.add(&["a"], 1.0)?;
    /// assert!(metrics.encode_text().contains("lag{peer=\"a\"} 1\n"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn remove(&self, values: &[&str]) -> bool {
        self.set.remove_observed(values) || self.set.remove_gauge(values)
    }

    /// Turns the series with these label values into an observed one: every export calls `observer`
    /// for its value.
    ///
    /// This exports a value that is stored elsewhere. `None` omits the series from that export,
    /// which suits an observer that holds a `Weak`. A new observer of a series replaces the
    /// previous one. No lock of the collector is held while an observer runs or is dropped, so it
    /// may use the collector, but it must not export: that would never return. A panic in an
    /// observer propagates to the caller of the export.
    ///
    /// # Errors
    /// [`LabelError::Count`] if the number of values differs from the number of names,
    /// [`LabelError::SetByHand`] if [`with`](Self::with) has already returned a handle to the
    /// series.
    ///
    /// # Examples
    /// ```
    /// # use std::sync::{Arc, Mutex};
    /// # use tripod_metrics::MetricsCollector;
    /// let metrics = MetricsCollector::new();
    /// let queue = Arc::new(Mutex::new(vec!["first", "second"]));
    /// let watched = Arc::downgrade(&queue);
    /// metrics
    ///     .gauge("queue_length", "Entries in the queue.")
    ///     .register()?
    ///     .set_observer(&[], move || Some(watched.upgrade()?.lock().ok()?.len() as f64))?;
    ///
    /// assert!(metrics.encode_text().contains("queue_length 2\n"));
    /// drop(queue);
    /// assert!(!metrics.encode_text().contains("queue_length"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn set_observer(
        &self,
        values: &[&str],
        observer: impl Fn() -> Option<f64> + Send + Sync + 'static,
    ) -> Result<(), LabelError> {
        let observer = move || observer().map(ObserverReading::Value);
        self.set.observe(values, Observer(Arc::new(observer)))
    }
}

impl<M> std::fmt::Debug for Family<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Definition { name, label_names, .. } = &self.set.definition;
        f.debug_struct("Family")
            .field("name", name)
            .field("labels", label_names)
            .field("series", &self.set.len())
            .finish_non_exhaustive()
    }
}

/// Adds the label `outcome`, which every timer has, after the declared labels.
pub(crate) fn with_outcome(mut definition: Definition) -> Definition {
    definition.label_names.push(OUTCOME_LABEL.to_owned());
    definition
}
