//! The service as the guide of the library builds it.

use std::time::Instant;

use tripod::memory::Budget;
use tripod::metrics::{Counter, Family, Histogram};
use tripod::{MemoryManager, MetricsCollector, Task, Tripod};

use super::server::{Service, TIMEOUT, work};
use super::{BUDGET_BYTES, BYTES_MAX, By, CONNECTIONS};
use crate::error::BenchError;

/// The budget of the whole process, which also has the heap of the clients and their connections.
const PROCESS_BYTES: u64 = 1 << 30;

/// The service: a task for each request.
pub(super) struct Built {
    tripod: Tripod,
    /// The part of the budget for the buffers of requests, which is all that the rival's semaphore
    /// counts.
    buffers: Budget,
    /// Whether buffers come from its pools, and not from the allocator.
    is_pooled: bool,
    requests: Family<Counter>,
    seconds: Histogram,
}

impl Built {
    pub(super) fn new(by: By) -> Result<Self, BenchError> {
        let metrics = MetricsCollector::new();
        let mut memory = MemoryManager::builder().metrics(&metrics).budget_bytes(PROCESS_BYTES);
        if by == By::Paged {
            memory = memory.size_classes((4096..=BYTES_MAX as usize).step_by(4096));
        }
        let tripod = Tripod::builder()
            .metrics(metrics)
            .memory(memory.build().map_err(refused)?)
            .concurrency(CONNECTIONS);
        let tripod = tripod.build().map_err(refused)?;
        let buffers = tripod
            .memory()
            .budget("buffers")
            .limit_bytes(BUDGET_BYTES)
            .create()
            .map_err(refused)?;
        let metrics = tripod.metrics();
        let requests = metrics.counter("requests_total", "Requests.").labels(["status"]).register();
        let seconds = metrics.histogram("request_seconds", "Times.").register();
        let requests = requests.map_err(refused)?;
        let seconds = seconds.map_err(refused)?.plain();
        Ok(Self { tripod, buffers, is_pooled: by != By::Reserved, requests, seconds })
    }

    async fn sum(&self, bytes: usize) -> Option<u64> {
        let budget = self.buffers.clone();
        let is_pooled = self.is_pooled;
        let task = Task::new(async move {
            if !is_pooled {
                let _reservation = budget.reserve(bytes as u64).await.ok()?;
                return Some(work(&mut vec![0; bytes]).await);
            }
            let mut buffer = budget.acquire_when_free(bytes).await.ok()?;
            Some(work(&mut buffer).await)
        });
        self.tripod.submit(task.timeout(TIMEOUT)).ok()?.cancel_on_drop().await.ok()?
    }
}

fn refused(error: impl std::error::Error + Send + Sync + 'static) -> BenchError {
    BenchError::prepare("build the service")(std::io::Error::other(error))
}

impl Service for Built {
    async fn answer(&self, bytes: usize) -> Option<u64> {
        let begin = Instant::now();
        let sum = self.sum(bytes).await;
        let status = if sum.is_some() { "200" } else { "503" };
        // The family has one label, so this cannot fail.
        let _ = self.requests.inc(&[status]);
        self.seconds.observe(begin.elapsed().as_secs_f64());
        sum
    }

    fn peak_bytes(&self) -> u64 {
        self.buffers.peak_bytes()
    }
}
