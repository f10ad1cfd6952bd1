//! PromQL, the query language of Prometheus, over any [`Source`].
//!
//! The evaluator is our own, because each existing evaluator in Rust depends on the storage of its
//! own database.
//!
//! [`http`](crate::http) lists the limits, and the differences from Prometheus.

#[cfg(test)]
pub(crate) mod comparison;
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

pub(crate) use error::{ErrorKind, QueryError};
pub use limits::Limits;
pub(crate) use lower::{selectors, series_selector};
pub(crate) use stop::Stop;
pub(crate) use value::{QueryValue, Sample};

use self::eval::{Evaluation, Grid};
use self::lower::TIME_MAX_MS;
use self::plan::QueryPlan;
use self::series::{Matrix, Series};
use crate::source::{SeriesPoints, Source};

/// Evaluates queries; cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Engine {
    limits: Limits,
    stop: Option<Stop>,
}

impl Engine {
    /// Creates an engine with these limits.
    #[must_use]
    pub(crate) fn new(limits: Limits) -> Self {
        Self { limits, stop: None }
    }

    /// Returns the engine with a flag that stops its queries.
    #[must_use]
    pub(crate) fn stopped_by(mut self, stop: Stop) -> Self {
        self.stop = Some(stop);
        self
    }

    /// Evaluates a query at one time, in milliseconds since 1970-01-01 UTC.
    ///
    /// # Errors
    /// See [`QueryError`].
    pub(crate) fn instant(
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
    pub(crate) fn range(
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
