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
//! The [modules](#modules) have the rest, by topic.
//!
//! # Guarantees
//! - a series is identified by all its labels, which are compared in full;
//! - points are returned exactly as they were appended, including special NaN values such as
//!   [`STALE_NAN`];
//! - damaged data is detected and reported, never returned as values.
//!
//! # Features
//! Both are off by default:
//! - `promql`: queries in the language of Prometheus; see `promql`.
//! - `http`: the HTTP API through which Grafana sends such queries; see `http`.

pub mod codec;
#[cfg(feature = "http")]
pub mod http;
mod labels;
mod matcher;
#[cfg(feature = "promql")]
pub mod promql;
mod source;
mod store;
mod topics;

pub use labels::Labels;
pub use matcher::Matcher;
pub use source::{Point, SeriesPoints, Source};
pub use store::{ColumnId, ColumnKind, Store, StoreConfig};

#[doc(inline)]
pub use topics::*;

// Every item of a topic can also be imported from the root. A glob keeps the items off the first
// page.
#[doc(no_inline)]
pub use topics::{maintenance::*, series_selection::*};
