//! Routes for monitoring: metrics, health, and the description of the API.

use axum::response::Response;
use tripod::metrics::http;
use tripod_api::{Problem, ProblemKind};

use crate::access::tokens::Role;
use crate::http::answer::{JSON, response};
use crate::http::route::{AuthorizedCall, Route};
use crate::members::own_status;
use crate::watchdog::{check_disk, check_writer};
use crate::wire::unavailable;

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

async fn openapi(call: AuthorizedCall) -> Result<Response, Problem> {
    Ok(response(JSON, call.server.openapi.clone()))
}

async fn metrics(call: AuthorizedCall) -> Result<Response, Problem> {
    Ok(http::answer(&call.server.metrics, &call.head.headers).await)
}

async fn alive(_: AuthorizedCall) -> Result<Response, Problem> {
    Ok(response(TEXT, "alive\n"))
}

async fn ready(call: AuthorizedCall) -> Result<Response, Problem> {
    if call.server.is_stopping() {
        return Err(unavailable("the server is stopping"));
    }
    if let Some(cluster) = call.server.cluster() {
        return match cluster.check() {
            Ok(()) => Ok(response(TEXT, "ready\n")),
            // This route needs no token, so its response must not name the other members.
            Err(_) => Err(match own_status(cluster).and_then(|status| status.trouble) {
                Some(trouble) if cluster.status().spare().is_some() => unavailable(trouble),
                _ => Problem::new(
                    ProblemKind::NoMajority,
                    "this member reaches no majority, or is behind",
                ),
            }),
        };
    }
    let asked = check_disk(&call.server).await.and(check_writer(&call.server.queue).await);
    asked.map_err(unavailable)?;
    Ok(response(TEXT, "ready\n"))
}
