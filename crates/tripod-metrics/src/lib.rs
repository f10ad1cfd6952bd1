//! Counters, gauges and histograms for a process, exported to Prometheus.
//!
//! A [`MetricsCollector`] holds *families*. A family has a name, a type and a help text, and one
//! *series* for each set of label values. A series is updated through a handle: a [`Counter`],
//! [`Gauge`] or [`Histogram`]. [`encode_text`](MetricsCollector::encode_text) writes all series as
//! a page in the Prometheus text format.
//!
//! # Examples
//! ```
//! use tripod_metrics::MetricsCollector;
//!
//! let metrics = MetricsCollector::new();
//! let requests = metrics
//!     .counter("requests_total", "Requests answered.")
//!     .labels(["status"])
//!     .register()?;
//! let answered = requests.with(&["200"])?;
//! let seconds = metrics
//!     .histogram("request_seconds", "Time to answer a request.")
//!     .buckets([0.01, 0.1, 1.0])
//!     .register()?
//!     .plain();
//!
//! answered.inc();
//! seconds.observe(0.03);
//!
//! let page = metrics.encode_text();
//! assert!(page.contains("requests_total{status=\"200\"} 1\n"));
//! assert!(page.contains("request_seconds_bucket{le=\"0.1\"} 1\n"));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Start with these
//! | type | use it to |
//! |---|---|
//! | [`MetricsCollector`] | register metrics, and write the page |
//! | [`Counter`] | count events, such as requests |
//! | [`Gauge`] | show a number that goes up and down, such as open connections |
//! | [`Histogram`] | count values in buckets, such as the sizes of responses |
//! | [`Timer`] | measure durations |
//! | [`Summary`] | get quantiles of recent values |
//! | [`Family`] | split a metric by labels, such as the status of a response |
//!
//! The [modules](#modules) have the rest, by topic. The crate knows nothing of tasks and memory.
//!
//! # Guarantees
//! - counters are exact, and no update is lost under any number of threads;
//! - a histogram's count, buckets and sum always agree;
//! - two series are the same only if all their label values are equal;
//! - a name that is registered with two definitions is an error that names both places in the code;
//! - every page is valid, whatever help texts and label values contain;
//! - no lock is held while user code runs.
//!
//! A page is not one moment: each counter and each histogram is consistent, but not all of them
//! together. [`recording`] lists the other limits.
//!
//! # Features
//! All are off by default:
//! - `facade`: records what other crates report through the `metrics` facade; see `facade`.
//! - `history`: an in-process history of all series, in memory and in files; see `history`.
//! - `http`: serves the page in all formats, with an axum router or any server that uses the `http`
//!   types; see `http`.
//! - `https`: pushes go to `https://` addresses too, with rustls; see `push`.
//! - `otlp`, `remote-write`: pushes to other systems; see `otlp`, `remote_write`. Both need `push`.
//! - `process`: the `process_*` metrics of this process; see `process`.
//! - `tokio`: metrics of a tokio runtime; see `runtime`.
//! - `tracing`: a layer that measures the duration of spans; see `spans`.

mod bounds;
mod cells;
mod collector;
mod counter;
mod definition;
mod error;
mod exemplars;
mod exponential;
#[cfg(feature = "facade")]
pub mod facade;
mod family;
mod fixed_bounds;
#[cfg(test)]
mod fixtures;
mod gauge;
mod histogram;
#[cfg(feature = "history")]
pub mod history;
#[cfg(feature = "http")]
pub mod http;
mod labels;
mod live;
mod metric;
pub mod negotiate;
mod number;
#[cfg(test)]
mod oracle;
#[cfg(feature = "otlp")]
pub mod otlp;
mod page;
#[cfg(feature = "process")]
pub mod process;
pub mod protobuf;
#[cfg(feature = "push")]
pub mod push;
mod rates;
mod reading;
#[cfg(feature = "remote-write")]
pub mod remote_write;
mod resume;
#[cfg(feature = "tokio")]
pub mod runtime;
mod sampler;
mod samples;
mod scan;
mod series;
mod shared;
pub mod snapshot;
#[cfg(feature = "tracing")]
pub mod spans;
pub mod stream;
mod summary;
mod sync;
mod timer;
mod topics;
mod typed;
mod wire;

pub use collector::MetricsCollector;
#[doc(hidden)]
pub use collector::PartMetrics;
pub use counter::Counter;
pub use error::{LabelError, RegisterError};
pub use family::{Family, FamilyBuilder};
pub use gauge::Gauge;
pub use histogram::Histogram;
pub use page::{OPENMETRICS_CONTENT_TYPE, TEXT_CONTENT_TYPE};
pub use summary::Summary;
pub use timer::Timer;
#[doc(hidden)]
pub use typed::Interner;

#[doc(inline)]
pub use topics::*;

// Every item of a topic can also be imported from the root. A glob keeps the items off the first
// page.
#[doc(no_inline)]
pub use topics::{recording::*, registration::*, sampling::*, typed_labels::*};

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use super::*;

    fn goes_anywhere<T: Clone + Send + Sync + 'static>() {}

    #[test]
    fn every_handle_may_go_to_any_thread() {
        goes_anywhere::<MetricsCollector>();
        goes_anywhere::<Counter>();
        goes_anywhere::<FloatCounter>();
        goes_anywhere::<Gauge>();
        goes_anywhere::<Histogram>();
        goes_anywhere::<Summary>();
        goes_anywhere::<Timer>();
        goes_anywhere::<Family<Counter>>();
    }
}
