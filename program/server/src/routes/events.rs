//! The stream of task changes, as server-sent events.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::header::{CACHE_CONTROL, HeaderValue};
use axum::response::Response;
use futures_util::{StreamExt, stream};
use serde::Serialize;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tripod::queue::Change;
use tripod::queue::cluster::Cluster;
use tripod_api::limits::QUEUE_CHARS_MAX;
use tripod_api::{EventFilter, Missed, ProblemKind, TaskEvent};

use crate::access::tokens::Role;
use crate::convert;
use crate::http::answer::streamed;
use crate::http::handler::{ApiResult, AuthorizedCall};
use crate::http::openapi::{text, whole_number};
use crate::http::route::Route;
use crate::server::Server;

const STREAM: &str = "text/event-stream";

/// After this long without an event, the stream sends a comment to keep the connection alive. The
/// time is shorter than the timeouts of usual proxies.
const SILENCE_MAX: Duration = Duration::from_secs(15);

pub(crate) fn routes() -> Vec<Route> {
    let route = Route::raw("/v1/events", Some(Role::Read), STREAM, events)
        .about(
            "Stream an event `task` for each change of a task, and `missed` if events were \
             dropped.",
        )
        .query("queue", "Only events of tasks in this queue.", text(QUEUE_CHARS_MAX))
        .query("task", "Only events of this task.", whole_number())
        .errors(&[ProblemKind::UnknownQueue]);
    vec![route]
}

fn covers(filter: &EventFilter, change: &Change) -> bool {
    filter.queue.as_ref().is_none_or(|queue| **queue == *change.queue)
        && filter.task.is_none_or(|task| task == change.task.get())
}

async fn events(call: AuthorizedCall) -> ApiResult<Response> {
    let mut filter = EventFilter::from_query(call.query())?;
    if let Some(queue) = &mut filter.queue {
        call.server.resolve_queue(queue);
        super::queues::find(&call.server.queue, queue)?;
    }
    let gaps = call.server.cluster().map_or_else(|| watch::channel(()).1, Cluster::gaps);
    let subscriber =
        Subscriber { gaps, changes: call.server.queue.changes(), filter, server: call.server };
    // The first message tells the client that it receives all events from now on.
    let begin = if call.head.headers.contains_key("last-event-id") {
        // The client has reconnected, and earlier events are not stored.
        event("missed", None, &Missed { missed: 0 })
    } else {
        Bytes::from_static(b": every change from now on\n\n")
    };
    let later = stream::unfold(subscriber, async |mut subscriber| {
        Some((subscriber.next().await?, subscriber))
    });
    let events = stream::iter([begin]).chain(later).map(Ok::<_, Infallible>);
    let mut response = streamed(STREAM, Body::from_stream(events));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    Ok(response)
}

struct Subscriber {
    changes: Receiver<Change>,
    /// Fires when a member has skipped changes. On a single server, it never fires.
    gaps: watch::Receiver<()>,
    filter: EventFilter,
    server: Arc<Server>,
}

impl Subscriber {
    /// Waits for the next event, or a comment that keeps the connection alive; `None` if the server
    /// stops or has lost contact with the majority of its cluster.
    async fn next(&mut self) -> Option<Bytes> {
        let mut silence = std::pin::pin!(self.server.sleep_while_connected(SILENCE_MAX));
        loop {
            let change = tokio::select! {
                change = self.changes.recv() => change,
                Ok(()) = self.gaps.changed() => Err(RecvError::Lagged(0)),
                slept = &mut silence => {
                    let is_over = slept.is_err() || self.server.is_stopping();
                    return (!is_over).then(|| Bytes::from_static(b":\n\n"));
                }
            };
            match change {
                Ok(change) if covers(&self.filter, &change) => {
                    let event_data = TaskEvent {
                        index: change.index,
                        at: convert::time(change.at),
                        task: change.task.get(),
                        queue: change.queue.to_string(),
                        state: convert::state(change.state),
                    };
                    return Some(event("task", Some(change.index), &event_data));
                }
                Ok(_) => {}
                Err(RecvError::Lagged(missed)) => {
                    return Some(event("missed", None, &Missed { missed }));
                }
                Err(RecvError::Closed) => return None,
            }
        }
    }
}

fn event(kind: &str, id: Option<u64>, data: &impl Serialize) -> Bytes {
    let data = serde_json::to_string(data).unwrap_or_default();
    let id = id.map(|id| format!("id: {id}\n")).unwrap_or_default();
    format!("event: {kind}\n{id}data: {data}\n\n").into()
}
