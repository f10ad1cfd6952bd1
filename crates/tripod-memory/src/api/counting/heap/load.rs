//! How full a scheduler's budget is when the heap is counted too.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use super::{HeapTotal, STEP_BYTES};
use crate::accounting::ledger::ROOT;
use crate::api::budget::Budget;
use crate::api::counting::outside;
use crate::api::counting::sum::not_negative;
use crate::engine::housekeeping::heaps::CountedHeap;

/// This much heap outside of tasks is assumed to belong to the runtime, and is not counted.
/// Otherwise four tasks of 64 MiB would not fit into a budget of 256 MiB.
const RUNTIME_BYTES: u64 = 2 << 20;

/// Shows the heap of a scheduler's tasks in its budget, and the heap outside of tasks in the root
/// budget.
#[derive(Debug)]
pub struct HeapLoad {
    budget: Budget,
    total: Arc<HeapTotal>,
    counted: Arc<CountedHeap>,
}

/// A measurement of how full a budget is.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// The limit of the budget.
    pub limit_bytes: u64,
    /// The bytes of buffers, reservations and the heap of tasks. Bytes that a full parent budget
    /// cannot give count as used too.
    pub used_bytes: u64,
    /// The heap outside of tasks.
    pub outside_bytes: u64,
    /// How large the heap outside of tasks can be before it takes room from this budget; 0 for the
    /// root.
    pub spare_bytes: u64,
}

/// The heap outside of tasks, without the runtime's allowance, rounded down to whole steps.
pub fn outside_bytes() -> u64 {
    outside::bytes().saturating_sub(RUNTIME_BYTES) / STEP_BYTES * STEP_BYTES
}

impl HeapLoad {
    /// Counts `total` in `budget` until the result is dropped.
    pub fn new(total: &Arc<HeapTotal>, budget: &Budget) -> Self {
        let sums = Arc::clone(total);
        let of_tasks =
            move || sums.excess_bytes() + not_negative(sums.common.expected_bytes.load(Relaxed));
        let outside = super::is_counted().then_some(outside_bytes as fn() -> u64);
        let counted = budget.engine().count_heap(budget.node(), Box::new(of_tasks), outside);
        Self { budget: budget.clone(), total: Arc::clone(total), counted }
    }

    /// The limit of the budget. It takes no lock.
    pub fn limit_bytes(&self) -> u64 {
        self.budget.limit_bytes()
    }

    /// The heap of the process, and what this scheduler's tasks have reserved by forecast, give or
    /// take a few [`STEP_BYTES`] for each thread. Some bytes count twice, so only its changes mean
    /// something. It takes no lock, and reads only cache lines that rarely change.
    #[inline]
    pub fn rough_level_bytes(&self) -> i64 {
        let expected_bytes = self.total.common.expected_bytes.load(Relaxed);
        super::OF_ALL_TASKS.rough_bytes() + outside::rough_bytes() + expected_bytes
    }

    /// Measures the budget and those above it.
    pub fn now(&self) -> Load {
        let engine = self.budget.engine();
        let limit_bytes = self.limit_bytes();
        let heaps = &engine.housekeeping.heaps;
        let mut load = Load { limit_bytes, outside_bytes: outside_bytes(), ..Load::default() };
        for (node, limit) in self.counted.limits() {
            let used = engine.charged_bytes(node).0.saturating_add(heaps.of_tasks(node));
            let beside = limit.saturating_sub(limit_bytes);
            load.used_bytes = load.used_bytes.max(used.saturating_sub(beside));
            load.spare_bytes = load.used_bytes.saturating_add(beside).saturating_sub(used);
            heaps
                .peak(node, used.saturating_add(if node == ROOT { load.outside_bytes } else { 0 }));
        }
        load
    }

    /// Sets how many bytes the first waiting task needs, so that idle memory and caches make room;
    /// 0 if no task waits.
    pub fn set_wanted(&self, bytes: u64) {
        self.budget.engine().want_heap(&self.counted, bytes);
    }
}
