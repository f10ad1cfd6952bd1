//! The guard under loom, alone and with a real cache.
//!
//! `xtask/loom` says how to run it. The models with three threads or a whole cache try two or three
//! preemptions, as many as are possible within seconds; the others are complete.
//!
//! The fences come from loom here: a light and a heavy one are both `SeqCst` fences, which matches
//! the effect of `membarrier`. Each is necessary. Without the light one in `enter`, or without the
//! heavy one, `a_cache_never_has_two_owners` fails. Without the light one in `leave`,
//! `nothing_that_is_revoked_stays_behind` fails. Without the one in `is_open`, or without the
//! records of taken items, the models of the fast path fail.

use std::num::NonZeroUsize;
use std::ptr::NonNull;

use loom::cell::UnsafeCell;
use loom::sync::{Arc, Mutex};
use loom::thread;

use super::{CREDITS, Guard, MAGAZINES, Revoked, heavy_fence};
use crate::accounting::classes::SizeClasses;
use crate::accounting::layout::ClassLayout;
use crate::accounting::ledger::ROOT;
use crate::cache::{Cache, CreditKind, FastSlot};
use crate::sys::page_bytes;

/// Data behind a guard, revoked as [`CREDITS`], and where it goes when it is reclaimed.
struct Guarded {
    guard: Guard,
    /// Not atomic, so that loom detects concurrent access.
    kept: UnsafeCell<u32>,
    given_up: Mutex<u32>,
}

impl Guarded {
    fn new() -> Arc<Self> {
        let kept = UnsafeCell::new(0);
        let given_up = Mutex::new(0);
        Arc::new(Self { guard: Guard::new(), kept, given_up })
    }

    /// Changes the data. Only for its current owner.
    #[allow(unsafe_code, reason = "loom checks for concurrent access")]
    fn change<T>(&self, change: impl FnOnce(&mut u32) -> T) -> T {
        // SAFETY: loom fails if another access is not ordered before or after this one.
        self.kept.with_mut(|kept| change(unsafe { &mut *kept }))
    }

    /// Adds one to the thread's own data. If that data is revoked, it adds one to the reclaimed
    /// data instead.
    fn add(&self) {
        let must_yield = match self.guard.enter(CREDITS) {
            Ok(()) => {
                self.change(|kept| *kept += 1);
                self.guard.leave()
            }
            Err(Revoked { must_yield }) => {
                *self.given_up.lock().unwrap() += 1;
                must_yield
            }
        };
        if must_yield {
            let mut given_up = self.given_up.lock().unwrap();
            if self.guard.is_pending() {
                if self.guard.revoked() & CREDITS != 0 {
                    *given_up += self.change(std::mem::take);
                }
                self.guard.settle();
            }
        }
    }

    /// Reclaims the parts in `flags`, and restores them at once if `restores`.
    fn reclaim(&self, flags: u32, restores: bool) {
        let mut given_up = self.given_up.lock().unwrap();
        self.guard.revoke(flags);
        heavy_fence();
        if !self.guard.is_busy() {
            if flags & CREDITS != 0 {
                *given_up += self.change(std::mem::take);
            }
            self.guard.settle();
        }
        if restores {
            self.guard.restore(0);
        }
    }

    fn sums(&self) -> (u32, u32) {
        (self.change(|kept| *kept), *self.given_up.lock().unwrap())
    }
}

#[test]
fn a_cache_never_has_two_owners() {
    loom::model(|| {
        let guarded = Guarded::new();
        let owner = thread::spawn({
            let guarded = Arc::clone(&guarded);
            move || (0..2).for_each(|_| guarded.add())
        });
        guarded.reclaim(CREDITS, true);
        owner.join().unwrap();
        assert!(!guarded.guard.is_pending(), "everything revoked was yielded");
        let (kept, given_up) = guarded.sums();
        assert_eq!(kept + given_up, 2);
    });
}

#[test]
fn nothing_that_is_revoked_stays_behind() {
    loom::model(|| {
        let guarded = Guarded::new();
        let owner = thread::spawn({
            let guarded = Arc::clone(&guarded);
            move || (0..2).for_each(|_| guarded.add())
        });
        guarded.reclaim(CREDITS, false);
        owner.join().unwrap();
        assert!(!guarded.guard.is_pending());
        assert_eq!(guarded.sums(), (0, 2));
    });
}

