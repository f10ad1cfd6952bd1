//! Runs HTTP requests as tasks that last until the body of the response is sent.

use std::fmt;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use http::header::CONNECTION;
use http::{HeaderValue, Request, Response, Version};
use http_body::Body;
use tower_layer::Layer;
use tower_service::Service;
use tripod_memory::heap::uncounted;
use tripod_model::Priority;

use super::SchedulerLayer;
use super::entrance::LayerState;
use super::patience::StallWatch;
use super::read_ahead::Allowance;
use super::request_body::CountedBody;
use super::response::{RunningRequest, ScheduledBody, failed};
use super::{failure, route};
#[cfg(doc)]
use crate::reports::error::SubmitError;
use crate::reports::error::TaskError;

/// The default of [`HttpSchedulerLayer::read_ahead_bytes`] without a budget.
const READ_AHEAD_BYTES: u64 = 64 << 20;

impl<B> SchedulerLayer<Request<B>> {
    /// Turns this layer into a layer for HTTP, which axum and tonic accept directly.
    ///
    /// - A request holds its permit and its memory until the body of its response has ended or is
    ///   dropped. A [timeout](Self::timeout) includes that time. If the heap is
    ///   [counted](crate::TaskSchedulerBuilder::count_heap) against a budget, streams, long
    ///   downloads and slow uploads give their permit up, since the budget bounds them.
    /// - The handler is polled by the caller, so it sees task-locals and spans, and a panic reaches
    ///   outer layers. Priorities decide which request starts next, but not which is polled next.
    /// - The [kind](Self::kind) is `request` by default, and the length of the request's body is
    ///   its [size](crate::Task::profile). If the heap is counted, memory is learned for each route
    ///   and size: for the pattern that axum has matched, or the method of gRPC. Slow clients hold
    ///   memory, so set a timeout.
    /// - The body of a waiting HTTP/2 request is [read
    ///   ahead](HttpSchedulerLayer::read_ahead_bytes), up to a limit.
    /// - A request that is refused or stopped gets the status 503 with `Retry-After` and the cause,
    ///   or 500 if it needs more memory than it can ever have. The [`SubmitError`] or [`TaskError`]
    ///   is in the extensions of the response. A call of gRPC gets the error as its status:
    ///   `UNAVAILABLE`, `RESOURCE_EXHAUSTED` or `DEADLINE_EXCEEDED`.
    ///
    /// # Examples
    /// ```
    /// use axum::{Router, routing::get};
    /// use tripod_scheduler::{SchedulerLayer, TaskScheduler};
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let service: Router = Router::new().route("/", get("hello")).layer(SchedulerLayer::new(&scheduler).http());
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn http(self) -> HttpSchedulerLayer<B> {
        // This thread usually goes on to accept the connections in `block_on`, so mark it as a
        // thread that runs async code.
        tripod_memory::heap::note_async_thread();
        let budget =
            self.scheduler.shared().admission.budget.as_ref().map(|budget| budget.limit_bytes());
        let bytes =
            budget.filter(|bytes| *bytes < u64::MAX).map_or(READ_AHEAD_BYTES, |bytes| bytes / 4);
        HttpSchedulerLayer(LayerState::new(self, Allowance::new(bytes), None))
    }
}

/// A layer for HTTP; made by [`SchedulerLayer::http`].
pub struct HttpSchedulerLayer<B>(Arc<LayerState<B>>);

impl<B> HttpSchedulerLayer<B> {
    /// Sets how many bytes the bodies of all waiting or paused HTTP/2 requests may take, beside the
    /// budget; default: a quarter of the budget, or 64 MiB without one.
    ///
    /// These bodies have to be read, or they would block the running requests of their connection.
    /// A request with 16 KiB or more that does not fit gets the status 503, with
    /// [`SubmitError::BodiesFull`]. Requests above [`Priority::Normal`] may use twice the limit.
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
        Self(LayerState::new(self.0.tasks.clone(), Allowance::new(bytes), self.0.stall_timeout))
    }

    /// Sets after how long a request gets the status 503, with [`SubmitError::Overloaded`], if the
    /// queue in which it waits for memory or a permit does not move. By default, a request waits
    /// for a permit without limit, and for memory for 5 seconds if the heap is counted against a
    /// budget. Raise it if requests should wait for handlers that take longer.
    ///
    /// A handler that has begun is refused only if its method is safe, such as `GET`.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_scheduler::{SchedulerLayer, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let layer = SchedulerLayer::new(&TaskScheduler::builder().build()?).http().stall_timeout(Duration::from_secs(60));
    /// let service: axum::Router = axum::Router::new().layer(layer);
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn stall_timeout(self, timeout: Duration) -> Self {
        Self(LayerState::new(self.0.tasks.clone(), self.0.allowance.clone(), Some(timeout)))
    }
}

