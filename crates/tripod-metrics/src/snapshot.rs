//! The state of a collector at one moment, as plain data.
//!
//! The text formats are written directly from the cells. Everything that is not on a hot path reads
//! a [`Snapshot`]: the protobuf format, the pushes, and programs that inspect their own metrics.

#[cfg(any(feature = "http", feature = "otlp", feature = "remote-write"))]
mod reduce;
mod take;

#[cfg(any(feature = "http", feature = "remote-write"))]
pub(crate) use reduce::spans;
pub(crate) use take::family;
#[cfg(any(feature = "history", feature = "http"))]
pub(crate) use take::value;

use std::time::{Duration, SystemTime};

/// The maximum number of buckets of a native histogram. A histogram with more buckets is written at
/// a lower resolution.
#[cfg(any(feature = "http", feature = "remote-write"))]
pub(crate) const NATIVE_BUCKETS_MAX: usize = 160;

/// The type of a family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Kind {
    /// Only increases; an integer or a float.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Counts in buckets, classic or exponential.
    Histogram,
    /// Quantiles over a sliding window, with the sum and count since creation.
    Summary,
}

impl Kind {
    /// The name of the type in `# TYPE` lines.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Gauge => "gauge",
            Self::Histogram => "histogram",
            Self::Summary => "summary",
        }
    }
}

/// All families at one moment.
///
/// Series are read one after the other, each histogram as a whole.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Snapshot {
    /// When reading began.
    pub time: SystemTime,
    /// The families that have a series, sorted by name.
    pub families: Vec<FamilySnapshot>,
}

/// One family.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct FamilySnapshot {
    /// The name as registered, including the `_total` of a counter.
    pub name: String,
    /// The help text.
    pub help: String,
    /// The unit, such as `seconds`, if one was declared; the name then ends in it.
    pub unit: Option<String>,
    /// The type of the series.
    pub kind: Kind,
    /// The series, in order of creation.
    pub series: Vec<SeriesSnapshot>,
}

/// One series.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct SeriesSnapshot {
    /// Names and values: constant labels first, then in the declared order.
    pub labels: Vec<(String, String)>,
    /// When the series was created; for a resumed series, when it was first created.
    pub created: SystemTime,
    /// Its value.
    pub value: Value,
    /// The newest exemplar of a counter; the exemplars of a histogram are in `value`.
    pub exemplar: Option<Exemplar>,
}

/// The value of a series.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum Value {
    /// An integer counter.
    Counter(u64),
    /// A float counter.
    FloatCounter(f64),
    /// A gauge.
    Gauge(f64),
    /// A histogram with classic buckets.
    Histogram(HistogramSnapshot),
    /// A histogram with exponential buckets.
    Exponential(ExponentialSnapshot),
    /// A summary.
    Summary(SummarySnapshot),
}

/// The state of a histogram with classic buckets.
///
/// It is consistent: `count` equals the last bucket, and `sum` is the total of the same values.
#[derive(Debug, Clone, PartialEq, Default)]
#[non_exhaustive]
pub struct HistogramSnapshot {
    /// Each upper bound with the number of values up to it, cumulative and ascending; the last
    /// bound is +Inf.
    pub buckets: Vec<(f64, u64)>,
    /// The number of values.
    pub count: u64,
    /// The sum of the values.
    pub sum: f64,
    /// The newest exemplar of each bucket that has one, by bucket index.
    pub exemplars: Vec<(usize, Exemplar)>,
}

/// The state of a histogram with exponential buckets.
///
/// The buckets are the same as in a Prometheus native histogram. With the base `b` =
/// 2^(2^-`schema`), the positive bucket `i` counts values in (b^(i-1), b^i], and the negative
/// bucket `i` counts values in [-b^i, -b^(i-1)). The snapshot is as consistent as a
/// [`HistogramSnapshot`].
#[derive(Debug, Clone, PartialEq, Default)]
#[non_exhaustive]
pub struct ExponentialSnapshot {
    /// The resolution, from -4 to 8: 2^`schema` buckets per doubling.
    pub schema: i8,
    /// Values with an absolute value up to this count as zero.
    pub zero_threshold: f64,
    /// The number of values that count as zero.
    pub zero_count: u64,
    /// The buckets of positive values: the index of each bucket and its count, in ascending order
    /// of index. The counts are not cumulative, and empty buckets are left out.
    pub positive: Vec<(i32, u64)>,
    /// The buckets of negative values, in the same form as `positive`. The index is computed from
    /// the absolute value.
    pub negative: Vec<(i32, u64)>,
    /// The number of values.
    pub count: u64,
    /// The sum of the values.
    pub sum: f64,
    /// The newest exemplars, oldest first; at most 10.
    pub exemplars: Vec<Exemplar>,
}

/// The state of a summary.
#[derive(Debug, Clone, PartialEq, Default)]
#[non_exhaustive]
pub struct SummarySnapshot {
    /// The window of the quantiles.
    pub window: Duration,
    /// Quantiles (0 to 1) and their values, ascending; the values are NaN if the window is empty.
    pub quantiles: Vec<(f64, f64)>,
    /// Every window with its quantiles, ascending; the last is `window`.
    pub by_window: Vec<(Duration, Vec<(f64, f64)>)>,
    /// The number of values since the series was created.
    pub count: u64,
    /// The sum of the values since the series was created.
    pub sum: f64,
}

/// An example observation, with labels that lead to details, such as a trace ID.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub struct Exemplar {
    /// Names and values; at most 128 characters in total, as OpenMetrics requires.
    pub labels: Vec<(String, String)>,
    /// The observed value.
    pub value: f64,
    /// The time of the observation.
    pub time: SystemTime,
}

/// The maximum number of exemplars in an [`ExponentialSnapshot`].
const EXEMPLARS_MAX: usize = 10;
