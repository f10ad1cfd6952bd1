//! The heap outside of all accounts: the allocations of other threads and tokio tasks, of
//! connections, and of `main`.
//!
//! The sums synchronise no other memory, so all accesses are Relaxed.

use std::cell::Cell;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use super::heap::STEP_BYTES;
use super::sum::{AllLines, Sum, not_negative};

static BYTES: Sum<AllLines> = Sum::new();
static ALLOCATED_BYTES: AtomicU64 = AtomicU64::new(0);

thread_local! {
    /// How many bytes this thread's share of the heap is below its last high, and the largest such
    /// drop so far.
    static FALL: Cell<(u64, u64)> = const { Cell::new((0, 0)) };
    /// How many bytes this thread's share of the heap is above its lowest point.
    static RISE: Cell<u64> = const { Cell::new(0) };
}

pub(super) fn add(bytes: i64) {
    BYTES.add(super::thread::shard(), bytes);
    super::brake::note_change(bytes);
    if not_negative(bytes) >= STEP_BYTES {
        ALLOCATED_BYTES.fetch_add(not_negative(bytes), Relaxed);
    }
    RISE.set(RISE.get().saturating_add_signed(bytes));
    let (fall, deepest) = FALL.get();
    let fall = fall.saturating_add_signed(-bytes);
    FALL.set((fall, deepest.max(fall)));
}

/// The bytes that are allocated outside of all accounts, give or take [`STEP_BYTES`] for each
/// thread.
pub(super) fn bytes() -> u64 {
    BYTES.bytes()
}

#[inline]
pub(super) fn rough_bytes() -> i64 {
    BYTES.rough_bytes()
}

/// A wrapping sum of all growth of the heap outside of accounts. Changes below `STEP_BYTES` are
/// left out.
pub fn allocated_outside_bytes() -> u64 {
    ALLOCATED_BYTES.load(Relaxed)
}

/// What this thread has done to the heap outside of accounts since the last call: the largest drop
/// that it has caused, and the bytes that it has allocated and not freed.
pub fn take_outside_changes() -> (u64, u64) {
    (FALL.take().1, RISE.take())
}