impl<B> Clone for HttpSchedulerLayer<B> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<B> fmt::Debug for HttpSchedulerLayer<B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("HttpSchedulerLayer").field(&self.0.tasks).finish()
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
        let layer = &*self.layer.0;
        let mut service = self.service.clone();
        let is_grpc = failure::is_grpc(request.headers());
        let has_effects = route::has_effects(&request, is_grpc);
        let (admitted, priority) = uncounted(|| layer.begin(&request, is_grpc));
        let is_multiplexed = request.version() >= Version::HTTP_2;
        let allowance = || {
            let mut allowance = layer.allowance.clone();
            if priority > Priority::Normal {
                allowance.limit_bytes = allowance.limit_bytes.saturating_mul(2);
            }
            allowance
        };
        let is_counted = layer.tasks.scheduler.shared().admission.counted_heap().is_some();
        let request = request
            .map(|body| CountedBody::new(body, is_multiplexed.then_some(allowance), is_counted));
        let (ahead, stall_timeout) = (request.body().read_ahead(), layer.stall_timeout);
        let mut request = Some(request);
        Box::pin(async move {
            let mut guard = match admitted {
                Ok(guard) => guard,
                Err(error) => return Ok(failed(error, is_grpc)),
            };
            let mut patience = StallWatch::new(guard.task().clone(), stall_timeout);
            let refused = poll_fn(|cx| {
                if let Poll::Ready(started) = guard.poll_start(cx) {
                    return Poll::Ready(started.err().map(|error| failed(error, is_grpc)));
                }
                let refusal = match ahead.poll(cx) {
                    Poll::Pending => patience.poll(cx),
                    refusal => refusal,
                };
                refusal.map(|error| Some(failed(error, is_grpc)))
            });
            if let Some(mut refusal) = refused.await {
                if !is_multiplexed && patience.is_near_limit() {
                    // An idle connection would keep its buffers.
                    refusal.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                patience.end();
                return Ok(refusal);
            }
            // A connection with one request after the other must not keep its worker for itself.
            tokio::task::coop::consume_budget().await;
            let mut running = RunningRequest::new(guard, ahead, is_grpc, has_effects);
            let mut response = None;
            let served = {
                let mut handler = pin!(None);
                let mut serve = |cx: &mut Context<'_>| {
                    poll_service(&mut service, &mut request, handler.as_mut(), cx)
                        .map(|it| response = Some(it))
                };
                poll_fn(|cx| running.poll_handler(cx, &mut patience, &mut serve)).await
            };
            patience.end();
            match served {
                Ok(()) => Ok(running.respond(response.expect("the handler has returned")?)),
                Err(TaskError::Refused(refusal)) => Ok(failed(refusal, is_grpc)),
                Err(error) => Ok(failed(error, is_grpc)),
            }
        })
    }
}

/// Passes `request` to the service once that is ready, and then polls its `handler`. An `async`
/// block would hold two copies of the request, and each poll would move the response.
#[inline]
fn poll_service<S: Service<R>, R>(
    service: &mut S,
    request: &mut Option<R>,
    mut handler: Pin<&mut Option<S::Future>>,
    cx: &mut Context<'_>,
) -> Poll<Result<S::Response, S::Error>> {
    if request.is_some() {
        ready!(service.poll_ready(cx))?;
        handler.set(request.take().map(|request| service.call(request)));
    }
    let response = ready!(handler.as_mut().as_pin_mut().expect("it has not returned").poll(cx));
    // So the task itself frees what its handler has allocated.
    handler.set(None);
    Poll::Ready(response)
}
