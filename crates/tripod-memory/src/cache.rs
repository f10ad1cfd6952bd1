//! The cache of one thread for one manager: idle buffers, credit (bytes that stay charged to a
//! budget for reuse), and counters.
//!
//! # Access rules
//! The [`Guard`] decides whether the buffers and credits belong to the thread or to a reclaimer.
//! They are relaxed atomics, which cost as much as plain memory and need no unsafe code. Only the
//! thread writes the counters; any thread reads them. The thread writes `low`, and the collector
//! resets it without synchronisation: at worst a buffer is returned to the system early.
//!
//! # Fast path
//! The newest buffer of each class, and the bytes of the last released reservation of each budget,
//! are in *places* that the thread accesses without marking itself busy; see [`guard`]. Acquiring
//! and releasing a buffer then takes about 45 instructions. A reclaimer empties a place with a
//! swap, and records that.

pub(crate) mod depot;
pub(crate) mod guard;

use std::ptr::NonNull;

use crate::accounting::classes::SureClasses;
use crate::accounting::handle::{CLASSES_MAX, NO_CLASS};
use crate::accounting::layout::ClassLayout;
use crate::accounting::ledger::{NodeId, ROOT};
use crate::cache::depot::{BATCH_MAX, Batch};
use crate::cache::guard::{CREDITS, Guard, MAGAZINES, Revoked};
use crate::sync::{AtomicPtr, AtomicU32, AtomicU64, Ordering};
use crate::sys::heap::{self, FallibleArc};

/// The newest buffer in a thread's cache for one size class at the collector's last sample, and how
/// many buffers had been acquired by then.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SeenNewest {
    address: usize,
    acquires: u64,
}

/// For how many budgets a thread can hold credit (released bytes that stay charged, for reuse) at
/// the same time. Budgets that find no free entry use the engine's lock instead.
#[cfg(not(loom))]
const CREDITS_MAX: usize = 16;
#[cfg(loom)]
const CREDITS_MAX: usize = 2;

/// How many bytes of one size class a thread may cache at first, not counting the newest buffer.
/// Further buffers go to the shared depot or the arena.
const FIRST_BYTES: usize = 128 << 10;

/// If a magazine exchanges this many batches with the depot or the arena between two samples of the
/// collector, its limit doubles. With fewer exchanges their cost does not matter, but the memory
/// held does.
const GROWTH_EXCHANGES: u32 = 128;

/// How many bytes the depot, through which threads exchange buffers, may hold of a class with few
/// exchanges. Further batches go back to the arena.
const DEPOT_BYTES: usize = 256 << 10;

/// The direction of an exchange, as a bit above the count in [`Magazine::exchanges`].
const REFILL: u32 = 1 << 30;
const SPILL: u32 = 1 << 31;

/// The highest limit of a magazine (a thread's cache for one size class) whose thread takes and
/// returns buffers of `size` bytes in bursts.
fn limit_max(size: usize) -> usize {
    limit_one_way(size) * if size <= 16 << 10 && !cfg!(loom) { 4 } else { 1 }
}

/// The highest limit of a magazine whose thread only takes buffers, or only returns them. It is
/// enough to make exchanges rare when buffers constantly move from one thread to another. It is a
/// power of two, like the number of buffers that programs take at once, so that such a burst does
/// not overflow the magazine by one or two.
fn limit_one_way(size: usize) -> usize {
    const BATCH: usize = BATCH_MAX.next_power_of_two();
    match size {
        0 => 0,
        size if size <= 64 << 10 => 2 * BATCH,
        size if size <= 1 << 20 => BATCH,
        size if size <= 4 << 20 => BATCH / 2,
        _ => 2,
    }
}

/// The initial limit of a magazine (a thread's cache for one size class): 0 for large buffers, so
/// that a thread keeps little.
fn limit_first(size: usize) -> usize {
    (FIRST_BYTES / size.max(1)).min(limit_one_way(size))
}

/// The idle buffers and prepaid budget bytes of one thread, for one manager.
#[derive(Debug)]
#[repr(C, align(64))]
pub(crate) struct Cache {
    pub(crate) guard: Guard,
    /// A copy of the manager's table from lengths to size classes, which saves an indirection.
    sure: SureClasses,
    /// One bit for each place of the fast path. A bit is set if a reclaimer has emptied that place
    /// since the thread last opened the fast path.
    taken: [AtomicU64; FastSlot::COUNT.div_ceil(64)],
    /// How many magazines belong to a size class. The others stay empty.
    classes: usize,
    credits: [Credit; CREDITS_MAX],
    magazines: [Magazine; CLASSES_MAX + 1],
}

