//! Runs a request that has started: first its handler, and then the body of its response.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::Response;
use http_body::{Body, Frame, SizeHint};

use super::BoxError;
use super::failure::{self, RequestFailure};
use super::patience::StallWatch;
use super::read_ahead::{ReadAhead, longer};
use crate::api::guard::Guard;
use crate::heap::{Attempt, HandlerEnding};
use crate::reports::error::TaskError;

/// The maximum size of a response frame. A server takes the next frame only when it has sent most
/// of the previous one, so the task lasts until nearly all its data is sent.
const FRAME_BYTES_MAX: usize = 256 << 10;

/// A request that has started.
pub(super) struct RunningRequest {
    guard: Guard,
    ahead: ReadAhead,
    ending: HandlerEnding,
    is_grpc: bool,
    /// Whether the handler may change something, so that it must not be dropped half way.
    has_effects: bool,
    /// Whether the handler has been polled.
    has_begun: bool,
    /// Whether the body of the response has been polled.
    is_sending: bool,
}

impl RunningRequest {
    pub(super) fn new(guard: Guard, ahead: ReadAhead, is_grpc: bool, has_effects: bool) -> Self {
        Self {
            guard,
            ahead,
            ending: HandlerEnding { has_spawned: false, is_instant: true },
            is_grpc,
            has_effects,
            has_begun: false,
            is_sending: false,
        }
    }

