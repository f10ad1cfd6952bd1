//! How long tasks wait for a *consumer*: code that frees memory which it has not allocated, such as
//! the last stage of a pipeline.
//!
//! A slow consumer looks like code that collects all results. So the waiters have a limited
//! patience. When a wait was in vain, they exceed the budget without waiting until the consumer
//! frees something, and the next wait is [shorter](shortened). Waits that succeed earn patience
//! back. So vain waits cost 8 seconds once, and after that about as much as the successful waits
//! before them. Within the headroom, tasks wait only for a consumer that has shown itself.

use super::exemption::{SETTLE_NS, STALL_NS, START_DELAY_NS, shortened};
use super::{Candidate, Gate, GatedTask, HeapSituation};
use crate::heap::forecast::with_tolerance;

#[derive(Debug)]
pub(super) struct Consumer {
    patience_ns: u64,
    /// The longest successful wait since the last vain one. One slow moment does not cut the
    /// patience below this pace.
    pace_ns: u64,
    /// [`HeapSituation::consumed_bytes`] when the last wait ended in vain; `None` once the consumer
    /// has freed more.
    given_up_at_bytes: Option<u64>,
    /// The same figure when a task first took from the headroom without a wait; `None` while half
    /// of the budget is free.
    overdrawn_at_bytes: Option<u64>,
    /// The heap outside of tasks that nothing is expected to free.
    lasting_bytes: u64,
}

impl Default for Consumer {
    fn default() -> Self {
        Self {
            patience_ns: STALL_NS + SETTLE_NS,
            pace_ns: 0,
            given_up_at_bytes: None,
            overdrawn_at_bytes: None,
            lasting_bytes: 0,
        }
    }
}

impl Consumer {
    pub(super) fn lasting_bytes(&self) -> u64 {
        self.lasting_bytes
    }

    /// Looks for signs of the consumer. `foreign_bytes` is the heap outside of tasks that no
    /// forecast explains.
    pub(super) fn watch(&mut self, foreign_bytes: u64, at: &HeapSituation<'_>) {
        let fallen_bytes = self.lasting_bytes.saturating_sub(foreign_bytes);
        self.given_up_at_bytes
            .take_if(|bytes| at.consumed_bytes + fallen_bytes > *bytes + at.small_bytes());
        self.lasting_bytes = match self.given_up_at_bytes {
            Some(_) => self.lasting_bytes.max(foreign_bytes),
            None => at.initial_bytes,
        };
        if at.load.used_bytes <= at.load.limit_bytes / 2 {
            self.overdrawn_at_bytes = None;
        }
    }

    pub(super) fn note_overdraft(&mut self, at: &HeapSituation<'_>) {
        self.overdrawn_at_bytes.get_or_insert(at.consumed_bytes);
    }

    /// Notes that memory was freed after a wait of this length.
    pub(super) fn note_success(&mut self, waited_ns: u64) {
        self.patience_ns = (self.patience_ns + waited_ns / 8).min(START_DELAY_NS);
        self.pace_ns = self.pace_ns.max(waited_ns);
    }

    pub(super) fn give_up(&mut self, foreign_bytes: u64, at: &HeapSituation<'_>) {
        if self.given_up_at_bytes.is_none() {
            self.given_up_at_bytes = Some(at.consumed_bytes);
            let pace_ns = with_tolerance(std::mem::take(&mut self.pace_ns));
            self.patience_ns = pace_ns.clamp(shortened(self.patience_ns, 1), self.patience_ns);
        }
        self.lasting_bytes = foreign_bytes;
    }
}

impl<T: GatedTask> Gate<T> {
    /// The memory in the budget that no started task holds, such as results, rows in a channel, and
    /// buffers.
    pub(super) fn left_bytes(&self, at: &HeapSituation<'_>) -> u64 {
        at.load.used_bytes.saturating_sub(self.given_bytes + self.own_bytes)
    }

    /// Whether a consumer could make room for a waiter. A request does not wait for one, and
    /// neither does a consumer itself, or the first task of a class, which may be the consumer. Nor
    /// does a paused task that is not expected to grow, or only by the forecast of its place.
    pub(super) fn may_have_consumer(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let foreign_bytes = self.foreign_bytes.saturating_sub(at.initial_bytes);
        let has_producer =
            || self.paused.first().is_some_and(|key| self.waiters[key].task.claim().is_producer);
        let is_first = !it.claim.need.is_known
            && it.lacking_bytes + it.claim.class_bytes == 0
            && it.class.trials == 0;
        let expected_bytes = if it.claim.has_loose_forecast { 0 } else { it.lacking_bytes };
        let only_frees = self.paused.contains(&it.key) && expected_bytes + it.claim.step_bytes == 0;
        let is_exempt = it.claim.is_request || it.claim.is_consumer || is_first || only_frees;
        !is_exempt
            && (it.claim.is_producer
                || (!self.paused.contains(&it.key) && has_producer())
                || self.left_bytes(at) + foreign_bytes > at.little_bytes())
    }

    pub(super) fn waits_for_consumer(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let Consumer { patience_ns, given_up_at_bytes, .. } = self.consumer;
        let fallen_ns = self.lines[&self.waiters[&it.key].line].fallen_ns;
        given_up_at_bytes.is_none()
            && self.may_have_consumer(it, at)
            && at.now_ns < self.still_since_ns(it.key).max(fallen_ns) + patience_ns
    }

    /// Whether the program may simply collect its results, and needs only a little more than the
    /// budget for that.
    pub(super) fn may_be_collected(&self, it: &Candidate, at: &HeapSituation<'_>) -> bool {
        let has_freed = |before_bytes| at.consumed_bytes > before_bytes + at.small_bytes();
        !self.consumer.overdrawn_at_bytes.is_some_and(has_freed) && self.is_slight(it, at)
    }

    /// Counts the heap outside of tasks as lasting, if a task has waited in vain for a consumer to
    /// free it.
    pub(super) fn accept_lasting_heap(&mut self, heads: &[Candidate], at: &HeapSituation<'_>) {
        let has_waited = |it: &Candidate| !it.claim.is_request && !self.waits_for_consumer(it, at);
        if self.foreign_bytes > self.consumer.lasting_bytes.max(at.lasting_bytes_max())
            && heads.iter().any(has_waited)
        {
            self.consumer.give_up(self.foreign_bytes, at);
        }
    }
}
