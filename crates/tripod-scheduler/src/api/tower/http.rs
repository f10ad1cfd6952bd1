//! Runs HTTP requests as tasks that last until the body of the response is sent.

use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use http::{Request, Response, Version};
use http_body::{Body, Frame, SizeHint};
use tower_layer::Layer;
use tower_service::Service;
use tripod_model::Priority;

use super::failure::{self, Failure};
use super::read_ahead::{Allowance, ReadAhead, Source};
use super::request_body::CountedBody;
use super::{BoxError, SchedulerLayer};
use crate::adaptive::TaskProfile;
use crate::api::error::{SubmitError, TaskError};
use crate::api::handle::TaskHandle;
use crate::api::placeholder::{self, Placeholder};

/// The largest frame. A server takes the next one only when it has sent most of the last, so the task outlasts its data.
const FRAME_BYTES_MAX: usize = 256 << 10;
/// The default of [`HttpSchedulerLayer::read_ahead_bytes`] without a budget.
const READ_AHEAD_BYTES: u64 = 64 << 20;

impl<B> SchedulerLayer<Request<B>> {
    /// Turns it into a layer for HTTP, which axum and tonic take as it is.
    ///
    /// - A request holds its permit and its memory until the body of its response has ended or is dropped. A
    ///   [timeout](Self::timeout) includes that time.
    /// - The handler is polled by the caller, so it sees task-locals and spans, and a panic reaches outer layers. Priorities
    ///   decide which request starts next, but not which is polled next.
    /// - The [kind](Self::kind) is `request` by default, and the length of the request's body is its
    ///   [size](crate::Task::profile). If the heap is [counted](crate::TaskSchedulerBuilder::count_heap), its memory is
    ///   learned from both. When a handler has collected the body, the request reserves for its real length. Give routes of very different needs kinds of their own, by [`options`](Self::options). Slow
    ///   clients hold memory, so set a timeout.
    /// - The body of a waiting HTTP/2 request is [read ahead](HttpSchedulerLayer::read_ahead_bytes), up to a limit.
    /// - A request that is refused or stopped gets the status 503, or 500 if it needs more memory than it can ever have.
    ///   The [`SubmitError`] or [`TaskError`] is in the extensions of the response. A call of gRPC gets the error as its
    ///   status: `UNAVAILABLE`, `RESOURCE_EXHAUSTED` or `DEADLINE_EXCEEDED`.
    ///
    /// # Examples
    /// ```
    /// use axum::{Router, routing::get};
    /// use tripod_scheduler::{SchedulerLayer, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().concurrency(1000.try_into()?).build()?;
    /// let service: Router = Router::new().route("/", get("hello")).layer(SchedulerLayer::new(&scheduler).http());
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn http(mut self) -> HttpSchedulerLayer<B> {
        self.kind.get_or_insert_with(|| "request".into());
        let budget = self.scheduler.shared().memory.as_ref().map(|budget| budget.limit_bytes());
        let bytes =
            budget.filter(|bytes| *bytes < u64::MAX).map_or(READ_AHEAD_BYTES, |bytes| bytes / 4);
        HttpSchedulerLayer(self, Allowance::new(bytes))
    }
}

/// A layer for HTTP; made by [`SchedulerLayer::http`].
pub struct HttpSchedulerLayer<B>(SchedulerLayer<Request<B>>, Allowance);

impl<B> HttpSchedulerLayer<B> {
    /// Sets how many bytes the bodies of all waiting or paused HTTP/2 requests may take, beside the budget; default: a quarter of the
    /// budget, or 64 MiB without one.
    ///
    /// These bodies have to be read, or they would block the running requests of their connection. A request with
    /// 16 KiB or more that does not fit gets the status 503, with [`SubmitError::BodiesFull`]. Those above
    /// [`Priority::Normal`] may fill twice as much.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{SchedulerLayer, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let layer = SchedulerLayer::new(&TaskScheduler::builder().build()?).http().read_ahead_bytes(1 << 30);
    /// let service: axum::Router = axum::Router::new().layer(layer);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn read_ahead_bytes(self, bytes: u64) -> Self {
        Self(self.0, Allowance::new(bytes))
    }
}

impl<B> Clone for HttpSchedulerLayer<B> {
    fn clone(&self) -> Self {
        Self(self.0.clone(), self.1.clone())
    }
}

impl<B> fmt::Debug for HttpSchedulerLayer<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HttpSchedulerLayer").field(&self.0).finish()
    }
}

impl<S, B> Layer<S> for HttpSchedulerLayer<B> {
    type Service = ScheduledHttp<S, B>;

    fn layer(&self, service: S) -> ScheduledHttp<S, B> {
        ScheduledHttp { service, layer: self.clone() }
    }
}

/// A service whose HTTP requests run as tasks; made by an [`HttpSchedulerLayer`].
#[derive(Debug)]
pub struct ScheduledHttp<S, B> {
    service: S,
    layer: HttpSchedulerLayer<B>,
}

impl<S: Clone, B> Clone for ScheduledHttp<S, B> {
    fn clone(&self) -> Self {
        Self { service: self.service.clone(), layer: self.layer.clone() }
    }
}

