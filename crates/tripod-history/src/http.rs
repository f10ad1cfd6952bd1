//! The HTTP API of Prometheus over any [`Source`], so that Grafana can read a process directly.
//!
//! | path | methods | response |
//! |---|---|---|
//! | `/api/v1/query` | GET, POST | result of an instant query |
//! | `/api/v1/query_range` | GET, POST | result of a range query |
//! | `/api/v1/series` | GET, POST | the labels of series |
//! | `/api/v1/labels` | GET, POST | label names |
//! | `/api/v1/label/{name}/values` | GET | values of a label |
//! | `/api/v1/metadata` | GET | type, help text and unit of metrics |
//! | `/api/v1/query_exemplars` | GET, POST | exemplars, if the API was given [some](Api::with_exemplars) |
//! | `/api/v1/rules`, `/api/v1/alerts` | GET, POST | always empty: there are none |
//! | `/api/v1/status/buildinfo` | GET | the compatible version of Prometheus |
//!
//! JSON, errors and status codes are the same as in Prometheus 2.42 (a test compares them). Queries
//! run on blocking threads, with limits on their number and duration. If the client disconnects,
//! its query is cancelled.
//!
//! There is no authentication. Anyone who can connect can query everything in the source, so bind
//! it to a loopback address or add a layer that authenticates.
//!
//! # PromQL
//! For float series, the results are the same as in Prometheus 2.42, up to rounding in the last
//! digits. The same queries fail, too. A test compares the two engines on thousands of generated
//! queries. The result of a query depends only on its text, the source and the given times. No
//! query, however long or nested, overflows a stack of 2 MiB. A query that would exceed the
//! [`Limits`] fails with an error.
//!
//! # Differences from Prometheus
//! Native histograms, and syntax and functions newer than 2.42, are not supported. Regular
//! expressions use the syntax of the crate `regex`: `\d`, `\w` and `\s` match Unicode, and `.`
//! matches a line feed, as in Prometheus 3. Date functions return NaN for NaN and for times beyond
//! 290 million years.
//!
//! In four cases Prometheus 2.42 departs from its documentation, and this engine does not:
//! 1. For `predict_linear(x[5m] @ t, s)` in a range query, Prometheus moves the window.
//! 2. For `timestamp(x offset 1m @ t)`, Prometheus ignores the offset.
//! 3. In the parameter of an aggregation, such as `k` in `topk(k, x)`, Prometheus overlooks `@`. If
//!    `x` is the same at every step, Prometheus also computes `k` only once, even if `k` varies.
//! 4. For `x @ t` in a subquery that starts exactly when the query does, Prometheus computes the
//!    wrong moment.
//!
//! # Limits
//! A query has at most 64 KiB, 64 brackets open at once and 128 operators. Syntax errors that the
//! parser finds do not say where in the query they are. No query takes priority over another, and a
//! call to a source that blocks is not interrupted. Listing series or labels also reads their
//! points if the source has no index.
//!
//! # Examples
//! ```
//! use std::sync::Arc;
//! use tripod_history::http::{Api, Limits, router};
//! # use tripod_history::{Matcher, SelectError, SeriesPoints, Source};
//! # struct History;
//! # impl Source for History {
//! #     fn select(&self, _: &[Matcher], _: i64, _: i64, _: i64) -> Result<Vec<SeriesPoints>, SelectError> {
//! #         Ok(Vec::new())
//! #     }
//! # }
//! let clock = || {
//!     let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
//!     now.map_or(0, |now| now.as_millis() as i64)
//! };
//! let api = Api::new(Arc::new(History), clock, Limits::default());
//! let app: axum::Router = router(api);
//! # async fn serve(app: axum::Router) -> std::io::Result<()> {
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:9090").await?;
//! axum::serve(listener, app).await
//! # }
//! ```

mod answer;
mod json;
mod lookup;
mod parameters;
mod query;
#[cfg(test)]
mod tests;

pub use crate::promql::Limits;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::routing::get;
use tokio::sync::Semaphore;

use crate::labels::Labels;
use crate::promql::Engine;
use crate::source::Source;