/// The second reclaimer needs another part, so the thread may also enter after reading the flags
/// that the second reclaimer has stored.
#[test]
fn two_reclaimers_and_the_thread_lose_nothing() {
    for flags in [CREDITS, MAGAZINES] {
        let mut model = loom::model::Builder::new();
        model.preemption_bound = Some(3);
        model.check(move || {
            let guarded = Guarded::new();
            guarded.add();
            let reclaimers = [CREDITS, flags].map(|flags| {
                let guarded = Arc::clone(&guarded);
                thread::spawn(move || guarded.reclaim(flags, true))
            });
            guarded.add();
            reclaimers.into_iter().for_each(|reclaimer| reclaimer.join().unwrap());
            let (kept, given_up) = guarded.sums();
            assert_eq!(kept + given_up, 2);
        });
    }
}

/// A cache with one class, and the slots that are neither in it nor in use.
struct Shared {
    cache: crate::sys::heap::FallibleArc<Cache>,
    arena: Mutex<Vec<usize>>,
}

const SIZE: usize = 64 << 10;

impl Shared {
    fn new(slots: usize) -> Arc<Self> {
        let classes = SizeClasses::new([SIZE]).unwrap();
        let layouts = [ClassLayout::of(page_bytes(), SIZE)];
        let cache = Cache::new(&layouts, classes.sure().clone()).unwrap();
        (1..=slots).for_each(|slot| assert!(cache.release(0, address(slot), ROOT).outcome));
        Arc::new(Self { cache, arena: Mutex::new(Vec::new()) })
    }

    fn yield_revoked(&self, must_yield: bool) {
        if !must_yield {
            return;
        }
        let mut arena = self.arena.lock().unwrap();
        if self.cache.guard.is_pending() {
            if self.cache.guard.revoked() & MAGAZINES != 0 {
                self.cache.drain_magazines(|_, slot| arena.push(slot.addr().get()));
            }
            self.cache.guard.settle();
            self.cache.open(None);
        }
    }

    fn is_taken(&self, place: FastSlot) -> bool {
        let _arena = self.arena.lock().unwrap();
        self.cache.open(Some(place))
    }

    fn open(&self) {
        if self.cache.guard.is_closed() {
            let _arena = self.arena.lock().unwrap();
            self.cache.open(None);
        }
    }

    fn take(&self) -> Option<NonNull<u8>> {
        if let Some((slot, _)) = self.cache.acquire_newest(SIZE, |place| self.is_taken(place)) {
            return Some(slot);
        }
        self.open();
        let attempt = self.cache.acquire(0, SIZE, ROOT);
        self.yield_revoked(attempt.must_yield);
        attempt.outcome
    }

    fn give(&self, slot: NonNull<u8>) {
        if self.cache.release_newest(0, slot) {
            return;
        }
        self.open();
        let attempt = self.cache.release(0, slot, ROOT);
        self.yield_revoked(attempt.must_yield);
        if !attempt.outcome {
            self.arena.lock().unwrap().push(slot.addr().get());
        }
    }

    fn reclaim(&self, how_many: Option<usize>) {
        let mut arena = self.arena.lock().unwrap();
        let Self { cache, .. } = self;
        cache.guard.revoke(MAGAZINES);
        heavy_fence();
        if !cache.guard.is_busy() {
            let mut take = |slot: NonNull<u8>| arena.push(slot.addr().get());
            match how_many {
                Some(count) => cache.take_oldest(0, count, take),
                None => cache.drain_magazines(|_, slot| take(slot)),
            }
            cache.guard.settle();
        }
        if how_many.is_some() {
            cache.guard.restore(0);
        }
    }

    /// Every slot, wherever it is.
    fn slots(&self) -> Vec<usize> {
        let mut slots = self.arena.lock().unwrap().clone();
        self.cache.drain_magazines(|_, slot| slots.push(slot.addr().get()));
        slots.sort_unstable();
        slots
    }
}

/// The address of a slot, which is never accessed.
fn address(slot: usize) -> NonNull<u8> {
    NonNull::without_provenance(NonZeroUsize::new(slot).unwrap())
}

fn check_slots(how_many: Option<usize>) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    model.check(move || {
        let shared = Shared::new(3);
        let reclaimer = thread::spawn({
            let shared = Arc::clone(&shared);
            move || shared.reclaim(how_many)
        });
        let first = shared.take();
        let second = shared.take();
        [first, second].into_iter().flatten().for_each(|slot| shared.give(slot));
        reclaimer.join().unwrap();
        assert!(!shared.cache.guard.is_pending());
        if how_many.is_none() {
            assert_eq!(shared.cache.held(0), 0, "a revoked cache keeps nothing");
        }
        assert_eq!(shared.slots(), [1, 2, 3]);
    });
}

