//! Small HTTP requests without a socket. The handler allocates, and is woken three times.

use std::convert::Infallible;
use std::error::Error;
use std::future::poll_fn;
use std::hint::black_box;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use bytes::Bytes;
use http::{Request, Response};
use http_body::{Body, Frame, SizeHint};
use tokio::sync::Semaphore;
use tower_layer::Layer;
use tower_service::Service;
use tripod_memory::MemoryManager;
use tripod_metrics::MetricsCollector;
use tripod_scheduler::{SchedulerLayer, TaskScheduler};

use crate::Plan;

const WAKES: usize = 3;
const PERMITS: usize = 1_000;

/// A body that is complete in memory.
struct Whole(Option<Bytes>);

impl Body for Whole {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        Poll::Ready(self.0.take().map(|data| Ok(Frame::data(data))))
    }

    fn is_end_stream(&self) -> bool {
        self.0.is_none()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.0.as_ref().map_or(0, |data| data.len() as u64))
    }
}

#[derive(Clone)]
struct Handler {
    heap_bytes: usize,
}

impl<B> Service<Request<B>> for Handler {
    type Response = Response<Whole>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Whole>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Request<B>) -> Self::Future {
        let heap_bytes = self.heap_bytes;
        Box::pin(async move {
            let _kept = black_box(Vec::<u8>::with_capacity(heap_bytes));
            for wake in 0..WAKES {
                // So each poll changes the size of the heap.
                let _part = black_box(Vec::<u8>::with_capacity(100 * (wake + 1)));
                let mut polls = [Poll::Pending, Poll::Ready(())].into_iter();
                poll_fn(|context| {
                    polls.next().inspect(|it| wake_if(it, context)).expect("it ends")
                })
                .await;
            }
            Ok(Response::new(Whole(Some(vec![0; 20].into()))))
        })
    }
}

fn wake_if(poll: &Poll<()>, context: &Context<'_>) {
    if poll.is_pending() {
        context.waker().wake_by_ref();
    }
}

async fn ask<S, B>(mut service: S)
where
    S: Service<Request<Whole>, Response = Response<B>, Error = Infallible>,
    B: Body,
{
    let request = Request::get("/users").body(Whole(None)).expect("the path is valid");
    let Ok(response) = service.call(request).await;
    assert!(response.status().is_success());
    let mut body = pin!(response.into_body());
    while poll_fn(|context| body.as_mut().poll_frame(context)).await.is_some() {}
}

/// Polls a request without the runtime, whose one queue both threads would write. The runtime gets
/// a turn only if the request needs more polls than its handler does.
async fn drive(request: impl Future<Output = ()>) {
    let mut request = pin!(request);
    let mut context = Context::from_waker(Waker::noop());
    while !(0..=WAKES).any(|_| request.as_mut().poll(&mut context).is_ready()) {
        tokio::task::yield_now().await;
    }
}

pub(crate) fn serve(
    name: &str,
    plan: Plan,
    metrics: &MetricsCollector,
    memory: &MemoryManager,
) -> Result<(), Box<dyn Error>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    let mut scheduler = TaskScheduler::builder().metrics(metrics).memory(memory);
    if name != "http-default" {
        scheduler = scheduler.concurrency(PERMITS);
    }
    let scheduler = runtime.block_on(async { scheduler.build() })?;
    let handler = Handler { heap_bytes: if name == "http-large" { 100_000 } else { 2_000 } };
    let service = SchedulerLayer::new(&scheduler).http().layer(handler.clone());
    let semaphore = Semaphore::new(PERMITS);
    // Each request gets a clone of the service, as in axum.
    let request = async || {
        if name == "semaphore" {
            let _permit = semaphore.acquire().await;
            ask(handler.clone()).await;
        } else if name == "run" {
            scheduler.run(ask(handler.clone())).kind("a").await.expect("it succeeds");
        } else {
            ask(service.clone()).await;
        }
    };
    plan.take_turns(|_| {
        runtime.block_on(async {
            for _ in 0..plan.each() {
                drive(tokio::task::coop::unconstrained(request())).await;
            }
        });
    });
    Ok(())
}
