//! Errors of queries.

use crate::labels::Labels;
use crate::source::SelectError;

/// Why a query failed.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(crate) enum QueryError {
    /// The text is not a valid query, or uses an unsupported feature.
    #[error("parse error: {}{message}", place(*position))]
    Parse {
        /// The error.
        message: String,
        /// The position in bytes from the beginning of the query, if known.
        position: Option<usize>,
    },
    /// The query is too long or too deeply nested.
    #[error("the query has more than {limit} {what}; split it")]
    TooComplex {
        /// What exceeds the limit.
        what: &'static str,
        /// The limit.
        limit: usize,
    },
    /// Start, end and step are not a valid range.
    #[error("{0}")]
    BadRange(String),
    /// The result would have too many points per series.
    #[error(
        "exceeded maximum resolution of {limit} points per timeseries; use a larger step or a shorter range"
    )]
    TooManyPoints {
        /// The limit.
        limit: usize,
    },
    /// The query needs too many samples in memory.
    #[error("query processing would load too many samples into memory: more than {limit}")]
    TooManySamples {
        /// The limit.
        limit: usize,
    },
    /// Two series of a result have the same labels.
    #[error("vector cannot contain metrics with the same labelset: {0} occurs twice")]
    SameLabels(Labels),
    /// One side of a binary operation has several series in a match group where only one is
    /// allowed.
    #[error(
        "found duplicate series for the match group {group} on the {side} hand-side of the operation: [{one}, {other}]; many-to-many matching not allowed: matching labels must be unique on one side"
    )]
    ManyToMany {
        /// The labels of the match group.
        group: Labels,
        /// The side that has the duplicates: "left" or "right".
        side: &'static str,
        /// The labels of one of the duplicate series.
        one: Labels,
        /// The labels of another of the duplicate series.
        other: Labels,
    },
    /// Several series match the same series on the other side, but the query has no `group_left` or
    /// `group_right`.
    #[error(
        "multiple matches for labels: many-to-one matching must be explicit (group_left/group_right)"
    )]
    ManyToOne,
    /// Several results of `group_left` or `group_right` have the same labels.
    #[error("multiple matches for labels: grouping labels must ensure unique matches")]
    NotUnique,
    /// A function has an invalid argument.
    #[error("{function}: {message}")]
    Argument {
        /// The function or operator.
        function: &'static str,
        /// The error.
        message: String,
    },
    /// The time limit of the query is exceeded.
    #[error("query timed out in expression evaluation")]
    TimedOut,
    /// The query was cancelled.
    #[error("query was canceled in expression evaluation")]
    Canceled,
    /// The source returned an error.
    #[error(transparent)]
    Source(#[from] SelectError),
}

/// The categories of errors in the HTTP API of Prometheus.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ErrorKind {
    /// The query or its parameters are invalid: `bad_data`.
    BadQuery,
    /// The query is valid, but fails on the data or on a limit: `execution`.
    Execution,
    /// The time limit is exceeded: `timeout`.
    Timeout,
    /// The query was cancelled: `canceled`.
    Canceled,
    /// The source failed: `internal`.
    Internal,
}

impl QueryError {
    /// The category of the error.
    #[must_use]
    pub(crate) fn kind(&self) -> ErrorKind {
        match self {
            Self::Parse { .. }
            | Self::TooComplex { .. }
            | Self::BadRange(_)
            | Self::TooManyPoints { .. } => ErrorKind::BadQuery,
            Self::TimedOut => ErrorKind::Timeout,
            Self::Canceled => ErrorKind::Canceled,
            Self::Source(SelectError::Read(_)) => ErrorKind::Internal,
            _ => ErrorKind::Execution,
        }
    }

    pub(super) fn parse(message: impl Into<String>) -> Self {
        Self::Parse { message: message.into(), position: None }
    }

    pub(super) fn argument(function: &'static str, message: impl Into<String>) -> Self {
        Self::Argument { function, message: message.into() }
    }
}

fn place(position: Option<usize>) -> String {
    position.map(|byte| format!("at byte {byte}: ")).unwrap_or_default()
}
