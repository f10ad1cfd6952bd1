//! A sum of bytes that every poll of every task changes.
//!
//! A thread adds to a cache line that only it writes, and moves the result to the common total once
//! it reaches [`CARRY_BYTES`]. So the polls of small tasks write nothing that other threads share.
//!
//! The accesses to a sum are Relaxed: no other memory depends on them.

use std::fmt;
use std::sync::LazyLock;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicI64, AtomicU64};

use super::heap::STEP_BYTES;

const SHARDS: usize = u64::BITS as usize;
const CARRY_BYTES: i64 = 2 * STEP_BYTES as i64;

/// A bit for each shard that a thread owns, and for each that a thread has ever owned.
static OWNED: AtomicU64 = AtomicU64::new(0);
static USED: AtomicU64 = AtomicU64::new(0);

/// The number of the line that one thread writes in every sum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Shard(u8);

impl Shard {
    /// A thread without a shard adds to the total directly.
    pub(super) const NONE: Self = Self(SHARDS as u8);

    /// Takes the lowest shard that no thread owns.
    #[cold]
    pub(super) fn claim() -> Self {
        let with_next = |owned: u64| Some(owned | owned.checked_add(1)?);
        // Pairs with the `Release` of the last owner, whose values this thread goes on with.
        let Ok(owned) = OWNED.try_update(Acquire, Relaxed, with_next) else { return Self::NONE };
        USED.fetch_or(1 << owned.trailing_ones(), Relaxed);
        Self(owned.trailing_ones() as u8)
    }

    pub(super) fn release(self) {
        OWNED.fetch_and(!1_u64.checked_shl(self.0.into()).unwrap_or(0), Release);
    }
}

#[repr(align(64))]
pub(super) struct Line(AtomicI64);

/// The lines of a sum in a static.
pub(super) type AllLines = [Line; SHARDS];

pub(super) struct Sum<L = Box<[Line]>> {
    total: Line,
    pending: L,
}

impl Sum<AllLines> {
    pub(super) const fn new() -> Self {
        Self {
            total: Line(AtomicI64::new(0)),
            pending: [const { Line(AtomicI64::new(0)) }; SHARDS],
        }
    }
}

impl Default for Sum {
    /// A service has a sum for each route, so this has only as many lines as the processors are
    /// likely to need.
    fn default() -> Self {
        static LINES: LazyLock<usize> = LazyLock::new(|| {
            std::thread::available_parallelism()
                .map_or(SHARDS, |count| (2 * count.get()).clamp(16, SHARDS))
        });
        let line = || Line(AtomicI64::new(0));
        Self { total: line(), pending: std::iter::repeat_with(line).take(*LINES).collect() }
    }
}

impl<L: AsRef<[Line]>> Sum<L> {
    /// `shard` must belong to the calling thread, or changes get lost.
    #[inline]
    pub(super) fn add(&self, shard: Shard, bytes: i64) {
        let Some(Line(pending)) = self.pending.as_ref().get(usize::from(shard.0)) else {
            if bytes != 0 {
                self.total.0.fetch_add(bytes, Relaxed);
            }
            return;
        };
        let sum = pending.load(Relaxed) + bytes;
        if (-CARRY_BYTES..CARRY_BYTES).contains(&sum) {
            pending.store(sum, Relaxed);
        } else {
            self.total.0.fetch_add(sum, Relaxed);
            pending.store(0, Relaxed);
        }
    }

    /// The sum, which is exact while no thread changes it.
    pub(super) fn bytes(&self) -> u64 {
        let used =
            self.pending.as_ref().iter().take(SHARDS - USED.load(Relaxed).leading_zeros() as usize);
        let pending: i64 = used.map(|line| line.0.load(Relaxed)).sum();
        not_negative(self.rough_bytes() + pending)
    }

    /// The sum, give or take [`CARRY_BYTES`] for each thread. This reads one cache line, which
    /// rarely changes.
    #[inline]
    pub(super) fn rough_bytes(&self) -> i64 {
        self.total.0.load(Relaxed)
    }
}

impl fmt::Debug for Sum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.bytes().fmt(f)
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

    #[test]
    fn what_one_thread_adds_and_another_takes_leaves_the_exact_rest() {
        let sum = <Sum>::default();
        let change = |bytes| {
            let shard = Shard::claim();
            (0..100).for_each(|_| sum.add(shard, bytes));
            shard.release();
        };
        std::thread::scope(|scope| {
            scope.spawn(|| change(5_001));
            scope.spawn(|| change(-5_000));
            scope.spawn(|| change(CARRY_BYTES));
        });
        let expected = 100 + 100 * CARRY_BYTES;
        assert_eq!(sum.bytes(), expected.cast_unsigned());
        assert!((sum.rough_bytes() - expected).abs() < 3 * CARRY_BYTES);
    }
}
