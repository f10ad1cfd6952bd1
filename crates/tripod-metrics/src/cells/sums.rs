//! Totals of many slots, read a group at a time.

use super::chunk::CHUNK_CELLS;
use super::{Cells, Slot};

/// Reads slots of one collector; fast if they are read in order.
///
/// Reading one slot reads its whole group. The values of a group are therefore from the same
/// moment, which may be some time ago.
pub(crate) struct SlotReader<'a> {
    cells: &'a Cells,
    group: Option<usize>,
    totals: Box<[u64; CHUNK_CELLS]>,
}

impl<'a> SlotReader<'a> {
    pub(crate) fn new(cells: &'a Cells) -> Self {
        Self { cells, group: None, totals: Box::new([0; CHUNK_CELLS]) }
    }

    /// Discards the values read so far. Call it whenever slots may have been reused: a value that
    /// was read earlier could belong to a removed series.
    pub(crate) fn forget(&mut self) {
        self.group = None;
    }

    /// The bits of the number at `slot`: a `u64`, or an `f64` if the slot is marked as float.
    #[inline]
    pub(crate) fn bits(&mut self, slot: Slot) -> u64 {
        if self.group != Some(slot.group()) {
            self.cells.group(slot).sums(&mut self.totals);
            self.group = Some(slot.group());
        }
        self.totals[slot.cell()]
    }
}