/// A thread's idle buffers of one size class.
///
/// The latest returned buffer is in `newest`, the others are in `slots`, the newest last. Taking
/// and returning a buffer is then one load and one store of the same place. In a plain stack each
/// operation would also wait for the count that the previous one has just stored: 6 ns for a pair
/// instead of 3, on a processor that forwards a store to a load in 8 cycles.
#[derive(Debug)]
#[repr(align(64))]
struct Magazine {
    newest: AtomicPtr<u8>,
    /// How many buffers are in `slots`.
    held: AtomicU32,
    /// How many buffers `slots` may hold.
    limit: AtomicU32,
    slots: Box<[AtomicPtr<u8>]>,
    acquires: AtomicU64,
    requested: AtomicU64,
    size: usize,
    /// The lowest value of `held` since the collector's last sample, including that one.
    low: AtomicU32,
    /// Exchanges with the depot and the arena since the collector's last sample, or since `limit`
    /// last doubled, and their directions.
    exchanges: AtomicU32,
}

/// Bytes that stay charged to one budget although nothing uses them, so that the thread can reuse
/// them without a lock. Credit comes only from bytes that the thread has released, and is never
/// charged in advance. So credit does not raise the peak of a budget.
#[derive(Debug)]
#[repr(align(32))]
struct Credit {
    node: AtomicU32,
    /// The most credit that may be held for buffers, and separately for reservations. It is 0 until
    /// the budget has an entry here.
    max: AtomicU32,
    used: AtomicU64,
    /// The credit for reservations, without the bytes in `last`.
    reserved: AtomicU64,
    /// The last released reservation, to be reused by one of the same size. Adding it to `reserved`
    /// each time would make each pair of operations wait for the previous one.
    last: AtomicU64,
}

/// An item on the fast path: the newest buffer of a class, or the last reservation of a credit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FastSlot(usize);

impl FastSlot {
    const COUNT: usize = CLASSES_MAX + CREDITS_MAX;

    fn newest(class: usize) -> Self {
        Self(class)
    }

    fn last(node: NodeId) -> Self {
        Self(CLASSES_MAX + node % CREDITS_MAX)
    }
}

/// The kind of charge that a credit is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CreditKind {
    Buffers,
    Reservations,
}

/// The result of an operation on the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CacheResult<T> {
    pub(crate) outcome: T,
    /// Whether the thread has to hand the revoked parts of its cache back to the engine.
    pub(crate) must_yield: bool,
}

/// The counters of a thread for one class.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ClassCounters {
    pub(crate) acquires: u64,
    pub(crate) requested_bytes: u64,
}

impl ClassCounters {
    pub(crate) fn add(&mut self, more: Self) {
        self.acquires += more.acquires;
        self.requested_bytes += more.requested_bytes;
    }
}

impl Cache {
    /// Creates an empty cache; `None` if the allocation fails.
    pub(crate) fn new(layouts: &[ClassLayout], sure: SureClasses) -> Option<FallibleArc<Self>> {
        let mut has_room = true;
        let mut slots = |class: usize| {
            let count = layouts.get(class).map_or(0, |layout| limit_max(layout.size_bytes));
            let slots = heap::slice(count, || AtomicPtr::new(std::ptr::null_mut()));
            has_room &= slots.is_some();
            slots.unwrap_or_default()
        };
        let magazine = |class| Magazine::new(layouts.get(class), slots(class));
        let magazines = std::array::from_fn(magazine);
        let cache = Self {
            guard: Guard::new(),
            sure,
            taken: std::array::from_fn(|_| AtomicU64::new(0)),
            classes: layouts.len(),
            credits: std::array::from_fn(|_| Credit::new()),
            magazines,
        };
        if has_room { FallibleArc::new(cache) } else { None }
    }

    #[inline(always)]
    fn magazine(&self, class: usize) -> &Magazine {
        &self.magazines[class & NO_CLASS]
    }

