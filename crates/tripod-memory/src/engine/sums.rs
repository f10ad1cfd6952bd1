//! Sums over the ledger, the arenas, the depots and the caches.
//!
//! Other threads continue while the sums are computed, so a buffer that moves from a cache to a
//! depot may be missed or counted twice. Without concurrent operations the sums are exact.

use super::{Engine, State};
use crate::accounting::ledger::{NodeId, ROOT};
use crate::cache::ClassCounters;

/// A snapshot of the engine's totals. `reserved`, `used`, `idle`, `peak` and `requested` are in
/// bytes.
#[derive(Clone, Debug)]
pub(crate) struct EngineTotals {
    pub(crate) reserved: u64,
    pub(crate) used: u64,
    pub(crate) idle: u64,
    pub(crate) peak: u64,
    pub(crate) waiting: usize,
    pub(crate) acquires: u64,
    pub(crate) misses: u64,
    pub(crate) requested: u64,
}

/// A snapshot of one size class.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClassSums {
    pub(crate) size: usize,
    pub(crate) used: u64,
    pub(crate) committed: u64,
    pub(crate) counts: ClassCounters,
    pub(crate) misses: u64,
    /// The capacity of all buffers handed out so far.
    pub(crate) handed_out: u64,
}

impl Engine {
    pub(crate) fn sums(&self) -> EngineTotals {
        let heap = self.housekeeping.heaps.bytes(ROOT);
        let state = self.lock();
        let classes = (0..self.layouts.len()).map(|class| self.class_sums_of(&state, class));
        let large = self.large_sums_of(&state);
        let mut sums = EngineTotals {
            reserved: state.reserved(),
            used: 0,
            idle: 0,
            peak: state.ledger.peak(),
            waiting: state.waiting.queue.len(),
            acquires: 0,
            misses: 0,
            requested: 0,
        };
        for class in classes.chain([large]) {
            sums.used += class.used;
            sums.acquires += class.counts.acquires;
            sums.misses += class.misses;
            sums.requested += class.counts.requested_bytes;
        }
        sums.idle = state.ledger.committed().saturating_sub(sums.used);
        sums.reserved = sums.reserved.saturating_add(heap);
        sums.peak = sums
            .peak
            .max(self.housekeeping.heaps.peak(ROOT, sums.reserved.saturating_add(sums.used)));
        sums
    }

    fn class_sums_of(&self, state: &State, class: usize) -> ClassSums {
        let arena = state.arenas[class].sums();
        let depot = self.depots[class].get().map_or(0, |depot| depot.held());
        let cached: usize = state.caches.iter().map(|known| known.cache.held(class)).sum();
        let out = arena.taken_slots.saturating_sub((depot + cached) as u64);
        let size = self.classes.size(class);
        ClassSums {
            size,
            used: out * size as u64,
            committed: arena.committed_bytes + arena.leaving_bytes,
            counts: state.counts(class),
            misses: state.misses[class],
            handed_out: state.counts(class).acquires * size as u64,
        }
    }

    fn large_sums_of(&self, state: &State) -> ClassSums {
        let last = self.layouts.len();
        ClassSums {
            size: 0,
            used: state.large.bytes,
            committed: state.large.bytes,
            counts: state.retired[last],
            misses: state.misses[last],
            handed_out: state.large.handed_out,
        }
    }

    /// The sums of one size class. A `class` equal to the number of classes means the buffers above
    /// the largest class.
    pub(crate) fn class_sums_at(&self, class: usize) -> ClassSums {
        let state = self.lock();
        if class < self.layouts.len() {
            self.class_sums_of(&state, class)
        } else {
            self.large_sums_of(&state)
        }
    }

    /// The bytes in use at `node` and below, with the counted heap, and the highest value so far.
    pub(crate) fn node_bytes(&self, node: NodeId) -> (u64, u64) {
        let ((charged, peak), heaps) = (self.charged_bytes(node), &self.housekeeping.heaps);
        let used = charged.saturating_add(heaps.bytes(node));
        (used, peak.max(heaps.peak(node, used)))
    }

    /// The bytes reserved and handed out through `node` and those below, and the highest value so
    /// far.
    pub(crate) fn charged_bytes(&self, node: NodeId) -> (u64, u64) {
        let state = self.lock();
        let peak = state.ledger.node_peak(node);
        if node != ROOT {
            return (state.charged(node), peak);
        }
        let is_used = |class: &usize| state.arenas[*class].sums().taken_slots > 0;
        let classes = (0..self.layouts.len()).filter(is_used);
        let pooled: u64 = classes.map(|class| self.class_sums_of(&state, class).used).sum();
        (state.reserved() + state.large.bytes + pooled, peak)
    }
}

impl State {
    /// The reserved bytes, without the credits: released bytes that threads keep charged for reuse.
    fn reserved(&self) -> u64 {
        let mut credit = 0;
        for known in &self.caches {
            known.cache.each_credit(|_, _, reserved| credit += reserved);
        }
        self.ledger.reserved(ROOT).saturating_sub(credit)
    }

    /// The bytes charged to `node`, without the credits there and below: released bytes that
    /// threads keep charged for reuse.
    fn charged(&self, node: NodeId) -> u64 {
        let mut credit = 0;
        for known in &self.caches {
            known.cache.each_credit(|other, used, reserved| {
                if self.is_within(other, node) {
                    credit += used + reserved;
                }
            });
        }
        self.ledger.charged(node).saturating_sub(credit)
    }

    fn is_within(&self, mut node: NodeId, above: NodeId) -> bool {
        while node != above {
            match self.records[node].parent {
                Some(parent) => node = parent,
                None => return false,
            }
        }
        true
    }
}
