//! Routes for monitoring: metrics, health, and the description of the API.

use axum::response::Response;
use tripod::metrics::http;
use tripod::queue::cluster::Cluster;
use tripod_api::{Problem, ProblemKind};

use crate::access::tokens::Role;
use crate::http::answer::{JSON, response};
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::members::own_status;
use crate::problems::unavailable;
use crate::watchdog::check_writer;

const TEXT: &str = "text/plain; charset=utf-8";

pub(crate) fn routes() -> Vec<Route> {
    vec![
        Route::raw("/v1/openapi.json", None, JSON, openapi).about("Get this document."),
        Route::raw("/metrics", Some(Role::Read), "text/plain", metrics)
            .about("Get the metrics, in the format that the scraper accepts."),
        Route::raw("/healthz", None, TEXT, alive).about("Check whether the server is alive."),
        Route::raw("/readyz", None, TEXT, ready)
            .about("Check whether the server accepts tasks.")
            .errors(&[ProblemKind::Unavailable, ProblemKind::NoMajority]),
    ]
}

async fn openapi(call: AuthorizedCall) -> ApiResult<Response> {
    Ok(response(JSON, call.server.openapi.clone()))
}

async fn metrics(call: AuthorizedCall) -> ApiResult<Response> {
    Ok(http::answer(&call.server.metrics, &call.head.headers).await)
}

async fn alive(_: AuthorizedCall) -> ApiResult<Response> {
    Ok(response(TEXT, "alive\n"))
}

async fn ready(call: AuthorizedCall) -> ApiResult<Response> {
    if call.server.is_stopping() {
        return Err(unavailable("the server is stopping").into());
    }
    match call.server.cluster() {
        Some(cluster) => cluster.check().map_err(|_| unready_member(cluster))?,
        None => {
            let queue = &call.server.queue;
            check_writer(queue).await.and(queue.check_disk().await).map_err(unavailable)?;
        }
    }
    Ok(response(TEXT, "ready\n"))
}

/// Why a member is not ready. The route needs no token, so the text must not name the other
/// members.
fn unready_member(cluster: &Cluster) -> Problem {
    match own_status(cluster).and_then(|status| status.trouble) {
        Some(trouble) if cluster.status().spare().is_some() => unavailable(trouble),
        _ => Problem::new(ProblemKind::NoMajority, "this member reaches no majority, or is behind"),
    }
}