    /// Takes the newest buffer for `len` bytes, with its class. This is the fast path of
    /// [`acquire`](Self::acquire), for buffers that need no credit.
    ///
    /// `is_taken` is called if the fast path is closed; see [`open`](Self::open).
    #[inline(always)]
    pub(crate) fn acquire_newest(
        &self,
        len: usize,
        is_taken: impl FnOnce(FastSlot) -> bool,
    ) -> Option<(NonNull<u8>, usize)> {
        let class = self.sure.of(len)?;
        let magazine = self.magazine(class);
        let slot = magazine.pop_newest()?;
        if !self.guard.is_open(MAGAZINES) && is_taken(FastSlot::newest(class)) {
            return None;
        }
        magazine.count(len);
        Some((slot, class))
    }

    /// Stores a buffer as the newest. This is the fast path of [`release`](Self::release), for
    /// buffers that add no credit. False if the place is occupied or the fast path is closed.
    #[inline(always)]
    pub(crate) fn release_newest(&self, class: usize, slot: NonNull<u8>) -> bool {
        let newest = &self.magazine(class).newest;
        if !newest.load(Ordering::Relaxed).is_null() {
            return false;
        }
        set(newest, slot.as_ptr());
        self.guard.is_open(MAGAZINES) || take_back(newest)
    }

    /// The size class of `len`, as the fast path finds it; [`NO_CLASS`] if finding it takes a
    /// search.
    #[inline(always)]
    pub(crate) fn sure_class(&self, len: usize) -> usize {
        self.sure.of(len).unwrap_or(NO_CLASS)
    }

    /// Opens the fast path, and returns whether a reclaimer has taken the item in `place` that the
    /// thread tried to take. Only for the cache's thread, with the engine's lock held.
    pub(crate) fn open(&self, place: Option<FastSlot>) -> bool {
        let taken = place.is_some_and(|FastSlot(index)| {
            self.taken[index / 64].load(Ordering::Relaxed) >> (index % 64) & 1 != 0
        });
        self.taken.iter().for_each(|notes| notes.store(0, Ordering::Relaxed));
        self.guard.open();
        taken
    }

    /// Records that a reclaimer has emptied this place of the fast path, so that the cache's thread
    /// learns of it later. Call this with the engine's lock held.
    fn note_taken(&self, FastSlot(index): FastSlot) {
        let notes = &self.taken[index / 64];
        notes.store(notes.load(Ordering::Relaxed) | 1 << (index % 64), Ordering::Relaxed);
    }

    /// Takes a cached buffer of `class` for `len` bytes, and pays for it with the credit of `node`.
    /// The root needs no credit.
    #[inline(always)]
    pub(crate) fn acquire(
        &self,
        class: usize,
        len: usize,
        node: NodeId,
    ) -> CacheResult<Option<NonNull<u8>>> {
        let magazine = self.magazine(class);
        if len.wrapping_sub(1) >= magazine.size {
            return CacheResult { outcome: None, must_yield: false };
        }
        if let Err(Revoked { must_yield }) = self.guard.enter(needed(node)) {
            return CacheResult { outcome: None, must_yield };
        }
        let outcome = if node == ROOT {
            magazine.pop()
        } else if self.spend(CreditKind::Buffers, node, magazine.size as u64) {
            let slot = magazine.pop();
            if slot.is_none() {
                self.refund(node, magazine.size as u64);
            }
            slot
        } else {
            None
        };
        if outcome.is_some() {
            magazine.count(len);
        }
        CacheResult { outcome, must_yield: self.guard.leave() }
    }

    /// Takes a buffer that is already charged to its budget.
    pub(crate) fn acquire_charged(
        &self,
        class: usize,
        len: usize,
    ) -> CacheResult<Option<NonNull<u8>>> {
        self.acquire(class, len, ROOT)
    }

    /// Returns a buffer, whose bytes become credit of `node`; false if there is no room for the
    /// buffer or its bytes.
    #[inline(always)]
    pub(crate) fn release(
        &self,
        class: usize,
        slot: NonNull<u8>,
        node: NodeId,
    ) -> CacheResult<bool> {
        if class == NO_CLASS {
            return CacheResult { outcome: false, must_yield: false };
        }
        if let Err(Revoked { must_yield }) = self.guard.enter(needed(node)) {
            return CacheResult { outcome: false, must_yield };
        }
        let magazine = self.magazine(class);
        let outcome = if node == ROOT {
            magazine.push(slot)
        } else {
            !magazine.is_full()
                && self.earn(CreditKind::Buffers, node, magazine.size as u64)
                && (magazine.push(slot) || {
                    // The collector has lowered the limit in the meantime; the slow path releases
                    // the charge.
                    self.spend(CreditKind::Buffers, node, magazine.size as u64);
                    false
                })
        };
        CacheResult { outcome, must_yield: self.guard.leave() }
    }

