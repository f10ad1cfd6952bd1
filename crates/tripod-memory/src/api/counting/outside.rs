//! The heap outside of all accounts: that of other threads and tokio tasks, of connections, and of `main`.
//!
//! The sums order no other memory, so they are Relaxed.

use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use super::heap::STEP_BYTES;
use super::tally::not_negative;

static BYTES: AtomicI64 = AtomicI64::new(0);
static ALLOCATED_BYTES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// How far this thread's share is below its last high, and the most that it was.
    static FALL: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
}

pub(super) fn add(bytes: i64) {
    BYTES.fetch_add(bytes, Relaxed);
    super::brake::note_change(bytes);
    if not_negative(bytes) >= STEP_BYTES {
        ALLOCATED_BYTES.fetch_add(not_negative(bytes), Relaxed);
    }
    let (fall, deepest) = FALL.get();
    let fall = fall.saturating_add_signed(-bytes);
    FALL.set((fall, deepest.max(fall)));
}

/// What is allocated outside of all accounts, give or take [`STEP_BYTES`] for each thread.
pub(super) fn bytes() -> u64 {
    not_negative(BYTES.load(Relaxed))
}

/// A wrapping sum of all notable growth of that heap.
pub fn allocated_outside_bytes() -> u64 {
    ALLOCATED_BYTES.load(Relaxed)
}

/// The most that this thread has lowered that heap in one stretch, since the last call.
pub fn take_freed_outside_bytes() -> u64 {
    FALL.take().1
}
