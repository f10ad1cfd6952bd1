//! Cells that change together: the buckets and the sum of a histogram.
//!
//! A block consists of a sequence number, two sums, a next sum, and the counts. It has one writer,
//! which makes the sequence odd, updates a count and a sum, and makes the sequence even again. A
//! reader retries if the sequence was odd or has changed. (A sequence lock; the fences are those of
//! H.-J. Boehm, "Can seqlocks get along with programming language memory models?", MSPC 2012.)
//!
//! The writer never waits. A reader waits at most for one update, which takes a few instructions
//! unless the writing thread is preempted; so it yields after some attempts.
//!
//! With the block in a mapped file, a writer may be killed during an update. [`RecoveredBlock`]
//! repairs that: the sequence is twice the number of values, which tells whether the count was
//! raised, and the new sum was stored in the block beforehand. This relies only on the order of
//! stores within one thread, so compiler fences suffice.

use std::ops::Range;
use std::sync::atomic::compiler_fence;

use super::chunk::Chunk;
use crate::sync::{Ordering, fence};

/// The number of cells of a block before its counts.
pub(crate) const BLOCK_HEAD: usize = 4;

/// A block within a chunk.
pub(crate) struct Block<'a> {
    chunk: &'a Chunk,
    first: usize,
}

impl<'a> Block<'a> {
    #[inline]
    pub(super) fn at(chunk: &'a Chunk, first: usize) -> Self {
        Self { chunk, first }
    }

    /// The cells that hold sums. Updates alternate between them, because an addition must wait for
    /// the previous one to the same cell. That wait takes 3.3 ns on Zen 4, while the rest of an
    /// update takes 2 ns.
    pub(crate) const SUMS: Range<usize> = 1..3;
    /// The cell for the next value of a sum. Only valid while the sequence is odd.
    pub(crate) const NEXT_SUM: usize = 3;

    /// Counts `value` in `bucket`. Only the owner of the chunk may call it.
    #[inline(always)]
    pub(super) fn observe(&self, bucket: usize, value: f64) {
        // One bounds check for all cells.
        let cells = self.chunk.row(self.first, BLOCK_HEAD + bucket + 1);
        let sequence = &cells[0];
        let count = &cells[BLOCK_HEAD + bucket];
        let before = sequence.load(Ordering::Relaxed);
        let sum = &cells[Self::SUMS.start + (before / 2 % 2) as usize];
        let total = (f64::from_bits(sum.load(Ordering::Relaxed)) + value).to_bits();
        cells[Self::NEXT_SUM].store(total, Ordering::Relaxed);
        // The next sum is stored first. A process that recovers the file and finds an odd sequence
        // number therefore also finds the next sum.
        compiler_fence(Ordering::Release);
        sequence.store(before.wrapping_add(1), Ordering::Relaxed);
        // Pairs with the acquire fence of `try_read`: a reader that sees one of the stores below
        // also sees the odd number.
        fence(Ordering::Release);
        count.store(count.load(Ordering::Relaxed).wrapping_add(1), Ordering::Relaxed);
        // The count is stored before the sum. So if a killed writer had not raised the count, the
        // sum is unchanged too.
        compiler_fence(Ordering::Release);
        sum.store(total, Ordering::Relaxed);
        // Pairs with the first load of `try_read`.
        sequence.store(before.wrapping_add(2), Ordering::Release);
    }

    /// Adds the counts to `buckets` and returns the sums, as a consistent snapshot.
    ///
    /// `scratch` is as long as `buckets`; its contents are irrelevant.
    pub(super) fn read(&self, buckets: &mut [u64], scratch: &mut [u64]) -> [f64; 2] {
        for attempt in 0.. {
            if let Some(sums) = self.try_read(scratch) {
                for (bucket, count) in buckets.iter_mut().zip(scratch) {
                    *bucket = bucket.wrapping_add(*count);
                }
                return sums;
            }
            pause(attempt);
        }
        unreachable!("the attempts do not end");
    }