#[test]
fn a_cache_that_is_drained_loses_no_slot_and_doubles_none() {
    check_slots(None);
}

#[test]
fn a_cache_whose_oldest_are_taken_loses_no_slot_and_doubles_none() {
    check_slots(Some(2));
}

/// One slot is taken and returned on the fast path while it is reclaimed twice. The thread then
/// takes it from its new place.
#[test]
fn the_newest_buffer_has_one_owner() {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    model.check(move || {
        let shared = Shared::new(1);
        let reclaimer = thread::spawn({
            let shared = Arc::clone(&shared);
            move || (0..2).for_each(|_| shared.reclaim(Some(1)))
        });
        for _ in 0..2 {
            let cached = shared.take();
            let mut arena = shared.arena.lock().unwrap();
            let in_arena = arena.pop();
            drop(arena);
            assert!(cached.is_none() || in_arena.is_none(), "it is in one place");
            if let Some(slot) = cached.or(in_arena.map(address)) {
                shared.give(slot);
            }
        }
        reclaimer.join().unwrap();
        assert_eq!(shared.slots(), [1]);
    });
}

/// Having taken a slot from a place once must not affect later operations.
#[test]
fn what_was_taken_before_is_forgotten() {
    loom::model(move || {
        let shared = Shared::new(1);
        shared.reclaim(Some(1));
        assert_eq!(shared.take(), None);
        let slot = shared.arena.lock().unwrap().pop().unwrap();
        shared.give(address(slot));
        let reclaimer = thread::spawn({
            let shared = Arc::clone(&shared);
            move || shared.reclaim(Some(1))
        });
        if let Some(slot) = shared.take() {
            shared.give(slot);
        }
        reclaimer.join().unwrap();
        assert_eq!(shared.slots(), [1]);
    });
}

/// A cache with credit, and the free bytes of the ledger.
struct Account {
    cache: crate::sys::heap::FallibleArc<Cache>,
    free: Mutex<u64>,
}

const BYTES: u64 = 100;
const NODE: usize = 1;

impl Account {
    fn is_taken(&self, place: FastSlot) -> bool {
        let _free = self.free.lock().unwrap();
        self.cache.open(Some(place))
    }

    fn release(&self) {
        if self.cache.unreserve_last(NODE, BYTES) {
            return;
        }
        let mut free = self.free.lock().unwrap();
        self.cache.open(None);
        *free += BYTES;
    }

    fn reserve(&self) -> bool {
        if self.cache.reserve_last(NODE, BYTES, |place| self.is_taken(place)) {
            return true;
        }
        let mut free = self.free.lock().unwrap();
        self.cache.open(None);
        let is_granted = *free >= BYTES;
        *free -= if is_granted { BYTES } else { 0 };
        is_granted
    }

    fn reclaim(&self, restores: bool) {
        let mut free = self.free.lock().unwrap();
        self.cache.guard.revoke(CREDITS);
        heavy_fence();
        assert!(!self.cache.guard.is_busy(), "the fast path does not mark the thread busy");
        self.cache.drain_credits(|of, node, bytes| {
            assert_eq!((of, node), (CreditKind::Reservations, NODE));
            *free += bytes;
        });
        self.cache.guard.settle();
        if restores {
            self.cache.guard.restore(0);
        }
    }
}

/// Reclaiming credit finds all of it, and none of it twice.
fn check_bytes(restores: bool) {
    let mut model = loom::model::Builder::new();
    model.preemption_bound = Some(3);
    model.check(move || {
        let classes = SizeClasses::new([SIZE]).unwrap();
        let cache =
            Cache::new(&[ClassLayout::of(page_bytes(), SIZE)], classes.sure().clone()).unwrap();
        assert!(!cache.open_credit(NODE, 2 * BYTES as u32).must_yield);
        let account = Arc::new(Account { cache, free: Mutex::new(0) });
        let reclaimer = thread::spawn({
            let account = Arc::clone(&account);
            move || (0..2).for_each(|_| account.reclaim(restores))
        });
        account.release();
        if account.reserve() {
            account.release();
        }
        reclaimer.join().unwrap();
        let mut credit = 0;
        account.cache.each_credit(|_, _, reserved| credit += reserved);
        assert!(restores || credit == 0, "revoked credit is reclaimed");
        assert_eq!(*account.free.lock().unwrap() + credit, BYTES);
    });
}

#[test]
fn a_reservation_that_is_left_is_credit_once() {
    check_bytes(true);
}

#[test]
fn a_reservation_that_is_left_while_revoked_is_free() {
    check_bytes(false);
}
