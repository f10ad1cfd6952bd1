//! When a queue that stands still lets later requests pass.
//!
//! Nothing shows whether a waiting request holds the memory that the first one needs. So after [`PATIENCE_NS`] behind one
//! request, the queue opens and closes in turn. Each period is twice as long as the last, so that request is served in the
//! end however long memory is held, and the others run for at least a third of the time.

use std::collections::BTreeMap;

/// How long a request keeps its place in a queue that does not move.
pub const PATIENCE_NS: u64 = 10_000_000_000;

/// Since when queues have stood still, by their first request.
#[derive(Debug)]
pub struct Standstills<First>(BTreeMap<First, Standstill>);

#[derive(Clone, Copy, Debug)]
struct Standstill {
    since_ns: u64,
    /// What was used of the budget then.
    used_bytes: u64,
}

impl<First> Default for Standstills<First> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<First: Ord> Standstills<First> {
    /// Forgets the requests that wait no more.
    pub fn retain(&mut self, is_waiting: impl Fn(&First) -> bool) {
        self.0.retain(|first, _| is_waiting(first));
    }

    /// Notes that `first` waits, and returns whether others may pass it: from 10 to 20 seconds, from 40 to 80, and so on.
    pub fn is_open(&mut self, first: First, now_ns: u64, used_bytes: u64) -> bool {
        let new = Standstill { since_ns: now_ns, used_bytes };
        let known = self.0.entry(first).or_insert(new);
        let period = (now_ns.saturating_sub(known.since_ns) / PATIENCE_NS).checked_ilog2();
        // While memory is released, the queue is not at a standstill.
        if period.is_none() && used_bytes < known.used_bytes {
            *known = new;
        }
        period.is_some_and(|period| period % 2 == 0)
    }
}
