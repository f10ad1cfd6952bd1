//! The body of an HTTP request, counted as the heap of the task that reads it.

use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http_body::{Body, Frame, SizeHint};

use super::read_ahead::{Allowance, BufferedBody, Next, ReadAhead, copy, lock};
use crate::admission::{Applicant, Holdings};
use crate::engine::current;

/// The body of a request. The server allocates its data outside of any task, so if the heap is
/// counted, the task that reads it gets a copy.
pub struct CountedBody<B: Body> {
    source: Source<B>,
    /// Whether reads still count for the task's heap. False after the last data, or if the heap is
    /// not counted.
    is_counted: bool,
    /// The trailers, which are held back while the task waits for memory.
    trailers: Option<Box<HeaderMap>>,
}

enum Source<B: Body> {
    Empty,
    Own(Pin<Box<B>>),
    /// The layer [reads ahead](ReadAhead) in it.
    Shared(Arc<Mutex<BufferedBody<B>>>),
}

impl<B: Body<Data = Bytes, Error: Send> + Send + 'static> CountedBody<B> {
    /// With an `allowance`, the body can be read ahead.
    #[inline]
    pub(super) fn new(
        body: B,
        allowance: Option<impl FnOnce() -> Allowance>,
        is_counted: bool,
    ) -> Self {
        let source = match allowance {
            _ if body.is_end_stream() => Source::Empty,
            None => Source::Own(Box::pin(body)),
            Some(allowance) => {
                Source::Shared(Arc::new(Mutex::new(BufferedBody::new(body, allowance()))))
            }
        };
        Self { source, is_counted, trailers: None }
    }

    #[inline]
    pub(super) fn read_ahead(&self) -> ReadAhead {
        match &self.source {
            Source::Shared(body) => ReadAhead::of(body),
            _ => ReadAhead::default(),
        }
    }
}

impl<B: Body<Data = Bytes>> Body for CountedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Next<B>> {
        if let Some(trailers) = self.trailers.take() {
            return Poll::Ready(Some(Ok(Frame::trailers(*trailers))));
        }
        let next = match &mut self.source {
            Source::Empty => Poll::Ready(None),
            Source::Own(body) => body.as_mut().poll_frame(cx),
            Source::Shared(body) => lock(body).poll_next(cx),
        };
        if matches!(next, Poll::Ready(None)) {
            self.source = Source::Empty;
        }
        let Some(task) = self.is_counted.then(current::task).flatten() else { return next };
        task.light().note_input(next.is_ready());
        let is_light = task.light().is_on();
        let attempt = if is_light { None } else { task.holdings().and_then(Holdings::attempt) };
        if !is_light && attempt.is_none() {
            return next;
        }
        let note_input = |bytes| attempt.as_ref().inspect(|attempt| attempt.note_input(bytes));
        let Poll::Ready(next) = next else {
            note_input(None);
            return Poll::Pending;
        };
        let data = next.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref());
        note_input(Some(data.map_or(0, Bytes::len) as u64));
        self.is_counted = data.is_some();
        match next {
            Some(Ok(frame)) if frame.is_data() => Poll::Ready(Some(Ok(copy(frame)))),
            Some(Err(error)) => Poll::Ready(Some(Err(error))),
            // Yield before the end of the body. The handler would otherwise start parsing in this
            // same poll, and a task can be paused only between two polls.
            end if attempt.is_some_and(|attempt| attempt.lacks_room_for_input()) => {
                self.trailers =
                    end.and_then(|frame| frame.ok()?.into_trailers().ok().map(Box::new));
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            end => Poll::Ready(end),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.trailers.is_none()
            && match &self.source {
                Source::Empty => true,
                Source::Own(body) => body.is_end_stream(),
                Source::Shared(body) => lock(body).is_end_stream(),
            }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.source {
            Source::Empty => SizeHint::with_exact(0),
            Source::Own(body) => body.size_hint(),
            Source::Shared(body) => lock(body).size_hint(),
        }
    }
}

impl<B: Body> fmt::Debug for CountedBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CountedBody").finish_non_exhaustive()
    }
}
