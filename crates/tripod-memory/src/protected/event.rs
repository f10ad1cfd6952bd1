//! Reports of damage: events for a listener, statistics, and metrics.

use std::fmt;
use std::sync::{Arc, Weak};

use tripod_metrics::{Counter, MetricsCollector};

use super::pool::ProtectedPoolState;
use super::store::BlockPosition;
use crate::engine::meter::MeterError;

/// Identifies a block of a pool while the pool exists.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::ProtectedPool;
/// # let memory = MemoryManager::builder().build()?;
/// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
/// let first = pool.acquire()?;
/// let second = pool.acquire()?;
/// assert_ne!(first.id(), second.id());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BlockId {
    pool: Arc<str>,
    stripe: usize,
    member: usize,
}

impl BlockId {
    pub(super) fn new(pool: &Arc<str>, place: BlockPosition) -> Self {
        Self { pool: pool.clone(), stripe: place.stripe, member: place.lane }
    }
}

impl fmt::Display for BlockId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "block {} of stripe {} in pool `{}`", self.member, self.stripe, self.pool)
    }
}

/// Something that happened to a damaged block.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::{Event, ProtectedPool};
/// # let memory = MemoryManager::builder().build()?;
/// let pool = ProtectedPool::builder("index", memory.root())
///     .blocks(16)
///     .on_event(|event| match event {
///         Event::Uncorrectable { block } => eprintln!("{block} is lost"),
///         other => eprintln!("{other:?}"),
///     })
///     .build()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Event {
    /// Damaged bytes were repaired.
    Repaired {
        /// The repaired block.
        block: BlockId,
    },
    /// The bytes are damaged, and the pool cannot repair them.
    Uncorrectable {
        /// The damaged block.
        block: BlockId,
    },
    /// The block was moved to other memory, because its page was faulty.
    Retired {
        /// The moved block.
        block: BlockId,
    },
}

/// The statistics of a pool.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::ProtectedPool;
/// # let memory = MemoryManager::builder().build()?;
/// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
/// let stats = pool.stats();
/// assert_eq!((stats.detected, stats.uncorrectable), (0, 0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ProtectedStats {
    /// How often damage was detected. A block that stays damaged is counted again.
    pub detected: u64,
    /// How often damage was repaired. A block that is being read in place is repaired later, and
    /// its damage is then counted as detected again.
    pub repaired: u64,
    /// How often damage could not be repaired.
    pub uncorrectable: u64,
    /// How many faulty pages were replaced.
    pub retired_pages: u64,
    /// How many bytes the scrubber has checked.
    pub scrubbed_bytes: u64,
    /// The number of open [windows](super::WriteWindow), whose bytes are not protected yet.
    pub open_windows: usize,
}

/// The counters, which belong to the metrics collector.
#[derive(Debug)]
pub(super) struct RepairCounters {
    pub(super) detected: Counter,
    pub(super) repaired: Counter,
    pub(super) uncorrectable: Counter,
    pub(super) retired_pages: Counter,
    pub(super) scrubbed_bytes: Counter,
}

impl RepairCounters {
    pub(super) fn new(metrics: &MetricsCollector, pool: &str) -> Result<Self, MeterError> {
        let blocks = metrics
            .counter("tripod_memory_protected_blocks_total", "Damaged protected blocks, by result.")
            .labels(["pool", "result"])
            .register()?;
        let count = |name: &str, help: &str| -> Result<Counter, MeterError> {
            Ok(metrics.counter(name, help).labels(["pool"]).register()?.with(&[pool])?)
        };
        Ok(Self {
            detected: blocks.with(&[pool, "detected"])?,
            repaired: blocks.with(&[pool, "repaired"])?,
            uncorrectable: blocks.with(&[pool, "uncorrectable"])?,
            retired_pages: count(
                "tripod_memory_protected_retired_pages_total",
                "Faulty pages of protected pools that were replaced.",
            )?,
            scrubbed_bytes: count(
                "tripod_memory_protected_scrubbed_bytes_total",
                "Bytes of protected pools that the scrubber has checked.",
            )?,
        })
    }
}

/// Exports the number of open write windows as a gauge.
pub(super) fn watch(
    metrics: &MetricsCollector,
    pool: &Arc<ProtectedPoolState>,
) -> Result<(), MeterError> {
    let weak: Weak<ProtectedPoolState> = Arc::downgrade(pool);
    let windows = metrics
        .gauge("tripod_memory_protected_open_windows", "Open write windows of protected pools.")
        .labels(["pool"])
        .register()?;
    Ok(windows.set_observer(&[&pool.name], move || Some(weak.upgrade()?.open_windows() as f64))?)
}
