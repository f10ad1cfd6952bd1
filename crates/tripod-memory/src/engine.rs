//! The engine: the ledger, the arenas and the registry of thread caches behind one lock, with the
//! slow paths of all operations.
//!
//! # Layers
//! A thread takes and returns buffers of its own [`Cache`] without this lock. It exchanges whole
//! batches through the [`Depot`] of a size class, also without it. The arenas are behind both. Only
//! the arenas, the ledger and the queue of waiters need the lock.
//!
//! # Under the lock
//! No memory is mapped and no waker is cloned, woken or dropped with the lock held: wakers are user
//! code. Memory that returns to the system is discarded without the lock, and counts as *leaving*,
//! and so as committed, until that is done. The exception is the last attempt before a refusal,
//! which other threads must not overtake. Every change ends in [`Engine::finish`]. It revokes or
//! restores caches as the waiters require, returns idle memory that blocks a waiter, and wakes the
//! waiters whose requests were granted.
//!
//! # Refusals
//! Before a request is refused, the buffers and credits that threads have cached are reclaimed, and
//! the caller waits for memory that is being returned to the system. See
//! [`Engine::retry_after_reclaim`].

use std::collections::BTreeMap;
use std::ptr::NonNull;
use std::sync::{Arc, OnceLock, PoisonError, Weak};

use crate::accounting::arena::{RegionId, SizeClassArena, Slot};
use crate::accounting::classes::SizeClasses;
use crate::accounting::handle::{LEN_MAX, NO_CLASS, NODE_MAX};
use crate::accounting::layout::ClassLayout;
use crate::accounting::ledger::{Charge, ChargeRefusal, Ledger, NodeId, ROOT};
use crate::api::budget::BudgetError;
use crate::api::buffer::AcquireError;
use crate::cache::depot::{BATCH_MAX, Batch, Depot};
use crate::cache::guard::MAGAZINES;
use crate::cache::{Cache, ClassCounters};
use crate::engine::header::RegionHeader;
use crate::engine::meter::EngineMetrics;
use crate::engine::record::BudgetRecord;
use crate::pressure::SystemMemory;
use crate::sync::{Condvar, Mutex, MutexGuard, Ordering};
use crate::sys::heap;

mod close;
mod collect;
pub(crate) mod collector;
pub(crate) mod header;
pub(crate) mod housekeeping;
pub(crate) mod large;
pub(crate) mod limits;
pub(crate) mod local;
pub(crate) mod mapping;
pub(crate) mod meter;
#[cfg(all(test, loom))]
mod model;
mod numbers;
pub(crate) mod pointers;
mod reclaim;
pub(crate) mod record;
mod registry;
mod reservations;
pub(crate) mod reserved_buffers;
pub(crate) mod reviews;
mod sums;
#[cfg(test)]
#[cfg(not(loom))]
mod tests;
pub(crate) mod waiters;

pub use collect::CollectStats;
pub(crate) use collect::Ttl;
use registry::Registered;
pub(crate) use sums::{ClassSums, EngineTotals};

/// The state that a manager shares with its budgets, reservations and buffers.
///
/// Aligned, so that a change of its reference count writes to no cache line that other threads
/// read.
#[derive(Debug)]
#[repr(align(128))]
pub(crate) struct Engine {
    own: Weak<Engine>,
    number: numbers::Number,
    pub(crate) classes: SizeClasses,
    layouts: Box<[ClassLayout]>,
    depots: Box<[OnceLock<Box<Depot>>]>,
    state: Mutex<State>,
    /// Signalled when bytes that were being discarded are back with the system, and when a thread
    /// has handed its cached memory back.
    changed: Condvar,
    pub(crate) meter: EngineMetrics,
    pub(crate) ttl: collect::Ttl,
    pub(crate) housekeeping: housekeeping::Housekeeping,
    wait_flags: waiters::WaitFlags,
}

/// The size of a buffer, as the engine sees it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BufferSize {
    /// The buffer's size class, or [`NO_CLASS`].
    pub(crate) class: usize,
    pub(crate) capacity_bytes: u64,
}

/// A slot that a slow path hands out.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FoundSlot {
    pub(crate) slot: NonNull<u8>,
    /// Whether the slot is known to have pages that are fresh from the system, and so zero.
    pub(crate) is_fresh: bool,
}