impl<S, B, R> Service<Request<B>> for ScheduledHttp<S, B>
where
    S: Service<Request<CountedBody<B>>, Response = Response<R>> + Clone + Send + 'static,
    S::Future: Send,
    S::Error: Send,
    B: Body<Data = Bytes, Error: Send> + Send + 'static,
    R: Send + 'static,
{
    type Response = Response<ScheduledBody<R>>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, S::Error>> + Send>>;

    /// Always ready, because requests wait as tasks.
    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let (layer, mut service) = (&self.layer.0, self.service.clone());
        let (task, queued) = placeholder::task();
        let mut task = layer.with_own(task, (layer.priority)(&request));
        if let Some(bytes) = request.body().size_hint().exact() {
            task = task.profile(TaskProfile::default().size_bytes(bytes));
        }
        if let Some(set) = &layer.options {
            task = set(&request, task);
        }
        let is_grpc = failure::is_grpc(request.headers());
        let is_counted = layer.scheduler.shared().heap.is_some();
        let mut allowance = self.layer.1.clone();
        if task.own_priority() > Priority::Normal {
            allowance.limit_bytes = allowance.limit_bytes.saturating_mul(2);
        }
        let request =
            request.map(|body| CountedBody::new(Source::new(body, allowance), is_counted));
        let ahead = if request.version() >= Version::HTTP_2 {
            ReadAhead::of(&request.body().source)
        } else {
            ReadAhead::default()
        };
        let started = layer.submit(task).map(|handle| queued.start(handle));
        Box::pin(async move {
            let started = match started {
                Err(error) => return Ok(failed(error, is_grpc)),
                Ok(started) => tokio::select! {
                    biased;
                    started = started => started,
                    error = poll_fn(|cx| ahead.poll(cx)) => return Ok(failed(error, is_grpc)),
                },
            };
            let mut running = match started {
                Ok(placeholder) => Running { placeholder, ahead, refusal: None, is_grpc },
                Err(error) => return Ok(failed(error, is_grpc)),
            };
            let response = {
                let mut serve = pin!(async move {
                    poll_fn(|cx| service.poll_ready(cx)).await?;
                    service.call(request).await
                });
                poll_fn(|cx| running.poll(cx, |cx| serve.as_mut().poll(cx))).await
            };
            let Some(response) = response else {
                let error =
                    running.placeholder.finish(None).await.err().unwrap_or(TaskError::Cancelled);
                return Ok(match running.refusal {
                    Some(refusal) => failed(refusal, is_grpc),
                    None => failed(error, is_grpc),
                });
            };
            running.placeholder.release_unused();
            let stage = |body| Stage::Sending { rest: Bytes::new(), body: Box::pin(body), running };
            Ok(response?.map(|body| ScheduledBody(stage(body))))
        })
    }
}

/// A request that has started.
struct Running {
    placeholder: Placeholder,
    ahead: ReadAhead,
    /// Why it was cancelled, if the layer has done that.
    refusal: Option<SubmitError>,
    is_grpc: bool,
}

impl Running {
    /// As [`Placeholder::poll`], but reads ahead while the task is paused.
    fn poll<R>(
        &mut self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<R>,
    ) -> Poll<Option<R>> {
        let mut is_paused = true;
        let polled = self.placeholder.poll(cx, |cx| {
            is_paused = false;
            poll(cx)
        });
        if is_paused && polled.is_pending() && self.refusal.is_none() {
            self.refusal = Some(ready!(self.ahead.poll(cx)));
            self.placeholder.cancel();
        }
        polled
    }
}

fn failed<R>(error: impl Failure, is_grpc: bool) -> Response<ScheduledBody<R>> {
    failure::response(error, is_grpc).map(|()| ScheduledBody(Stage::Ended))
}

/// The body of a response, which holds the permit and the memory of its request. It fails if that task is stopped.
pub struct ScheduledBody<R>(Stage<R>);

enum Stage<R> {
    /// `rest` is what is left of a large frame.
    Sending {
        rest: Bytes,
        body: Pin<Box<R>>,
        running: Running,
    },
    /// The task is about to end. If it was stopped, its error ends the body.
    Ending {
        handle: TaskHandle<()>,
        was_stopped: bool,
        /// Whether the error can be sent as a status of gRPC, which must not cut a message.
        has_trailers: bool,
    },
    Ended,
}

impl<R> ScheduledBody<R> {
    /// Drops the body, and then lets the task end.
    fn finish(&mut self, was_stopped: bool) {
        if let Stage::Sending { rest, body, running } = std::mem::replace(&mut self.0, Stage::Ended)
        {
            let has_trailers = running.is_grpc && rest.is_empty();
            drop((rest, body));
            self.0 = Stage::Ending {
                handle: running.placeholder.finish(None),
                was_stopped,
                has_trailers,
            };
        }
    }
}

impl<R> Drop for ScheduledBody<R> {
    /// A server need not poll a body to its end, so this is no cancellation.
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
        if let Stage::Sending { rest, body, running } = &mut self.0 {
            match ready!(running.poll(cx, |cx| next_frame(rest, body.as_mut(), cx))) {
                Some(Some(frame)) => return Poll::Ready(Some(frame)),
                end => self.finish(end.is_none()),
            }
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
            Stage::Ended => true,
        }
    }

    fn size_hint(&self) -> SizeHint {
        let Stage::Sending { rest, body, .. } = &self.0 else { return SizeHint::with_exact(0) };
        longer(&body.size_hint(), rest.len())
    }
}

/// The hint for a body that has `bytes` more.
pub(super) fn longer(hint: &SizeHint, bytes: usize) -> SizeHint {
    let mut longer = SizeHint::new();
    longer.set_lower(hint.lower().saturating_add(bytes as u64));
    hint.upper().inspect(|upper| longer.set_upper(upper.saturating_add(bytes as u64)));
    longer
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
