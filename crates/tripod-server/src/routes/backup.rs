//! The route that streams a backup.

use axum::body::Body;
use axum::response::Response;
use futures_util::{StreamExt, stream};

use crate::access::tokens::Role;
use crate::http::answer::{BYTES, streamed};
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::problems::forbidden;

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::raw("/v1/backup", Some(Role::Admin), BYTES, backup).about(
        "Get a backup of all tasks, queues, schedules and tokens, for `tripod data restore`.",
    );
    vec![route]
}

async fn backup(call: AuthorizedCall) -> ApiResult<Response> {
    // A backup contains the environment variables of commands, so a local connection is not enough.
    if call.caller.sponsor().is_none() {
        let detail =
            "a backup is made through the socket of a server, or with a token for the role admin";
        return Err(forbidden(detail).into());
    }
    let backup = call.server.queue.backup(&call.server.tokens.export());
    // Yield between parts, so that other requests are not blocked.
    let parts = stream::iter(backup).then(async |part| {
        tokio::task::yield_now().await;
        part
    });
    Ok(streamed(BYTES, Body::from_stream(parts)))
}
