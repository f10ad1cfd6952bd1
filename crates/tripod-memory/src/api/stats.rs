//! Statistics of a manager and its budgets.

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
    /// The number of leases, including expired ones that have not been collected yet.
    pub leases: u64,
    /// Expired leases that a collection has ended.
    pub expired_leases: u64,
    /// Bytes that spillers reported as freed.
    pub spilled_bytes: u64,
    /// Bytes of followed accounts for which there was no room at the last collection.
    pub uncharged_bytes: u64,
    /// How often user code has panicked: spillers and destructors of pooled objects during a
    /// collection, and the wakers of requests for memory and of pressure subscriptions. These
    /// panics are caught.
    pub panics: u64,
}

/// A budget's current bytes, and its waits since it was created; comes from
/// [`Budget::stats`](crate::Budget::stats).
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
/// let reservation = memory.try_reserve(600)?;
/// let stats = memory.root().stats();
/// assert_eq!((stats.used_bytes, stats.peak_bytes, stats.limit_bytes), (600, 600, 1000));
/// # drop(reservation);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BudgetStats {
    /// Bytes reserved and handed out through this budget and those below, plus the heap that a
    /// scheduler counts there.
    pub used_bytes: u64,
    /// The highest value of `used_bytes` so far. The root's peak includes idle memory too.
    pub peak_bytes: u64,
    /// The limit in bytes; `u64::MAX` means unlimited.
    pub limit_bytes: u64,
    /// Requests to this budget that were granted after a wait, whichever budget lacked the room.
    pub waits: u64,
    /// The total time that the requests in `waits` have waited.
    pub waited: Duration,
}

impl MemoryStats {
    /// Returns the share of buffers that were served from pooled memory, 0.0 to 1.0; 0.0 if there
    /// were none. Failed requests and empty buffers do not count.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// (0..4).try_for_each(|_| memory.acquire(4096).map(drop))?;
    /// assert_eq!(memory.stats().hit_rate(), 0.75);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn hit_rate(&self) -> f64 {
        match self.hits + self.misses {
            0 => 0.0,
            handed_out => self.hits as f64 / handed_out as f64,
        }
    }

    /// Returns the number of committed bytes per byte in use: 1.0 if nothing is idle, infinite if
    /// there is idle memory but none in use. Reservations do not count.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let held = memory.acquire(4096)?;
    /// let returned = memory.acquire(4096)?;
    /// assert_eq!(memory.stats().fragmentation(), 1.0);
    /// drop(returned);
    /// assert_eq!(memory.stats().fragmentation(), 2.0);
    /// # drop(held);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn fragmentation(&self) -> f64 {
        match (self.used_bytes, self.idle_bytes) {
            (_, 0) => 1.0,
            (used, idle) => (used + idle) as f64 / used as f64,
        }
    }
}

/// The buffers of one size class: counters since the manager was built, and current bytes.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().build()?;
/// let buffer = memory.acquire(4000)?;
/// let classes = memory.class_stats();
/// let pages = classes.iter().find(|class| class.size_bytes == 4096).unwrap();
/// assert_eq!((pages.requested_bytes, pages.handed_out_bytes), (4000, 4096));
/// assert_eq!((pages.used_bytes, pages.committed_bytes), (4096, 4096));
/// # drop(buffer);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClassStats {
    /// The size of the class in bytes; 0 for buffers above the largest class.
    pub size_bytes: usize,
    /// Buffers that were served from pooled memory.
    pub hits: u64,
    /// Buffers that needed new memory from the system.
    pub misses: u64,
    /// The requested bytes of all buffers handed out so far.
    pub requested_bytes: u64,
    /// The capacity of all buffers handed out so far.
    pub handed_out_bytes: u64,
    /// The capacity of the buffers in use.
    pub used_bytes: u64,
    /// The bytes that this class has taken from the system, in use or idle.
    pub committed_bytes: u64,
}
