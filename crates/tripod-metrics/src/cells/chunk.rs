//! A row of cells that one thread writes.

use crate::sync::{AtomicU64, Ordering};

/// The number of cells in a chunk. Small under loom, which tracks each, and under Miri, which is
/// slow.
pub(crate) const CHUNK_CELLS: usize = if cfg!(all(loom, test)) {
    8
} else if cfg!(miri) {
    64
} else {
    512
};

/// The cells of one thread in one group.
///
/// All accesses are `Relaxed`, because each number is independent. The group's lock orders
/// successive owners, and the sequence of a [`Block`](super::Block) makes several cells consistent.
#[derive(Debug)]
// Aligned to two cache lines, since processors fetch them in pairs. `repr(C)`, since a chunk in a
// mapped file consists of its cells only.
#[repr(C, align(128))]
pub(crate) struct Chunk {
    cells: [AtomicU64; CHUNK_CELLS],
}

impl Chunk {
    pub(crate) fn new() -> Self {
        Self { cells: std::array::from_fn(|_| AtomicU64::new(0)) }
    }

    /// `count` cells from `first` on.
    #[inline(always)]
    pub(super) fn row(&self, first: usize, count: usize) -> &[AtomicU64] {
        &self.cells[first..first + count]
    }

    #[inline]
    pub(super) fn cell(&self, cell: usize) -> &AtomicU64 {
        &self.cells[cell]
    }

    #[inline]
    pub(super) fn get(&self, cell: usize) -> u64 {
        self.cell(cell).load(Ordering::Relaxed)
    }

    /// Stores `value` in a cell. Only the owner of the chunk may call this. If the chunk has no
    /// owner, the caller must hold the group's lock.
    #[inline]
    pub(super) fn set(&self, cell: usize, value: u64) {
        self.cell(cell).store(value, Ordering::Relaxed);
    }

    /// Adds to the integer in a cell. The rule for callers is the same as for [`set`](Self::set).
    #[inline]
    pub(super) fn add(&self, cell: usize, amount: u64) {
        self.set(cell, self.get(cell).wrapping_add(amount));
    }

    /// Adds to the `f64` in a cell. The rule for callers is the same as for [`set`](Self::set).
    #[inline]
    pub(super) fn add_float(&self, cell: usize, amount: f64) {
        self.set(cell, (f64::from_bits(self.get(cell)) + amount).to_bits());
    }
}
