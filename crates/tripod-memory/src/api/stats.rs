//! Statistics of a manager.

use std::time::Duration;

/// A manager's counters since it was built, and its current bytes.
///
/// Other threads continue while the sums are computed, so a buffer that changes its place may be
/// missed or counted twice. Without concurrent operations they are exact.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
/// let reservation = memory.try_reserve(1000)?;
/// drop(memory.acquire(4096)?);
/// let stats = memory.stats();
/// assert_eq!((stats.reserved_bytes, stats.used_bytes, stats.idle_bytes), (1000, 0, 4096));
/// assert_eq!((stats.committed_bytes, stats.peak_bytes), (5096, 5096));
/// # drop(reservation);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct MemoryStats {
    /// Buffers that were served from pooled memory.
    pub hits: u64,
    /// Buffers that needed new memory from the system.
    pub misses: u64,
    /// Requests for buffers that failed.
    pub refused: u64,
    /// The requested bytes of all buffers handed out so far.
    pub requested_bytes: u64,
    /// Bytes of all reservations, including those that were granted but not yet taken, plus the
    /// heap that a scheduler counts.
    pub reserved_bytes: u64,
    /// The capacity of all buffers in use.
    pub used_bytes: u64,
    /// Committed bytes that are not in use: idle buffers in threads and pools, memory that is being
    /// returned to the system, and unused parts of pages.
    pub idle_bytes: u64,
    /// The sum of reserved, used and idle bytes; above `budget_bytes` only by an overdraft.
    pub committed_bytes: u64,
    /// The highest value of `committed_bytes` so far.
    pub peak_bytes: u64,
    /// The root's limit in bytes; `u64::MAX` means unlimited.
    pub budget_bytes: u64,
    /// Requests for reservations and buffers that had to wait.
    pub waits: u64,
    /// Requests for reservations and buffers that are waiting now.
    pub waiting: usize,
    /// The total time that granted requests have waited.
    pub waited: Duration,
    /// Bytes that spillers reported as freed.
    pub spilled_bytes: u64,
    /// How often user code has panicked: spillers and destructors of pooled objects during a
    /// collection, and the wakers of requests for memory and of pressure subscriptions. These
    /// panics are caught.
    pub panics: u64,
}
