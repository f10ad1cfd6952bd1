//! Serves the waiters that the ledger lets pass, and opens queues that stand still.

use std::time::{Duration, Instant};

use super::{Engine, State, collector};
use crate::accounting::ledger::{ROOT, Ticket};
use crate::accounting::standstills::Standstills;

/// How often the collector looks at the queue.
const REVIEW_EVERY: Duration = Duration::from_secs(1);

/// What the collector knows of the queue.
#[derive(Debug, Default)]
pub(super) struct QueueWatch {
    standstills: Standstills<Ticket>,
    /// The first requests that others may pass.
    open: Vec<Ticket>,
    /// Whether a wait has begun since the collector last went to sleep.
    has_new: bool,
    /// Whether the collector comes back by itself.
    is_watched: bool,
}

impl QueueWatch {
    /// Notes that a request waits beside another one.
    pub(super) fn begin(&mut self) {
        self.has_new = true;
        if !std::mem::replace(&mut self.is_watched, true) {
            collector::wake();
        }
    }
}

impl Engine {
    pub(super) fn review_queue(&self, now: Instant) {
        let mut guard = self.lock();
        let (idle, state) = (guard.unused_bytes(), &mut *guard);
        let QueueWatch { standstills, open, .. } = &mut state.queue_watch;
        standstills.retain(|first| state.waiters.contains_key(first));
        open.clear();
        for (first, node) in state.ledger.firsts().filter(|_| state.ledger.waiting() > 1) {
            let used =
                state.ledger.charged(node).saturating_sub(if node == ROOT { idle } else { 0 });
            open.extend(standstills.is_open(first, self.ttl.age_ns(now), used).then_some(first));
        }
        if !open.is_empty() {
            self.finish(guard);
        }
    }
}

impl State {
    /// After how long the collector has to review the queue.
    pub(super) fn plan_queue_review(&mut self) -> Option<Duration> {
        let watch = &mut self.queue_watch;
        watch.is_watched = std::mem::take(&mut watch.has_new)
            || self.ledger.waiting() > 1
            || !watch.open.is_empty();
        watch.is_watched.then_some(REVIEW_EVERY)
    }

    /// Serves a waiter that may pass and returns 0, or returns how many idle bytes are in its way. `None` if there is none.
    pub(super) fn let_one_pass(&mut self) -> Option<u64> {
        if self.ledger.waiting() < 2 {
            return None;
        }
        let reclaimable = self.reclaimable_bytes();
        let passer = (self.ledger.passers(self.unused_bytes(), &self.queue_watch.open))
            .find(|passer| passer.deficit <= reclaimable || self.has_slot_for(passer.ticket))?;
        let is_served = self.grant_free_slot(passer.ticket)
            || self.ledger.overtake(passer.node, passer.ticket, ROOT, 0);
        if is_served { Some(0) } else { Some(passer.deficit).filter(|&bytes| bytes > 0) }
    }

    /// Whether a waiter may pass at its own budget but lacks room at the root, which no request has closed.
    pub(super) fn is_root_short_for_passer(&self) -> bool {
        self.ledger.waiting() > 1
            && self.ledger.passers(0, &self.queue_watch.open).any(|passer| passer.deficit > 0)
    }

    /// Committed bytes that hold no buffer.
    fn unused_bytes(&self) -> u64 {
        self.reclaimable_bytes() + self.leaving_bytes
    }
}
