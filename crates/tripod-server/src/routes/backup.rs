//! The route that streams a backup.

use axum::body::Body;
use axum::response::Response;
use futures_util::{StreamExt, stream};
use tripod_api::{Problem, ProblemKind};

use crate::access::tokens::Role;
use crate::http::answer::{BYTES, streamed};
use crate::http::route::{AuthorizedCall, Route};

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::raw("/v1/backup", Some(Role::Admin), BYTES, backup).about(
        "Get a backup of all tasks, queues, schedules and tokens, for `tripod data restore`.",
    );
    vec![route]
}

async fn backup(call: AuthorizedCall) -> Result<Response, Problem> {
    // A backup contains the environment variables of commands, so a local connection is not enough.
    if call.caller.sponsor().is_none() {
        let detail =
            "a backup is made through the socket of a server, or with a token for the role admin";
        return Err(Problem::new(ProblemKind::Forbidden, detail));
    }
    let backup = call.server.queue.backup(&call.server.tokens.export());
    // Yield between parts, so that other requests are not blocked.
    let parts = stream::iter(backup).then(async |part| {
        tokio::task::yield_now().await;
        part
    });
    Ok(streamed(BYTES, Body::from_stream(parts)))
}
