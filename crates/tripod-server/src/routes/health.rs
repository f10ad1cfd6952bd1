//! Routes for monitoring: metrics, health, and the description of the API.

use std::sync::atomic::Ordering;
use std::time::Duration;

use axum::response::Response;
use tripod::metrics::http;
use tripod::queue::{Claim, DurableQueue, LeaseRequest, QueueError, TaskId};
use tripod_api::{Problem, ProblemKind};

use crate::access::tokens::Role;
use crate::http::answer::{JSON, response};
use crate::http::route::{AuthorizedRequest, Route};
use crate::members::own_status;
use crate::server::Server;
use crate::wire::unavailable;

const TEXT: &str = "text/plain; charset=utf-8";

/// How often to check whether the disk has failed. Requests that write notice it immediately.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// The size of the test write: larger than most tasks in the log.
const SMALL_TASK_BYTES: usize = 1024;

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

async fn openapi(call: AuthorizedRequest) -> Result<Response, Problem> {
    Ok(response(JSON, call.server.openapi.clone()))
}

async fn metrics(call: AuthorizedRequest) -> Result<Response, Problem> {
    Ok(http::answer(&call.server.metrics, &call.head.headers).await)
}

async fn alive(_: AuthorizedRequest) -> Result<Response, Problem> {
    Ok(response(TEXT, "alive\n"))
}

async fn ready(call: AuthorizedRequest) -> Result<Response, Problem> {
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

/// Checks whether the disk of a single server is still full. Members report theirs with their status.
pub(crate) async fn check_disk(server: &Server) -> Result<(), QueueError> {
    // A test write adds an entry to the log, so only do it after the disk was full.
    if server.cluster().is_none() && server.is_disk_full.load(Ordering::Relaxed) {
        test_write(&server.queue).await?;
        server.is_disk_full.store(false, Ordering::Relaxed);
    }
    Ok(())
}

/// Checks whether the disk has space for a small task.
async fn test_write(queue: &DurableQueue) -> Result<(), QueueError> {
    // No client can have leased this task, so the request is written to the log and then refused.
    let nothing = Claim { task: TaskId::new(0), token: 0 };
    unless_refused(queue.progress(nothing, [0; SMALL_TASK_BYTES], Duration::ZERO).await)
}

/// Checks whether the writer of the queue is running.
async fn check_writer(queue: &DurableQueue) -> Result<(), QueueError> {
    // No queue has this name. The refusal shows that the writer is running, and adds no entry to
    // the log.
    let nothing = LeaseRequest::new([""], "", Duration::ZERO);
    unless_refused(queue.try_lease(&nothing).await)
}

fn unless_refused<T>(answer: Result<T, QueueError>) -> Result<(), QueueError> {
    match answer {
        Ok(_) | Err(QueueError::Refused(_)) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Waits until the queue has failed permanently, and returns the error.
pub(crate) async fn until_broken(queue: &DurableQueue) -> QueueError {
    loop {
        tokio::time::sleep(CHECK_EVERY).await;
        if let Err(error @ QueueError::Broken(_)) = check_writer(queue).await {
            return error;
        }
    }
}