#[derive(Debug)]
struct State {
    ledger: Ledger,
    arenas: Box<[SizeClassArena]>,
    large: large::LargeSums,
    /// The number of reservations without bytes.
    empty_reservations: u64,
    /// Scratch space for refills, kept to avoid allocations.
    slots: Vec<Slot>,
    waiting: waiters::Waiting,
    reviews: reviews::Reviews,
    /// The budgets that were overdrawn at the last update, so that their published overdraft may
    /// have to be reset.
    overdrawn: Vec<NodeId>,
    /// The budgets, indexed by node.
    records: Vec<Arc<BudgetRecord>>,
    children: BTreeMap<(NodeId, Arc<str>), NodeId>,
    caches: Vec<Registered>,
    /// The parts that are revoked on every thread's cache, so that the threads may not use them.
    /// These are flags of [`guard`](crate::cache::guard).
    level: u32,
    /// How many running operations need all caches to stay revoked.
    holds: u32,
    /// Bytes that are being returned to the system.
    leaving_bytes: u64,
    /// The bytes committed since `evict_for_new_commit` last returned idle memory to make up for
    /// new commits.
    debt_bytes: u64,
    /// The counters of each class that no thread's cache holds: those of ended threads, and of
    /// buffers that were handed out without a cache. The last entry is for buffers with their own
    /// mapping.
    retired: Box<[ClassCounters]>,
    /// How many buffers needed new memory, by class.
    misses: Box<[u64]>,
    collection: collect::CollectionState,
    is_closed: bool,
    /// Keeps a closed engine alive while something is still charged to it.
    kept: Option<Arc<Engine>>,
}

/// Why there is no memory for a buffer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    /// The ledger refused.
    Refused(ChargeRefusal),
    /// The system refused.
    System,
}

impl From<ChargeRefusal> for Shortage {
    fn from(refusal: ChargeRefusal) -> Self {
        Self::Refused(refusal)
    }
}

/// A refused charge, for the error message.
pub(crate) struct Denied {
    pub(crate) shortage: Shortage,
    pub(crate) needed_bytes: u64,
}

impl Engine {
    pub(crate) fn new(
        (budget_bytes, wipes): (u64, bool),
        classes: SizeClasses,
        layouts: Box<[ClassLayout]>,
        ttl: collect::Ttl,
        meter: EngineMetrics,
        system: SystemMemory,
    ) -> Arc<Self> {
        let count = classes.count();
        Arc::new_cyclic(|own| {
            let number = numbers::Number::take();
            let root = Arc::new(BudgetRecord::root(
                own.as_ptr(),
                local::entry(number.get()),
                budget_bytes,
                wipes,
            ));
            let state = State {
                ledger: Ledger::new(budget_bytes),
                arenas: layouts.iter().map(|layout| SizeClassArena::new(*layout)).collect(),
                large: large::LargeSums::default(),
                empty_reservations: 0,
                slots: Vec::with_capacity(BATCH_MAX),
                waiting: waiters::Waiting::default(),
                reviews: reviews::Reviews::default(),
                overdrawn: Vec::new(),
                records: vec![root],
                children: BTreeMap::new(),
                caches: Vec::new(),
                level: 0,
                holds: 0,
                leaving_bytes: 0,
                debt_bytes: 0,
                retired: vec![ClassCounters::default(); count + 1].into(),
                misses: vec![0; count + 1].into(),
                collection: collect::CollectionState::default(),
                is_closed: false,
                kept: None,
            };
            Self {
                own: own.clone(),
                number,
                classes,
                layouts,
                depots: (0..count).map(|_| new_depot()).collect(),
                state: Mutex::new(state),
                changed: Condvar::new(),
                meter,
                ttl,
                housekeeping: housekeeping::Housekeeping::new(system, budget_bytes),
                wait_flags: waiters::WaitFlags::default(),
            }
        })
    }

    pub(crate) fn number(&self) -> u32 {
        self.number.get()
    }

    /// Returns a strong reference to the engine. A caller holds it while it releases memory,
    /// because releasing the last charge ends the engine, and an engine must not be dropped while a
    /// method borrows it.
    pub(crate) fn hold(&self) -> Option<Arc<Self>> {
        self.own.upgrade()
    }

