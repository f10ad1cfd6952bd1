//! The heap that schedulers count.
//!
//! This heap shows in the figures of budgets, causes memory pressure, and displaces idle memory.
//! But it is not in the ledger: the heap holds back only tasks. It never holds back a buffer or
//! reservation, which running code may need in order to finish and free its heap.

use std::fmt;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use crate::accounting::ledger::{NodeId, ROOT};
use crate::engine::limits::LimitStatus;
use crate::engine::{Engine, collector};

type Measure = Box<dyn Fn() -> u64 + Send + Sync>;

/// The heap of one scheduler. Its atomics synchronise no other memory, so all accesses are Relaxed.
pub(crate) struct CountedHeap {
    /// The scheduler's budget and the budgets above it.
    path: Vec<BudgetOnPath>,
    /// Measures the bytes that the scheduler's tasks have allocated or are expected to allocate,
    /// beyond their reservations in the ledger.
    of_tasks: Measure,
    /// Measures the heap outside of tasks; `None` without a counting allocator.
    outside: Option<fn() -> u64>,
    /// The bytes that the scheduler's first waiting task needs.
    wanted_bytes: AtomicU64,
}

struct BudgetOnPath {
    node: NodeId,
    limit_status: Arc<LimitStatus>,
    /// The highest use of this budget that was measured.
    peak_bytes: AtomicU64,
}

#[derive(Debug, Default)]
pub(crate) struct Heaps {
    all: Mutex<Vec<Weak<CountedHeap>>>,
    /// Whether a heap was ever registered. Programs that count no heap thereby avoid the lock.
    is_used: AtomicBool,
}

impl CountedHeap {
    /// The scheduler's budget and the budgets above it, each with its limit.
    pub(crate) fn limits(&self) -> impl Iterator<Item = (NodeId, u64)> {
        self.path.iter().map(|step| (step.node, step.limit_status.limit_bytes()))
    }
}

impl fmt::Debug for CountedHeap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CountedHeap").finish_non_exhaustive()
    }
}

impl Heaps {
    /// The heaps that count at `node`. A scheduler's heap counts there if the scheduler's budget is
    /// `node` or below it.
    fn within(&self, node: NodeId) -> Vec<Arc<CountedHeap>> {
        if !self.is_used.load(Relaxed) {
            return Vec::new();
        }
        let mut all = self.all.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|heap| heap.strong_count() > 0);
        all.iter()
            .filter_map(Weak::upgrade)
            .filter(|heap| heap.path.iter().any(|step| step.node == node))
            .collect()
    }

    /// Whether a heap can change without the manager's knowledge, so that it has to be measured at
    /// intervals.
    pub(super) fn is_any(&self) -> bool {
        self.within(ROOT).iter().any(|heap| heap.outside.is_some())
    }

    pub(super) fn waiting(&self) -> usize {
        self.within(ROOT).iter().filter(|heap| heap.wanted_bytes.load(Relaxed) > 0).count()
    }

    pub(crate) fn of_tasks(&self, node: NodeId) -> u64 {
        self.within(node).iter().map(|heap| (heap.of_tasks)()).sum()
    }

    /// The bytes of heap that count at `node`. The heap outside of tasks counts only once, at the
    /// root.
    pub(crate) fn bytes(&self, node: NodeId) -> u64 {
        let outside = self.within(node).first().filter(|_| node == ROOT).and_then(|it| it.outside);
        self.of_tasks(node) + outside.map_or(0, |measure| measure())
    }

    /// Records that `node` uses `used_bytes`, and returns its highest use so far; 0 if no heap
    /// counts there.
    pub(crate) fn peak(&self, node: NodeId, used_bytes: u64) -> u64 {
        let heaps = self.within(node);
        let steps = heaps.iter().flat_map(|heap| &heap.path).filter(|step| step.node == node);
        steps
            .map(|step| step.peak_bytes.fetch_max(used_bytes, Relaxed).max(used_bytes))
            .fold(0, u64::max)
    }
}

impl Engine {
    pub(crate) fn count_heap(
        &self,
        node: NodeId,
        of_tasks: Measure,
        outside: Option<fn() -> u64>,
    ) -> Arc<CountedHeap> {
        let state = self.lock();
        let step = |node: NodeId| BudgetOnPath {
            node,
            limit_status: Arc::clone(&state.records[node].limit_status),
            peak_bytes: AtomicU64::new(0),
        };
        let path = state.ledger.path(node).map(step).collect();
        drop(state);
        let heap =
            Arc::new(CountedHeap { path, of_tasks, outside, wanted_bytes: AtomicU64::new(0) });
        let heaps = &self.housekeeping.heaps;
        heaps.all.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::downgrade(&heap));
        heaps.is_used.store(true, Relaxed);
        collector::wake();
        heap
    }

    pub(crate) fn want_heap(&self, heap: &CountedHeap, bytes: u64) {
        let before = heap.wanted_bytes.swap(bytes, Relaxed);
        if bytes > 0 {
            self.drop_idle_for_heap();
            if before == 0 {
                self.report_shortage();
            }
        }
    }

    /// The most bytes by which `node` or a budget above it exceeds its limit when the heap is
    /// counted too.
    pub(crate) fn heap_overdraft_bytes(&self, node: NodeId) -> u64 {
        let heaps = self.housekeeping.heaps.within(node);
        let limits = heaps
            .iter()
            .take(1)
            .flat_map(|heap| heap.limits().skip_while(|(step, _)| *step != node));
        limits.map(|(step, limit)| self.node_bytes(step).0.saturating_sub(limit)).fold(0, u64::max)
    }

    /// The budgets that lack room for the heap plus the first waiting task, each with the missing
    /// bytes.
    pub(super) fn heap_shortages(&self) -> Vec<(NodeId, u64)> {
        let mut shortages = Vec::new();
        for heap in self.housekeeping.heaps.within(ROOT) {
            for (node, limit) in heap.limits() {
                let needed =
                    self.node_bytes(node).0.saturating_add(heap.wanted_bytes.load(Relaxed));
                shortages.extend((needed > limit).then(|| (node, needed - limit)));
            }
        }
        shortages
    }

    /// Drops idle objects and buffers, as far as the heap needs their room.
    pub(super) fn drop_idle_for_heap(&self) {
        if !self.housekeeping.heaps.is_any() {
            return;
        }
        while !self.heap_shortages().is_empty() && self.housekeeping.pools.drop_some_idle() {}
        let heap_bytes = self.housekeeping.heaps.bytes(ROOT);
        let state = self.lock();
        let beyond_bytes = heap_bytes.saturating_sub(state.ledger.room(ROOT));
        self.finish(self.evict(state, beyond_bytes));
    }
}