    /// Takes the last released reservation if it had the same, nonzero size. This is the fast path
    /// of [`reserve`](Self::reserve). `is_taken` is used as in
    /// [`acquire_newest`](Self::acquire_newest).
    #[inline(always)]
    pub(crate) fn reserve_last(
        &self,
        node: NodeId,
        bytes: u64,
        is_taken: impl FnOnce(FastSlot) -> bool,
    ) -> bool {
        let credit = &self.credits[node % CREDITS_MAX];
        let is_found = bytes > 0
            && credit.last.load(Ordering::Relaxed) == bytes
            && credit.node.load(Ordering::Relaxed) == node as u32;
        if !is_found {
            return false;
        }
        set_u64(&credit.last, 0);
        self.guard.is_open(CREDITS) || !is_taken(FastSlot::last(node))
    }

    /// Keeps a released reservation for the next one of the same size. This is the fast path of
    /// [`unreserve`](Self::unreserve). False if there is no room for it or the fast path is closed.
    #[inline(always)]
    pub(crate) fn unreserve_last(&self, node: NodeId, bytes: u64) -> bool {
        let credit = &self.credits[node % CREDITS_MAX];
        let max = u64::from(credit.max.load(Ordering::Relaxed));
        let has_place = bytes > 0
            && credit.last.load(Ordering::Relaxed) == 0
            && credit.node.load(Ordering::Relaxed) == node as u32
            // This subtraction cannot wrap, because `reserved` never exceeds `max`.
            && bytes <= max.wrapping_sub(credit.reserved.load(Ordering::Relaxed));
        if !has_place {
            return false;
        }
        set_u64(&credit.last, bytes);
        self.guard.is_open(CREDITS) || take_bytes_back(&credit.last)
    }

    /// Takes `bytes` from the credit for reservations. False if there are too few, or if `bytes` is
    /// 0: the engine counts empty reservations itself.
    #[inline(always)]
    pub(crate) fn reserve(&self, node: NodeId, bytes: u64) -> CacheResult<bool> {
        if bytes == 0 {
            return CacheResult { outcome: false, must_yield: false };
        }
        if let Err(Revoked { must_yield }) = self.guard.enter(CREDITS) {
            return CacheResult { outcome: false, must_yield };
        }
        let outcome = self.spend(CreditKind::Reservations, node, bytes);
        CacheResult { outcome, must_yield: self.guard.leave() }
    }

    /// Adds `bytes` to the credit for reservations. False if there is no room for them, or if
    /// `bytes` is 0.
    #[inline(always)]
    pub(crate) fn unreserve(&self, node: NodeId, bytes: u64) -> CacheResult<bool> {
        if bytes == 0 {
            return CacheResult { outcome: false, must_yield: false };
        }
        if let Err(Revoked { must_yield }) = self.guard.enter(CREDITS) {
            return CacheResult { outcome: false, must_yield };
        }
        let outcome = self.earn(CreditKind::Reservations, node, bytes);
        CacheResult { outcome, must_yield: self.guard.leave() }
    }

