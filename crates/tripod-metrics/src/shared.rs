//! What all families of one collector share.

use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::time::{SystemTime, UNIX_EPOCH};

use crate::cells::{Cells, Slot};
use crate::resume::{Flusher, PersistentCells};
use crate::sync::Arc;
use crate::ticker::Ticker;

/// A clock that the user has set.
pub(crate) type Clock = Box<dyn Fn() -> SystemTime + Send + Sync>;

/// The cells, the clock and the counters of the collector itself.
pub(crate) struct CollectorState {
    pub(crate) cells: Arc<Cells>,
    /// Counts NaN values that histograms and summaries dropped.
    pub(crate) dropped: Slot,
    /// How often idle series were looked for. It only indicates that time passes, so `Relaxed` is
    /// enough.
    pub(crate) maintenances: AtomicU64,
    /// Stores the cells for the next process, if the collector resumes.
    pub(crate) persistent: Option<Arc<PersistentCells>>,
    /// Writes the cells to a disk, if the collector is durable.
    pub(crate) flusher: OnceLock<Flusher>,
    /// Whether OpenMetrics pages contain creation times.
    pub(crate) shows_created: bool,
    pub(crate) ticker: Ticker,
    /// `None` for the system's clock.
    clock: Option<Clock>,
}

impl CollectorState {
    pub(crate) fn new(clock: Option<Clock>, persistent: Option<Arc<PersistentCells>>) -> Self {
        let cells = Arc::new(match persistent.as_ref().filter(|own| !own.is_flushed()) {
            Some(persistent) => Cells::backed_by(Arc::<PersistentCells>::clone(persistent)),
            None => Cells::default(),
        });
        let dropped = cells.allocate(1);
        Self {
            cells,
            dropped,
            maintenances: AtomicU64::new(0),
            persistent,
            flusher: OnceLock::new(),
            shows_created: false,
            ticker: Ticker::new(clock.is_none()),
            clock,
        }
    }

    pub(crate) fn now(&self) -> SystemTime {
        self.clock.as_ref().map_or_else(SystemTime::now, |clock| clock())
    }

    pub(crate) fn now_ms(&self) -> u64 {
        ms_since_1970(self.now())
    }

    #[cold]
    pub(crate) fn drop_nan(&self) {
        self.cells.add(self.dropped, 1);
    }
}

impl Drop for CollectorState {
    fn drop(&mut self) {
        // The last flush needs the lock of the directory.
        drop(self.flusher.take());
        if let Some(persistent) = &self.persistent {
            persistent.end();
        }
    }
}

impl std::fmt::Debug for CollectorState {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").finish_non_exhaustive()
    }
}

/// Milliseconds since 1970; 0 for earlier times.
pub(crate) fn ms_since_1970(time: SystemTime) -> u64 {
    let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}
