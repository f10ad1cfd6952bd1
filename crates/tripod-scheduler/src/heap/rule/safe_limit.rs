//! The *safe limit*, at which exemptions wait: what the container and the machine can hold, or in
//! strict mode the budget.
//!
//! Forecasts and margins are estimates, so they only delay a task. When the wait was in vain, the
//! task gets a *last try*. It fails only if the memory is really full.

use tripod_memory::heap::Margin;

use super::exemption::{Awaits, LONGEST_NS, Obstacle, STALL_NS};
use super::{Candidate, Gate, GatedTask, HeapSituation};

impl<T: GatedTask> Gate<T> {
    pub(super) fn may_try(&self, it: &Candidate, awaits: &Awaits, at: &HeapSituation<'_>) -> bool {
        let is_next = self.paused.is_empty() || self.paused.contains(&it.key);
        let is_past = self.class_past_safe_limit == Some(self.waiters[&it.key].line.0);
        is_next
            && !it.claim.may_refuse
            && (is_past || self.has_wait_expired(it, awaits, at))
            && (at.fits_group)(self.likely_bytes(it, at).min(at.small_bytes()), Margin::Least)
    }

    /// Whether a wait at the safe limit is over. It is long if tasks are at work, or if the waiter
    /// would add to a backlog of its own class.
    fn has_wait_expired(&self, it: &Candidate, awaits: &Awaits, at: &HeapSituation<'_>) -> bool {
        let working_bytes = self.working_bytes(it, awaits);
        let left_bytes = it.claim.class_bytes.saturating_sub(it.class.held_bytes);
        let has_backlog = it.claim.is_producer
            || it.claim.need.outside_bytes > 0
            || left_bytes > at.little_bytes();
        let may_get_room =
            working_bytes > at.little_bytes() || (has_backlog && self.may_have_consumer(it, at));
        let wait_ns = if may_get_room { LONGEST_NS } else { STALL_NS };
        !at.is_strict && at.now_ns >= self.still_since_ns(it.key) + wait_ns
    }

    /// Notes whether a grant is a last try, so that the next steps of the class need not wait
    /// again.
    pub(super) fn note_safe_limit(
        &mut self,
        it: &Candidate,
        is_exempt: bool,
        at: &HeapSituation<'_>,
    ) {
        let class = self.waiters[&it.key].line.0;
        if is_exempt && !self.fits_safe_limit(it, at) {
            self.class_past_safe_limit = Some(class);
        } else if it.lacking_bytes + it.claim.step_bytes > 0 {
            self.class_past_safe_limit.take_if(|past| *past == class);
        }
    }

    pub(super) fn fits_safe_limit(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        if self.exceeds_native_safe_limit(it, at) {
            return false;
        }
        let bytes = it.usual_bytes().max(it.claim.step_bytes);
        if it.claim.may_refuse {
            let fits_if_unknown = || (at.fits_group)(bytes, Margin::Usual);
            return (self.is_usually_small_request(it, at) || self.could_run_alone(it, at))
                && (it.claim.need.is_known || fits_if_unknown())
                && at.fits_safe_limit(bytes);
        }
        // A paused task that is not expected to grow can free its memory only by continuing.
        let only_frees = bytes == 0 && self.paused.contains(&it.key);
        // With an empty heap, no wait can help, and only a try can show whether the forecast is
        // right.
        let lasting_bytes = if at.is_strict { 0 } else { at.initial_bytes };
        let is_empty = at.allocated_bytes().saturating_sub(lasting_bytes) <= at.little_bytes();
        only_frees
            || (is_empty && self.exempt_task.is_none())
            || at.fits_safe_limit(self.likely_bytes(it, at))
    }

    /// How much a waiter would add. That a task repeats its last step is only a guess, which may
    /// delay the task but must not fail it. So a large step counts only where waiting is
    /// known or chosen to be the remedy.
    fn likely_bytes(&self, it: &Candidate, at: &HeapSituation<'_>) -> u64 {
        let counts_step = at.is_strict || it.claim.is_producer;
        let step_bytes_max = if counts_step { u64::MAX } else { at.small_bytes() };
        it.usual_bytes().max(it.claim.step_bytes.min(step_bytes_max))
    }

    /// The first waiter that cannot be refused, if its line is at a standstill that only the safe
    /// limit keeps from ending.
    fn first_at_safe_limit(&self, awaits: &Awaits, at: &HeapSituation<'_>) -> Option<Candidate> {
        let mut all = self.eligible_paused(at).chain(self.heads(at));
        all.find(|it| !it.claim.may_refuse)
            .filter(|it| at.now_ns >= self.still_since_ns(it.key) + STALL_NS)
            .filter(|it| self.obstacle(it, awaits, at) == Some(Obstacle::SafeLimit))
    }

    pub(crate) fn is_at_safe_limit(&self, awaits: &Awaits, at: &HeapSituation<'_>) -> bool {
        self.first_at_safe_limit(awaits, at).is_some()
    }

    /// Chooses the task that has to fail, so that a wait at the safe limit ends.
    /// Returns the task, and the bytes that it needs.
    pub(crate) fn take_task_to_fail(
        &mut self,
        awaits: &Awaits,
        at: &HeapSituation<'_>,
    ) -> Option<(T, u64)> {
        self.first_at_safe_limit(awaits, at).filter(|it| self.has_wait_expired(it, awaits, at))?;
        // Failing a task that has not started would free nothing for a paused one, and one that has
        // barely begun not enough.
        let holds_much = |key: &&_| {
            self.holders.get(key).is_some_and(|holder| holder.hold.bytes() > at.little_bytes())
        };
        let unstarted = self.waiters.keys().rev().filter(|_| self.paused.is_empty());
        let paused = self.paused.iter().rev();
        let youngest_first = paused.clone().filter(holds_much).chain(paused).chain(unstarted);
        let it =
            youngest_first.map(|key| self.candidate(*key, at)).find(|it| !it.claim.is_request)?;
        let held_bytes = self.holders.get(&it.key).map_or(0, |holder| holder.hold.bytes());
        if held_bytes > 0 {
            self.note_move(0, at.now_ns);
        }
        let needed_bytes = held_bytes + it.lacking_bytes.max(it.claim.step_bytes);
        Some((self.waiters[&it.key].task.clone(), needed_bytes))
    }
}
