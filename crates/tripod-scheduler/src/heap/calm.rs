//! Whether memory is so plentiful that small tasks need not ask for it.
//!
//! The heap is *calm* while no task waits for room, and half of the budget, the container and the
//! machine are free. Finding that out takes locks and system calls. So a review turns the room that
//! is left into a mark for the [level](tripod_memory::heap::HeapLoad::rough_level_bytes) of the
//! heap, with which each poll can compare at no cost. Buffers, reservations and native memory count
//! from the next review on. Until then, only tasks start that would skip the line in any case.
//!
//! A task that needs less than a step takes nothing from those that wait. So a second, higher mark
//! serves for it: the budget itself, or three quarters of the container and the machine.
//!
//! The atomics here synchronise no other memory, so all accesses are Relaxed.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64};

use tripod_memory::heap::uncounted;

use super::forecast::HeapNeed;
use super::rule::Gate;
use super::{Attempt, Heap};

/// Reviews are at least this far apart.
pub(super) const REVIEW_NS: u64 = 1_000_000;
/// The mark while the heap is not calm.
pub(super) const NO_MARK: i64 = i64::MIN;

#[derive(Debug)]
#[repr(align(128))]
pub(super) struct Calm {
    /// The level at which the calm ends. It changes only under the lock of the gate.
    mark_bytes: AtomicI64,
    /// The level up to which tiny tasks need not ask.
    tiny_mark_bytes: AtomicI64,
    /// The limit of the budget for which the marks were set.
    limit_bytes: AtomicU64,
    due_ns: AtomicU64,
}

/// How full the budget and the container were at one level of the heap.
pub(super) struct Fill {
    pub(super) level_bytes: i64,
    pub(super) limit_bytes: u64,
    in_budget_bytes: u64,
    in_container_bytes: u64,
}

impl Fill {
    /// The level at which the budget or the container would hold that much.
    pub(super) fn mark_bytes(&self, of_budget: u64, of_container: u64) -> i64 {
        let in_container = of_container.checked_sub(self.in_container_bytes);
        let room_bytes = of_budget.checked_sub(self.in_budget_bytes).min(in_container);
        room_bytes.map_or(NO_MARK, |bytes| self.level_bytes.saturating_add_unsigned(bytes))
    }
}

impl Calm {
    pub(super) fn new() -> Self {
        let [limit_bytes, due_ns] = Default::default();
        let [mark_bytes, tiny_mark_bytes] = [NO_MARK; 2].map(AtomicI64::new);
        Self { mark_bytes, tiny_mark_bytes, limit_bytes, due_ns }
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
        self.is_below(&self.calm.mark_bytes)
    }

    /// Whether a tiny task may start without asking.
    #[inline]
    pub(super) fn has_room_for_tiny(&self) -> bool {
        self.is_below(&self.calm.tiny_mark_bytes)
    }

    /// Like [`has_room_for_tiny`](Self::has_room_for_tiny), but reviews a negative answer.
    #[inline]
    pub(crate) fn finds_room_for_tiny(&self, now_ns: u64) -> bool {
        self.has_room_for_tiny() || {
            uncounted(|| self.review_calm(now_ns));
            self.has_room_for_tiny()
        }
    }

    #[inline]
    fn is_below(&self, mark_bytes: &AtomicI64) -> bool {
        let Some((load, _)) = &self.budget else { return true };
        match load.limit_bytes() {
            u64::MAX => true,
            limit_bytes => {
                limit_bytes == self.calm.limit_bytes.load(Relaxed)
                    && load.rough_level_bytes() < mark_bytes.load(Relaxed)
            }
        }
    }

    /// Sets the marks anew, if that is due.
    pub(crate) fn review_calm(&self, now_ns: u64) {
        if !self.is_limited() || now_ns < self.calm.due_ns.load(Relaxed) {
            return;
        }
        self.calm.due_ns.store(now_ns + REVIEW_NS, Relaxed);
        self.with_fill(now_ns, |fill, gate| {
            let (limit_bytes, native_bytes) = (fill.limit_bytes, self.native_room_bytes());
            self.calm.limit_bytes.store(limit_bytes, Relaxed);
            let tiny_mark_bytes = fill.mark_bytes(limit_bytes, native_bytes / 4 * 3);
            self.calm.tiny_mark_bytes.store(tiny_mark_bytes, Relaxed);
            match gate.has_waiters() {
                true => self.calm.end(),
                false => self.calm.set_mark(fill.mark_bytes(limit_bytes / 2, native_bytes / 2)),
            }
        });
    }

    /// Measures the fill, and calls `then` under the lock of the gate; `None` without a budget.
    pub(super) fn with_fill<R>(
        &self,
        now_ns: u64,
        then: impl FnOnce(Fill, &Gate<Arc<Attempt>>) -> R,
    ) -> Option<R> {
        // The level is read first, so that memory which is taken meanwhile counts twice, and is not
        // missed.
        let level_bytes = self.budget.as_ref()?.0.rough_level_bytes();
        let resident_bytes = self.resident_bytes(now_ns);
        let gate = self.gate();
        let load = self.load(gate.held_bytes())?;
        let (outside_bytes, native_bytes) = gate.reserved_beside_tasks();
        let foreign_bytes = load.outside_bytes.saturating_sub(load.spare_bytes);
        let coming_bytes = self.total.unallocated_bytes() + outside_bytes + native_bytes;
        let fill = Fill {
            level_bytes,
            limit_bytes: load.limit_bytes,
            in_budget_bytes: load.used_bytes + foreign_bytes + outside_bytes,
            in_container_bytes: resident_bytes + coming_bytes,
        };
        Some(then(fill, &gate))
    }
}
