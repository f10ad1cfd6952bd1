//! The depot: threads exchange batches of buffers of one size class here. Magazines and depots are
//! described in Bonwick and Adams, "Magazines and Vmem" (USENIX 2001).
//!
//! A depot has a few cells, each for one batch. A thread with too many buffers puts a batch into an
//! empty cell, and one without buffers takes a batch from a full cell. Threads never wait and
//! nothing is allocated: a cell that another thread is filling or emptying is skipped.
//!
//! # Access rules
//! The `state` of a cell decides who may access it. *Empty* and *full* cells have no owner. A
//! thread that changes the state to *taken* owns the slots until it stores the next state. The
//! compare-and-swap that takes a cell acquires what the previous owner published with `Release`.
//!
//! A thread accesses a depot only while it is busy in the sense of [`guard`](crate::cache::guard).
//! Once a reclaimer has revoked the magazines of every thread and found none busy, no cell is
//! taken, and [`Depot::drain`] finds every buffer.

use std::ptr::NonNull;

use crate::sync::{AtomicPtr, AtomicU32, Ordering};

#[cfg(all(test, loom))]
mod model;

/// The most buffers in a batch. With this number, a cell fills whole cache lines.
#[cfg(not(loom))]
pub(crate) const BATCH_MAX: usize = 31;
#[cfg(loom)]
pub(crate) const BATCH_MAX: usize = 2;

/// The number of batches in a depot.
#[cfg(not(loom))]
const CELLS: usize = 8;
#[cfg(loom)]
const CELLS: usize = 2;

const EMPTY: u32 = 0;
const TAKEN: u32 = 1;
const FULL: u32 = 2;
/// The mask for the state within a cell's `state` word. The higher bits are the *round*, which
/// counts how often the cell was filled.
const STATE: u32 = 3;
const ROUND: u32 = 4;

/// The batches of one size class.
#[derive(Debug)]
pub(crate) struct Depot {
    cells: [Cell; CELLS],
}

/// Aligned so that threads at two cells do not share a cache line.
#[derive(Debug)]
#[repr(align(64))]
struct Cell {
    state: AtomicU32,
    /// How many slots are filled. Only the owner of the cell accesses this field and the slots.
    held: AtomicU32,
    slots: [AtomicPtr<u8>; BATCH_MAX],
}

/// Buffers that are being exchanged.
#[derive(Debug)]
pub(crate) struct Batch {
    slots: [*mut u8; BATCH_MAX],
    len: usize,
}

impl Batch {
    pub(crate) fn new() -> Self {
        Self { slots: [std::ptr::null_mut(); BATCH_MAX], len: 0 }
    }

    /// Adds a buffer. The batch must not be full.
    #[inline]
    pub(crate) fn push(&mut self, slot: NonNull<u8>) {
        self.slots[self.len] = slot.as_ptr();
        self.len += 1;
    }

    pub(crate) fn pop(&mut self) -> Option<NonNull<u8>> {
        self.len = self.len.checked_sub(1)?;
        NonNull::new(self.slots[self.len])
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = NonNull<u8>> + '_ {
        self.slots[..self.len].iter().filter_map(|&slot| NonNull::new(slot))
    }
}

impl Cell {
    fn new() -> Self {
        Self {
            state: AtomicU32::new(EMPTY),
            held: AtomicU32::new(0),
            slots: std::array::from_fn(|_| AtomicPtr::new(std::ptr::null_mut())),
        }
    }

    /// Takes the cell if its state is `wanted`; returns its round.
    #[inline]
    fn take(&self, wanted: u32) -> Option<u32> {
        let state = self.state.load(Ordering::Relaxed);
        if state & STATE != wanted {
            return None;
        }
        let round = state & !STATE;
        self.state
            .compare_exchange(state, round | TAKEN, Ordering::Acquire, Ordering::Relaxed)
            .ok()
            .map(|_| round)
    }

    fn fill(&self, round: u32, batch: &Batch) {
        for (slot, filled) in batch.iter().zip(&self.slots) {
            filled.store(slot.as_ptr(), Ordering::Relaxed);
        }
        self.held.store(batch.len() as u32, Ordering::Relaxed);
        self.state.store(round.wrapping_add(ROUND) | FULL, Ordering::Release);
    }

    fn empty(&self, round: u32) -> Batch {
        let mut batch = Batch::new();
        let held = self.held.load(Ordering::Relaxed) as usize;
        for filled in &self.slots[..held] {
            batch.slots[batch.len] = filled.load(Ordering::Relaxed);
            batch.len += 1;
        }
        self.state.store(round | EMPTY, Ordering::Release);
        batch
    }
}

impl Depot {
    pub(crate) fn new() -> Self {
        Self { cells: std::array::from_fn(|_| Cell::new()) }
    }

    /// Stores `batch` in one of the first `cells` cells; false if none of them is empty and
    /// untaken.
    #[inline]
    pub(crate) fn put(&self, batch: &Batch, cells: usize) -> bool {
        for cell in self.cells.iter().take(cells) {
            if let Some(round) = cell.take(EMPTY) {
                cell.fill(round, batch);
                return true;
            }
        }
        false
    }

    /// Takes a batch, if there is a full cell that no other thread has taken.
    #[inline]
    pub(crate) fn take(&self) -> Option<Batch> {
        self.cells.iter().find_map(|cell| cell.take(FULL).map(|round| cell.empty(round)))
    }

    /// Removes all batches.
    pub(crate) fn drain(&self, mut take: impl FnMut(Batch)) {
        while let Some(batch) = self.take() {
            take(batch);
        }
    }

    /// How many buffers the depot holds.
    pub(crate) fn held(&self) -> usize {
        let full = self.cells.iter().filter(|cell| {
            let state = cell.state.load(Ordering::Acquire);
            state & STATE == FULL
        });
        full.map(|cell| cell.held.load(Ordering::Relaxed) as usize).sum()
    }

    /// Removes the batches that have not moved since the last call, which stored `seen`.
    pub(crate) fn take_stale(&self, seen: &mut SampledStates, mut take: impl FnMut(Batch)) {
        for (cell, seen) in self.cells.iter().zip(&mut seen.0) {
            let state = cell.state.load(Ordering::Relaxed);
            if state & STATE == FULL
                && state == *seen
                && let Some(round) = cell.take(FULL)
            {
                take(cell.empty(round));
            }
            *seen = state;
        }
    }
}

/// The states of the cells at the last sample.
#[derive(Debug, Default)]
pub(crate) struct SampledStates([u32; CELLS]);