/// The maximum size of a request body. A larger body is refused.
const BODY_BYTES_MAX: usize = 1 << 20;

/// The metadata of a metric.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Metadata {
    /// The name of the metric family.
    pub name: String,
    /// The type as Prometheus names it: `counter`, `gauge`, `histogram`, `summary` or `unknown`.
    pub kind: String,
    /// The help text.
    pub help: String,
    /// The unit, or an empty string.
    pub unit: String,
}

/// The exemplars of a series.
#[derive(Debug, Clone, PartialEq)]
pub struct SeriesExemplars {
    /// The labels of the series.
    pub labels: Labels,
    /// The exemplars of the series, oldest first.
    pub exemplars: Vec<Exemplar>,
}

/// An example observation, with labels that lead to details, such as a trace ID.
#[derive(Debug, Clone, PartialEq)]
pub struct Exemplar {
    /// The labels of the exemplar itself, such as a trace ID.
    pub labels: Labels,
    /// The observed value.
    pub value: f64,
    /// The time of the observation, in milliseconds since 1970-01-01 UTC.
    pub time_ms: i64,
}

/// The state that the routes share: the source of series, the query engine and its limits. Cheap to
/// clone.
#[derive(Clone)]
pub struct Api {
    source: Arc<dyn Source>,
    metadata: Arc<dyn Fn() -> Vec<Metadata> + Send + Sync>,
    exemplars: Arc<dyn Fn() -> Vec<SeriesExemplars> + Send + Sync>,
    now: Arc<dyn Fn() -> i64 + Send + Sync>,
    engine: Engine,
    timeout: Duration,
    running: Arc<Semaphore>,
}

impl std::fmt::Debug for Api {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Api")
            .field("engine", &self.engine)
            .field("timeout", &self.timeout)
            .finish_non_exhaustive()
    }
}

impl Api {
    /// Creates an API without metadata or exemplars.
    ///
    /// `now` returns the time in milliseconds since 1970-01-01 UTC, for queries without a time.
    pub fn new(
        source: Arc<dyn Source>,
        now: impl Fn() -> i64 + Send + Sync + 'static,
        limits: Limits,
    ) -> Self {
        let queries_max = limits.queries_max.clamp(1, Semaphore::MAX_PERMITS);
        Self {
            source,
            metadata: Arc::new(Vec::new),
            exemplars: Arc::new(Vec::new),
            now: Arc::new(now),
            timeout: limits.timeout,
            engine: Engine::new(limits),
            running: Arc::new(Semaphore::new(queries_max)),
        }
    }

    /// Sets the source of metadata, which is called on each request.
    #[must_use]
    pub fn with_metadata(
        mut self,
        metadata: impl Fn() -> Vec<Metadata> + Send + Sync + 'static,
    ) -> Self {
        self.metadata = Arc::new(metadata);
        self
    }

    /// Sets the source of exemplars, which is called on each request and returns all exemplars.
    #[must_use]
    pub fn with_exemplars(
        mut self,
        exemplars: impl Fn() -> Vec<SeriesExemplars> + Send + Sync + 'static,
    ) -> Self {
        self.exemplars = Arc::new(exemplars);
        self
    }
}

/// Creates the routes of the API. They need a tokio runtime with its timer enabled.
pub fn router(api: Api) -> Router {
    Router::new()
        .route("/api/v1/query", get(query::instant).post(query::instant))
        .route("/api/v1/query_range", get(query::range).post(query::range))
        .route("/api/v1/query_exemplars", get(query::exemplars).post(query::exemplars))
        .route("/api/v1/series", get(lookup::series).post(lookup::series))
        .route("/api/v1/labels", get(lookup::labels).post(lookup::labels))
        .route("/api/v1/label/{name}/values", get(lookup::label_values))
        .route("/api/v1/metadata", get(lookup::metadata))
        .route("/api/v1/rules", get(lookup::rules).post(lookup::rules))
        .route("/api/v1/alerts", get(lookup::alerts).post(lookup::alerts))
        .route("/api/v1/status/buildinfo", get(lookup::build_info))
        .with_state(api)
}
