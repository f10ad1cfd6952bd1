//! Keeps the last hours of the server's metrics, and answers PromQL queries about them, for example
//! from Grafana.
//!
//! The routes below `/api/v1` follow the API of Prometheus, including its errors, so the OpenAPI
//! document leaves them out.

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::middleware::{self, Next};
use axum::response::Response;
use tripod::MetricsCollector;
use tripod::metrics::Sampler;
use tripod::metrics::history::{Store, StoreConfig};
use tripod::metrics::http::{self, Limits};
use tripod_api::{Problem, ProblemKind};

use crate::access::tokens::Role;
use crate::access::{Caller, ListenerKind};
use crate::http::body::unless_interrupted;
use crate::http::route::refuse;
use crate::server::Server;

/// The maximum number of samples in a query, about 32 MB. A query that needs more fails. Each
/// listener runs one query at a time.
const SAMPLES_MAX: usize = 2_000_000;
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

const FORM_BYTES_MAX: usize = 64 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(30);

/// The memory limit for the history of the metrics. Beyond it, the oldest points are dropped. A
/// thousand series take some 10 MiB.
const BYTES_MAX: usize = 32 << 20;

/// Records the metrics every second. A failure is only logged.
pub(crate) fn record(metrics: &MetricsCollector) -> Option<Sampler> {
    let mut config = StoreConfig::default();
    config.memory_bytes_max = BYTES_MAX;
    config.select_points_max = SAMPLES_MAX;
    let store = Store::in_memory(config).inspect_err(|error| {
        tracing::warn!(%error, "cannot keep a history of the metrics");
    });
    let sampler = metrics.sampler().history(Arc::new(store.ok()?)).start();
    sampler.inspect_err(|error| tracing::warn!(%error, "cannot record the metrics")).ok()
}

/// The routes of Prometheus for queries, for callers with the role `read`.
pub(crate) fn router(server: &Arc<Server>, listener_kind: ListenerKind) -> Router {
    let metrics = server.metrics.clone();
    let server = Arc::clone(server);
    let admit = move |request, next| {
        let server = Arc::clone(&server);
        async move {
            let answered = authorize(&server, listener_kind, request, next).await;
            answered.unwrap_or_else(|problem| refuse(&problem))
        }
    };
    let limits = Limits {
        samples_max: SAMPLES_MAX,
        timeout: QUERY_TIMEOUT,
        queries_max: 1,
        ..Limits::default()
    };
    http::query_router_with(metrics, limits).layer(middleware::from_fn(admit))
}

/// Checks the caller, and reads the whole form first, so that a slow client does not keep the
/// server from stopping.
async fn authorize(
    server: &Server,
    listener_kind: ListenerKind,
    request: Request,
    next: Next,
) -> Result<Response, Problem> {
    let (head, body) = request.into_parts();
    let caller = Caller::admit(listener_kind, &server.tokens, &head.headers, Role::Read)?;
    let form = tokio::time::timeout(FORM_TIMEOUT, to_bytes(body, FORM_BYTES_MAX));
    let form = unless_interrupted(server, &caller, form).await?;
    let too_slow = |_| {
        let detail = format!("the form did not arrive within {} s", FORM_TIMEOUT.as_secs());
        Problem::new(ProblemKind::TooSlow, detail)
    };
    let too_large = |_| {
        let detail = format!("the form is cut off, or longer than {FORM_BYTES_MAX} bytes");
        Problem::new(ProblemKind::TooLarge, detail)
    };
    let form = form.map_err(too_slow)?.map_err(too_large)?;
    Ok(next
        .run(Request::from_parts(head, Body::from(form)))
        .await
        .map(|body| caller.guard_body(body)))
}
