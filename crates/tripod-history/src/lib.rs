//! A compressed store of time series, with PromQL queries.
//!
//! A [`Store`] keeps series of numbers in memory or in a directory. A program appends the current
//! values at each tick, and later selects a range of time. The crate is independent of metric
//! collectors and reads no clock: callers pass points and times, in milliseconds.
//!
//! # Examples
//! ```
//! use tripod_history::{ColumnKind, Labels, Source, Store, StoreConfig};
//!
//! let store = Store::in_memory(StoreConfig::default())?;
//! let requests = Labels::new([("__name__", "requests_total")]);
//! let column = store.column(&requests, ColumnKind::Cumulative);
//! for second in 1..=90 {
//!     store.append(second * 1000, &[(column, second as f64 * 7.0)])?;
//! }
//! store.maintain(90_000)?;
//!
//! // All series, from second 31 to second 60.
//! let series = store.select(&[], 31_000, 60_000, 0)?;
//! assert_eq!(series[0].points.len(), 30);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Start with these
//! | type | use it to |
//! |---|---|
//! | [`Store`] | append points, and keep them |
//! | [`StoreConfig`] | set how long points are kept, and how much room they may take |
//! | [`Labels`] | name a series |
//! | [`Source`] | read series, as [`SeriesPoints`] |
//! | [`Matcher`] | choose series by a label |
//!
//! A store keeps each series at several resolutions, one for each [`Tier`]. By default it keeps a
//! point per second for 15 minutes, a point per 15 seconds for a day, and a point per 5 minutes for
//! 30 days. Call [`Store::maintain`] regularly with the current time. A damaged file is ignored,
//! and reported as a [`Finding`].
//!
//! # Guarantees
//! - a series is identified by all its labels, which are compared in full;
//! - points are returned exactly as they were appended, including special NaN values such as
//!   the one that [ends a series](is_stale);
//! - damaged data is detected and reported, never returned as values.
//!
//! # Features
//! - `http`, off by default: queries in the language of Prometheus, by the HTTP API through which
//!   Grafana sends them; see `http`.

pub mod codec;
#[cfg(feature = "http")]
pub mod http;
mod labels;
mod matcher;
#[cfg(feature = "http")]
mod promql;
mod source;
mod store;

pub use labels::{Labels, NAME_LABEL};
pub use matcher::{MatchOp, Matcher, MatcherError};
pub use source::{Point, SelectError, SeriesPoints, Source, is_stale};
pub use store::{
    AppendError, ColumnId, ColumnKind, ConfigError, Finding, FlushError, MaintenanceStats,
    OpenError, Store, StoreConfig, StoreStats, Tier,
};
