//! Changing limits, and overdrafts. The ledger's limits are copied to atomics, which can be read
//! without the lock.

use std::sync::Arc;

use super::{Engine, State};
use crate::accounting::ledger::{NodeId, ROOT};
use crate::sync::{AtomicU64, Ordering};

/// The limit and the overdraft of a budget. They are written under the engine's lock, and Relaxed
/// because nothing else is published through them.
#[derive(Debug)]
pub(crate) struct LimitStatus {
    limit_bytes: AtomicU64,
    /// By how much this budget itself exceeds its limit, without idle memory.
    excess_bytes: AtomicU64,
}

impl LimitStatus {
    pub(super) fn new(limit_bytes: u64) -> Arc<Self> {
        let limit_bytes = AtomicU64::new(limit_bytes);
        let excess_bytes = AtomicU64::new(0);
        Arc::new(Self { limit_bytes, excess_bytes })
    }

    /// The lowest limit on the budget's path.
    pub(crate) fn limit_bytes(&self) -> u64 {
        self.limit_bytes.load(Ordering::Relaxed)
    }
}

impl Engine {
    /// Changes the limit of `node`, and fails the waiting requests that are larger than the new
    /// limit.
    pub(crate) fn set_limit(&self, node: NodeId, bytes: u64) {
        // Reclaim the threads' credits first: their size depends on the old limit, and they would
        // count as used bytes.
        let mut state = self.hold_caches(self.lock());
        state.ledger.set_limit(node, bytes);
        for record in &state.records {
            record
                .limit_status
                .limit_bytes
                .store(state.ledger.limit(record.node), Ordering::Relaxed);
        }
        state.caches.iter().for_each(|registered| registered.cache.close_credits());
        for (ticket, request) in Vec::from_iter(state.waiting.queue.requests()) {
            if let Err(failure) = state.check_size(request) {
                state.fail(ticket, failure);
            }
        }
        state.holds -= 1;
        self.finish(state);
        self.report_shortage();
    }

    /// Marks the sampled memory pressure as outdated, and wakes the collector if a subscriber or a
    /// spiller has to react. Called when a limit changes, an overdraft begins, or a task begins to
    /// wait for room for its heap.
    pub(super) fn report_shortage(&self) {
        self.housekeeping.pressure.outdate();
        self.wake_for_waiters();
    }

    /// The highest overdraft of any budget.
    pub(super) fn overdraft_bytes(&self) -> u64 {
        let state = self.lock();
        state.ledger.overdrawn().map(|node| state.excess_in_use(node)).max().unwrap_or(0)
    }
}

impl State {
    /// Updates the published overdraft of all budgets that are or were overdrawn; returns whether
    /// an overdraft has begun.
    pub(super) fn publish_overdrafts(&mut self) -> bool {
        if self.overdrawn.is_empty() && self.ledger.overdrawn().next().is_none() {
            return false;
        }
        let before = std::mem::take(&mut self.overdrawn);
        self.overdrawn.extend(self.ledger.overdrawn());
        let mut has_begun = false;
        for &node in before.iter().chain(&self.overdrawn) {
            // The record is the root's if the budget was removed.
            let record = &self.records[node];
            let bytes = self.excess_in_use(record.node);
            let earlier = record.limit_status.excess_bytes.swap(bytes, Ordering::Relaxed);
            has_begun |= earlier == 0 && bytes > 0;
        }
        has_begun
    }

    /// By how many bytes `node` exceeds its limit, not counting idle memory. Only the arenas are
    /// searched for idle memory, because threads cache none while the root is overdrawn.
    fn excess_in_use(&self, node: NodeId) -> u64 {
        let arenas = if node == ROOT { &self.arenas[..] } else { &[] };
        let idle = arenas.iter().map(|arena| {
            let sums = arena.sums();
            let used = sums.taken_slots * arena.layout().size_bytes as u64;
            sums.committed_bytes + sums.leaving_bytes - used
        });
        self.ledger.excess(node).saturating_sub(idle.sum())
    }
}
