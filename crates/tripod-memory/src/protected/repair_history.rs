//! Detects faulty pages by the number of their repairs.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::store::BlockPosition;

/// After this many repairs within [`WINDOW`], a page is retired: its block moves to other memory.
const REPAIRS_MAX: usize = 3;
const WINDOW: Duration = Duration::from_secs(24 * 60 * 60);

/// How many repairs are remembered, for all pages together. Beyond this number, the oldest repair
/// is forgotten.
const HISTORY_MAX: usize = 1024;

/// The latest repairs.
#[derive(Debug)]
pub(super) struct RepairHistory {
    repairs: VecDeque<(Instant, BlockPosition)>,
    /// How many more pages may be retired. If a tenth of the pool's pages are faulty, their
    /// replacements probably are too.
    left: usize,
}

impl RepairHistory {
    /// Creates the history of a pool with this number of pages.
    pub(super) fn new(pages: usize) -> Self {
        Self { repairs: VecDeque::new(), left: pages.div_ceil(10) }
    }

    /// Records a repair of `page`; returns whether to retire it.
    pub(super) fn repaired(&mut self, now: Instant, page: BlockPosition) -> bool {
        self.repairs.truncate(HISTORY_MAX - 1);
        self.repairs.push_front((now, page));
        let recent = self
            .repairs
            .iter()
            .take_while(|(time, _)| now.saturating_duration_since(*time) < WINDOW);
        let count = recent.filter(|(_, repaired)| *repaired == page).count();
        count >= REPAIRS_MAX && self.left > 0
    }

    /// Called when a page's block was moved to other memory. Forgets the page's repairs, and lowers
    /// the number of pages that may still be retired.
    pub(super) fn retired(&mut self, page: BlockPosition) {
        self.repairs.retain(|(_, repaired)| *repaired != page);
        self.left = self.left.saturating_sub(1);
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests {
    use super::*;

    #[test]
    fn the_third_repair_within_a_day_retires_a_page() {
        let mut repair_history = RepairHistory::new(20);
        let start = Instant::now();
        let mut after = |hours: u64, lane| {
            repair_history.repaired(
                start + Duration::from_secs(hours * 60 * 60),
                BlockPosition { stripe: 0, lane },
            )
        };
        assert!(!after(0, 7) && !after(10, 7));
        assert!(!after(11, 8), "another page has its own count");
        assert!(!after(25, 7), "the first repair is more than a day ago");
        assert!(after(26, 7));
        let page = BlockPosition { stripe: 0, lane: 7 };
        repair_history.retired(page);
        assert!(!repair_history.repaired(start + WINDOW, page));
    }

    #[test]
    fn the_history_is_bounded() {
        let mut repair_history = RepairHistory::new(10);
        let now = Instant::now();
        let page = |stripe| BlockPosition { stripe, lane: 0 };
        repair_history.retired(page(0));
        (0..3 * HISTORY_MAX)
            .for_each(|count| assert!(!repair_history.repaired(now, page(count / 3))));
        assert_eq!(repair_history.repairs.len(), HISTORY_MAX);
    }
}
