//! When a queue that stands still lets later requests pass.
//!
//! Nothing shows whether a waiting request holds the memory that the first one needs. So after some *patience* behind one
//! request, the queue opens and closes in turn. Each period is twice as long as the last, so that request is served in the
//! end however long memory is held, and the others run for at least a third of the time.

use std::collections::BTreeMap;

/// A queue moves while this part of the used memory is released within the patience.
const PARTS: u64 = 32;

/// Since when queues have stood still, by their first request.
#[derive(Debug)]
pub struct Standstills<First> {
    known: BTreeMap<First, Standstill>,
    /// Since when the requests had waited that have just given up. A request that is repeated after a timeout counts
    /// from then, or the queue would never open.
    abandoned_since_ns: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Standstill {
    since_ns: u64,
    patience_ns: u64,
    /// What was used of the budget then.
    used_bytes: u64,
}

impl<First> Default for Standstills<First> {
    fn default() -> Self {
        Self { known: BTreeMap::new(), abandoned_since_ns: None }
    }
}

impl<First: Ord> Standstills<First> {
    /// Forgets the requests that wait no more.
    pub fn retain(&mut self, is_waiting: impl Fn(&First) -> bool) {
        self.known.retain(|first, _| is_waiting(first));
    }

    /// As [`retain`](Self::retain), for a caller that reports all that were [served](Self::remove).
    pub(crate) fn hand_on(&mut self, is_waiting: impl Fn(&First) -> bool) {
        let abandoned = self.known.extract_if(.., |first, _| !is_waiting(first));
        self.abandoned_since_ns = abandoned.map(|(_, it)| it.since_ns).min();
    }

    /// Forgets a request that was served, and returns whether it was known.
    pub(crate) fn remove(&mut self, first: &First) -> bool {
        self.known.remove(first).is_some()
    }

    /// When the youngest standstill has begun.
    pub(crate) fn latest_ns(&self) -> Option<u64> {
        self.known.values().map(|it| it.since_ns).max()
    }

    /// Notes that `first` waits, and returns whether others may pass it: from 1 to 2 times the patience, from 4 to 8 times,
    /// and so on.
    pub fn is_open(
        &mut self,
        first: First,
        now_ns: u64,
        patience_ns: u64,
        used_bytes: u64,
    ) -> bool {
        let new = Standstill { since_ns: now_ns, patience_ns, used_bytes };
        let since_ns =
            self.abandoned_since_ns.unwrap_or(now_ns).max(now_ns.saturating_sub(patience_ns));
        let known = self.known.entry(first).or_insert(Standstill { since_ns, ..new });
        let period = (now_ns.saturating_sub(known.since_ns) / known.patience_ns).checked_ilog2();
        if period.is_none() && used_bytes < known.used_bytes - known.used_bytes / PARTS {
            *known = new;
        }
        period.is_some_and(|period| period % 2 == 0)
    }
}
