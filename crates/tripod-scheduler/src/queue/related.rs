//! Tasks that depend on others, or are cancelled with others.
//!
//! A task can only name tasks that exist, so there are no cycles.

use std::collections::BTreeSet;

use super::cold_fields::{CancelScope, ColdFields};
use super::slots::TaskId;
use super::{Cause, Queue, SubmitRefusal, TaskEffect};
use crate::queue::lifecycle::{LifecycleEnd, LifecycleEvent, LifecycleState};

impl<P: Copy> Queue<P> {
    /// Refuses a task that depends on an unknown one.
    pub(super) fn check_known(&self, cold: &ColdFields) -> Result<(), SubmitRefusal> {
        let unknown = cold.after.iter().find(|id| self.slots.find(**id).is_none());
        unknown.map_or(Ok(()), |id| Err(SubmitRefusal::Unknown(*id)))
    }

    /// Links a new task to its key, its families and the tasks that it depends on, then queues or
    /// blocks it.
    pub(super) fn link_related(&mut self, now: u64, slot: u32, effects: &mut Vec<TaskEffect<P>>) {
        let id = self.slots.id(slot);
        let Some(mut cold) = self.slots[slot].cold.take() else { return };
        let key = cold.key.as_ref();
        let rate = cold.key_rate;
        cold.key_limiter = key.map(|(key, limit)| self.join_key(now, key, *limit, rate));
        for family in &cold.families {
            self.families.entry(*family).or_default().insert(id);
            self.note_member(*family, id);
        }
        cold.after.sort_unstable();
        cold.after.dedup();
        let mut failed = None;
        for earlier in &cold.after {
            let Some(other) = self.slots.find(*earlier) else { continue };
            match self.slots[other].state {
                LifecycleState::Ended(LifecycleEnd::Succeeded) => {}
                LifecycleState::Ended(_) if cold.runs_anyway => {}
                LifecycleState::Ended(_) => failed = Some(*earlier),
                _ => {
                    self.add_dependent(other, id);
                    cold.missing += 1;
                }
            }
        }
        let is_blocked = cold.missing > 0;
        self.slots[slot].cold = Some(cold);
        if is_blocked {
            self.slots[slot].state = LifecycleState::Blocked;
            self.set_timer(slot, self.waiting_ns(slot));
        } else {
            self.queue_or_postpone(now, slot);
        }
        // The new task may have raised the limit of its key, so waiting tasks may have room now.
        self.admit_waiters(now, self.slots[slot].limiter_ids());
        if let Some(cause) = failed {
            self.end_waiting(
                now,
                slot,
                LifecycleEvent::CancelRequested,
                Some(Cause::Dependency(cause)),
                effects,
            );
        }
    }

    /// Records that a task waits for another.
    fn add_dependent(&mut self, slot: u32, id: TaskId) {
        let mut dependents =
            std::mem::take(&mut self.slots[slot].cold.get_or_insert_default().dependents);
        if dependents.len() == dependents.capacity() {
            // Cancelled tasks are still in the list. Removing them only when it is full costs O(1)
            // on average.
            dependents.retain(|id| self.slots.find(*id).is_some_and(|slot| self.is_blocked(slot)));
            dependents.reserve(dependents.len().max(4));
        }
        dependents.push(id);
        self.slots[slot].cold.get_or_insert_default().dependents = dependents;
    }

    fn is_blocked(&self, slot: u32) -> bool {
        self.slots[slot].state == LifecycleState::Blocked
    }

    /// Queues a task without open dependencies, or postpones it until it may run.
    pub(super) fn queue_or_postpone(&mut self, now: u64, slot: u32) {
        let run_at = self.slots[slot].cold.as_deref().map_or(0, |cold| cold.run_at_ns);
        if run_at > now {
            self.step(now, slot, LifecycleEvent::Postponed);
        } else {
            self.enqueue(now, slot);
        }
        self.set_timer(slot, self.waiting_ns(slot));
    }

    /// Unlinks an ended task from its key and its families, and adds it to the history. Tasks that
    /// depend on it are unblocked, or cancelled if they needed it to succeed.
    pub(super) fn unlink_related(
        &mut self,
        now: u64,
        slot: u32,
        outcome: LifecycleEnd,
        effects: &mut Vec<TaskEffect<P>>,
    ) {
        let mut ended = vec![(slot, outcome)];
        while let Some((slot, outcome)) = ended.pop() {
            let id = self.slots.id(slot);
            for dependent in self.unlink(now, slot) {
                let Some(other) = self.slots.find(dependent) else { continue };
                if !self.is_blocked(other) {
                    continue;
                }
                let Some(cold) = self.slots[other].cold.as_deref_mut() else { continue };
                if outcome != LifecycleEnd::Succeeded && !cold.runs_anyway {
                    let event = LifecycleEvent::CancelRequested;
                    let cause = Some(Cause::Dependency(id));
                    let outcome = self.drop_withdrawn(now, other, event, cause, effects);
                    ended.push((other, outcome));
                    continue;
                }
                cold.missing -= 1;
                if cold.missing == 0 {
                    self.step(now, other, LifecycleEvent::Unblocked);
                    self.arrive(now, other);
                    self.queue_or_postpone(now, other);
                }
            }
            self.remember(now, slot);
        }
    }

    /// Removes the links of a task, and returns the tasks that wait for it.
    fn unlink(&mut self, now: u64, slot: u32) -> Vec<TaskId> {
        let id = self.slots.id(slot);
        let Some(mut cold) = self.slots[slot].cold.take() else { return Vec::new() };
        cold.kind = None;
        if let Some(limiter) = cold.key_limiter.take() {
            self.leave_key(now, limiter);
        }
        for family in cold.families.drain(..) {
            let members = self.families.entry(family).or_default();
            members.remove(&id);
            if members.is_empty() {
                self.families.remove(&family);
                self.has_group_ended |= matches!(family, CancelScope::Group(_));
            }
        }
        let dependents = std::mem::take(&mut cold.dependents);
        cold.after = Vec::new();
        // Keep the task's `ColdFields` only if they hold something that a search can show: an
        // error, a kind or labels.
        let is_remarkable =
            cold.error.is_some() || cold.kind_name.is_some() || !cold.labels.is_empty();
        self.slots[slot].cold = is_remarkable.then_some(cold);
        dependents
    }

    /// Whether a family has members that have not ended.
    pub(crate) fn has_members(&self, family: CancelScope) -> bool {
        self.families.contains_key(&family)
    }

    /// Whether a group has lost its last member since the last call.
    pub(crate) fn take_group_ended(&mut self) -> bool {
        std::mem::take(&mut self.has_group_ended)
    }

    /// Returns the members of a family, with all their descendants.
    pub(super) fn descendants(&self, family: CancelScope) -> BTreeSet<TaskId> {
        let mut all = BTreeSet::new();
        let mut families = vec![family];
        while let Some(family) = families.pop() {
            for member in self.families.get(&family).into_iter().flatten() {
                if all.insert(*member) {
                    families.push(CancelScope::Of(*member));
                }
            }
        }
        all
    }
}
