//! The interface between queries and their data.

use crate::labels::Labels;
use crate::matcher::Matcher;

/// The value that marks the end of a series: the NaN that Prometheus uses for it.
///
/// Its bits distinguish it from other NaN values; see [`is_stale`].
pub(crate) const STALE_NAN: f64 = f64::from_bits(0x7ff0_0000_0000_0002);

/// Whether a value is the NaN that marks the end of a series, as in Prometheus.
#[must_use]
pub fn is_stale(value: f64) -> bool {
    value.to_bits() == STALE_NAN.to_bits()
}

/// A value at a time.
#[derive(Debug, Clone, Copy, PartialEq)]
pub struct Point {
    /// Milliseconds since 1970-01-01 UTC; may be negative.
    pub time_ms: i64,
    /// The value.
    pub value: f64,
}

/// The points of one series, in order of time, without duplicates.
#[derive(Debug, Clone, PartialEq)]
pub struct SeriesPoints {
    /// The labels of the series.
    pub labels: Labels,
    /// The points of the series.
    pub points: Vec<Point>,
}

/// Why a source could not return points.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SelectError {
    /// The result would exceed a limit.
    #[error("more than {limit} points would have to be read; narrow the range or the selector")]
    TooManyPoints {
        /// The limit.
        limit: usize,
    },
    /// The points cannot be read.
    #[error("cannot read the history: {0}")]
    Read(String),
}

/// A source of series.
pub trait Source: Send + Sync {
    /// Returns every series that matches all `matchers` and has a point from `start_ms` to
    /// `end_ms`, both inclusive, with its points in that range, including stale markers. Series are
    /// sorted by labels.
    ///
    /// `step_ms` is the maximum distance between points that the caller can use. A source with
    /// several resolutions may choose one accordingly; 0 requests the highest.
    ///
    /// # Errors
    /// See [`SelectError`].
    fn select(
        &self,
        matchers: &[Matcher],
        start_ms: i64,
        end_ms: i64,
        step_ms: i64,
    ) -> Result<Vec<SeriesPoints>, SelectError>;

    /// Returns the labels of every series that matches all `matchers` and has a point in the range.
    ///
    /// # Errors
    /// See [`SelectError`].
    fn series(
        &self,
        matchers: &[Matcher],
        start_ms: i64,
        end_ms: i64,
    ) -> Result<Vec<Labels>, SelectError> {
        let series = self.select(matchers, start_ms, end_ms, 0)?;
        Ok(series.into_iter().map(|series| series.labels).collect())
    }
}