    fn try_read(&self, counts: &mut [u64]) -> Option<[f64; 2]> {
        let before = self.chunk.cell(self.first).load(Ordering::Acquire);
        if !before.is_multiple_of(2) {
            return None;
        }
        for (bucket, count) in counts.iter_mut().enumerate() {
            *count = self.chunk.get(self.first + BLOCK_HEAD + bucket);
        }
        let sums = [0, 1]
            .map(|place| f64::from_bits(self.chunk.get(self.first + Self::SUMS.start + place)));
        // Pairs with the release fence of `observe`.
        fence(Ordering::Acquire);
        (self.chunk.get(self.first) == before).then_some(sums)
    }
}

/// The cells of a block as its writer left them, possibly during an update.
#[derive(Debug, PartialEq)]
pub(crate) struct RecoveredBlock<'a> {
    pub(crate) sums: [f64; 2],
    pub(crate) counts: &'a [u64],
}

impl<'a> RecoveredBlock<'a> {
    /// Completes an interrupted update if its count was raised, and discards it otherwise. Returns
    /// `None` if the cells are inconsistent, which means that they are not a valid block.
    pub(crate) fn of(cells: &'a [u64]) -> Option<Self> {
        let (head, counts) = cells.split_at_checked(BLOCK_HEAD)?;
        let sequence = head[0];
        let counted = counts.iter().fold(0, |all: u64, own| all.wrapping_add(*own));
        let before = sequence >> 1;
        let is_odd = sequence & 1 == 1;
        let mut sums = [0, 1].map(|place| head[Block::SUMS.start + place]);
        if is_odd && counted == before.wrapping_add(1) {
            sums[(before % 2) as usize] = head[Block::NEXT_SUM];
        } else if counted != before {
            return None;
        }
        Some(Self { sums: sums.map(f64::from_bits), counts })
    }
}

/// Waits before the next attempt: by spinning first, then by yielding.
fn pause(attempt: u32) {
    const SPINS: u32 = 32;
    #[cfg(all(loom, test))]
    loom::thread::yield_now();
    #[cfg(not(all(loom, test)))]
    if attempt < SPINS {
        std::hint::spin_loop();
    } else {
        std::thread::yield_now();
    }
    #[cfg(all(loom, test))]
    let _ = (attempt, SPINS);
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use super::*;

    /// A block of two buckets.
    type Cells = [u64; BLOCK_HEAD + 2];

    /// The cells of a block after each store of an update, in the order of the stores.
    fn states(before: Cells, bucket: usize, value: f64) -> Vec<Cells> {
        let own = Block::SUMS.start + (before[0] / 2 % 2) as usize;
        let sum = (f64::from_bits(before[own]) + value).to_bits();
        let stores = [
            (Block::NEXT_SUM, sum),
            (0, before[0] + 1),
            (BLOCK_HEAD + bucket, before[BLOCK_HEAD + bucket] + 1),
            (own, sum),
            (0, before[0] + 2),
        ];
        let mut cells = before;
        let after = stores.map(|(cell, bits)| {
            cells[cell] = bits;
            cells
        });
        [before].into_iter().chain(after).collect()
    }

    #[test]
    fn an_update_that_was_cut_off_is_done_or_not_begun() {
        let chunk = Chunk::new();
        let block = Block::at(&chunk, 0);
        block.observe(0, 0.5);
        for last in [2.25, 4.0] {
            let cells = |chunk: &Chunk| -> Cells { std::array::from_fn(|cell| chunk.get(cell)) };
            let begun = cells(&chunk);
            let states = states(begun, 1, last);
            block.observe(1, last);
            assert_eq!(
                states.last(),
                Some(&cells(&chunk)),
                "the stores above are those of `observe`"
            );

            let seen: Vec<(f64, u64)> = states
                .iter()
                .map(|cells| RecoveredBlock::of(cells).expect("each state is recoverable"))
                .map(|remains| (remains.sums.iter().sum(), remains.counts.iter().sum()))
                .collect();
            let before = seen[0];
            let after = (before.0 + last, before.1 + 1);
            assert_eq!(seen, [before, before, before, after, after, after]);
        }
    }

    #[test]
    fn cells_that_contradict_each_other_are_no_block() {
        for [sequence, first, second] in [[2, 0, 0], [2, 1, 1], [3, 0, 0], [3, 2, 1]] {
            let cells = [sequence, 0, 0, 0, first, second];
            assert_eq!(RecoveredBlock::of(&cells), None, "{cells:?}");
        }
        assert_eq!(RecoveredBlock::of(&[0, 0, 0]), None);
    }
}
