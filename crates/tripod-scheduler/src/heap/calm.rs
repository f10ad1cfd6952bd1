//! Whether memory is so plentiful that small tasks need not ask for it.
//!
//! The heap is *calm* while no task waits for room, and half of the budget, the container and the
//! machine are free. Finding that out takes locks and system calls. So a review turns the room that
//! is left into a mark for the [level](tripod_memory::heap::HeapLoad::rough_level_bytes) of the
//! heap, with which each poll can compare at no cost. Buffers, reservations and native memory count
//! from the next review on. Until then, only tasks start that would skip the line in any case.
//!
//! The atomics here synchronise no other memory, so all accesses are Relaxed.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use super::Heap;
use super::forecast::HeapNeed;

/// Reviews are at least this far apart.
const REVIEW_NS: u64 = 1_000_000;
/// The mark while the heap is not calm.
const NO_MARK: i64 = i64::MIN;

#[derive(Debug)]
#[repr(align(128))]
pub(super) struct Calm {
    /// The level at which the calm ends. It changes only under the lock of the gate.
    mark_bytes: AtomicI64,
    /// The limit of the budget for which the mark was set.
    limit_bytes: AtomicU64,
    due_ns: AtomicU64,
}

impl Calm {
    pub(super) fn new() -> Self {
        let [limit_bytes, due_ns] = Default::default();
        Self { mark_bytes: AtomicI64::new(NO_MARK), limit_bytes, due_ns }
    }

    /// Notes that a task waits for room.
    pub(super) fn end(&self) {
        self.set_mark(NO_MARK);
    }

    /// Notes that the gate has granted memory. The level shows only what is reserved for a task's
    /// own heap.
    pub(super) fn note_grant(&self, need: HeapNeed) {
        let bytes = need.outside_bytes.saturating_add(need.native_bytes);
        self.set_mark(self.mark_bytes.load(Relaxed).saturating_sub_unsigned(bytes));
    }

    fn set_mark(&self, bytes: i64) {
        if self.mark_bytes.load(Relaxed) != bytes {
            self.mark_bytes.store(bytes, Relaxed);
        }
    }
}

impl Heap {
    /// Whether the heap is calm. Without a limit, it always is.
    #[inline]
    pub(crate) fn is_calm(&self) -> bool {
        let Some((load, _)) = &self.budget else { return true };
        match load.limit_bytes() {
            u64::MAX => true,
            limit_bytes => {
                limit_bytes == self.calm.limit_bytes.load(Relaxed)
                    && load.rough_level_bytes() < self.calm.mark_bytes.load(Relaxed)
            }
        }
    }

    /// Sets the mark anew, if that is due.
    pub(crate) fn review_calm(&self, now_ns: u64) {
        let is_due = self.is_limited() && now_ns >= self.calm.due_ns.load(Relaxed);
        let Some((load, _)) = self.budget.as_ref().filter(|_| is_due) else { return };
        self.calm.due_ns.store(now_ns + REVIEW_NS, Relaxed);
        // The level is read first, so that memory which is taken during the review counts twice,
        // and is not missed.
        let level_bytes = load.rough_level_bytes();
        let resident_bytes = self.resident_bytes(now_ns);
        let gate = self.gate();
        let Some(load) = self.load(gate.held_bytes()) else { return };
        let (outside_bytes, native_bytes) = gate.reserved_beside_tasks();
        let used_bytes =
            load.used_bytes + load.outside_bytes.saturating_sub(load.spare_bytes) + outside_bytes;
        let coming_bytes = self.total.unallocated_bytes() + outside_bytes + native_bytes;
        let in_budget = (load.limit_bytes / 2).checked_sub(used_bytes);
        let in_container =
            (self.native_room_bytes() / 2).checked_sub(resident_bytes + coming_bytes);
        let room_bytes = in_budget.min(in_container).filter(|_| !gate.has_waiters());
        self.calm.limit_bytes.store(load.limit_bytes, Relaxed);
        self.calm.set_mark(
            room_bytes.map_or(NO_MARK, |bytes| level_bytes.saturating_add_unsigned(bytes)),
        );
    }
}
