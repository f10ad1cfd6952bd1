//! Reads the body of an HTTP/2 request while its task waits or is paused.
//!
//! The streams of a connection share one window (RFC 9113, section 5.2). Unread data of such
//! requests would fill the window, and running requests would never get their data.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, Waker, ready};

use bytes::Bytes;
use http_body::{Body, Frame, SizeHint};

use crate::reports::error::SubmitError;

/// The memory overhead of keeping a frame, in addition to its data.
const FRAME_BYTES: u64 = 128;
/// Until a request has taken this much of the read-ahead allowance, it is not refused for exceeding
/// that allowance. So large uploads do not shut out small calls.
const REFUSED_FROM_BYTES: u64 = 16 << 10;

pub(super) type Next<B> = Option<Result<Frame<Bytes>, <B as Body>::Error>>;

/// The memory for all bodies that are read ahead. Clones share it.
#[derive(Clone, Debug)]
pub(super) struct Allowance {
    pub(super) limit_bytes: u64,
    used_bytes: Arc<AtomicU64>,
}

impl Allowance {
    pub(super) fn new(limit_bytes: u64) -> Self {
        Self { limit_bytes, used_bytes: Arc::default() }
    }
}

/// The body of a request, and the frames that were taken from it but not yet passed on.
pub(super) struct BufferedBody<B: Body> {
    body: Pin<Box<B>>,
    ahead: VecDeque<Result<Frame<Bytes>, B::Error>>,
    has_ended: bool,
    allowance: Allowance,
    /// The part of the allowance that the frames in `ahead` use.
    taken_bytes: u64,
    /// The waker of the task that waits for a frame. It is kept here because reading ahead replaces
    /// the waker that the body has stored.
    reader: Option<Waker>,
}

pub(super) fn lock<T: ?Sized>(source: &Mutex<T>) -> MutexGuard<'_, T> {
    source.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Copies the data of a frame. A frame may be a small part of a large buffer, which the server has
/// allocated outside of any task.
pub(super) fn copy(frame: Frame<Bytes>) -> Frame<Bytes> {
    frame.map_data(|data| Bytes::copy_from_slice(&data))
}

/// Returns `hint` with both of its bounds increased by `bytes`.
pub(super) fn longer(hint: &SizeHint, bytes: usize) -> SizeHint {
    let mut longer = SizeHint::new();
    longer.set_lower(hint.lower().saturating_add(bytes as u64));
    hint.upper().inspect(|upper| longer.set_upper(upper.saturating_add(bytes as u64)));
    longer
}

fn data_len<E>(frame: &Result<Frame<Bytes>, E>) -> usize {
    frame.as_ref().ok().and_then(Frame::data_ref).map_or(0, Bytes::len)
}

impl<B: Body<Data = Bytes>> BufferedBody<B> {
    pub(super) fn new(body: B, allowance: Allowance) -> Self {
        let body = Box::pin(body);
        let ahead = VecDeque::new();
        Self { body, ahead, has_ended: false, allowance, taken_bytes: 0, reader: None }
    }

    pub(super) fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Next<B>> {
        let Some(frame) = self.ahead.pop_front() else {
            let next = self.poll_body(cx);
            self.reader = next.is_pending().then(|| cx.waker().clone());
            return next;
        };
        let bytes = data_len(&frame) as u64 + FRAME_BYTES;
        self.give_back(bytes);
        Poll::Ready(Some(frame))
    }

    fn poll_body(&mut self, cx: &mut Context<'_>) -> Poll<Next<B>> {
        let next = if self.has_ended { None } else { ready!(self.body.as_mut().poll_frame(cx)) };
        self.has_ended = next.is_none();
        Poll::Ready(next)
    }

    pub(super) fn is_end_stream(&self) -> bool {
        self.ahead.is_empty() && self.body.is_end_stream()
    }

    pub(super) fn size_hint(&self) -> SizeHint {
        longer(&self.body.size_hint(), self.ahead.iter().map(data_len).sum())
    }
}

impl<B: Body> BufferedBody<B> {
    fn give_back(&mut self, bytes: u64) {
        if bytes > 0 {
            self.taken_bytes -= bytes;
            self.allowance.used_bytes.fetch_sub(bytes, Ordering::Relaxed);
        }
    }
}

impl<B: Body> Drop for BufferedBody<B> {
    fn drop(&mut self) {
        self.give_back(self.taken_bytes);
    }
}

/// A [`BufferedBody`] of any type.
trait Fill: Send {
    /// Reads the frames that have arrived. Returns the waker of the reader, and an error if the
    /// frames exceed the allowance.
    fn fill(&mut self, cx: &mut Context<'_>) -> (Option<Waker>, Result<(), SubmitError>);
}

impl<B: Body<Data = Bytes, Error: Send> + Send> Fill for BufferedBody<B> {
    fn fill(&mut self, cx: &mut Context<'_>) -> (Option<Waker>, Result<(), SubmitError>) {
        while self.ahead.back().is_none_or(Result::is_ok)
            && let Poll::Ready(Some(frame)) = self.poll_body(cx)
        {
            let bytes = data_len(&frame) as u64 + FRAME_BYTES;
            self.ahead.push_back(frame.map(copy));
            self.taken_bytes += bytes;
            let limit_bytes = self.allowance.limit_bytes;
            let used_bytes = self.allowance.used_bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
            if used_bytes > limit_bytes && self.taken_bytes >= REFUSED_FROM_BYTES {
                return (self.reader.take(), Err(SubmitError::BodiesFull { limit_bytes }));
            }
        }
        (self.reader.take(), Ok(()))
    }
}

/// Lets the layer read ahead in a body that the handler owns. The default value, for HTTP/1, reads
/// nothing.
#[derive(Default)]
pub(super) struct ReadAhead(Option<Weak<Mutex<dyn Fill>>>);

impl ReadAhead {
    pub(super) fn of<B: Body<Data = Bytes, Error: Send> + Send + 'static>(
        source: &Arc<Mutex<BufferedBody<B>>>,
    ) -> Self {
        let source: Weak<Mutex<BufferedBody<B>>> = Arc::downgrade(source);
        Self(Some(source))
    }

    /// Reads frames as they arrive. Returns `Ready` only if they exceed the allowance.
    pub(super) fn poll(&self, cx: &mut Context<'_>) -> Poll<SubmitError> {
        let Some(source) = self.0.as_ref().and_then(Weak::upgrade) else { return Poll::Pending };
        let (reader, fits) = lock(&source).fill(cx);
        reader.into_iter().for_each(Waker::wake);
        fits.map_or_else(Poll::Ready, |()| Poll::Pending)
    }
}
