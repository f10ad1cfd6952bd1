//! Reads the rest of a request body after the response was sent.
//!
//! Many clients, such as Python's `urllib`, send the whole body before they read. If a refusal
//! closed the connection, they would report a broken pipe instead of the reason (RFC 9112, 9.6).

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::header::EXPECT;
use futures_util::StreamExt;
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::runtime::Handle;
use tokio::time::timeout;

use crate::server::Server;

/// The unread rest of a request body is read and discarded for at most this long.
const TIME_MAX: Duration = Duration::from_secs(10);
/// Reading stops once more than this many bytes of the rest have arrived.
const BYTES_MAX: usize = 64 << 20;

/// A request body. If it is dropped early, the rest is read in the background.
#[derive(Debug)]
pub(crate) struct Lingering {
    /// The body; `None` only while this value is being dropped.
    body: Option<Incoming>,
    server: Arc<Server>,
}

impl Lingering {
    /// Wraps the body of a request. A request with `Expect: 100-continue` is left alone: its client
    /// waits to be asked for the body, and reading would ask for it.
    pub(crate) fn wrap(request: Request<Incoming>, server: &Arc<Server>) -> Request {
        if request.headers().contains_key(EXPECT) {
            return request.map(Body::new);
        }
        request.map(|body| Body::new(Self { body: Some(body), server: Arc::clone(server) }))
    }
}

impl HttpBody for Lingering {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        self.body.as_mut().map_or(Poll::Ready(None), |body| Pin::new(body).poll_frame(context))
    }

    fn is_end_stream(&self) -> bool {
        self.body.as_ref().is_none_or(Incoming::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.as_ref().map(Incoming::size_hint).unwrap_or_default()
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        if let Some(body) = self.body.take_if(|body| !body.is_end_stream())
            && let Ok(runtime) = Handle::try_current()
        {
            let body = Body::new(body);
            let server = Arc::clone(&self.server);
            runtime.spawn(async move {
                server.shutdown.run_until_cancelled(timeout(TIME_MAX, drain(body))).await
            });
        }
    }
}

async fn drain(body: Body) {
    let mut parts = body.into_data_stream();
    let mut bytes = 0;
    while bytes <= BYTES_MAX
        && let Some(Ok(part)) = parts.next().await
    {
        bytes += part.len();
    }
}