    /// Returns the size of a buffer for `len` bytes.
    pub(crate) fn buffer_size(&self, len: usize) -> Result<BufferSize, AcquireError> {
        let (class, capacity) = match self.classes.class_of(len) {
            _ if len == 0 => (NO_CLASS, Some(0)),
            Some(class) => (class, Some(self.classes.size(class))),
            None => (NO_CLASS, large::capacity(len)),
        };
        let capacity = capacity.ok_or(AcquireError::TooLong { len, max_bytes: LEN_MAX })?;
        Ok(BufferSize { class, capacity_bytes: capacity as u64 })
    }

    pub(crate) fn root(&self) -> Arc<BudgetRecord> {
        self.lock().records[ROOT].clone()
    }

    pub(crate) fn record(&self, node: NodeId) -> Arc<BudgetRecord> {
        self.lock().records[node].clone()
    }

    /// Finds the child of `parent` called `name`, or creates it. A child without a limit follows
    /// its parent's limit.
    pub(crate) fn child(
        &self,
        parent: &BudgetRecord,
        name: &str,
        limit_bytes: Option<u64>,
        wipes: bool,
    ) -> Result<Arc<BudgetRecord>, BudgetError> {
        let mut state = self.lock();
        let key = (parent.node, Arc::from(name));
        let parent_bytes = parent.limit_bytes();
        let asked_bytes = limit_bytes.unwrap_or(parent_bytes);
        let existing = state.children.get(&key).map(|&node| &state.records[node]);
        if let Some(existing) = existing
            && (asked_bytes == existing.limit_bytes()
                || limit_bytes.is_some_and(|bytes| {
                    bytes < u64::MAX && bytes == state.ledger.own_limit(existing.node)
                }))
        {
            if wipes && !existing.wipes() {
                return Err(BudgetError::NotWiping { budget: existing.path.clone() });
            }
            return Ok(existing.clone());
        }
        if asked_bytes > parent_bytes {
            let name = name.to_owned();
            let parent = parent.path.clone();
            return Err(BudgetError::AboveParent { name, asked_bytes, parent, parent_bytes });
        }
        if let Some(existing) = existing {
            let budget = existing.path.clone();
            let existing_bytes = existing.limit_bytes();
            return Err(BudgetError::OtherLimit { budget, asked_bytes, existing_bytes });
        }
        if state.ledger.node_count() > NODE_MAX {
            return Err(BudgetError::TooMany { max: NODE_MAX });
        }
        let node = state.ledger.add_node(parent.node, limit_bytes.unwrap_or(u64::MAX));
        let record = Arc::new(BudgetRecord::child(parent, key.1.clone(), node, asked_bytes, wipes));
        match state.records.get_mut(node) {
            // The node is reused from a budget that was removed.
            Some(place) => *place = record.clone(),
            None => state.records.push(record.clone()),
        }
        state.children.insert(key, node);
        Ok(record)
    }

    /// Removes the budget of `record` if it has no children, only one handle refers to it, and
    /// nothing is charged to it. Returns whether the budget was removed.
    pub(crate) fn remove_child(&self, record: &Arc<BudgetRecord>) -> bool {
        let Some(parent) = record.parent else { return false };
        let mut state = self.lock();
        if state.is_needed(record) {
            return false;
        }
        // Make all threads give back their credits, which still count as charged to the budget.
        state = self.hold_caches(state);
        let node = record.node;
        let is_removed = !state.is_needed(record) && state.ledger.remove_node(node);
        if is_removed {
            state.caches.iter().for_each(|registered| registered.cache.close_credits());
            // Remove the metrics under the lock. Otherwise this could remove the metrics of a new
            // budget with the same name.
            self.meter.forget_budget(record);
            state.children.remove(&(parent, record.name.clone()));
            // The root's record is a placeholder until another budget reuses the node.
            state.records[node] = state.records[ROOT].clone();
        }
        state.holds -= 1;
        self.finish(state);
        is_removed
    }

    /// Finds a buffer of `class` for `len` bytes after the fast path has failed.
    #[cold]
    pub(crate) fn acquire_slowly(
        &self,
        node: NodeId,
        class: usize,
        len: usize,
    ) -> Result<FoundSlot, Denied> {
        let size = self.classes.size(class) as u64;
        let cache = self.own_cache();
        let cache = cache.as_deref();
        if node != ROOT {
            self.charge_buffer(node, size)?;
        }
        self.find_slot(cache, class, len).inspect_err(|_| {
            if node != ROOT {
                self.discharge(Charge::Used, node, size);
            }
        })
    }

