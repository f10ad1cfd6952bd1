//! Answers questions about [the history of the metrics](crate::history): what each kind of task has
//! done, and queries in PromQL, for example from Grafana.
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
use serde_json::json;
use tripod::metrics::http::{self, Limits};
use tripod_api::{KindHistory, Problem, ProblemKind};

use crate::access::tokens::Role;
use crate::access::{Caller, ListenerKind};
use crate::history::{self, SAMPLES_MAX};
use crate::http::body::unless_interrupted;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::{Route, refuse};
use crate::problems::unavailable;
use crate::server::Server;

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

const FORM_BYTES_MAX: usize = 64 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(30);

const MINUTES: u64 = 15;
const MINUTES_MAX: u64 = 24 * 60;

pub(crate) fn routes() -> Vec<Route> {
    let minutes = json!({ "type": "integer", "minimum": 1, "maximum": MINUTES_MAX });
    let route = Route::get("/v1/kinds", Role::Read, kinds)
        .about("Count the leases that have ended lately, by kind, with their duration and memory.")
        .query("minutes", "How much of the past to cover; default: 15.", minutes)
        .errors(&[ProblemKind::Unavailable]);
    vec![route]
}

async fn kinds(call: AuthorizedCall) -> ApiResult<KindHistory> {
    let store = Arc::clone(&call.server.history()?.store);
    let minutes = call.number_in_query("minutes").unwrap_or(MINUTES).clamp(1, MINUTES_MAX);
    let now_ms = history::now_ms();
    let from_ms = now_ms - minutes.cast_signed() * 60_000;
    let read = tokio::task::spawn_blocking(move || history::kinds::read(&*store, from_ms, now_ms));
    Ok(read.await.map_err(unavailable)?.map_err(unavailable)?)
}

/// The routes of Prometheus for queries, for callers with the role `read`. Each listener runs one
/// query at a time.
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
