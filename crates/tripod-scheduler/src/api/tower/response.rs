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
use crate::api::handle::TaskHandle;
use crate::api::placeholder::Placeholder;
use crate::heap::{Attempt, HandlerEnding};
use crate::reports::error::{SubmitError, TaskError};

/// The maximum size of a response frame. A server takes the next frame only when it has sent most
/// of the previous one, so the task lasts until nearly all its data is sent.
const FRAME_BYTES_MAX: usize = 256 << 10;

/// A request that has started.
pub(super) struct RunningRequest {
    placeholder: Placeholder,
    ahead: ReadAhead,
    /// Why the request was cancelled, if the layer cancelled it.
    refusal: Option<Box<SubmitError>>,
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
    pub(super) fn new(
        placeholder: Placeholder,
        ahead: ReadAhead,
        is_grpc: bool,
        has_effects: bool,
    ) -> Self {
        Self {
            placeholder,
            ahead,
            refusal: None,
            ending: HandlerEnding { has_spawned: false, is_instant: true },
            is_grpc,
            has_effects,
            has_begun: false,
            is_sending: false,
        }
    }

    /// Polls the handler, until it has returned or the task has ended.
    pub(super) fn poll_handler(
        &mut self,
        cx: &mut Context<'_>,
        patience: &mut StallWatch,
        serve: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<()> {
        let tasks = self.alive_tasks();
        let polled = self.poll(cx, serve);
        self.ending.is_instant &= polled.is_ready();
        if self.has_begun {
            patience.note_start(!self.has_effects);
        }
        if polled.is_ready() {
            self.ending.has_spawned = self.alive_tasks() > tasks;
        } else if self.refusal.is_none() {
            self.refuse(ready!(patience.poll(cx)));
        }
        polled
    }

    /// Passes the task on to the body of the handler's response.
    pub(super) fn respond<R, E>(
        self,
        response: Result<Response<R>, E>,
    ) -> Result<Response<ScheduledBody<R>>, E> {
        self.note_response();
        let (rest, running) = (Bytes::new(), self);
        Ok(response?
            .map(|body| ScheduledBody(Stage::Sending { rest, body: Box::pin(body), running })))
    }

    fn note_response(&self) {
        self.placeholder.task().light().note_response();
        let shared = self.placeholder.task().shared();
        if let Some((heap, attempt)) = shared.admission.heap.as_ref().zip(self.attempt()) {
            heap.note_response(&attempt, self.ending, shared.clock.now_ns());
        }
    }

    /// The response to a request whose task has ended before its handler.
    pub(super) async fn fail<R>(self) -> Response<ScheduledBody<R>> {
        let error = self.placeholder.finish().await.err().unwrap_or(TaskError::Cancelled);
        match self.refusal {
            Some(refusal) => failed(*refusal, self.is_grpc),
            None => failed(error, self.is_grpc),
        }
    }

    /// Polls a future as a part of the request's task, like [`Placeholder::poll`]. While the task
    /// is paused, it keeps reading the request's body.
    #[inline]
    fn poll(
        &mut self,
        cx: &mut Context<'_>,
        poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<()> {
        let mut is_paused = true;
        let polled = self.placeholder.poll(cx, |cx| {
            is_paused = false;
            poll(cx)
        });
        self.has_begun |= !is_paused;
        if is_paused && polled.is_pending() && self.refusal.is_none() {
            let error = ready!(self.ahead.poll(cx));
            // If the handler must not be dropped, the rest of its body stays in the connection.
            if !(self.has_effects && self.has_begun) {
                self.refuse(error);
            }
        }
        polled
    }

    /// Polls the body of the response, until it has a frame or has ended, or the task has ended.
    fn poll_body(
        &mut self,
        cx: &mut Context<'_>,
        poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>,
    ) -> Poll<()> {
        let attempt = self.attempt();
        self.poll(cx, &mut |cx| {
            poll(cx).map(|()| _ = attempt.as_ref().inspect(|it| it.note_output()))
        })
    }

    fn refuse(&mut self, error: SubmitError) {
        self.refusal = Some(Box::new(error));
        self.placeholder.cancel();
    }

    /// How many tokio tasks the runtime has.
    fn alive_tasks(&self) -> usize {
        self.placeholder.task().shared().drivers.runtime_metrics().num_alive_tasks()
    }

    /// The attempt of the request, unless that is light.
    #[inline]
    fn attempt(&self) -> Option<Arc<Attempt>> {
        Some(self.placeholder.task())
            .filter(|task| !task.light().is_on())?
            .extra()?
            .holdings
            .attempt()
    }

    /// Notes that the response body is being sent, and frees the permit if the body may be large.
    /// `length` is the length of the body, if known.
    fn begin_sending(&mut self, length: Option<u64>) {
        self.is_sending = true;
        if length.is_some() {
            self.placeholder.task().light().note_whole();
        }
        if let Some((attempt, bytes)) = self.attempt().zip(length) {
            attempt.note_length(bytes);
        }
        if length.is_none_or(|bytes| bytes > FRAME_BYTES_MAX as u64) {
            let task = self.placeholder.task();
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
    /// The task is about to end. If it was stopped, its error ends the body.
    Ending {
        handle: TaskHandle<()>,
        was_stopped: bool,
        /// Whether the error can be sent as a gRPC status in the trailers. It cannot if that would
        /// cut a message short.
        has_trailers: bool,
    },
    /// The request was refused, or ended before its handler returned. This is the error text for
    /// the client.
    Refused(Bytes),
    Ended,
}

impl<R> ScheduledBody<R> {
    /// Drops the body, and then lets the task end.
    fn finish(&mut self, was_stopped: bool) {
        if let Stage::Sending { rest, body, running } = std::mem::replace(&mut self.0, Stage::Ended)
        {
            let has_trailers = running.is_grpc && rest.is_empty();
            drop((rest, body));
            self.0 =
                Stage::Ending { handle: running.placeholder.finish(), was_stopped, has_trailers };
        }
    }
}

impl<R> Drop for ScheduledBody<R> {
    /// Ends the task normally. A server need not poll a body to its end, so a drop does not count
    /// as a cancellation.
    fn drop(&mut self) {
        self.finish(false);
    }
}

impl<R: Body<Data = Bytes, Error: Into<BoxError>>> Body for ScheduledBody<R> {
    type Data = Bytes;
    type Error = BoxError;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, BoxError>>> {
        if matches!(&self.0, Stage::Sending { running, .. } if running.is_sending)
            && self.is_end_stream()
        {
            self.finish(false);
        }
        if let Stage::Sending { rest, body, running } = &mut self.0 {
            if !running.is_sending {
                running.begin_sending(body.size_hint().exact());
            }
            let mut next = None;
            let mut poll = |cx: &mut Context<'_>| {
                next_frame(rest, body.as_mut(), cx).map(|frame| next = Some(frame))
            };
            ready!(running.poll_body(cx, &mut poll));
            match next {
                Some(Some(frame)) => return Poll::Ready(Some(frame)),
                end => self.finish(end.is_none()),
            }
        }
        if let Stage::Refused(text) = &mut self.0 {
            let frame = Frame::data(std::mem::take(text));
            self.0 = Stage::Ended;
            return Poll::Ready(Some(Ok(frame)));
        }
        let Stage::Ending { handle, was_stopped, has_trailers } = &mut self.0 else {
            return Poll::Ready(None);
        };
        let error = ready!(Pin::new(handle).poll(cx)).err().unwrap_or(TaskError::Cancelled);
        let last = was_stopped.then(|| {
            if *has_trailers {
                Ok(Frame::trailers(failure::grpc_status(&error)))
            } else {
                Err(error.into())
            }
        });
        self.0 = Stage::Ended;
        Poll::Ready(last)
    }

    fn is_end_stream(&self) -> bool {
        match &self.0 {
            Stage::Sending { rest, body, .. } => rest.is_empty() && body.is_end_stream(),
            Stage::Ending { was_stopped, .. } => !was_stopped,
            Stage::Refused(_) => false,
            Stage::Ended => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        match &self.0 {
            Stage::Sending { rest, body, .. } => longer(&body.size_hint(), rest.len()),
            Stage::Refused(text) => SizeHint::with_exact(text.len() as u64),
            Stage::Ending { .. } | Stage::Ended => SizeHint::with_exact(0),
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