    /// Runs `work` on the magazine of `class`, unless it is revoked.
    pub(crate) fn with_magazine<T>(
        &self,
        class: usize,
        work: impl FnOnce(MagazineAccess<'_>) -> T,
    ) -> CacheResult<Option<T>> {
        if let Err(Revoked { must_yield }) = self.guard.enter(MAGAZINES) {
            return CacheResult { outcome: None, must_yield };
        }
        let outcome = work(MagazineAccess { magazine: self.magazine(class) });
        CacheResult { outcome: Some(outcome), must_yield: self.guard.leave() }
    }

    #[inline(always)]
    fn spend(&self, of: CreditKind, node: NodeId, bytes: u64) -> bool {
        let credit = &self.credits[node % CREDITS_MAX];
        credit.add_last();
        let own = credit.of(of);
        let left = own.load(Ordering::Relaxed).checked_sub(bytes);
        match left {
            Some(left) if credit.node.load(Ordering::Relaxed) == node as u32 => {
                own.store(left, Ordering::Relaxed);
                true
            }
            _ => false,
        }
    }

    #[inline(always)]
    fn earn(&self, of: CreditKind, node: NodeId, bytes: u64) -> bool {
        let credit = &self.credits[node % CREDITS_MAX];
        credit.add_last();
        let own = credit.of(of);
        let sum = own.load(Ordering::Relaxed).saturating_add(bytes);
        let has_place = credit.node.load(Ordering::Relaxed) == node as u32
            && sum <= u64::from(credit.max.load(Ordering::Relaxed));
        if has_place {
            own.store(sum, Ordering::Relaxed);
        }
        has_place
    }

    /// Creates an entry for `node` with up to `max` bytes of credit, unless another budget has
    /// credit there.
    pub(crate) fn open_credit(&self, node: NodeId, max: u32) -> CacheResult<()> {
        if let Err(Revoked { must_yield }) = self.guard.enter(CREDITS) {
            return CacheResult { outcome: (), must_yield };
        }
        let credit = &self.credits[node % CREDITS_MAX];
        credit.add_last();
        let others = credit.used.load(Ordering::Relaxed) | credit.reserved.load(Ordering::Relaxed);
        if credit.node.load(Ordering::Relaxed) == node as u32 || others == 0 {
            credit.node.store(node as u32, Ordering::Relaxed);
            credit.max.store(max, Ordering::Relaxed);
        }
        CacheResult { outcome: (), must_yield: self.guard.leave() }
    }

    /// Closes all credit entries, because a budget was removed or its limit has changed. Call this
    /// only while credits are revoked.
    pub(crate) fn close_credits(&self) {
        self.credits.iter().for_each(|credit| credit.max.store(0, Ordering::Relaxed));
    }

    /// Adds `bytes` back to the buffer credit of `node`, after [`spend`](Self::spend) has taken
    /// them.
    fn refund(&self, node: NodeId, bytes: u64) {
        let own = self.credits[node % CREDITS_MAX].of(CreditKind::Buffers);
        own.store(own.load(Ordering::Relaxed) + bytes, Ordering::Relaxed);
    }

    /// Removes all buffers. Only for the current owner of the cache, with the engine's lock held.
    pub(crate) fn drain_magazines(&self, mut take: impl FnMut(usize, NonNull<u8>)) {
        for (class, magazine) in self.magazines[..self.classes].iter().enumerate() {
            self.take_newest(class).into_iter().for_each(|slot| take(class, slot));
            while let Some(slot) = magazine.pop_older() {
                take(class, slot);
            }
        }
    }

    /// Removes all credits. Only for the current owner of the cache, with the engine's lock held.
    pub(crate) fn drain_credits(&self, mut take: impl FnMut(CreditKind, NodeId, u64)) {
        for credit in self.credits.iter() {
            let node = credit.node.load(Ordering::Relaxed) as NodeId;
            // Pairs with the Release store of a thread that drops a reservation. That thread has
            // finished reading the budget's record before the store.
            let last = credit.last.swap(0, Ordering::Acquire);
            if last > 0 {
                self.note_taken(FastSlot::last(node));
                take(CreditKind::Reservations, node, last);
            }
            for of in [CreditKind::Buffers, CreditKind::Reservations] {
                let own = credit.of(of);
                let bytes = own.load(Ordering::Relaxed);
                if bytes > 0 {
                    own.store(0, Ordering::Relaxed);
                    take(of, node, bytes);
                }
            }
        }
    }

    /// Calls `visit` for every credit with the node, the bytes for buffers and those for
    /// reservations. Any thread may call this.
    pub(crate) fn each_credit(&self, mut visit: impl FnMut(NodeId, u64, u64)) {
        for credit in self.credits.iter() {
            let bytes = |of| credit.of(of).load(Ordering::Relaxed);
            let node = credit.node.load(Ordering::Relaxed) as NodeId;
            let last = credit.last.load(Ordering::Relaxed);
            visit(node, bytes(CreditKind::Buffers), bytes(CreditKind::Reservations) + last);
        }
    }

    /// How many buffers of `class` are cached. Any thread may call this.
    pub(crate) fn held(&self, class: usize) -> usize {
        let Magazine { newest, held, .. } = &self.magazines[class];
        let newest = !newest.load(Ordering::Relaxed).is_null();
        held.load(Ordering::Relaxed) as usize + usize::from(newest)
    }

    /// Counts a buffer that did not come from the magazine. Only for the cache's thread.
    pub(crate) fn count(&self, class: usize, len: usize) {
        self.magazines[class].count(len);
    }

    pub(crate) fn counts(&self, class: usize) -> ClassCounters {
        let magazine = &self.magazines[class];
        ClassCounters {
            acquires: magazine.acquires.load(Ordering::Relaxed),
            requested_bytes: magazine.requested.load(Ordering::Relaxed),
        }
    }

    /// How many buffers of `class` are exchanged at once.
    pub(crate) fn batch(&self, class: usize) -> usize {
        self.magazine(class).batch()
    }

    /// Returns the lowest number of cached buffers of `class` since the last call. `seen` carries
    /// state from one call to the next. Only the collector calls this.
    pub(crate) fn take_low(&self, class: usize, seen: &mut SeenNewest) -> usize {
        let Magazine { newest, held, low, acquires, .. } = &self.magazines[class];
        let held = held.load(Ordering::Relaxed);
        let lowest = low.load(Ordering::Relaxed).min(held);
        low.store(held, Ordering::Relaxed);
        let now = SeenNewest {
            address: newest.load(Ordering::Relaxed).addr(),
            acquires: acquires.load(Ordering::Relaxed),
        };
        // The newest buffer can come and go without changing `low`, but each acquire is counted.
        let is_rested = now.address != 0 && now == *seen;
        *seen = now;
        lowest as usize + usize::from(is_rested)
    }

    /// Ends the collector's sample of `class`: resets its count of exchanges, and lowers its limit
    /// if `is_unneeded`. Only for the collector.
    pub(crate) fn end_sample(&self, class: usize, is_unneeded: bool) {
        self.magazines[class].end_sample(is_unneeded);
    }

    /// Removes the `count` oldest buffers of `class`. Only for the current owner of the cache, with
    /// the engine's lock held.
    pub(crate) fn take_oldest(
        &self,
        class: usize,
        count: usize,
        mut take: impl FnMut(NonNull<u8>),
    ) {
        let older = self.magazines[class].take_older(count, &mut take);
        if older < count {
            self.take_newest(class).into_iter().for_each(take);
        }
    }

    /// Removes the newest buffer, which its thread may be taking at the same moment. Only for the
    /// current owner of the cache, with the engine's lock held.
    fn take_newest(&self, class: usize) -> Option<NonNull<u8>> {
        let newest = &self.magazines[class].newest;
        let slot = NonNull::new(newest.swap(std::ptr::null_mut(), Ordering::Acquire))?;
        self.note_taken(FastSlot::newest(class));
        Some(slot)
    }
}

/// The parts of the cache that an operation on `node` needs, and that therefore must not be
/// revoked. Buffers of the root need no credit.
#[inline(always)]
fn needed(node: NodeId) -> u32 {
    if node == ROOT { MAGAZINES } else { MAGAZINES | CREDITS }
}

/// Access to a magazine by its thread.
#[derive(Debug)]
pub(crate) struct MagazineAccess<'a> {
    magazine: &'a Magazine,
}