    fn charge_buffer(&self, node: NodeId, size: u64) -> Result<(), Denied> {
        let charge = |state: &mut State| state.ledger.take(Charge::Used, node, size);
        match self.retry_after_reclaim(self.lock(), size, charge) {
            (state, Ok(())) => {
                self.finish(state);
                Ok(())
            }
            (state, Err(refusal)) => {
                self.finish(state);
                Err(Denied { shortage: refusal.into(), needed_bytes: size })
            }
        }
    }

    /// Finds a slot for a buffer that is already charged to its budget. It looks in the magazine,
    /// then in the depot, then in the arena.
    fn find_slot(
        &self,
        cache: Option<&Cache>,
        class: usize,
        len: usize,
    ) -> Result<FoundSlot, Denied> {
        if let Some(slot) = cache.and_then(|cache| self.cached_slot(cache, class, len)) {
            return Ok(FoundSlot { slot, is_fresh: false });
        }
        let cached = cache.filter(|cache| cache.guard.revoked() & MAGAZINES == 0);
        let wanted = cached.map_or(1, |cache| cache.batch(class).max(1));
        let found = self.obtain(cache, class, wanted)?;
        match cache {
            Some(cache) => cache.count(class, len),
            None => self.count_uncached(class, len),
        }
        Ok(found)
    }

    /// Takes a slot from the magazine or the depot.
    fn cached_slot(&self, cache: &Cache, class: usize, len: usize) -> Option<NonNull<u8>> {
        self.refill_from_depot(cache, class);
        let attempt = cache.acquire_charged(class, len);
        self.yield_revoked(cache, attempt.must_yield);
        attempt.outcome
    }

    fn refill_from_depot(&self, cache: &Cache, class: usize) {
        let Some(depot) = self.depots[class].get() else { return };
        let filled = cache.with_magazine(class, |magazine| {
            let mut batch = if magazine.is_empty() { depot.take()? } else { return None };
            magazine.fill(&mut batch);
            magazine.refilled();
            // If buffers are left, the batch came from a larger magazine.
            (batch.len() > 0).then(|| self.put_batch(class, &batch))
        });
        match filled.outcome {
            Some(Some(state)) => self.finish_yielding(state, cache, filled.must_yield),
            _ => self.yield_revoked(cache, filled.must_yield),
        }
    }

