//! The results of queries.

use crate::labels::Labels;
use crate::source::{Point, SeriesPoints};

/// A series in the result of an instant query.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Sample {
    /// The labels of the series.
    pub(crate) labels: Labels,
    /// The value of the series. The point has the time of the query, not the time at which the
    /// value was recorded.
    pub(crate) point: Point,
}

/// The result of a query.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum QueryValue {
    /// A number, at the time of the query.
    Scalar(Point),
    /// A string, at the time of the query.
    String {
        /// Milliseconds since 1970-01-01 UTC.
        time_ms: i64,
        /// The string.
        value: String,
    },
    /// A value for each series, in the order that the query produces, for example with `sort`.
    Vector(Vec<Sample>),
    /// Points for each series. The result of a range query is sorted by labels.
    Matrix(Vec<SeriesPoints>),
}

impl QueryValue {
    /// The Prometheus name of the type: `scalar`, `string`, `vector` or `matrix`.
    #[must_use]
    pub(crate) fn kind(&self) -> &'static str {
        match self {
            Self::Scalar(_) => "scalar",
            Self::String { .. } => "string",
            Self::Vector(_) => "vector",
            Self::Matrix(_) => "matrix",
        }
    }
}