impl MagazineAccess<'_> {
    /// Moves buffers from `batch` into the magazine while there is room; the rest stays in `batch`.
    pub(crate) fn fill(&self, batch: &mut Batch) {
        while let Some(slot) = batch.pop() {
            if !self.magazine.push_older(slot.as_ptr()) {
                batch.push(slot);
                break;
            }
        }
    }

    /// If the magazine is full, removes its older half, up to one batch.
    pub(crate) fn spill(&self) -> Option<Batch> {
        if !self.magazine.is_full() {
            return None;
        }
        let mut batch = Batch::new();
        self.magazine.take_older(self.magazine.batch(), |slot| batch.push(slot));
        self.magazine.exchanged(SPILL);
        (batch.len() > 0).then_some(batch)
    }

    /// Counts the refill of the magazine as an exchange with the depot or the arena. Frequent
    /// exchanges double the magazine's limit.
    pub(crate) fn refilled(&self) {
        self.magazine.exchanged(REFILL);
    }

    /// How many batches of this class the depot may hold: few for large buffers, unless they are
    /// exchanged often.
    pub(crate) fn depot_cells(&self) -> usize {
        if self.magazine.has_grown() {
            return usize::MAX;
        }
        DEPOT_BYTES / (self.magazine.size * self.magazine.batch()).max(1)
    }

    pub(crate) fn push(&self, slot: NonNull<u8>) -> bool {
        self.magazine.push(slot)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.magazine.is_empty()
    }
}

