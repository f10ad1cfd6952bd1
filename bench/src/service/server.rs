//! The web server, which is the same for both services.

use std::future::Future;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::Router;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::get;
use tokio::net::TcpListener;
use tokio::runtime::Builder;

use super::glued::Glued;
use super::tripod::Built;
use super::{By, Figures, client};
use crate::error::BenchError;
use crate::series::Series;

/// How long a request waits for something else while it has its buffer.
const ELSEWHERE: Duration = Duration::from_millis(5);
/// How long a request may take.
pub(super) const TIMEOUT: Duration = Duration::from_secs(30);

/// What answers requests.
pub(super) trait Service: Send + Sync + 'static {
    /// The sum of the bytes of a buffer of `bytes` bytes; `None` if the request is refused.
    fn answer(&self, bytes: usize) -> impl Future<Output = Option<u64>> + Send;

    /// The most memory that its buffers have taken.
    fn peak_bytes(&self) -> u64;
}

/// What each request does with its buffer.
pub(super) async fn work(buffer: &mut [u8]) -> u64 {
    buffer.fill(3);
    tokio::time::sleep(ELSEWHERE).await;
    buffer.iter().map(|byte| u64::from(*byte)).sum()
}

async fn answer<S: Service>(
    State(service): State<Arc<S>>,
    Path(bytes): Path<usize>,
) -> Result<String, StatusCode> {
    let sum = service.answer(bytes).await;
    sum.map(|sum| sum.to_string()).ok_or(StatusCode::SERVICE_UNAVAILABLE)
}

/// Serves `requests` requests, and measures them.
///
/// # Errors
/// If the service cannot be started, or a client gets no answer.
pub(super) fn run(by: By, requests: u64) -> Result<Figures, BenchError> {
    let runtime = Builder::new_multi_thread().enable_all().build();
    let runtime = runtime.map_err(BenchError::prepare("start a runtime"))?;
    runtime.block_on(async {
        match by {
            By::Tripod | By::Reserved | By::Paged => measure(Built::new(by)?, requests).await,
            By::Glued | By::Rounded => measure(Glued::new(by)?, requests).await,
        }
    })
}

async fn measure(service: impl Service, requests: u64) -> Result<Figures, BenchError> {
    let prepare = BenchError::prepare;
    let service = Arc::new(service);
    let listener = TcpListener::bind("127.0.0.1:0").await.map_err(prepare("listen"))?;
    let address = listener.local_addr().map_err(prepare("listen"))?;
    let router = Router::new().route("/{bytes}", get(answer)).with_state(Arc::clone(&service));
    let server = tokio::spawn(async move { axum::serve(listener, router).await });
    // The first requests find no buffers yet.
    client::send(address, requests / 10).await.map_err(prepare("ask the service"))?;
    let begin = Instant::now();
    let seen = client::send(address, requests).await.map_err(prepare("ask the service"))?;
    let took = begin.elapsed();
    server.abort();
    let times = Series::new(seen.times.iter().map(|time| time.as_secs_f64() * 1000.0));
    Ok(Figures {
        per_second: requests as f64 / took.as_secs_f64(),
        median_ms: times.median(),
        p99_ms: times.percentile(0.99),
        refused: seen.refused as f64,
        peak_bytes: service.peak_bytes() as f64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::BUDGET_BYTES;

    #[test]
    fn both_answer_all_requests_within_the_budget() {
        for by in [By::Tripod, By::Reserved, By::Glued, By::Rounded] {
            let figures = run(by, 1_000).expect("it serves");
            assert_eq!(figures.refused, 0.0, "{by:?}");
            let peak = figures.peak_bytes / BUDGET_BYTES as f64;
            assert!((0.5..=1.0).contains(&peak), "{by:?}: {figures:?}");
        }
    }
}
