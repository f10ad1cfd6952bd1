//! The collector's work apart from idle memory: object pools, memory pressure and waiting requests.
//!
//! Acquiring and releasing buffers touches none of this. No user code runs with a lock held:
//! neither destructors of pooled objects nor spillers nor wakers.
//!
//! | task | when | implemented in |
//! |---|---|---|
//! | object pools | eight times per time to live, unless nothing is idle or in use | [`pools`] |
//! | memory pressure | once a second, if there are subscriptions or recent queries | `pressure/monitor.rs` |
//! | a heap that fills the budget | when a task begins to wait for it, and once a second | [`heaps`] |
//! | a queue that stands still | four times a second, while requests wait | `engine/reviews.rs` |
//! | waiting requests, overdrafts | when one begins, then ten times a second while spillers are registered | [`spillers`] |

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::Engine;
use crate::accounting::ledger::ROOT;
use crate::engine::collector;
use crate::pressure::{BudgetUse, Pressure, PressureMonitor, SystemMemory};

pub(crate) mod heaps;
pub(crate) mod pools;
pub(crate) mod spillers;

use heaps::Heaps;
use pools::Pools;
use spillers::{SpillRequest, Spillers};

/// How often the heap that schedulers count is checked.
const HEAPS_EVERY: Duration = Duration::from_secs(1);

/// How often spillers are called again while a budget lacks room or is overdrawn.
const SPILL_EVERY: Duration = Duration::from_millis(100);

/// The most rounds in which all spillers are called in a row. Memory that is still missing then has
/// to wait for the next collection.
const ROUNDS_MAX: usize = 16;

/// Everything that the collector looks after besides idle memory.
#[derive(Debug)]
pub(crate) struct Housekeeping {
    pub(crate) pools: Pools,
    pub(crate) heaps: Heaps,
    pub(crate) spillers: Spillers,
    pub(crate) pressure: PressureMonitor,
    /// How many wakers have panicked. This is only a statistic, so accesses are Relaxed.
    pub(super) waker_panics: AtomicU64,
}

impl Housekeeping {
    pub(crate) fn new(system: SystemMemory, limit_bytes: u64) -> Self {
        Self {
            pools: Pools::default(),
            heaps: Heaps::default(),
            spillers: Spillers::default(),
            pressure: PressureMonitor::new(system, limit_bytes, collector::wake),
            waker_panics: AtomicU64::new(0),
        }
    }

    /// How often user code has panicked.
    pub(crate) fn panics(&self) -> u64 {
        let wakers = self.waker_panics.load(Ordering::Relaxed);
        self.spillers.panics() + self.pools.panics() + self.pressure.panics() + wakers
    }
}

impl Engine {
    /// Updates memory pressure, reviews the queue, and calls spillers, which may run for any length
    /// of time. Returns the bytes that the spillers reported as freed.
    pub(super) fn update_pressure_and_waiters(&self, now: Instant) -> u64 {
        self.housekeeping.pressure.sample(now, || self.budget_use());
        self.collect_queue(now);
        self.drop_idle_for_heap();
        self.relieve()
    }

    /// Calls spillers until no budget lacks room or nothing changes; returns how many bytes they
    /// reported as freed.
    fn relieve(&self) -> u64 {
        if self.housekeeping.spillers.is_empty() {
            return 0;
        }
        let mut spilled = 0;
        for _ in 0..ROUNDS_MAX {
            let before = self.waiters();
            if before.1.is_empty() {
                break;
            }
            let wanted = |_| self.wanted();
            spilled += self.housekeeping.spillers.relieve(wanted);
            if self.waiters() == before {
                break;
            }
        }
        self.meter.spilled_bytes.add(spilled);
        spilled
    }

    /// How many requests wait, and how many bytes each blocked or overdrawn budget lacks beyond
    /// idle memory.
    fn waiters(&self) -> (usize, Vec<(usize, u64)>) {
        let of_heap = self.heap_shortages();
        let state = self.lock();
        let mut shortages = state.waiting.plan.shortages.clone();
        let overdrafts = state.ledger.overdrawn().map(|node| (node, state.ledger.excess(node)));
        for (node, bytes) in overdrafts.chain(of_heap) {
            shortages.entry(node).and_modify(|most| *most = bytes.max(*most)).or_insert(bytes);
        }
        (state.waiting.queue.len(), Vec::from_iter(shortages))
    }

    fn wanted(&self) -> Vec<SpillRequest> {
        let (_, shortages) = self.waiters();
        let parents: Arc<[Option<usize>]> =
            self.lock().records.iter().map(|record| record.parent).collect();
        let wanted = |(node, bytes)| {
            let parents = Arc::clone(&parents);
            let is_within = move |other| {
                // A budget may have been created since `parents` was copied, so its index can be
                // out of range.
                let parent = |step: &usize| parents.get(*step).copied().flatten();
                let mut path = std::iter::successors(Some(other), parent);
                path.any(|step| step == node)
            };
            SpillRequest { bytes, is_within: Box::new(is_within) }
        };
        shortages.into_iter().map(wanted).collect()
    }

    fn budget_use(&self) -> BudgetUse {
        let sums = self.sums();
        BudgetUse {
            used_bytes: sums.reserved + sums.used,
            limit_bytes: self.root().limit_bytes(),
            overdraft_bytes: self.overdraft_bytes().max(self.heap_overdraft_bytes(ROOT)),
            waiting: sums.waiting + self.housekeeping.heaps.waiting(),
        }
    }

    /// The latest memory pressure. If the latest sample is outdated, the budget is sampled again
    /// first.
    pub(crate) fn pressure(&self) -> Pressure {
        self.housekeeping.pressure.current(Instant::now(), || self.budget_use())
    }

    /// Wakes the collector if there is a pressure subscription or a spiller, which may have to
    /// react to a shortage.
    pub(crate) fn wake_for_waiters(&self) {
        if self.housekeeping.pressure.has_subscribers() || !self.housekeeping.spillers.is_empty() {
            collector::wake();
        }
    }

    /// After how long the background collector has to run again; `None` if it can wait for a
    /// wake-up.
    pub(crate) fn rest(&self, now: Instant, sleep_max: Duration) -> Option<Duration> {
        let (queue, is_idle) = {
            let mut state = self.lock();
            // If nothing is committed, the collector can sleep: the next commit wakes it.
            state.collection.is_at_rest = state.ledger.committed() == 0;
            (state.plan_review(), state.collection.is_at_rest)
        };
        let housekeeping = &self.housekeeping;
        let idle = (!is_idle).then(|| self.ttl.tick().min(sleep_max));
        let waiters = (!housekeeping.spillers.is_empty() && !self.waiters().1.is_empty())
            .then_some(SPILL_EVERY);
        let heaps = housekeeping.heaps.is_any().then_some(HEAPS_EVERY);
        let others = [
            idle,
            waiters,
            queue,
            heaps,
            housekeeping.pools.interval(),
            housekeeping.pressure.interval(now),
        ];
        others.into_iter().flatten().min().map(|sleep| sleep.min(sleep_max))
    }

    /// Ends pools and subscriptions, after the last handle is gone.
    pub(super) fn close_housekeeping(&self) {
        self.housekeeping.pools.clear();
        self.housekeeping.pressure.end();
    }
}
