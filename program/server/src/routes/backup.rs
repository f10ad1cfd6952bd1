//! The route that streams a backup.

use std::pin::Pin;
use std::task::{Poll, ready};
use std::time::Duration;

use axum::body::Body;
use axum::response::Response;
use futures_util::stream;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tripod::queue::backup::{Backup, BackupError};

use crate::access::tokens::Role;
use crate::http::answer::{BYTES, streamed};
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::route::Route;
use crate::problems::forbidden;

/// The queue keeps the old state of each task that changes before a backup has read it. Once these
/// states take this much memory, each backup whose client has read nothing for [`STALLED_AFTER`] is
/// aborted.
const KEPT_BYTES_MAX: u64 = 32 << 20;
const STALLED_AFTER: Duration = Duration::from_secs(3);

type Part = Result<Vec<u8>, BackupError>;

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::raw("/v1/backup", Some(Role::Admin), BYTES, backup).about(
        "Get a backup of all tasks, queues, schedules and tokens, for `tripod data restore`.",
    );
    vec![route]
}

async fn backup(call: AuthorizedCall) -> ApiResult<Response> {
    // A backup contains the environment variables of commands, so a loopback connection without a
    // token is not enough.
    if call.caller.sponsor().is_none() {
        let detail =
            "a backup is made through the socket of a server, or with a token for the role admin";
        return Err(forbidden(detail).into());
    }
    let backup = call.server.queue.backup(&call.server.tokens.export());
    let (sender, mut parts) = mpsc::channel(1);
    let mut sending = Some(tokio::spawn(send(backup, sender)));
    let parts = stream::poll_fn(move |cx| {
        if let Some(part) = ready!(parts.poll_recv(cx)) {
            return Poll::Ready(Some(part));
        }
        // If the backup is incomplete, end the stream with an error. That breaks the connection, so
        // the client does not mistake the backup for a complete one.
        let Some(task) = &mut sending else { return Poll::Ready(None) };
        let is_complete = ready!(Pin::new(task).poll(cx)).unwrap_or(false);
        sending = None;
        Poll::Ready((!is_complete).then_some(Err(BackupError::Interrupted)))
    });
    Ok(streamed(BYTES, Body::from_stream(parts)))
}

/// Sends the parts of a backup, and returns whether all were sent. It runs as a task of its own,
/// since a stalled response is not polled and could not notice the stall.
async fn send(mut backup: Backup, sender: mpsc::Sender<Part>) -> bool {
    loop {
        match timeout(STALLED_AFTER, sender.reserve()).await {
            Ok(Ok(place)) => match backup.next() {
                Some(part) => place.send(part),
                None => return true,
            },
            Ok(Err(_)) => return false,
            Err(_) if backup.kept_bytes() <= KEPT_BYTES_MAX => {}
            Err(_) => {
                tracing::warn!(
                    "a backup has ended, since its client does not read while tasks change"
                );
                return false;
            }
        }
        // Yield after each part, so that other requests are not blocked.
        tokio::task::yield_now().await;
    }
}