impl Magazine {
    fn new(layout: Option<&ClassLayout>, slots: Box<[AtomicPtr<u8>]>) -> Self {
        let size = layout.map_or(0, |layout| layout.size_bytes);
        Self {
            newest: AtomicPtr::new(std::ptr::null_mut()),
            held: AtomicU32::new(0),
            limit: AtomicU32::new(limit_first(size) as u32),
            low: AtomicU32::new(0),
            exchanges: AtomicU32::new(0),
            slots,
            acquires: AtomicU64::new(0),
            requested: AtomicU64::new(0),
            size,
        }
    }

    fn is_full(&self) -> bool {
        self.held.load(Ordering::Relaxed) >= self.limit.load(Ordering::Relaxed)
    }

    /// How many buffers are exchanged at once.
    fn batch(&self) -> usize {
        let limit = self.limit.load(Ordering::Relaxed) as usize;
        limit.div_ceil(2).clamp(1, BATCH_MAX)
    }

    fn has_grown(&self) -> bool {
        self.limit.load(Ordering::Relaxed) as usize > limit_first(self.size)
    }

    /// Counts an exchange of a batch, and doubles the limit after `GROWTH_EXCHANGES` of them.
    fn exchanged(&self, direction: u32) {
        let exchanges = (self.exchanges.load(Ordering::Relaxed) + 1) | direction;
        if exchanges & !(REFILL | SPILL) < GROWTH_EXCHANGES {
            return self.exchanges.store(exchanges, Ordering::Relaxed);
        }
        self.exchanges.store(0, Ordering::Relaxed);
        let has_bursts = exchanges & (REFILL | SPILL) == REFILL | SPILL;
        let most = if has_bursts { self.slots.len() } else { limit_one_way(self.size) };
        let limit = self.limit.load(Ordering::Relaxed);
        self.limit.store((2 * limit).max(1).min(most as u32).max(limit), Ordering::Relaxed);
    }

    /// Resets the number of exchanges, and lowers the limit if buffers were not needed.
    fn end_sample(&self, is_unneeded: bool) {
        self.exchanges.store(0, Ordering::Relaxed);
        if is_unneeded {
            let limit = self.limit.load(Ordering::Relaxed) as usize / 2;
            self.limit.store(limit.max(limit_first(self.size)) as u32, Ordering::Relaxed);
        }
    }

    fn is_empty(&self) -> bool {
        self.newest.load(Ordering::Relaxed).is_null() && self.held.load(Ordering::Relaxed) == 0
    }

    #[inline(always)]
    fn pop_newest(&self) -> Option<NonNull<u8>> {
        let newest = NonNull::new(self.newest.load(Ordering::Relaxed))?;
        set(&self.newest, std::ptr::null_mut());
        Some(newest)
    }

    /// Adds a buffer; false if the magazine is full. If `newest` is occupied, both buffers move to
    /// `slots`. When many buffers are returned in a row, every second one then finds `newest` empty
    /// and can use the fast path.
    #[inline(always)]
    fn push(&self, slot: NonNull<u8>) -> bool {
        let newest = self.newest.load(Ordering::Relaxed);
        if newest.is_null() {
            set(&self.newest, slot.as_ptr());
            return true;
        }
        if !self.push_older(newest) {
            return false;
        }
        let is_older = self.push_older(slot.as_ptr());
        set(&self.newest, if is_older { std::ptr::null_mut() } else { slot.as_ptr() });
        true
    }

    #[inline(always)]
    fn push_older(&self, slot: *mut u8) -> bool {
        let held = self.held.load(Ordering::Relaxed);
        match self.slots.get(held as usize) {
            Some(place) if held < self.limit.load(Ordering::Relaxed) => {
                place.store(slot, Ordering::Relaxed);
                self.held.store(held + 1, Ordering::Relaxed);
                true
            }
            _ => false,
        }
    }

