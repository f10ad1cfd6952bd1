//! Tasks that have ended at a driver, but are not finalized: the queue has not yet recorded their
//! end or freed their permits.
//!
//! The driver writes the ring without a lock. Every thread may read it, under the lock of the
//! scheduler state.
#![allow(unsafe_code, reason = "ended tasks are in atomic pointers")]

#[cfg(all(test, loom))]
mod model;
#[cfg(all(test, not(loom)))]
mod tests;

use std::cell::Cell;
use std::ptr::null_mut;

use crate::engine::cell::{CellHeader, EndedTask};
use crate::engine::run_queue::BATCH_MAX;
use crate::sync::{AtomicPtr, AtomicU64, Ordering};

/// A ring of completed tasks, each with the time of its end.
#[derive(Debug)]
pub(crate) struct CompletionRing {
    slots: [(AtomicPtr<CellHeader>, AtomicU64); BATCH_MAX],
    /// How many tasks were ever put in. Written by the driver.
    put: AtomicU64,
    /// How many tasks were ever taken out. Written under the lock of the scheduler state.
    taken: AtomicU64,
}

impl Default for CompletionRing {
    fn default() -> Self {
        let slot = || (AtomicPtr::new(null_mut()), AtomicU64::new(0));
        Self {
            slots: std::array::from_fn(|_| slot()),
            put: AtomicU64::new(0),
            taken: AtomicU64::new(0),
        }
    }
}

impl CompletionRing {
    pub(crate) fn is_full(&self) -> bool {
        let put = self.put.load(Ordering::Relaxed);
        put - self.taken.load(Ordering::Acquire) >= BATCH_MAX as u64
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.put.load(Ordering::SeqCst) == self.taken.load(Ordering::Acquire)
    }

    /// Puts a task in. Only the driver may call this, and only while the ring [is not
    /// full](Self::is_full).
    ///
    /// A thread that waits for a task or a permit sets a flag first and then reads the rings. So
    /// the driver has to check for such flags after this call.
    pub(crate) fn put(&self, ended: EndedTask, now_ns: u64) {
        let put = self.put.load(Ordering::Relaxed);
        let (slot, time) = &self.slots[put as usize % BATCH_MAX];
        time.store(now_ns, Ordering::Relaxed);
        slot.store(ended.into_raw(), Ordering::Relaxed);
        self.put.store(put + 1, Ordering::SeqCst);
    }

    /// Takes out all tasks. The caller must hold the lock of the scheduler state.
    pub(crate) fn take_all(&self, mut each: impl FnMut(EndedTask, u64)) {
        let put = self.put.load(Ordering::SeqCst);
        let taken = Cell::new(self.taken.load(Ordering::Relaxed));
        while taken.get() < put {
            let (slot, time) = &self.slots[taken.get() as usize % BATCH_MAX];
            let header = slot.load(Ordering::Relaxed);
            let time = time.load(Ordering::Relaxed);
            taken.set(taken.get() + 1);
            // From here on the driver may reuse the slot.
            self.taken.store(taken.get(), Ordering::Release);
            // SAFETY: one `put` stored this pointer, and the lock lets only one thread take it.
            if let Some(ended) = unsafe { EndedTask::from_raw(header) } {
                each(ended, time);
            }
        }
    }
}
