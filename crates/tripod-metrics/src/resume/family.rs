//! The interface between a family, or a series with many blocks, and the persistent cells.
//!
//! A family is protected by the lock of its table, so its series cannot be created or removed
//! concurrently.

use super::layout;
use super::persistent::PersistentCells;
use crate::cells::Slot;
use crate::definition::SeriesType;
use crate::sync::{Arc, MutexGuard};

/// Records the series of a family, by their positions.
#[derive(Debug)]
pub(crate) struct KeptFamily {
    persistent: Arc<PersistentCells>,
    name: String,
    layout: Vec<u8>,
    ids: Vec<Option<u64>>,
}

/// Records blocks that a series allocates later.
#[derive(Debug)]
pub(crate) struct KeptSeries {
    persistent: Arc<PersistentCells>,
    id: u64,
}

impl KeptFamily {
    pub(crate) fn new(persistent: &Arc<PersistentCells>, name: &str, shape: &SeriesType) -> Self {
        let layout = layout::of(shape);
        Self { persistent: Arc::clone(persistent), name: name.to_owned(), layout, ids: Vec::new() }
    }

    /// The labels of the series that earlier processes have left.
    pub(crate) fn recovered(&self) -> Vec<String> {
        self.persistent.recovered(&self.name, &self.layout)
    }

    /// Records that the recovered series at `position` is unused, and returns since when.
    pub(crate) fn unused(&self, position: u32, now_ms: u64) -> u64 {
        self.id(position).map_or(now_ms, |id| self.persistent.unused(id, now_ms))
    }

    /// Records that the recovered series at `position` is in use again.
    pub(crate) fn used(&self, position: u32) {
        if let Some(id) = self.id(position) {
            self.persistent.used(id);
        }
    }

    /// Records a new series in the files, before other threads can use it. The callback `place`
    /// receives the values that the previous process left, if any. It stores them in the cells, and
    /// returns the positions of all blocks.
    ///
    /// Returns the time of creation of the series.
    pub(crate) fn enrol(
        &mut self,
        position: u32,
        text: &str,
        now_ms: u64,
        place: impl FnOnce(&[(u32, Vec<u64>)]) -> Vec<(u32, Slot)>,
    ) -> u64 {
        let taken = self.persistent.take(&self.name, &self.layout, text);
        let (created_ms, blocks) =
            taken.recovered.as_ref().map_or((now_ms, &[][..]), |own| (own.created_ms, &own.blocks));
        let places = place(blocks);
        let id = self.persistent.enrol(&taken, text, created_ms, places);
        let position = position as usize;
        if self.ids.len() <= position {
            self.ids.resize(position + 1, None);
        }
        self.ids[position] = Some(id);
        created_ms
    }

    /// Records that this family's name now belongs to series that are not resumed, such as gauges.
    /// Recovered values under that name are discarded.
    pub(crate) fn supersede(&self, text: &str) {
        drop(self.persistent.take(&self.name, &self.layout, text));
    }

    /// Records that a series was removed. Must be called before its cells are freed.
    pub(crate) fn gone(&mut self, position: u32) {
        if let Some(id) = self.ids.get_mut(position as usize).and_then(Option::take) {
            self.persistent.gone(id);
        }
    }

    /// Returns the handle through which the series at `position` records further blocks in the
    /// files; `None` if that series is not stored in them.
    pub(crate) fn series(&self, position: u32) -> Option<KeptSeries> {
        Some(KeptSeries { persistent: Arc::clone(&self.persistent), id: self.id(position)? })
    }

    fn id(&self, position: u32) -> Option<u64> {
        self.ids.get(position as usize).copied().flatten()
    }
}

impl KeptSeries {
    /// The lock to hold while a block is created.
    pub(crate) fn making(&self) -> MutexGuard<'_, ()> {
        self.persistent.making()
    }

    /// Records the position of another block, before anything is stored in it.
    pub(crate) fn add_block(&self, key: u32, slot: Slot) {
        self.persistent.add_block(self.id, key, slot);
    }
}