    #[inline(always)]
    fn pop(&self) -> Option<NonNull<u8>> {
        self.pop_newest().or_else(|| self.pop_older())
    }

    #[inline(always)]
    fn pop_older(&self) -> Option<NonNull<u8>> {
        let held = self.held.load(Ordering::Relaxed).wrapping_sub(1);
        match self.slots.get(held as usize) {
            Some(place) => {
                self.set_held(held);
                NonNull::new(place.load(Ordering::Relaxed))
            }
            None => {
                self.low.store(0, Ordering::Relaxed);
                None
            }
        }
    }

    #[inline(always)]
    fn count(&self, len: usize) {
        add(&self.acquires, 1);
        add(&self.requested, len as u64);
    }

    /// Removes up to `count` of the oldest buffers in `slots`; returns how many.
    fn take_older(&self, count: usize, mut take: impl FnMut(NonNull<u8>)) -> usize {
        let held = self.held.load(Ordering::Relaxed) as usize;
        let count = count.min(held);
        for place in &self.slots[..count] {
            if let Some(slot) = NonNull::new(place.load(Ordering::Relaxed)) {
                take(slot);
            }
        }
        for index in count..held {
            let slot = self.slots[index].load(Ordering::Relaxed);
            self.slots[index - count].store(slot, Ordering::Relaxed);
        }
        self.set_held((held - count) as u32);
        count
    }

    #[inline(always)]
    fn set_held(&self, held: u32) {
        self.held.store(held, Ordering::Relaxed);
        if held < self.low.load(Ordering::Relaxed) {
            self.low.store(held, Ordering::Relaxed);
        }
    }
}

impl Credit {
    fn new() -> Self {
        Self {
            node: AtomicU32::new(0),
            max: AtomicU32::new(0),
            used: AtomicU64::new(0),
            reserved: AtomicU64::new(0),
            last: AtomicU64::new(0),
        }
    }

    /// Adds the last reservation to `reserved`. Only for the cache's thread, while it is busy.
    fn add_last(&self) {
        let last = self.last.load(Ordering::Relaxed);
        if last > 0 {
            set_u64(&self.last, 0);
            self.reserved.store(self.reserved.load(Ordering::Relaxed) + last, Ordering::Relaxed);
        }
    }

    #[inline(always)]
    fn of(&self, of: CreditKind) -> &AtomicU64 {
        match of {
            CreditKind::Buffers => &self.used,
            CreditKind::Reservations => &self.reserved,
        }
    }
}

/// Takes back the buffer that the thread has stored while the fast path was closed. Returns true if
/// a reclaimer has already taken the buffer.
#[cold]
#[inline(never)]
fn take_back(newest: &AtomicPtr<u8>) -> bool {
    newest.swap(std::ptr::null_mut(), Ordering::Relaxed).is_null()
}

/// Takes back the reserved bytes that the thread has stored while the fast path was closed. Returns
/// true if a reclaimer has already taken them.
#[cold]
#[inline(never)]
fn take_bytes_back(last: &AtomicU64) -> bool {
    last.swap(0, Ordering::Relaxed) == 0
}

/// Stores into a place that a reclaimer swaps. It is a release store, because the swap may come
/// before the fence that otherwise publishes the thread's writes.
///
/// Under loom this is a swap instead of a store, because loom assumes that a store after a swap may
/// have come before the swap.
#[inline(always)]
fn set(place: &AtomicPtr<u8>, slot: *mut u8) {
    if cfg!(loom) {
        place.swap(slot, Ordering::Release);
    } else {
        place.store(slot, Ordering::Release);
    }
}

/// Stores `bytes` into a place that a reclaimer swaps, with the ordering that [`set`] explains.
#[inline(always)]
fn set_u64(place: &AtomicU64, bytes: u64) {
    if cfg!(loom) {
        place.swap(bytes, Ordering::Release);
    } else {
        place.store(bytes, Ordering::Release);
    }
}

/// Increments a counter that only the calling thread writes.
#[inline(always)]
fn add(count: &AtomicU64, more: u64) {
    count.store(count.load(Ordering::Relaxed).wrapping_add(more), Ordering::Relaxed);
}
