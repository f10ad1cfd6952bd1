//! The leases of a manager: a table of buffers, from which the collector removes expired ones.
//!
//! The methods in `api/lease.rs` read the clock and pass the time to the [`table`].

mod table;

use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::api::buffer::Buffer;
use crate::engine::collector;

pub(crate) use self::table::LeaseRefusal;
use self::table::LeaseTable;

/// An expired lease may be released up to this much later, so that the background collector handles
/// many leases in one run.
const DELAY_MAX: Duration = Duration::from_millis(20);

/// Identifies a leased buffer; comes from [`MemoryManager::lease`](crate::MemoryManager::lease) and
/// [`Budget::lease`](crate::Budget::lease).
///
/// An ID does not own the buffer: it can be copied and sent to others. Once the lease has ended,
/// the ID stays invalid, even if its entry is reused.
///
/// # Examples
/// ```
/// # use std::time::Duration;
/// # use tripod_memory::{LeaseId, MemoryManager};
/// let memory = MemoryManager::builder().build()?;
/// let id: LeaseId = memory.lease(1500, Duration::from_secs(60))?;
/// let copy = id;
/// memory.leased(copy, |bytes| bytes[0] = 7)?;
/// assert_eq!(memory.leased(id, |bytes| bytes[0])?, 7);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaseId {
    table: u32,
    place: u32,
    generation: u64,
}

/// The leases of a manager. Buffers are dropped without the lock, because that takes the engine's
/// lock and wakes tasks. The lock comes from the standard library even under loom: it only guards a
/// table.
#[derive(Debug)]
pub(crate) struct Leases {
    state: Mutex<LeaseState>,
    /// The number of buffers that were removed from the table but not yet released; `leaving_bytes`
    /// is their capacity. These are only statistics, so accesses are Relaxed.
    leaving: AtomicU64,
    leaving_bytes: AtomicU64,
}

#[derive(Debug)]
pub(crate) struct LeaseState {
    pub(crate) table: LeaseTable<Buffer>,
    /// When the background collector runs next, if it is used.
    comes_by: Option<Instant>,
    is_in_background: bool,
}

impl LeaseState {
    /// Wakes the background collector if a lease ends before its next run.
    pub(crate) fn wake_if_too_late(&mut self) {
        let Some(end) = self.table.next_end().filter(|_| self.is_in_background) else { return };
        if self.comes_by.is_none_or(|comes_by| end + DELAY_MAX < comes_by) {
            // Record the earlier run now, so that later leases do not wake the collector again.
            self.comes_by = Some(end);
            collector::wake();
        }
    }
}

impl Leases {
    pub(crate) fn new() -> Self {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let table = LeaseTable::new(NEXT.fetch_add(1, Ordering::Relaxed));
        Self {
            state: Mutex::new(LeaseState { table, comes_by: None, is_in_background: false }),
            leaving: AtomicU64::new(0),
            leaving_bytes: AtomicU64::new(0),
        }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, LeaseState> {
        // No user code runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ends expired leases until `is_over` returns true. Calls `end` for each lease before it
    /// disappears, and passes its buffer unless the buffer is in use. Returns how many leases were
    /// ended, and whether no expired lease is left.
    pub(crate) fn expire(
        &self,
        now: Instant,
        is_over: &impl Fn() -> bool,
        end: impl Fn(Option<&Buffer>),
    ) -> (u64, bool) {
        let mut ended = 0;
        loop {
            let mut state = self.lock();
            let Some(content) = state.table.expire(now) else { return (ended, true) };
            ended += 1;
            end(content.as_ref());
            if let Some(buffer) = content {
                let bytes = buffer.capacity() as u64;
                self.leaving.fetch_add(1, Ordering::Relaxed);
                self.leaving_bytes.fetch_add(bytes, Ordering::Relaxed);
                drop(state);
                drop(buffer);
                self.leaving.fetch_sub(1, Ordering::Relaxed);
                self.leaving_bytes.fetch_sub(bytes, Ordering::Relaxed);
            }
            if is_over() {
                return (ended, false);
            }
        }
    }

    /// Ends all leases, because their manager ends.
    pub(crate) fn clear(&self) {
        let buffers = self.lock().table.clear();
        drop(buffers);
    }

    /// Records when the background collector runs next: after `sleep`, or earlier for the first
    /// lease that ends. Returns the time until then.
    pub(crate) fn plan(&self, now: Instant, sleep: Option<Duration>) -> Option<Duration> {
        let mut state = self.lock();
        let next = state.table.next_end();
        let until = next.map(|end| end.saturating_duration_since(now).max(DELAY_MAX));
        let sleep = sleep.into_iter().chain(until).min();
        state.is_in_background = true;
        state.comes_by = sleep.and_then(|sleep| now.checked_add(sleep));
        sleep
    }

    /// The number of leases.
    pub(crate) fn count(&self) -> u64 {
        self.lock().table.count()
    }

    /// Buffers of ended leases that are still being released: their number and bytes.
    #[cfg(not(debug_assertions))]
    pub(crate) fn leaving(&self) -> (u64, u64) {
        (self.leaving.load(Ordering::Relaxed), self.leaving_bytes.load(Ordering::Relaxed))
    }
}