    /// Polls the handler until it has returned. Fails if the request is stopped or refused, and
    /// must then be dropped.
    #[inline]
    pub(super) fn poll_handler(
        &mut self,
        cx: &mut Context<'_>,
        patience: &mut StallWatch,
        serve: impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<Result<(), TaskError>> {
        let tasks = self.alive_tasks();
        let polled = self.poll(cx, serve)?;
        self.ending.is_instant &= polled.is_ready();
        if self.has_begun {
            patience.note_start(!self.has_effects);
        }
        if polled.is_pending() {
            return patience.poll(cx).map(|refusal| Err(refusal.into()));
        }
        self.ending.has_spawned = self.alive_tasks() > tasks;
        Poll::Ready(Ok(()))
    }

    /// Passes the guard on to the body of the handler's response.
    #[inline]
    pub(super) fn respond<R>(mut self, response: Response<R>) -> Response<ScheduledBody<R>> {
        self.note_response();
        self.guard.rest();
        let (rest, running) = (Bytes::new(), self);
        response.map(|body| ScheduledBody(Stage::Sending { rest, body: Box::pin(body), running }))
    }

    fn note_response(&self) {
        self.guard.task().light().note_response();
        let shared = self.guard.task().shared();
        if let Some((heap, attempt)) = shared.admission.heap.as_ref().zip(self.attempt()) {
            heap.note_response(&attempt, self.ending, shared.clock.now_ns());
        }
    }

    /// Like [`Guard::poll`]. While the request is paused, this keeps reading its body.
    #[inline]
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<Result<(), TaskError>> {
        let mut is_paused = true;
        let polled = self.guard.poll(cx, |cx| {
            is_paused = false;
            poll(cx)
        });
        self.has_begun |= !is_paused;
        if is_paused && polled.is_pending() {
            let refusal = ready!(self.ahead.poll(cx));
            // If the handler must not be dropped, the rest of its body stays in the connection.
            if !(self.has_effects && self.has_begun) {
                return Poll::Ready(Err(refusal.into()));
            }
        }
        polled
    }

    /// Polls the body of the response, until it has a frame or has ended.
    #[inline]
    fn poll_body(
        &mut self,
        cx: &mut Context<'_>,
        mut poll: impl FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<Result<(), TaskError>> {
        let attempt = self.attempt();
        self.poll(cx, |cx| poll(cx).map(|()| _ = attempt.as_ref().inspect(|it| it.note_output())))
    }

    /// How many tokio tasks the runtime has.
    fn alive_tasks(&self) -> usize {
        self.guard.task().shared().drivers.runtime_metrics().num_alive_tasks()
    }

    /// The attempt of the request, unless that is light.
    #[inline]
    fn attempt(&self) -> Option<Arc<Attempt>> {
        Some(self.guard.task()).filter(|task| !task.light().is_on())?.extra()?.holdings.attempt()
    }

    /// Notes that the response body is being sent, and frees the permit if the body may be large.
    /// `length` is the length of the body, if known.
    fn begin_sending(&mut self, length: Option<u64>) {
        self.is_sending = true;
        if length.is_some() {
            self.guard.task().light().note_whole();
        }
        if let Some((attempt, bytes)) = self.attempt().zip(length) {
            attempt.note_length(bytes);
        }
        if length.is_none_or(|bytes| bytes > FRAME_BYTES_MAX as u64) {
            let task = self.guard.task();
            task.shared().free_permit(task);
        }
    }
}

pub(super) fn failed<R>(error: impl RequestFailure, is_grpc: bool) -> Response<ScheduledBody<R>> {
    failure::response(error, is_grpc).map(|text| {
        ScheduledBody(if text.is_empty() { Stage::Ended } else { Stage::Refused(text) })
    })
}

/// The body of a response, which holds the permit and the memory of its request. The body fails if
/// the request's task is stopped.
pub struct ScheduledBody<R>(Stage<R>);

enum Stage<R> {
    /// The body is being sent. `rest` is the unsent remainder of a large frame.
    Sending {
        rest: Bytes,
        body: Pin<Box<R>>,
        running: RunningRequest,
    },
    /// The request was refused, or ended before its handler returned. This is the error text for
    /// the client.
    Refused(Bytes),
    Ended,
}

impl<R> ScheduledBody<R> {
    /// Drops the body, and then lets the request end.
    #[inline]
    fn finish(&mut self) {
        if let Stage::Sending { rest, body, mut running } =
            std::mem::replace(&mut self.0, Stage::Ended)
        {
            drop((rest, body));
            // A request to stop comes too late for the client.
            _ = running.guard.finish(Ok(false));
        }
    }
}

impl<R> Drop for ScheduledBody<R> {
    /// Ends the task normally. A server need not poll a body to its end, so a drop does not count
    /// as a cancellation.
    fn drop(&mut self) {
        self.finish();
    }
}

impl<R: Body<Data = Bytes, Error: Into<BoxError>>> Body for ScheduledBody<R> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        let (rest, body, running) = match &mut self.0 {
            Stage::Sending { rest, body, running } => (rest, body, running),
            Stage::Refused(text) => {
                let frame = Frame::data(std::mem::take(text));
                self.0 = Stage::Ended;
                return Poll::Ready(Some(Ok(frame)));
            }
            Stage::Ended => return Poll::Ready(None),
        };
        let mut next = None;
        if !(running.is_sending && rest.is_empty() && body.is_end_stream()) {
            if !running.is_sending {
                running.begin_sending(body.size_hint().exact());
            }
            let poll =
                |cx: &mut Context<'_>| next_frame(rest, body.as_mut(), cx).map(|it| next = it);
            if let Err(error) = ready!(running.poll_body(cx, poll)) {
                // Trailers must not cut a message short.
                let last = match running.is_grpc && rest.is_empty() {
                    true => Ok(Frame::trailers(failure::grpc_status(&error))),
                    false => Err(error.into()),
                };
                self.0 = Stage::Ended;
                return Poll::Ready(Some(last));
            }
        }
        match next {
            Some(_) => running.guard.rest(),
            None => self.finish(),
        }
        Poll::Ready(next)
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Stage::Sending { rest, body, .. } => rest.is_empty() && body.is_end_stream(),
            Stage::Refused(_) => false,
            Stage::Ended => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Stage::Sending { rest, body, .. } => longer(&body.size_hint(), rest.len()),
            Stage::Refused(text) => SizeHint::with_exact(text.len() as u64),
            Stage::Ended => SizeHint::with_exact(0),
        }
    }
}

fn next_frame<R: Body<Data = Bytes, Error: Into<BoxError>>>(
    rest: &mut Bytes,
    body: Pin<&mut R>,
    cx: &mut Context<'_>,
) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
    if rest.is_empty() {
        match ready!(body.poll_frame(cx)).map(|frame| frame.map(Frame::into_data)) {
            Some(Ok(Ok(data))) => *rest = data,
            Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
            Some(Err(error)) => return Poll::Ready(Some(Err(error.into()))),
            None => return Poll::Ready(None),
        }
    }
    let data = if rest.len() > FRAME_BYTES_MAX {
        rest.split_to(FRAME_BYTES_MAX)
    } else {
        std::mem::take(rest)
    };
    Poll::Ready(Some(Ok(Frame::data(data))))
}

impl<R> fmt::Debug for ScheduledBody<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScheduledBody").finish_non_exhaustive()
    }
}
