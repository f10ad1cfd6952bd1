//! *Extra* requests, which start without a permit.
//!
//! The default of one task for each processor suits tasks that compute, and most requests only
//! wait. So while the user has set no concurrency, the caller may start further requests. The
//! limits of kinds and keys still apply.

use super::slots::{Executor, TaskId};
use super::{Queue, TaskEffect, TaskStart};
use crate::queue::lifecycle::LifecycleState;

impl<P: Copy> Queue<P> {
    /// Notes that a task has entered the ready queue.
    #[inline]
    pub(super) fn list_request(&mut self, slot: u32) {
        let entry = &self.slots[slot];
        if entry.cold.as_deref().is_some_and(|cold| cold.may_be_extra) {
            let level = entry.priority.index();
            self.first_request(level);
            self.requests[level].push_back(self.slots.id(slot));
        }
    }

    /// The slot of the oldest queued request of a priority. Requests that have left the ready queue
    /// are forgotten.
    fn first_request(&mut self, level: usize) -> Option<u32> {
        loop {
            let id: TaskId = *self.requests[level].front()?;
            let slot = self
                .slots
                .find(id)
                .filter(|slot| self.slots[*slot].state == LifecycleState::Queued);
            if slot.is_some() {
                return slot;
            }
            self.requests[level].pop_front();
        }
    }

    /// The slot of the most urgent request that waits only for the default concurrency.
    fn next_extra(&mut self) -> Option<u32> {
        if !self.has_default_concurrency() || self.executors[Executor::Driver as usize].has_permit()
        {
            return None;
        }
        (0..self.requests.len()).rev().find_map(|level| self.first_request(level))
    }

    /// Whether all permits of the default concurrency would be taken if each extra request had one.
    #[cfg(feature = "tower")]
    pub(crate) fn is_default_reached(&self) -> bool {
        let drivers = &self.executors[Executor::Driver as usize];
        let running = (drivers.running - drivers.urgent) as usize + self.extras.len();
        self.has_default_concurrency() && running >= drivers.permits as usize
    }

    /// The most urgent request that waits only for the default concurrency.
    pub(crate) fn first_extra(&mut self) -> Option<TaskId> {
        self.next_extra().map(|slot| self.slots.id(slot))
    }

    /// Starts that request.
    pub(crate) fn start_extra(
        &mut self,
        now: u64,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> Option<TaskStart<P>> {
        loop {
            let slot = self.next_extra()?;
            self.executors[Executor::Driver as usize].ready.take_out(&mut self.slots, slot);
            if self.may_start(now, slot, effects) {
                let start = self.start(now, slot, false);
                self.free_permit(start.id);
                self.extras.insert(start.id);
                return Some(start);
            }
        }
    }
}
