//! The service as people write it without Tripod.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use bytes::BytesMut;
use prometheus::{Histogram, HistogramOpts, IntCounterVec, Opts, Registry};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use super::server::{Service, TIMEOUT, work};
use super::{BUDGET_BYTES, By};
use crate::error::BenchError;

/// The service. Its semaphore has a permit for each KiB.
pub(super) struct Glued {
    memory: Semaphore,
    counts_size_classes: bool,
    requests: IntCounterVec,
    seconds: Histogram,
    used_bytes: AtomicU64,
    peak_bytes: AtomicU64,
}

impl Glued {
    pub(super) fn new(by: By) -> Result<Self, BenchError> {
        let registry = Registry::new();
        let requests = IntCounterVec::new(Opts::new("requests_total", "Requests."), &["status"]);
        let seconds = Histogram::with_opts(HistogramOpts::new("request_seconds", "Times."));
        let requests = requests.map_err(refused)?;
        let seconds = seconds.map_err(refused)?;
        registry.register(Box::new(requests.clone())).map_err(refused)?;
        registry.register(Box::new(seconds.clone())).map_err(refused)?;
        Ok(Self {
            memory: Semaphore::new((BUDGET_BYTES >> 10) as usize),
            counts_size_classes: by == By::Rounded,
            requests,
            seconds,
            used_bytes: AtomicU64::new(0),
            peak_bytes: AtomicU64::new(0),
        })
    }

    async fn sum(&self, bytes: usize) -> Option<u64> {
        let counted = if self.counts_size_classes { size_class(bytes) } else { bytes };
        let kib = u32::try_from(counted.div_ceil(1024)).ok()?;
        let _permits = self.memory.acquire_many(kib).await.ok()?;
        let counted = counted as u64;
        let used_bytes = self.used_bytes.fetch_add(counted, Ordering::Relaxed) + counted;
        self.peak_bytes.fetch_max(used_bytes, Ordering::Relaxed);
        let mut buffer = BytesMut::zeroed(bytes);
        let sum = work(&mut buffer).await;
        drop(buffer);
        self.used_bytes.fetch_sub(counted, Ordering::Relaxed);
        Some(sum)
    }
}

/// The size of the buffer for `bytes`, with four size classes from one power of two to the next.
fn size_class(bytes: usize) -> usize {
    bytes.next_multiple_of(bytes.next_power_of_two() / 8)
}

fn refused(error: prometheus::Error) -> BenchError {
    BenchError::prepare("register metrics")(std::io::Error::other(error))
}

impl Service for Glued {
    async fn answer(&self, bytes: usize) -> Option<u64> {
        let begin = Instant::now();
        let sum = timeout(TIMEOUT, self.sum(bytes)).await.ok().flatten();
        let status = if sum.is_some() { "200" } else { "503" };
        self.requests.with_label_values(&[status]).inc();
        self.seconds.observe(begin.elapsed().as_secs_f64());
        sum
    }

    fn peak_bytes(&self) -> u64 {
        self.peak_bytes.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::{BYTES_MAX, BYTES_MIN};

    #[test]
    fn size_classes_are_those_of_tripod() {
        let memory = tripod::MemoryManager::builder().build().unwrap();
        for bytes in (BYTES_MIN as usize..=BYTES_MAX as usize).step_by(512) {
            assert_eq!(size_class(bytes), memory.acquire(bytes).unwrap().capacity(), "{bytes}");
        }
    }
}
