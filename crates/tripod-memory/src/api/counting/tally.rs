//! Sums of bytes that many threads update.
//!
//! A thread adds to one of [`SHARDS`] cache lines, and moves the result to the common total once it
//! reaches [`CARRY_BYTES`]. Larger allocations go to the total directly. So the sum of the total
//! and the shards is exact when no operation is in progress, and the total alone is always close.
//! The peak is updated only when bytes are moved, so small allocations write no shared memory.
//!
//! All accesses are Relaxed: no other memory depends on the counters. Each addition is an atomic
//! read-modify-write, because several threads may share a shard.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use tripod_os::own_threads;

/// How many threads can count on separate cache lines.
const SHARDS: usize = 16;

/// A shard is a partial sum that one or a few threads update. Once it has changed by about this
/// many bytes, they are added to the shared total.
const CARRY_BYTES: i64 = 4096;

/// The number of allocated bytes and of allocations.
pub(super) struct Tally {
    /// The allocated bytes, except the small changes that are still pending in the shards.
    total: AtomicI64,
    /// The highest value of `total` so far. It is updated only when `total` changes, and not for
    /// each small allocation.
    peak: AtomicI64,
    shards: [Shard; SHARDS],
}

/// A partial sum: the changes that one or a few threads have made, and that are not in the shared
/// total yet.
#[repr(align(128))]
struct Shard {
    /// Negative if more was freed than allocated.
    pending: AtomicI64,
    /// The highest value of `pending` since `pending` was last added to the total.
    high: AtomicI64,
    allocations: AtomicU64,
}

impl Tally {
    pub(super) const fn new() -> Self {
        let shards = [const {
            Shard {
                pending: AtomicI64::new(0),
                high: AtomicI64::new(0),
                allocations: AtomicU64::new(0),
            }
        }; SHARDS];
        Self { total: AtomicI64::new(0), peak: AtomicI64::new(0), shards }
    }

    /// Counts a new allocation of `size` bytes.
    #[inline]
    pub(super) fn count(&self, size: usize) {
        let shard = self.shard();
        shard.allocations.fetch_add(1, Relaxed);
        self.add(shard, size as i64);
    }

    /// Counts a freed allocation of `size` bytes.
    #[inline]
    pub(super) fn uncount(&self, size: usize) {
        self.add(self.shard(), -(size as i64));
    }

    /// Counts a resized allocation.
    #[inline]
    pub(super) fn recount(&self, old_size: usize, new_size: usize) {
        self.add(self.shard(), new_size as i64 - old_size as i64);
    }

    pub(super) fn bytes(&self) -> u64 {
        let pending: i64 = self.shards.iter().map(|shard| shard.pending.load(Relaxed)).sum();
        not_negative(self.total.load(Relaxed) + pending)
    }

    pub(super) fn peak_bytes(&self) -> u64 {
        let high: i64 = self.shards.iter().map(|shard| shard.high.load(Relaxed)).sum();
        not_negative(self.peak.load(Relaxed).max(self.total.load(Relaxed) + high))
    }

    pub(super) fn allocations(&self) -> u64 {
        self.shards.iter().map(|shard| shard.allocations.load(Relaxed)).sum()
    }

    /// Adds `bytes`, which may be negative. Sizes are at most `isize::MAX`, so the callers'
    /// conversions to `i64` are exact.
    #[inline]
    fn add(&self, shard: &Shard, bytes: i64) {
        if bytes.abs() >= CARRY_BYTES {
            return self.add_to_total(shard, bytes);
        }
        let pending = shard.pending.fetch_add(bytes, Relaxed) + bytes;
        if pending > shard.high.load(Relaxed) {
            shard.high.fetch_max(pending, Relaxed);
        }
        if pending.abs() >= CARRY_BYTES {
            self.carry(shard);
        }
    }

    /// Adds the pending bytes of a shard to the shared total, and resets them to 0.
    #[cold]
    fn carry(&self, shard: &Shard) {
        // Use a swap, so that the bytes are moved only once if two threads share the shard.
        let pending = shard.pending.swap(0, Relaxed);
        let before = self.total.fetch_add(pending, Relaxed);
        self.peak.fetch_max(before + shard.high.swap(0, Relaxed), Relaxed);
    }

    /// Adds a large change in one step, so that a reader never misses it.
    fn add_to_total(&self, shard: &Shard, bytes: i64) {
        let pending = shard.pending.load(Relaxed);
        let before = self.total.fetch_add(bytes, Relaxed);
        // Reset the shard's high mark: it was reached before this change, so it must not be added
        // to the new total later.
        let high = shard.high.swap(pending, Relaxed);
        self.peak.fetch_max(before + high.max(pending + bytes), Relaxed);
    }

    #[inline]
    fn shard(&self) -> &Shard {
        &self.shards[own_threads::number() % SHARDS]
    }
}

/// Converts a sum to bytes, and treats a negative sum as 0. A sum is negative while a release has
/// been counted but its allocation has not.
pub(super) fn not_negative(bytes: i64) -> u64 {
    u64::try_from(bytes).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Applies each change both to a tally and to two plain numbers, and compares them.
    struct Model {
        tally: Tally,
        bytes: u64,
        peak: u64,
    }

    impl Model {
        fn new() -> Self {
            Self { tally: Tally::new(), bytes: 0, peak: 0 }
        }

        #[track_caller]
        fn change(&mut self, old: usize, new: usize) {
            match (old, new) {
                (0, _) => self.tally.count(new),
                (_, 0) => self.tally.uncount(old),
                _ => self.tally.recount(old, new),
            }
            self.bytes = self.bytes + new as u64 - old as u64;
            self.peak = self.peak.max(self.bytes);
            assert_eq!((self.tally.bytes(), self.tally.peak_bytes()), (self.bytes, self.peak));
        }
    }

    #[test]
    fn the_peak_of_one_thread_is_exact_around_the_point_of_carrying() {
        let mut model = Model::new();
        for size in [1, 4095, 1, 4096, 4097, 100_000, 4095] {
            model.change(0, size);
            model.change(size, size + 1);
            model.change(size + 1, 1);
        }
        for _ in 0..7 {
            model.change(1, 0);
        }
        assert_eq!(model.tally.allocations(), 7);
    }

    #[test]
    fn threads_that_free_what_others_allocated_leave_nothing_behind() {
        const STEPS: usize = if cfg!(miri) { 20 } else { 10_000 };
        let tally = Tally::new();
        // More threads than shards; half of them allocate, half of them free.
        std::thread::scope(|scope| {
            for thread in 0..SHARDS + 4 {
                let tally = &tally;
                scope.spawn(move || {
                    for step in 0..STEPS {
                        let size = [24, 700, 5000][step % 3];
                        if thread % 2 == 0 { tally.count(size) } else { tally.uncount(size) }
                    }
                });
            }
        });
        assert_eq!(tally.bytes(), 0);
        assert_eq!(tally.allocations(), (SHARDS as u64 + 4) / 2 * STEPS as u64);
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig {
            cases: if cfg!(miri) { 4 } else { 256 },
            failure_persistence: None,
            ..Default::default()
        })]

        #[test]
        fn bytes_and_peak_of_one_thread_are_exact(
            steps in proptest::collection::vec((0_usize..8, 0_usize..10_000), 1..300),
        ) {
            let mut model = Model::new();
            let mut sizes = [0; 8];
            for (place, size) in steps {
                if sizes[place] != size {
                    model.change(sizes[place], size);
                    sizes[place] = size;
                }
            }
        }
    }
}
