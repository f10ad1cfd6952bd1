//! The state of a block: whether it is being read in place or changed.
//!
//! # Access rules
//! | value | access |
//! |---|---|
//! | `n` readers | each of them may read |
//! | 0 | the holder of the stripe's lock may read |
//! | [`CHANGING`] | the holder of the stripe's lock that has set it may read and write |
//! | any | the exclusive owner of the block's [slot](super::store::Slot) may read and write with the stripe's lock |
//!
//! The last row of the table is the reason why a commit can always write.
//!
//! Readers take no lock. If a block is being changed, a reader waits for the stripe's lock, which
//! is held until the change is complete. A thread that wants to change a block does not wait for
//! readers, which may keep the block as long as they like. The repaired bytes are then only
//! returned to the caller, and are stored at the next opportunity.
//!
//! # Orderings
//! The `Release` of [`end_change`](BlockLock::end_change) pairs with the `Acquire` of
//! [`share`](BlockLock::share): a reader sees a whole change. The `Release` of
//! [`unshare`](BlockLock::unshare) pairs with the `Acquire` of
//! [`begin_change`](BlockLock::begin_change): a change comes after all earlier reads.

use crate::sync::{AtomicU32, Ordering};

/// The flag for a block that is being changed. The lower bits count readers.
const CHANGING: u32 = 1 << 31;

/// Only leaked readers can be this many. Twice as many would be taken for a change that never ends.
const READERS_MAX: u32 = 1 << 30;

#[derive(Debug)]
pub(super) struct BlockLock(AtomicU32);

impl BlockLock {
    pub(super) fn new() -> Self {
        Self(AtomicU32::new(0))
    }

    /// Adds a reader; false if the block is being changed.
    ///
    /// # Panics
    /// If the block has [`READERS_MAX`] readers.
    #[inline]
    pub(super) fn share(&self) -> bool {
        let before = self.0.fetch_add(1, Ordering::Acquire);
        let is_free = before < READERS_MAX;
        if !is_free {
            self.0.fetch_sub(1, Ordering::Relaxed);
            assert!(before & CHANGING != 0, "too many readers of one block were leaked");
        }
        is_free
    }

    /// Removes a reader.
    #[inline]
    pub(super) fn unshare(&self) {
        self.0.fetch_sub(1, Ordering::Release);
    }

    /// Resets the count of readers, because leaked readers would prevent repairs forever. No real
    /// reader may exist during the call.
    #[inline]
    pub(super) fn forget_readers(&self) {
        self.0.fetch_and(CHANGING, Ordering::Relaxed);
    }

    /// Excludes readers until [`end_change`](Self::end_change); false if the block has readers. The
    /// caller holds the stripe's lock.
    #[inline]
    pub(super) fn begin_change(&self) -> bool {
        self.0.compare_exchange(0, CHANGING, Ordering::Acquire, Ordering::Relaxed).is_ok()
    }

    #[inline]
    pub(super) fn end_change(&self) {
        // Subtract the flag instead of storing 0, because rejected readers may still be counted.
        self.0.fetch_sub(CHANGING, Ordering::Release);
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "too many readers")]
    fn leaked_readers_never_look_like_a_change() {
        let hold = BlockLock(AtomicU32::new(READERS_MAX - 1));
        assert!(hold.share());
        hold.share();
    }
}
