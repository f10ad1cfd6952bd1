//! PromQL, the query language of Prometheus, over any [`Source`].
//!
//! For float series, the results are the same as in Prometheus 2.42, up to rounding in the last
//! digits. The same queries fail, too. A test compares the two engines on thousands of generated
//! queries. The result of a query depends only on its text, the source and the given times. No
//! query, however long or nested, overflows a stack of 2 MiB. A query that would exceed the
//! [`Limits`] fails with an error.
//!
//! The evaluator is our own, because each existing evaluator in Rust depends on the storage of its
//! own database.
//!
//! # Differences from Prometheus
//! Native histograms, and syntax and functions newer than 2.42, are not supported. Regular
//! expressions use the syntax of the crate `regex`: `\d`, `\w` and `\s` match Unicode, and `.`
//! matches a line feed, as in Prometheus 3. Date functions return NaN for NaN and for times beyond
//! 290 million years.
//!
//! In four cases Prometheus 2.42 departs from its documentation, and this engine does not:
//! 1. For `predict_linear(x[5m] @ t, s)` in a range query, Prometheus moves the window.
//! 2. For `timestamp(x offset 1m @ t)`, Prometheus ignores the offset.
//! 3. In the parameter of an aggregation, such as `k` in `topk(k, x)`, Prometheus overlooks `@`. If
//!    `x` is the same at every step, Prometheus also computes `k` only once, even if `k` varies.
//! 4. For `x @ t` in a subquery that starts exactly when the query does, Prometheus computes the
//!    wrong moment.
//!
//! # Limits
//! A query has at most 64 KiB, 64 brackets open at once and 128 operators. Syntax errors that the
//! parser finds do not say where in the query they are. No query takes priority over another, and a
//! call to a source that blocks is not interrupted. Listing series or labels also reads their
//! points if the source has no index.
//!
//! # Examples
//! ```
//! use tripod_history::promql::{Engine, QueryValue};
//! use tripod_history::{Labels, Matcher, Point, SelectError, SeriesPoints, Source};
//!
//! /// A counter that grows by 2 per second.
//! struct Counter;
//!
//! impl Source for Counter {
//!     fn select(
//!         &self,
//!         matchers: &[Matcher],
//!         start_ms: i64,
//!         end_ms: i64,
//!         _step_ms: i64,
//!     ) -> Result<Vec<SeriesPoints>, SelectError> {
//!         let labels = Labels::new([("__name__", "requests_total"), ("zone", "a")]);
//!         if !matchers.iter().all(|matcher| matcher.matches(&labels)) {
//!             return Ok(Vec::new());
//!         }
//!         let times = (0..600).map(|second| second * 1000);
//!         let points = times.filter(|time| (start_ms..=end_ms).contains(time));
//!         let points = points.map(|time_ms| Point { time_ms, value: time_ms as f64 / 500.0 });
//!         Ok(vec![SeriesPoints { labels, points: points.collect() }])
//!     }
//! }
//!
//! let engine = Engine::default();
//! let value = engine.instant(&Counter, "sum by (zone) (rate(requests_total[1m]))", 300_000)?;
//! let QueryValue::Vector(samples) = value else { panic!("a sum is a vector") };
//! assert_eq!(samples[0].labels, Labels::new([("zone", "a")]));
//! assert_eq!(samples[0].point.value, 2.0);
//!
//! let value = engine.range(&Counter, "requests_total > 500", 240_000, 300_000, 30_000)?;
//! let QueryValue::Matrix(series) = value else { panic!("a range query has a matrix") };
//! assert_eq!(series[0].points.len(), 2);
//! # Ok::<(), tripod_history::promql::QueryError>(())
//! ```

mod date;
mod error;
mod eval;
mod guard;
mod histogram;
mod limits;
mod lower;
mod math;
mod over_time;
mod plan;
mod series;
mod stop;
mod value;

use std::rc::Rc;

#[cfg(feature = "http")]
pub(crate) use date::day_number;
pub use error::{ErrorKind, QueryError};
pub use limits::Limits;
#[cfg(feature = "http")]
pub(crate) use lower::{selectors, series_selector};
pub use stop::Stop;
pub use value::{QueryValue, Sample};

use self::eval::{Evaluation, Grid};
use self::lower::TIME_MAX_MS;
use self::plan::QueryPlan;
use self::series::{Matrix, Series};
use crate::source::{SeriesPoints, Source};

/// Evaluates queries; cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct Engine {
    limits: Limits,
    stop: Option<Stop>,
}