    /// Returns a batch to the arena; the caller finishes the change. This happens while the thread
    /// is busy in its cache, as with a depot: a reclaimer waits for busy threads, so it misses no
    /// buffer in transit.
    fn put_batch(&self, class: usize, batch: &Batch) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        batch.iter().for_each(|slot| state.put(class, slot));
        state
    }

    /// Takes a slot from the arena, which commits a span if it has no free slot. Takes up to
    /// `wanted` slots in all; the cache keeps the others.
    fn obtain(
        &self,
        cache: Option<&Cache>,
        class: usize,
        wanted: usize,
    ) -> Result<FoundSlot, Denied> {
        let needed = self.layouts[class].span_bytes as u64;
        let (mut is_miss, mut is_fresh) = (false, false);
        let mut state = self.lock();
        loop {
            let mut batch =
                if state.has_slot(class) { state.take(class, wanted) } else { Batch::new() };
            if let Some(slot) = batch.pop() {
                let must_yield = state.stash(cache, class, batch);
                match cache {
                    Some(cache) => self.finish_yielding(state, cache, must_yield),
                    None => self.finish(state),
                }
                if is_miss {
                    self.meter.watch_class(&self.own, class);
                }
                return Ok(FoundSlot { slot, is_fresh });
            }
            // The lock may be released from here on.
            is_fresh = false;
            let commit = |state: &mut State| match state.has_slot(class) {
                false => state.ledger.commit(needed).map(|()| true),
                // A slot was returned while room was made.
                true => Ok(false),
            };
            let (insisted, outcome) = self.retry_after_reclaim(state, needed, commit);
            state = insisted;
            match outcome {
                Ok(false) => continue,
                Ok(true) => {}
                Err(refusal) => {
                    self.finish(state);
                    return Err(Denied { shortage: refusal.into(), needed_bytes: needed });
                }
            }
            state = match self.commit_charged(state, class) {
                Ok(state) => {
                    is_miss = true;
                    is_fresh = self.has_only_new_span(&state, class);
                    state
                }
                Err(state) => {
                    self.finish(state);
                    return Err(Denied { shortage: Shortage::System, needed_bytes: needed });
                }
            };
        }
    }

    /// Commits a span that is already charged, in a new region if necessary. Releases the charge if
    /// the system has no memory.
    fn commit_charged<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        class: usize,
    ) -> Result<MutexGuard<'a, State>, MutexGuard<'a, State>> {
        // Return idle memory before the new span is added, because the new span would look idle
        // until a slot is taken from it.
        state = self.evict_for_new_commit(state, self.layouts[class].span_bytes as u64);
        if !state.arenas[class].has_vacant_span() {
            drop(state);
            let len = self.layouts[class].region_bytes;
            let mapped = self.map_or_trim(len);
            state = self.lock();
            let added = mapped.map(|base| (base, state.arenas[class].add_region(base)));
            let Some((base, Some(region))) = added else {
                added.inspect(|(base, _)| mapping::unmap(*base, len));
                state.ledger.uncommit(self.layouts[class].span_bytes as u64);
                return Err(state);
            };
            let size = self.classes.size(class);
            mapping::begin(base, RegionHeader::new(self, region.0, size));
        }
        let is_committed = state.arenas[class].commit();
        debug_assert!(is_committed, "there is a vacant span");
        state.misses[class] += 1;
        if std::mem::take(&mut state.collection.is_at_rest) {
            self.wake_collector();
        }
        Ok(state)
    }

    /// Whether all free slots of `class` are in the span that was just committed, under this lock.
    /// A used slot may have come back while [`commit_charged`](Self::commit_charged) was waiting
    /// for the system.
    fn has_only_new_span(&self, state: &State, class: usize) -> bool {
        state.arenas[class].sums().free_slots == self.layouts[class].slots_per_span as u64
    }

    /// Releases a buffer that the thread's cache did not take. The caller must keep the engine
    /// alive with [`hold`](Self::hold).
    #[cold]
    pub(crate) fn release_slowly(&self, slot: NonNull<u8>, class: usize, node: NodeId) {
        if class == NO_CLASS {
            return self.release_large(slot, node);
        }
        let size = self.classes.size(class) as u64;
        let cache = self.own_cache();
        if node != ROOT {
            self.discharge_and_open_credit(cache.as_deref(), Charge::Used, node, size);
        }
        let Some(cache) = cache else {
            return self.return_slot(class, slot);
        };
        let placed = cache.with_magazine(class, |magazine| {
            let depot = self.depot(class);
            let cells = magazine.depot_cells();
            let put = |batch: &Batch| depot.is_some_and(|depot| depot.put(batch, cells));
            let spilled = magazine.spill().filter(|batch| !put(batch));
            // The collector may have lowered the limit in the meantime.
            let is_kept = magazine.push(slot);
            if is_kept && spilled.is_none() {
                return None;
            }
            let mut state = self.lock();
            let batch = spilled.iter().flat_map(Batch::iter);
            batch.chain((!is_kept).then_some(slot)).for_each(|slot| state.put(class, slot));
            Some(state)
        });
        match placed.outcome {
            Some(Some(state)) => self.finish_yielding(state, &cache, placed.must_yield),
            Some(None) => self.yield_revoked(&cache, placed.must_yield),
            None => {
                self.yield_revoked(&cache, placed.must_yield);
                self.return_slot(class, slot);
            }
        }
    }

    fn return_slot(&self, class: usize, slot: NonNull<u8>) {
        let mut state = self.lock();
        state.put(class, slot);
        self.finish(state);
    }

    /// Returns the depot of `class`, and creates it on first use; `None` if that allocation fails.
    fn depot(&self, class: usize) -> Option<&Depot> {
        let place = &self.depots[class];
        if place.get().is_none() {
            // If another thread has created one first, that one is used.
            let _ = place.set(heap::boxed(Depot::new())?);
        }
        place.get().map(Box::as_ref)
    }

    pub(crate) fn discharge(&self, charge: Charge, node: NodeId, bytes: u64) {
        let mut state = self.lock();
        state.ledger.release(charge, node, bytes);
        self.finish(state);
    }

    /// Releases the charge of a buffer or a reservation, like [`discharge`](Self::discharge). It
    /// also opens a credit entry, so that the thread can keep the next bytes that it releases and
    /// reuse them without the lock.
    fn discharge_and_open_credit(
        &self,
        cache: Option<&Cache>,
        charge: Charge,
        node: NodeId,
        bytes: u64,
    ) {
        let mut state = self.lock();
        let credit_max = state.records[node].credit_max();
        state.ledger.release(charge, node, bytes);
        self.finish(state);
        if let Some(cache) = cache {
            let opened = cache.open_credit(node, credit_max);
            self.yield_revoked(cache, opened.must_yield);
        }
    }

    fn count_uncached(&self, class: usize, len: usize) {
        let mut state = self.lock();
        state.retired[class].add(ClassCounters { acquires: 1, requested_bytes: len as u64 });
    }

    fn wake_collector(&self) {
        collector::wake();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No user code runs under the lock, so only a failed assertion of this crate can poison it.
        // Destructors use this lock too, and a second panic in one would abort the process.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait<'a>(&self, state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        self.changed.wait(state).unwrap_or_else(PoisonError::into_inner)
    }
}

