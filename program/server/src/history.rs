//! Keeps the history of the server's metrics in its directory, so that it survives a restart.
//!
//! The history has one bound for memory and for disk. So when the tasks need the disk, all of it
//! can move to memory.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use tripod::MetricsCollector;
use tripod::metrics::Sampler;
use tripod::queue::DurableQueue;
use tripod_history::{OpenError, Store, StoreConfig};
use tripod_os::private;
use tripod_text::units::unix_ms;

use crate::directory::{HISTORY, LOCK_PAUSE, RELEASE_TIMEOUT};

pub(crate) mod kinds;

/// The maximum number of samples in a query, about 32 MB. A query that needs more fails.
pub(crate) const SAMPLES_MAX: usize = 2_000_000;

/// Beyond this size, the oldest points are dropped. A thousand series take some 10 MiB.
const BYTES_MAX: usize = 32 << 20;

/// A crash loses the points of at most this time.
const WRITE_EVERY: Duration = Duration::from_secs(10);

const LOOK_AT_DISK_EVERY: Duration = Duration::from_secs(1);
/// The room that the history frees may end the shortage, so it does not return at once.
const OFF_DISK_FOR: Duration = Duration::from_mins(10);

#[derive(Debug)]
pub(crate) struct History {
    pub(crate) store: Arc<Store>,
    /// Records the metrics every second, and streams them to dashboards, until the server stops.
    sampler: Mutex<Option<Arc<Sampler>>>,
}

impl History {
    /// Begins to record. A failure is only logged, since tasks need no history.
    pub(crate) fn start(directory: &Path, metrics: &MetricsCollector) -> Option<Self> {
        let mut config = StoreConfig::default();
        (config.memory_bytes_max, config.disk_bytes_max) = (BYTES_MAX, BYTES_MAX as u64);
        (config.flush_interval, config.select_points_max) = (WRITE_EVERY, SAMPLES_MAX);
        let store = open(&directory.join(HISTORY), &config).unwrap_or_else(|error| {
            tracing::warn!(%error, "the history of the metrics will end with this server");
            Store::in_memory(config).expect("the configuration is valid")
        });
        let store = Arc::new(store);
        let sampler = metrics.sampler().history(Arc::clone(&store)).start();
        let sampler = sampler.inspect_err(|error| tracing::warn!(%error, "cannot record metrics"));
        Some(Self { store, sampler: Mutex::new(Some(Arc::new(sampler.ok()?))) })
    }

    pub(crate) fn sampler(&self) -> Option<Arc<Sampler>> {
        self.sampler.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Takes a last sample, and writes all points that are not in a file yet.
    pub(crate) fn stop(&self) {
        self.sampler.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

fn open(folder: &Path, config: &StoreConfig) -> Result<Store, Box<dyn std::error::Error>> {
    private::create_folders(folder)?;
    let began = Instant::now();
    loop {
        match Store::open(folder, config.clone(), now_ms()) {
            // The last server has left the queue, and is about to exit.
            Err(OpenError::InUse { .. }) if began.elapsed() < RELEASE_TIMEOUT => {
                std::thread::sleep(LOCK_PAUSE);
            }
            opened => {
                let (store, findings) = opened?;
                findings.iter().for_each(|finding| tracing::warn!("{finding}"));
                return Ok(store);
            }
        }
    }
}

pub(crate) fn now_ms() -> i64 {
    unix_ms(SystemTime::now()).cast_signed()
}

/// Keeps the history off the disk while the tasks of `queue` may need its room. Never returns.
pub(crate) async fn yield_disk(store: Arc<Store>, queue: DurableQueue) {
    loop {
        let is_tight = queue.is_disk_tight();
        store.keep_off_disk(is_tight);
        tokio::time::sleep(if is_tight { OFF_DISK_FOR } else { LOOK_AT_DISK_EVERY }).await;
    }
}
