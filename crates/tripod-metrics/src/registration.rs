//! Configures a collector, and limits what can be registered with it.
//!
//! [`MetricsCollector::new`](crate::MetricsCollector::new) is enough for most programs. A [`MetricsCollectorBuilder`]
//! has the settings, and can [resume](MetricsCollectorBuilder::build_resumed) the counters of an earlier process.
//!
//! A family has at most [`DEFAULT_SERIES_MAX`] series unless you set another limit, so that a label with unexpected
//! values cannot use up the memory. [`OVERFLOW_LABEL`] marks the series that takes the overflow. If two families
//! conflict, the error has a [`ConflictKind`] that says how.

pub use crate::collector::MetricsCollectorBuilder;
pub use crate::definition::OVERFLOW_LABEL;
#[allow(deprecated, reason = "the previous name of `ConflictKind`")]
pub use crate::error::Clash;
pub use crate::error::ConflictKind;
pub use crate::family::DEFAULT_SERIES_MAX;
pub use crate::metric::Metric;
pub use crate::resume::{ResumeError, Resumed, Start};
