//! IDs that are reserved for future tasks, which are queued later.
//!
//! Each reserved ID counts as a waiting task, so the queue limit holds.

use std::collections::VecDeque;

use tripod_model::Priority;

use super::{Queue, TaskId};

impl<P: Copy> Queue<P> {
    /// Whether a new task would exceed the limit, or replace an older task.
    pub(crate) fn is_full(&self) -> bool {
        self.waiting() + self.reserved >= self.rules.waiting_max
    }

    /// Reserves IDs until there are `count`, or fewer if the queue limit does not allow more.
    pub(crate) fn reserve_ids(&mut self, ids: &mut VecDeque<TaskId>, count: usize) {
        // Reserve no IDs during a shutdown, or if new tasks may replace older tasks. Such tasks
        // must enter the queue at once.
        if self.drain.is_some() || self.rules.drops_oldest {
            return;
        }
        let room = self.rules.waiting_max.saturating_sub(self.waiting() + self.reserved);
        let count = count.saturating_sub(ids.len()).min(room);
        self.reserved += count;
        ids.extend((0..count).map(|_| {
            let slot = self.slots.take();
            self.slots.id(slot)
        }));
    }

    /// Takes back an unused ID.
    pub(crate) fn return_id(&mut self, id: TaskId) {
        self.claim(id);
        self.slots.give_back(id.slot());
    }

    /// Ends the reservation of an ID, or of the one that it has [followed](TaskId::next).
    #[inline]
    pub(super) fn claim(&mut self, id: TaskId) {
        self.reserved -= 1;
        self.slots.set_id(id);
    }

    /// Prefetches the entry of a task that will soon be [submitted](Self::submit_reserved).
    #[inline]
    pub(crate) fn prefetch(&self, id: TaskId) {
        self.slots.prefetch(id.slot());
    }

    /// Queues a task under an ID that was reserved earlier. The task has none of the rare options
    /// in `ColdFields`.
    #[inline]
    pub(crate) fn submit_reserved(&mut self, now: u64, priority: Priority, id: TaskId, payload: P) {
        self.reserved -= 1;
        self.enqueue_plain(now, id.slot(), priority, payload);
    }
}
