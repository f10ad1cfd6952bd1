//! The metrics page over HTTP, as an axum router or as a response for any other server.
//!
//! The format follows the request's `Accept` header: Prometheus
//! text, OpenMetrics, or protobuf with native histograms, each with gzip if accepted. The page is
//! encoded on a blocking thread, since 100,000 series take milliseconds. It is complete before the
//! first byte is sent, so a slow client holds memory but neither a thread nor a lock.
//!
//! There is no authentication and no TLS. Bind it to an address that only scrapers can reach, or
//! add layers to the router.

mod live;
#[cfg(feature = "promql")]
mod query;

pub use live::{SUBSCRIBERS_MAX, follow, live_router};
#[cfg(feature = "promql")]
pub use query::{Limits, query_router, query_router_with};

use std::fmt;
use std::io::{self, Write};

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::header::{
    ACCEPT, ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_TYPE, HeaderName, HeaderValue, VARY,
};
use axum::http::{HeaderMap, Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::collector::MetricsCollector;
use crate::negotiate::{Format, accepts_gzip, negotiate};
use crate::protobuf;

/// Creates a router with the page at `/metrics`, for `GET` and `HEAD`.
///
/// # Examples
/// ```
/// use tripod_metrics::{MetricsCollector, http};
///
/// let collector = MetricsCollector::new();
/// let router: axum::Router = axum::Router::new().merge(http::router(collector));
/// // axum::serve(listener, router).await?;
/// # drop(router);
/// ```
pub fn router(collector: MetricsCollector) -> Router {
    Router::new().route("/metrics", get(serve)).with_state(collector)
}

async fn serve(
    State(collector): State<MetricsCollector>,
    method: Method,
    headers: HeaderMap,
) -> Response {
    // A `HEAD` response has no body, so no page is encoded.
    if method == Method::HEAD {
        Choice::of(&headers).head()
    } else {
        answer(&collector, &headers).await
    }
}

/// Answers a `GET` request for the page; `headers` are the request's headers.
///
/// The status is 200, 500 if an observer of the collector panics, or 503 if the runtime shuts down.
/// The response uses hyper's types, so any server based on hyper can send it. If the future is
/// dropped, the page is still encoded, then discarded.
///
/// # Panics
/// Outside of a tokio runtime.
///
/// # Examples
/// ```
/// use axum::http::{HeaderMap, header};
/// use tripod_metrics::{MetricsCollector, http};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let collector = MetricsCollector::new();
/// collector.counter("jobs_total", "Jobs taken.").register()?.plain().inc();
///
/// let mut headers = HeaderMap::new();
/// headers.insert(header::ACCEPT, "application/openmetrics-text;version=1.0.0".parse()?);
/// let response = http::answer(&collector, &headers).await;
/// assert_eq!(response.status(), 200);
/// let page = axum::body::to_bytes(response.into_body(), usize::MAX).await?;
/// assert!(page.ends_with(b"# EOF\n"));
/// # Ok(())
/// # }
/// ```
pub async fn answer(collector: &MetricsCollector, headers: &HeaderMap) -> Response {
    let choice = Choice::of(headers);
    let collector = collector.clone();
    let page = tokio::task::spawn_blocking(move || choice.page(&collector)).await;
    match page {
        Ok(Ok(page)) => {
            let mut response = choice.head();
            *response.body_mut() = Body::from(page);
            response
        }
        Err(error) if !error.is_panic() => {
            (StatusCode::SERVICE_UNAVAILABLE, "the runtime is shutting down\n").into_response()
        }
        Ok(Err(_)) | Err(_) => {
            let text = "the page could not be made: an observer panicked\n";
            (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
        }
    }
}

/// The format and compression that a request accepts.
#[derive(Debug, Clone, Copy)]
struct Choice {
    format: Format,
    is_gzip: bool,
}

impl Choice {
    fn of(headers: &HeaderMap) -> Self {
        let format = negotiate(joined(headers, &ACCEPT).as_deref());
        Self { format, is_gzip: accepts_gzip(joined(headers, &ACCEPT_ENCODING).as_deref()) }
    }

    /// The response headers.
    fn head(self) -> Response {
        let mut response = Response::new(Body::empty());
        let headers = response.headers_mut();
        let content_type = HeaderValue::from_static(self.format.content_type());
        headers.insert(CONTENT_TYPE, content_type);
        headers.insert(VARY, HeaderValue::from_static("Accept, Accept-Encoding"));
        if self.is_gzip {
            headers.insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
        }
        response
    }

    fn page(self, collector: &MetricsCollector) -> io::Result<Vec<u8>> {
        if !self.is_gzip {
            let mut page = Vec::new();
            write_page(self.format, collector, &mut page)?;
            return Ok(page);
        }
        // Use the fastest level. It compresses a page of 100,000 counters (5.3 MB) to 22 % in
        // 19 ms. Level 3 takes 32 ms for 14 %; higher levels take twice as long without shrinking
        // them further.
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        write_page(self.format, collector, &mut encoder)?;
        encoder.finish()
    }
}

fn write_page(
    format: Format,
    collector: &MetricsCollector,
    out: &mut impl Write,
) -> io::Result<()> {
    let written = match format {
        Format::Text => collector.write_text(&mut Utf8(out)),
        Format::OpenMetrics => collector.write_openmetrics(&mut Utf8(out)),
        Format::Protobuf => return out.write_all(&protobuf::encode(&collector.snapshot())),
    };
    written.map_err(io::Error::other)
}

/// Adapts a byte writer to text.
struct Utf8<'a, W>(&'a mut W);

impl<W: Write> fmt::Write for Utf8<'_, W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write_all(text.as_bytes()).map_err(|_| fmt::Error)
    }
}

/// Joins the values of all headers of this name with commas. Values that are not text are skipped.
fn joined(headers: &HeaderMap, name: &HeaderName) -> Option<String> {
    let values: Vec<&str> =
        headers.get_all(name).iter().filter_map(|value| value.to_str().ok()).collect();
    (!values.is_empty()).then(|| values.join(","))
}
