//! Errors of registering a family and of looking up a series.
//!
//! This crate implements `Display` and `Error` by hand. A derive macro would account for a fifth of
//! the build time of a program that uses only this crate.

use std::error::Error;
use std::fmt;
use std::panic::Location;
use std::time::Duration;

use crate::definition::BUCKETS_MAX;

/// Why a family, or a collector's constant labels, were refused.
#[derive(Debug, Clone, PartialEq)]
#[non_exhaustive]
pub enum RegisterError {
    /// The name of a family contains an invalid character, or is only the suffix `_total`.
    InvalidName {
        /// The name as given.
        name: String,
    },
    /// A name ends in `_total`, but the family is not a counter.
    TotalName {
        /// The name as given.
        name: String,
    },
    /// The unit contains an invalid character.
    InvalidUnit {
        /// The name as given.
        name: String,
        /// The unit as given.
        unit: String,
    },
    /// The help text is empty or blank.
    EmptyHelp {
        /// The name of the family.
        name: String,
    },
    /// A label name contains an invalid character, or is reserved.
    InvalidLabelName {
        /// The label name as given.
        label: String,
    },
    /// Two labels of one series would have the same name.
    DuplicateLabel {
        /// The duplicate name.
        label: String,
    },
    /// The bounds of a histogram are not ascending finite numbers.
    InvalidBuckets {
        /// The name of the family.
        name: String,
        /// The bounds as given.
        buckets: Vec<f64>,
    },
    /// The schema of an exponential histogram is out of range.
    InvalidSchema {
        /// The name of the family.
        name: String,
        /// The schema as given.
        schema: u8,
    },
    /// The quantiles or windows of a summary are invalid.
    InvalidSummary {
        /// The name of the family.
        name: String,
        /// The quantiles as given.
        quantiles: Vec<f64>,
        /// The windows as given.
        windows: Vec<Duration>,
    },
    /// The family conflicts with a registered one.
    Conflict {
        /// The name of the refused family.
        name: String,
        /// The name of the registered family, usually the same.
        existing_name: String,
        /// How they conflict.
        clash: ConflictKind,
        /// Where the refused family was declared.
        attempted: &'static Location<'static>,
        /// Where the registered family was declared.
        existing: &'static Location<'static>,
    },
}

impl fmt::Display for RegisterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InvalidName { name } => {
                write!(f, "metric name {name:?} must match [a-zA-Z_][a-zA-Z0-9_]*")
            }
            Self::TotalName { name } => {
                write!(f, "metric name {name:?} ends in `_total`, which is for counters only")
            }
            Self::InvalidUnit { name, unit } => {
                write!(f, "unit {unit:?} of metric {name:?} must match [a-zA-Z_][a-zA-Z0-9_]*")
            }
            Self::EmptyHelp { name } => write!(f, "metric {name:?} needs a help text"),
            Self::InvalidLabelName { label } => write!(
                f,
                "label name {label:?} must match [a-zA-Z_][a-zA-Z0-9_]*, not begin with `__`, \
                 and be none of `le`, `quantile`, `otel_metric_overflow`"
            ),
            Self::DuplicateLabel { label } => write!(
                f,
                "label {label:?} is declared twice, in the family or among the constant labels"
            ),
            Self::InvalidBuckets { name, buckets } => write!(
                f,
                "buckets of {name:?} must be 1 to {BUCKETS_MAX} finite numbers, ascending, \
                 got {buckets:?}"
            ),
            Self::InvalidSchema { name, schema } => {
                write!(f, "schema of {name:?} must be 0 to 5, got {schema}")
            }
            Self::InvalidSummary { name, quantiles, windows } => write!(
                f,
                "summary {name:?} needs quantiles from 0 to 1 and windows of at least 1 s, \
                 both ascending, got {quantiles:?} and {windows:?}"
            ),
            Self::Conflict { name, existing_name, clash, attempted, existing } => write!(
                f,
                "metric {name:?} from {attempted} conflicts with {existing_name:?} from \
                 {existing}: {clash}"
            ),
        }
    }
}

impl Error for RegisterError {}

/// How two families conflict.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ConflictKind {
    /// Their types differ: for example, one is a counter and the other a gauge.
    Type,
    /// Their label names differ, or the order of the names.
    Labels,
    /// Their bounds differ.
    Buckets,
    /// Their quantiles or windows differ.
    Quantiles,
    /// Their help texts differ.
    Help,
    /// Their units differ.
    Unit,
    /// Both families would export a line of the same name: a histogram `x` has lines `x_bucket`,
    /// `x_sum` and `x_count`, and a counter `x_total` is called `x` in OpenMetrics.
    Lines,
}

impl fmt::Display for ConflictKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Type => "their types differ",
            Self::Labels => "their label names differ",
            Self::Buckets => "their buckets differ",
            Self::Quantiles => "their quantiles or windows differ",
            Self::Help => "their help texts differ",
            Self::Unit => "their units differ",
            Self::Lines => "lines of both would have the same name",
        })
    }
}

/// Why a family did not return a series.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum LabelError {
    /// The number of values differs from the number of declared labels.
    Count {
        /// The name of the family.
        family: String,
        /// The number of declared labels.
        expected: usize,
        /// The number of given values.
        got: usize,
    },
    /// A family of gauges has reached its [limit of series](crate::FamilyBuilder::max_series).
    TooManySeries {
        /// The name of the family.
        family: String,
        /// The limit.
        series_max: usize,
    },
    /// An observer provides the value of the series, so it cannot be updated.
    Observed {
        /// The name of the family.
        family: String,
        /// The label values of the series.
        values: Vec<String>,
    },
    /// A handle to the series exists already, so it cannot become an observed one.
    SetByHand {
        /// The name of the family.
        family: String,
        /// The label values of the series.
        values: Vec<String>,
    },
}

impl fmt::Display for LabelError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count { family, expected, got } => {
                write!(f, "metric {family:?} has {expected} labels, got {got} values")
            }
            Self::TooManySeries { family, series_max } => write!(
                f,
                "gauge {family:?} has reached its limit of {series_max} series; raise \
                 `max_series`, or remove unused series with `idle_timeout` or `remove`"
            ),
            Self::Observed { family, values } => {
                write!(f, "series {values:?} of {family:?} is observed, so it has no handle")
            }
            Self::SetByHand { family, values } => write!(
                f,
                "series {values:?} of {family:?} has a handle already, so it cannot be observed"
            ),
        }
    }
}

impl Error for LabelError {}
