//! Buffers above the largest size class: each has its own mapping, which is unmapped when the
//! buffer is dropped.

use std::ptr::NonNull;

use super::{Denied, Engine, FoundSlot, Shortage, State, mapping};
use crate::accounting::handle::LEN_MAX;
use crate::accounting::ledger::{Charge, NodeId, ROOT};
use crate::engine::header::RegionHeader;
use crate::engine::mapping::first_slot;
use crate::sys::page_bytes;

/// The sums of the buffers in use that have their own mapping: those above the largest size class.
/// Their bytes are counted in whole pages.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LargeSums {
    pub(super) bytes: u64,
    pub(super) count: u64,
    /// All bytes handed out so far.
    pub(super) handed_out: u64,
}

/// The bytes that a buffer of `len` bytes occupies; `None` if no mapping can be that long.
pub(crate) fn capacity(len: usize) -> Option<usize> {
    let capacity = len.checked_next_multiple_of(page_bytes())?;
    (len <= LEN_MAX).then_some(capacity)
}

impl Engine {
    /// Hands out a buffer with its own mapping.
    #[cold]
    pub(crate) fn acquire_large(
        &self,
        node: NodeId,
        capacity: usize,
        len: usize,
    ) -> Result<FoundSlot, Denied> {
        let bytes = capacity as u64;
        if node != ROOT {
            self.charge_buffer(node, bytes)?;
        }
        let made = self.commit_large(bytes).and_then(|()| {
            self.map_large(capacity, len).ok_or_else(|| {
                self.uncommit(bytes);
                Denied { shortage: Shortage::System, needed_bytes: bytes }
            })
        });
        made.inspect_err(|_| {
            if node != ROOT {
                self.discharge(Charge::Used, node, bytes);
            }
        })
    }

    /// Maps a buffer that is already charged; `None` if the system has no memory.
    pub(super) fn map_large(&self, capacity: usize, len: usize) -> Option<FoundSlot> {
        let base = self.map_or_trim(first_slot() + capacity)?;
        let slot = mapping::begin(base, RegionHeader::new(self, 0, capacity));
        let bytes = capacity as u64;
        let mut state = self.lock();
        state.large.bytes += bytes;
        state.large.count += 1;
        state.large.handed_out += bytes;
        state.count_large(len);
        drop(state);
        self.meter.watch_class(&self.own, self.layouts.len());
        Some(FoundSlot { slot, is_fresh: true })
    }

    fn commit_large(&self, bytes: u64) -> Result<(), Denied> {
        let commit = |state: &mut State| state.ledger.commit(bytes);
        let (state, outcome) = self.retry_after_reclaim(self.lock(), bytes, commit);
        self.finish(state);
        outcome.map_err(|refusal| Denied { shortage: refusal.into(), needed_bytes: bytes })
    }

    pub(super) fn uncommit(&self, bytes: u64) {
        let mut state = self.lock();
        state.ledger.uncommit(bytes);
        self.finish(state);
    }

    pub(super) fn release_large(&self, slot: NonNull<u8>, node: NodeId) {
        let capacity = mapping::header(slot).capacity;
        let bytes = capacity as u64;
        mapping::end(slot, first_slot() + capacity);
        let mut state = self.lock();
        state.large.bytes -= bytes;
        state.large.count -= 1;
        state.ledger.uncommit(bytes);
        state.release_buffer(node, bytes);
        self.finish(state);
    }
}

impl State {
    fn count_large(&mut self, len: usize) {
        let last = self.misses.len() - 1;
        self.misses[last] += 1;
        let counts = &mut self.retired[last];
        counts.acquires += 1;
        counts.requested_bytes += len as u64;
    }
}
