//! The body of an HTTP request: read ahead while its task waits, and counted as that task's heap.

use std::collections::VecDeque;
use std::fmt;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use crate::engine::heap;

/// What it costs to keep a frame, besides its data.
const FRAME_BYTES: u64 = 128;
/// A request with a smaller body is never refused, so that large uploads do not shut out small calls.
const REFUSED_FROM_BYTES: u64 = 16 << 10;

/// The memory for the bodies of waiting requests. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct ReadAhead {
    limit_bytes: u64,
    used_bytes: Arc<AtomicU64>,
}

/// The part of it that one request has.
struct Taken<'a>(&'a ReadAhead, u64);

impl ReadAhead {
    pub(super) fn new(limit_bytes: u64) -> Self {
        Self { limit_bytes, used_bytes: Arc::default() }
    }
}

impl Taken<'_> {
    /// False if the request has to be refused.
    fn grow(&mut self, bytes: u64) -> bool {
        self.1 += bytes;
        let used_bytes = self.0.used_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        used_bytes <= self.0.limit_bytes || self.1 < REFUSED_FROM_BYTES
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        self.0.used_bytes.fetch_sub(self.1, Ordering::Relaxed);
    }
}

/// The body of a request. The server allocates its data outside of any task, so if the heap is counted, the task that reads
/// it gets a copy.
pub struct CountedBody<B: Body> {
    body: Pin<Box<B>>,
    /// The frames that were taken from `body`, but not yet passed on.
    ahead: VecDeque<Result<Frame<Bytes>, B::Error>>,
    /// Whether `body` has nothing more.
    is_drained: bool,
    /// How much was passed on; `None` after the last data, or if the heap is not counted.
    counted_bytes: Option<u64>,
}

// Only `body` is ever pinned, and that is on the heap.
impl<B: Body> Unpin for CountedBody<B> {}

impl<B: Body<Data = Bytes>> CountedBody<B> {
    pub(super) fn new(body: B, is_counted: bool) -> Self {
        Self {
            body: Box::pin(body),
            ahead: VecDeque::new(),
            is_drained: false,
            counted_bytes: is_counted.then_some(0),
        }
    }

    /// Takes in what arrives. It ends only if that does not fit into the `memory`, and returns the limit of that.
    ///
    /// The streams of an HTTP/2 connection share one window (RFC 9113, section 5.2). Unread data of waiting requests
    /// would fill it, and the running ones would never get theirs.
    pub(super) async fn read_ahead(&mut self, memory: &ReadAhead) -> u64 {
        let mut taken = Taken(memory, 0);
        while let Some(frame) = poll_fn(|cx| self.poll_source(cx)).await {
            let len = frame.as_ref().ok().and_then(Frame::data_ref).map_or(0, Bytes::len);
            if !taken.grow(len as u64 + FRAME_BYTES) {
                return memory.limit_bytes;
            }
            // A frame may be a small part of a large buffer.
            self.ahead.push_back(frame.map(copy));
        }
        std::future::pending().await
    }

    fn poll_source(
        &mut self,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        if self.is_drained {
            return Poll::Ready(None);
        }
        let frame = ready!(self.body.as_mut().poll_frame(cx));
        self.is_drained = !matches!(frame, Some(Ok(_)));
        Poll::Ready(frame)
    }
}

fn copy(frame: Frame<Bytes>) -> Frame<Bytes> {
    frame.map_data(|data| Bytes::copy_from_slice(&data))
}

impl<B: Body<Data = Bytes>> Body for CountedBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, B::Error>>> {
        let next = match self.ahead.pop_front() {
            Some(frame) => Some(frame),
            None => ready!(self.poll_source(cx)),
        };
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
                end.into_iter().for_each(|trailers| self.ahead.push_front(trailers));
                cx.waker().wake_by_ref();
                Poll::Pending
            }
            end => Poll::Ready(end),
        }
    }

    fn is_end_stream(&self) -> bool {
        self.ahead.is_empty() && (self.is_drained || self.body.is_end_stream())
    }

    fn size_hint(&self) -> SizeHint {
        let data = self.ahead.iter().flatten().filter_map(Frame::data_ref);
        let rest = if self.is_drained { SizeHint::with_exact(0) } else { self.body.size_hint() };
        super::http::longer(&rest, data.map(Bytes::len).sum())
    }
}

impl<B: Body> fmt::Debug for CountedBody<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CountedBody").finish_non_exhaustive()
    }
}
