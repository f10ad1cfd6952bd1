//! The layer for HTTP, in front of axum.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{StatusCode, Version};
use axum::{Router, routing::get};
use futures_util::{FutureExt, StreamExt, stream};
use tower::ServiceExt;
use tripod_scheduler::{SchedulerLayer, SubmitError, TaskError, TaskScheduler};

use crate::support::{memory, scheduler, scheduler_with_memory, settle, soon};

const MIB: usize = 1 << 20;

tokio::task_local! { static REQUEST_ID: u32; }

fn routes() -> Router {
    let endless =
        || stream::once(async { Ok::<_, std::io::Error>("first") }).chain(stream::pending());
    Router::new()
        .route("/large", get(async || vec![7_u8; MIB + 1]))
        .route("/endless", get(async move || Body::from_stream(endless())))
        .route("/never", get(std::future::pending::<()>))
        .route("/id", get(async || REQUEST_ID.get().to_string()))
}

async fn call(service: &Router, path: &str) -> axum::response::Response {
    service.clone().oneshot(Request::get(path).body(Body::empty()).unwrap()).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn permit_and_memory_are_held_until_the_body_has_ended_or_is_dropped() {
    let memory = memory(16 << 20);
    for (scheduler, bytes) in [(scheduler(2), 0), (scheduler_with_memory(100, &memory), 8 << 20)] {
        let layer = SchedulerLayer::new(&scheduler)
            .options(move |_, task| task.memory_bytes(bytes))
            .options(|_, task| task.tenant("a"));
        let service = routes().layer(layer.http());
        let large = call(&service, "/large").await;
        let endless = call(&service, "/endless").await;
        assert_eq!(large.headers()["content-length"], (MIB + 1).to_string());
        let mut frames = large.into_body().into_data_stream();
        let first = frames.next().await.unwrap().unwrap();
        let mut third = Box::pin(call(&service, "/large"));
        assert!(tokio::time::timeout(Duration::from_secs(60), &mut third).await.is_err());

        let rest = to_bytes(Body::from_stream(frames), usize::MAX).await.unwrap();
        assert_eq!([first, rest].concat(), [7; MIB + 1]);
        drop((soon(third).await, endless));
        settle().await;
        let stats = scheduler.stats();
        assert_eq!((stats.succeeded, stats.running, memory.stats().reserved_bytes), (3, 0, 0));
    }
}

#[tokio::test(start_paused = true)]
async fn the_body_of_a_waiting_http2_request_is_read_ahead_up_to_a_limit() {
    let layer = SchedulerLayer::new(&scheduler(1)).http().read_ahead_bytes(3 << 20);
    let service = routes().route("/echo", get(async |body: axum::body::Bytes| body)).layer(layer);
    let running = call(&service, "/endless").await;
    // The receiver ends when the whole body was taken, which frees the window of a connection.
    let upload = |version, bytes| {
        let (read, was_read) = tokio::sync::oneshot::channel();
        let end = stream::once(async { read.send(()).map(|()| vec![2]).map_err(|()| "unwanted") });
        let body = Body::from_stream(stream::iter([Ok(vec![1; bytes])]).chain(end));
        let request = Request::get("/echo").version(version).body(body).unwrap();
        (tokio::spawn(service.clone().oneshot(request)), was_read)
    };
    let (old, mut of_old) = upload(Version::HTTP_11, 1);
    let (first, of_first) = upload(Version::HTTP_2, MIB + MIB / 2);
    soon(of_first).await.unwrap();
    assert!(of_old.try_recv().is_err());
    let (second, _) = upload(Version::HTTP_2, MIB + MIB / 2);
    let refused = soon(second).await.unwrap().unwrap();
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(refused.extensions().get(), Some(&SubmitError::BodiesFull { limit_bytes: 3 << 20 }));
    let (_third, of_third) = upload(Version::HTTP_2, MIB);
    soon(of_third).await.unwrap();

    drop((running, old));
    let echo = to_bytes(soon(first).await.unwrap().unwrap().into_body(), usize::MAX).await;
    assert_eq!(echo.unwrap(), [vec![1; MIB + MIB / 2], vec![2]].concat());
}

#[tokio::test(start_paused = true)]
async fn a_handler_sees_the_task_locals_of_outer_layers() {
    let service = routes().layer(SchedulerLayer::new(&scheduler(1)).http());
    let response = REQUEST_ID.scope(7, call(&service, "/id")).await;
    assert_eq!(to_bytes(response.into_body(), 10).await.unwrap(), "7");
}

#[tokio::test(start_paused = true)]
async fn a_timeout_answers_503_or_breaks_the_body_off() {
    let timeout = Duration::from_secs(5);
    let service = routes().layer(SchedulerLayer::new(&scheduler(1)).timeout(timeout).http());
    let never = soon(call(&service, "/never")).await;
    assert_eq!(never.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(never.extensions().get(), Some(&TaskError::TimedOut { timeout: Some(timeout) }));
    let broken = soon(to_bytes(call(&service, "/endless").await.into_body(), MIB)).await;
    assert!(broken.unwrap_err().to_string().contains("time limit"));
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_is_answered_and_a_dropped_one_is_cancelled() {
    let full = TaskScheduler::builder().queue_limit(0).build().unwrap();
    let refused = call(&routes().layer(SchedulerLayer::new(&full).http()), "/large").await;
    assert_eq!(refused.status(), StatusCode::SERVICE_UNAVAILABLE);
    assert_eq!(refused.extensions().get(), Some(&SubmitError::QueueFull { limit: 0 }));

    let scheduler = scheduler(1);
    let service = routes().layer(SchedulerLayer::new(&scheduler).http());
    assert!(call(&service, "/never").now_or_never().is_none());
    assert!(tokio::time::timeout(Duration::from_secs(1), call(&service, "/never")).await.is_err());
    settle().await;
    assert_eq!((scheduler.stats().cancelled, scheduler.stats().running), (2, 0));
}

#[tokio::test(start_paused = true)]
async fn a_call_of_grpc_gets_its_error_as_a_status() {
    let service =
        routes().layer(SchedulerLayer::new(&scheduler(1)).timeout(Duration::from_secs(1)).http());
    let call = async |path, kind| {
        let request = Request::get(path).header("content-type", kind).body(Body::empty());
        service.clone().oneshot(request.unwrap()).await.unwrap()
    };
    assert_eq!(call("/never", "application/grpc-web").await.status(), 503);
    let unary = call("/never", "application/grpc").await;
    assert_eq!(unary.status(), 200);
    let mut stream = call("/endless", "application/grpc+proto").await.into_body();
    let mut frames =
        stream::poll_fn(|cx| http_body::Body::poll_frame(std::pin::Pin::new(&mut stream), cx))
            .skip(1);
    let trailers = frames.next().await.unwrap().unwrap().into_trailers().unwrap();
    for status in [unary.headers(), &trailers] {
        assert_eq!(status["grpc-status"], "4");
        assert_eq!(
            status["grpc-message"],
            unary.extensions().get::<TaskError>().unwrap().to_string()
        );
    }
}