/// Depots are created on first use. In a loom model they exist from the start, because loom does
/// not see that finding one happens after creating it.
fn new_depot() -> OnceLock<Box<Depot>> {
    let depot = OnceLock::new();
    if cfg!(loom) {
        depot.get_or_init(|| Box::new(Depot::new()));
    }
    depot
}

impl State {
    /// Whether a budget has child budgets, another handle, a spiller, or a reservation without
    /// bytes.
    fn is_needed(&self, record: &Arc<BudgetRecord>) -> bool {
        let mut below = self.children.range((record.node, Arc::from(""))..);
        let has_children = below.next().is_some_and(|((above, _), _)| *above == record.node);
        // A reference count of 2 is expected: for the caller's handle and for the engine's list of
        // records.
        has_children || Arc::strong_count(record) > 2 || record.empties.load(Ordering::Relaxed) > 0
    }

    /// Releases the charge of a buffer at `node` and above. Does nothing for the root, which counts
    /// committed memory instead of buffers.
    fn release_buffer(&mut self, node: NodeId, bytes: u64) {
        if node != ROOT {
            self.ledger.release(Charge::Used, node, bytes);
        }
    }

    /// Whether `class` has a free slot that may be handed out. None may while the manager is over
    /// its budget.
    fn has_slot(&self, class: usize) -> bool {
        self.arenas[class].sums().free_slots > 0 && self.ledger.excess(ROOT) == 0
    }

    /// Takes up to `wanted` free slots of `class` from the arena.
    fn take(&mut self, class: usize, wanted: usize) -> Batch {
        self.arenas[class].take(wanted, &mut self.slots);
        let mut batch = Batch::new();
        self.slots.iter().for_each(|&slot| batch.push(self.address(class, slot)));
        self.slots.clear();
        batch
    }

    fn address(&self, class: usize, slot: Slot) -> NonNull<u8> {
        let arena = &self.arenas[class];
        mapping::slot(arena.base(slot.region), arena.layout().slot_offset(slot.index))
    }

    /// Stores a batch in the cache, and returns the rest to the arena. Returns whether the thread
    /// has to yield cached memory.
    ///
    /// The lock is held, so a reclaimer finds each slot either in the cache or in the arena.
    fn stash(&mut self, cache: Option<&Cache>, class: usize, mut batch: Batch) -> bool {
        if batch.len() == 0 {
            return false;
        }
        let filled =
            cache.map(|cache| cache.with_magazine(class, |magazine| magazine.fill(&mut batch)));
        batch.iter().for_each(|slot| self.put(class, slot));
        filled.is_some_and(|filled| filled.must_yield)
    }

    fn put(&mut self, class: usize, slot: NonNull<u8>) {
        self.put_idle_since(class, slot, self.collection.tick());
    }

    fn put_idle_since(&mut self, class: usize, slot: NonNull<u8>, tick: u64) {
        let arena = &mut self.arenas[class];
        let region = RegionId(mapping::header(slot).region);
        let offset = slot.addr().get() - arena.base(region).get().addr().get();
        let index = arena.layout().slot_at(offset);
        let index = index.unwrap_or_else(|| unreachable!("a buffer begins where a slot does"));
        arena.put(Slot { region, index }, tick);
    }
}
