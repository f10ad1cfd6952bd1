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
use futures_util::future::poll_fn;
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::runtime::Handle;

use crate::server::Server;

/// Stop reading after this time, or after this number of bytes.
const TIME_MAX: Duration = Duration::from_secs(10);
const BYTES_MAX: usize = 64 << 20;

/// A request body. If it is dropped early, the rest is read in the background.
#[derive(Debug)]
pub(crate) struct Lingering(Option<Incoming>, Arc<Server>);

impl Lingering {
    /// Wraps the body of a request, unless its client waits to be asked for it: with `Expect: 100-continue`, reading
    /// would request it.
    pub(crate) fn wrap(request: Request<Incoming>, server: &Arc<Server>) -> Request {
        if request.headers().contains_key(EXPECT) {
            return request.map(Body::new);
        }
        request.map(|body| Body::new(Self(Some(body), Arc::clone(server))))
    }
}

impl HttpBody for Lingering {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        match &mut self.0 {
            Some(body) => Pin::new(body).poll_frame(context),
            None => Poll::Ready(None),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.0.as_ref().is_none_or(HttpBody::is_end_stream)
    }

    fn size_hint(&self) -> SizeHint {
        self.0.as_ref().map_or_else(SizeHint::default, HttpBody::size_hint)
    }
}

impl Drop for Lingering {
    fn drop(&mut self) {
        let unread = self.0.take().filter(|body| !body.is_end_stream());
        if let (Some(body), Ok(runtime)) = (unread, Handle::try_current()) {
            let server = Arc::clone(&self.1);
            runtime.spawn(async move {
                tokio::select! {
                    () = drain(body) => {}
                    () = server.sleep(TIME_MAX) => {}
                }
            });
        }
    }
}

async fn drain(mut body: Incoming) {
    let mut left = BYTES_MAX;
    while let Some(Ok(frame)) = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await {
        let Some(rest) = left.checked_sub(frame.data_ref().map_or(0, Bytes::len)) else { return };
        left = rest;
    }
}
