//! The live stream over HTTP: one endless response, which the dashboard reads in the browser.

use std::sync::Arc;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, HeaderValue, RETRY_AFTER};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use futures_util::stream;

use crate::live::Subscriber;
use crate::sampler::Sampler;

/// How many clients can follow a sampler over HTTP at once.
pub const SUBSCRIBERS_MAX: usize = 100;

const CONTENT: HeaderValue = HeaderValue::from_static("application/octet-stream");
/// The `Cache-Control` value that forbids proxies to change the stream. A proxy that compresses
/// would hold frames back while it waits for more bytes.
const UNCHANGED: HeaderValue = HeaderValue::from_static("no-store, no-transform");
/// Tells nginx to forward each part immediately.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");

/// Creates a router with the live stream at `/metrics/live`; see [`follow`].
///
/// # Examples
/// ```
/// use std::sync::Arc;
/// use tripod_metrics::{MetricsCollector, http};
///
/// let collector = MetricsCollector::new();
/// let sampler = Arc::new(collector.sampler().start()?);
/// let router: axum::Router = http::router(collector).merge(http::live_router(sampler));
/// # drop(router);
/// # Ok::<(), std::io::Error>(())
/// ```
pub fn live_router(sampler: Arc<Sampler>) -> Router {
    Router::new().route("/metrics/live", get(serve)).with_state(sampler)
}

async fn serve(State(sampler): State<Arc<Sampler>>, method: Method) -> Response {
    match method {
        Method::HEAD => answer(Body::empty()),
        _ => follow(&sampler),
    }
}

/// Answers a request for the live stream. Each frame is preceded by its length, in 4 bytes,
/// little-endian.
///
/// The response ends when the sampler stops. If [`SUBSCRIBERS_MAX`] clients are subscribed already,
/// the status is 503. See [`stream`](crate::stream) for the frames.
#[must_use]
pub fn follow(sampler: &Sampler) -> Response {
    if sampler.subscriber_count() >= SUBSCRIBERS_MAX {
        let text = format!("{SUBSCRIBERS_MAX} clients follow the metrics already\n");
        let retry = [(RETRY_AFTER, HeaderValue::from_static("5"))];
        return (StatusCode::SERVICE_UNAVAILABLE, retry, text).into_response();
    }
    let subscriber = sampler.subscribe();
    let frames = stream::unfold(subscriber, async |subscriber: Subscriber| {
        let frame = subscriber.next().await?;
        Some((Ok::<_, std::convert::Infallible>(with_length(&frame)), subscriber))
    });
    answer(Body::from_stream(frames))
}

fn answer(body: Body) -> Response {
    let mut response = Response::new(body);
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, CONTENT);
    headers.insert(CACHE_CONTROL, UNCHANGED);
    headers.insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
    response
}

fn with_length(frame: &[u8]) -> Bytes {
    let length = u32::try_from(frame.len()).expect("a frame has at most some hundred megabytes");
    [&length.to_le_bytes(), frame].concat().into()
}