impl Engine {
    /// Creates an engine with these limits.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self { limits, stop: None }
    }

    /// The limits of this engine.
    #[must_use]
    pub fn limits(&self) -> &Limits {
        &self.limits
    }

    /// Returns the engine with a flag that stops its queries.
    #[must_use]
    pub fn stopped_by(mut self, stop: Stop) -> Self {
        self.stop = Some(stop);
        self
    }

    /// Evaluates a query at one time, in milliseconds since 1970-01-01 UTC.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub fn instant(
        &self,
        source: &dyn Source,
        query: &str,
        time_ms: i64,
    ) -> Result<QueryValue, QueryError> {
        let plan = lower::plan(query)?;
        check_time(time_ms)?;
        let matrix = self.evaluate(source, &plan, Grid::moment(time_ms))?;
        Ok(match plan {
            QueryPlan::Text(value) => QueryValue::String { time_ms, value },
            QueryPlan::Scalar(_) => QueryValue::Scalar(matrix[0].points[0]),
            QueryPlan::Vector(_) => QueryValue::Vector(matrix.into_iter().map(sample).collect()),
            QueryPlan::Range(_) => QueryValue::Matrix(owned(matrix)),
        })
    }

    /// Evaluates a query at each step from start to end, both inclusive; the result is a matrix,
    /// sorted by labels. Times and step are in milliseconds.
    ///
    /// # Errors
    /// See [`QueryError`]; queries that return a range vector or a string are not allowed.
    pub fn range(
        &self,
        source: &dyn Source,
        query: &str,
        start_ms: i64,
        end_ms: i64,
        step_ms: i64,
    ) -> Result<QueryValue, QueryError> {
        let grid = self.grid(start_ms, end_ms, step_ms)?;
        let plan = lower::plan(query)?;
        let kind = match plan {
            QueryPlan::Range(_) => "range vector",
            QueryPlan::Text(_) => "string",
            QueryPlan::Scalar(_) | QueryPlan::Vector(_) => {
                let mut matrix = self.evaluate(source, &plan, grid)?;
                matrix.sort_by(|a, b| a.labels.cmp(&b.labels));
                return Ok(QueryValue::Matrix(owned(matrix)));
            }
        };
        Err(QueryError::BadRange(format!(
            "invalid expression type \"{kind}\" for range query, must be Scalar or instant Vector"
        )))
    }

    fn grid(&self, start_ms: i64, end_ms: i64, step_ms: i64) -> Result<Grid, QueryError> {
        check_time(start_ms)?;
        check_time(end_ms)?;
        let bad = |message: &str| Err(QueryError::BadRange(message.to_owned()));
        if end_ms < start_ms {
            return bad("end timestamp must not be before start time");
        }
        if step_ms <= 0 {
            return bad("zero or negative query resolution step widths are not accepted");
        }
        let limit = self.limits.steps_max;
        // Prometheus limits the number of intervals, which is one less than the number of steps.
        let grid = Grid { start_ms, end_ms, step_ms };
        if grid.steps() > limit.saturating_add(1) {
            return Err(QueryError::TooManyPoints { limit });
        }
        Ok(grid)
    }

    fn evaluate(
        &self,
        source: &dyn Source,
        plan: &QueryPlan,
        grid: Grid,
    ) -> Result<Matrix, QueryError> {
        Evaluation::new(source, &self.limits, self.stop.as_ref(), grid).run(plan)
    }
}

fn check_time(time_ms: i64) -> Result<(), QueryError> {
    if time_ms.unsigned_abs() <= TIME_MAX_MS.unsigned_abs() {
        return Ok(());
    }
    Err(QueryError::BadRange(format!("the time {time_ms} ms is too far from 1970")))
}

fn sample(series: Series) -> Sample {
    let Series { labels, points } = series;
    Sample { labels: Rc::unwrap_or_clone(labels), point: points[0] }
}

fn owned(matrix: Matrix) -> Vec<SeriesPoints> {
    let series = matrix.into_iter().map(|Series { labels, points }| SeriesPoints {
        labels: Rc::unwrap_or_clone(labels),
        points,
    });
    series.collect()
}

/// Whether a text is a valid label name.
pub(crate) fn is_label_name(name: &str) -> bool {
    let tail = name.trim_start_matches(|c: char| c.is_ascii_alphabetic() || c == '_');
    tail.len() < name.len() && tail.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}

/// A number without an exponent, in the shortest form that reads back exactly, as in Prometheus.
pub(crate) fn plain_number(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }
    value.to_string()
}

#[cfg(test)]
mod tests;
