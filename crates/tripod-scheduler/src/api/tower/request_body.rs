//! The body of an HTTP request, counted as the heap of the task that reads it.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};

use super::read_ahead::{Next, Source, copy, lock};
use crate::engine::heap;

/// The body of a request. The server allocates its data outside of any task, so if the heap is counted, the task that reads
/// it gets a copy.
pub struct CountedBody<B: Body> {
    pub(super) source: Arc<Mutex<Source<B>>>,
    /// How much was passed on; `None` after the last data, or if the heap is not counted.
    counted_bytes: Option<u64>,
    /// Held back while the task waits for memory.
    trailers: Option<HeaderMap>,
}

impl<B: Body> CountedBody<B> {
    pub(super) fn new(source: Source<B>, is_counted: bool) -> Self {
        Self {
            source: Arc::new(Mutex::new(source)),
            counted_bytes: is_counted.then_some(0),
            trailers: None,
        }
    }
}

impl<B: Body<Data = Bytes>> Body for CountedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Next<B>> {
        if let Some(trailers) = self.trailers.take() {
            return Poll::Ready(Some(Ok(Frame::trailers(trailers))));
        }
        let next = ready!(lock(&self.source).poll_next(cx));
        let Some(counted_bytes) = self.counted_bytes.take() else { return Poll::Ready(next) };
        match next {
            Some(Ok(frame)) if frame.is_data() => {
                self.counted_bytes =
                    Some(counted_bytes + frame.data_ref().map_or(0, Bytes::len) as u64);
                Poll::Ready(Some(Ok(copy(frame))))
            }
            Some(Err(error)) => Poll::Ready(Some(Err(error))),
            // The handler would go on to parse in this very poll, and a task can be paused only between two.
            end if heap::reserve_for_input(counted_bytes) => {
                self.trailers = end.and_then(|frame| frame.ok()?.into_trailers().ok());
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            end => Poll::Ready(end),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.trailers.is_none() && lock(&self.source).is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        lock(&self.source).size_hint()
    }
}

impl<B: Body> fmt::Debug for CountedBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CountedBody").finish_non_exhaustive()
    }
}
