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
//! let seconds = metrics.register_histogram("request_seconds", "Time to answer a request.")?;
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
//! The crate knows nothing of tasks and memory.
//!
//! # Guarantees
//! - counters are exact, and no update is lost under any number of threads;
//! - a histogram's count, buckets and sum always agree;
//! - two series are the same only if all their label values are equal;
//! - a name that is registered with two definitions is an error that names both places in the code;
//! - every page is valid, whatever help texts and label values contain;
//! - no lock is held while user code runs.
//!
//! # Limits
//! - A page is not one moment: each counter and each histogram is consistent, but not all of them
//!   together.
//! - Recording in a signal handler or a global allocator may lose the value or deadlock.
//! - Each thread takes 4 KiB for each group of 512 cells that it writes to. It frees the cells of a
//!   dropped collector when it next needs new ones, or ends.
//! - The first value in a page of 32 exponential buckets takes a short lock, and an exemplar takes
//!   a lock of its family.
//! - The sum of a histogram is a sum of `f64` values, with its rounding.
//!
//! # Features
//! All are off by default:
//! - `facade`: records what other crates report through the `metrics` facade; see `facade`.
//! - `history`: an in-process history of all series, in memory and in files; see `history`.
//! - `http`: serves the page in all formats, with an axum router or any server that uses the `http`
//!   types; see `http`.
//! - `https`: pushes go to `https://` addresses too, with rustls; see `push`.
//! - `otlp`, `remote-write`: pushes to other systems; see `otlp`, `remote_write`.
//! - `process`: the `process_*` metrics of this process; see `process`.
//! - `tokio`: metrics of a tokio runtime; see `runtime`.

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
#[cfg_attr(
    not(all(feature = "http", feature = "otlp", feature = "remote-write")),
    allow(dead_code, reason = "it serves the tests of these features")
)]
mod fixtures;
mod gauge;
mod histogram;
#[cfg(feature = "history")]
pub mod history;
#[cfg(feature = "http")]
pub mod http;
mod labels;
#[cfg(feature = "http")]
mod live;
mod metric;
#[cfg(feature = "http")]
mod negotiate;
mod number;
#[cfg(test)]
#[cfg_attr(
    not(all(feature = "http", feature = "otlp", feature = "remote-write")),
    allow(dead_code, reason = "it serves the tests of these features")
)]
mod oracle;
#[cfg(feature = "otlp")]
pub mod otlp;
mod page;
mod periodic;
#[cfg(feature = "process")]
pub mod process;
#[cfg(feature = "http")]
mod protobuf;
#[cfg(any(feature = "otlp", feature = "remote-write"))]
pub mod push;
mod reading;
#[cfg(feature = "remote-write")]
pub mod remote_write;
mod resume;
#[cfg(feature = "tokio")]
pub mod runtime;
#[cfg(any(feature = "history", feature = "http"))]
mod sampler;
#[cfg(any(feature = "history", feature = "http", feature = "remote-write"))]
mod samples;
#[cfg(any(feature = "history", feature = "http"))]
mod scan;
mod series;
mod shared;
pub mod snapshot;
#[cfg(feature = "http")]
pub mod stream;
mod summary;
mod sync;
mod ticker;
mod timer;
mod typed;
#[cfg(any(feature = "http", feature = "otlp", feature = "remote-write"))]
mod wire;

#[doc(hidden)]
pub use collector::PartMetrics;
pub use collector::{MetricsCollector, MetricsCollectorBuilder};
pub use counter::{Counter, FloatCounter};
pub use error::{ConflictKind, LabelError, RegisterError};
pub use exemplars::ExemplarError;
pub use family::{Family, FamilyBuilder, TypedFamilyBuilder};
pub use gauge::Gauge;
pub use histogram::Histogram;
pub use metric::Metric;
pub use page::{OPENMETRICS_CONTENT_TYPE, TEXT_CONTENT_TYPE};
pub use resume::{ResumeError, Resumed, Start};
#[cfg(any(feature = "history", feature = "http"))]
pub use sampler::{Sampler, SamplerBuilder};
pub use summary::Summary;
pub use timer::{Timed, Timer, TimerGuard};
pub use typed::{LabelSet, LabelValue, TypedFamily};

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
