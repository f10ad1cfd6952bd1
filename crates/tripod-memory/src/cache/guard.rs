//! The guard of a thread's cache, which lets other threads revoke it.
//!
//! A thread uses its own cache without an atomic read-modify-write and without a fence: it marks
//! itself busy and checks whether the cache has been revoked. A *reclaimer* is a thread that needs
//! the memory in the cache and holds the engine's lock. It revokes the cache, makes every thread of
//! the process execute a full fence with one `membarrier(2)`, and then checks whether the owner is
//! busy. This is Dekker's algorithm with the cost of both fences moved to the rare side.
//!
//! # Access rules
//! | `revoked` has one of the needed flags | `busy` | owner of the cache |
//! |---|---|---|
//! | no | either | its thread |
//! | yes, after the fence | no | the reclaimer, until it restores |
//! | yes, after the fence | yes | its thread, until it leaves |
//!
//! After any revocation, the thread also has to [open](Guard::open) the guard before it enters
//! again.
//!
//! A reclaimer does not wait here. If the thread is busy, the reclaimer leaves the flag [`PENDING`]
//! set. The thread checks that flag at the end of its operation, and *yields* the revoked memory:
//! it hands that memory to the engine itself. So everything in a revoked cache is reclaimed, at the
//! latest when its thread has finished its operation.
//!
//! # Fast path
//! A place that holds a single item, such as the newest buffer of a magazine, is accessed without
//! marking the thread busy. The thread takes or stores the item *and then* checks whether the [fast
//! path is open](Guard::is_open). If it is open, no reclaimer has accessed the place, because a
//! reclaimer closes the fast path before its fence. If it is closed, a reclaimer may have been
//! faster:
//! - After storing an item, the thread swaps it out again, unless the reclaimer has already done
//!   so.
//! - After taking an item, the thread checks whether a reclaimer has recorded that it took the same
//!   one.
//!
//! Only the thread opens the fast path again, with the engine's lock held and after reading those
//! records. Until then it does not use its cache, so a closed fast path hides no new items.
//!
//! # Fences
//! [`light_fence`] in the thread pairs with [`heavy_fence`] in the reclaimer: if each side stores
//! and then loads what the other stored, at least one sees the other's store. Without `membarrier`,
//! both are full fences, and the flag [`SYMMETRIC`] makes the thread take the slow path. The
//! `Release` of `busy = false` pairs with the `Acquire` in [`Guard::is_busy`]: a reclaimer that
//! finds the thread idle sees all its writes. In the other direction, the `Release` of every store
//! to `revoked` pairs with the `Acquire` in [`Guard::enter`].

#[cfg(not(loom))]
use crate::sync::compiler_fence;
use crate::sync::{AtomicBool, AtomicU32, Ordering, fence};
use crate::sys;

#[cfg(all(test, loom))]
mod model;

/// Set while a reclaimer has taken the cached buffers (the magazines) away from the thread, which
/// may not use them.
pub(crate) const MAGAZINES: u32 = 1;
/// Set while a reclaimer has taken the prepaid budget bytes (the credits) away from the thread,
/// which may not use them.
pub(crate) const CREDITS: u32 = 2;
/// The thread was in the middle of an operation when its cache was revoked, and has to hand the
/// memory back to the engine when that operation ends.
pub(crate) const PENDING: u32 = 4;
/// The kernel lacks `membarrier`, so the thread executes full fences itself. This never changes.
const SYMMETRIC: u32 = 8;
/// A reclaimer has revoked the cache since the thread last opened the guard. This closes the fast
/// path, and `enter` fails too.
const CLOSED: u32 = 16;

/// Decides whether a cache belongs to its thread or to a reclaimer. Each cache has one guard.
#[derive(Debug)]
pub(crate) struct Guard {
    /// Whether the cache's thread is in the middle of an operation. Only that thread writes it.
    busy: AtomicBool,
    /// The flags, such as which parts of the cache are revoked. They are written with the engine's
    /// lock held.
    revoked: AtomicU32,
}

/// Why a thread may not use its cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Revoked {
    /// Whether the thread has to hand the revoked parts of its cache back to the engine.
    pub(crate) must_yield: bool,
}

impl Guard {
    pub(crate) fn new() -> Self {
        let fences = if sys::register_barrier() { 0 } else { SYMMETRIC };
        Self { busy: AtomicBool::new(false), revoked: AtomicU32::new(fences) }
    }

    /// Starts an operation that needs the parts in `needed`. Only for the cache's thread.
    ///
    /// # Errors
    /// [`Revoked`] if one of them is revoked. The thread was busy for a moment, so it has to obey
    /// `must_yield` as after [`leave`](Self::leave).
    #[inline(always)]
    pub(crate) fn enter(&self, needed: u32) -> Result<(), Revoked> {
        self.busy.store(true, Ordering::Relaxed);
        light_fence();
        let revoked = self.revoked.load(Ordering::Acquire);
        if revoked & (needed | SYMMETRIC | CLOSED) == 0 {
            return Ok(());
        }
        self.enter_slowly(needed)
    }

    #[cold]
    fn enter_slowly(&self, needed: u32) -> Result<(), Revoked> {
        fence(Ordering::SeqCst);
        if self.revoked.load(Ordering::Acquire) & (needed | CLOSED) == 0 {
            return Ok(());
        }
        Err(Revoked { must_yield: self.leave() })
    }

    /// Ends the operation. Returns true if the thread has to hand the revoked parts of its cache
    /// back to the engine.
    #[inline(always)]
    pub(crate) fn leave(&self) -> bool {
        self.busy.store(false, Ordering::Release);
        light_fence();
        let revoked = self.revoked.load(Ordering::Acquire);
        revoked & (PENDING | SYMMETRIC) != 0 && self.leave_slowly()
    }

    #[cold]
    fn leave_slowly(&self) -> bool {
        fence(Ordering::SeqCst);
        self.revoked.load(Ordering::Acquire) & PENDING != 0
    }

    /// Whether the fast path for the parts in `needed` is open. If so, no reclaimer has interfered
    /// with the access that the thread has just made. Only the cache's thread calls this.
    #[inline(always)]
    pub(crate) fn is_open(&self, needed: u32) -> bool {
        light_fence();
        let revoked = self.revoked.load(Ordering::Acquire);
        revoked & (needed | SYMMETRIC | CLOSED) == 0 || self.is_open_slowly(needed)
    }

    // Repeats the check with a full fence. It is never inlined, because dropping a buffer is
    // inlined only while it takes a handful of instructions.
    #[cold]
    #[inline(never)]
    fn is_open_slowly(&self, needed: u32) -> bool {
        fence(Ordering::SeqCst);
        self.revoked.load(Ordering::Acquire) & (needed | CLOSED) == 0
    }

    /// Whether the thread has to open the fast path before its next operation.
    pub(crate) fn is_closed(&self) -> bool {
        self.revoked.load(Ordering::Relaxed) & CLOSED != 0
    }

    /// Opens the fast path again. Only for the cache's thread, with the engine's lock held and no
    /// operation in progress.
    pub(crate) fn open(&self) {
        let before = self.revoked.load(Ordering::Relaxed);
        self.revoked.store(before & !CLOSED, Ordering::Release);
    }

    /// Revokes the parts in `flags`. This takes effect with the next [`heavy_fence`], which the
    /// caller executes after revoking all caches that it needs.
    pub(crate) fn revoke(&self, flags: u32) {
        let before = self.revoked.load(Ordering::Relaxed);
        // `Release`, like every store to this word, pairs with the `Acquire` loads of the cache's
        // thread. So whichever value that thread reads, it sees all changes before the last
        // `restore`.
        self.revoked.store(before | flags | PENDING | CLOSED, Ordering::Release);
    }

    /// Whether the thread is busy, and will see [`PENDING`] when it leaves. Valid only after the
    /// fence.
    pub(crate) fn is_busy(&self) -> bool {
        self.busy.load(Ordering::Acquire)
    }

    /// Whether the thread still has to hand revoked memory back to the engine.
    pub(crate) fn is_pending(&self) -> bool {
        self.revoked.load(Ordering::Relaxed) & PENDING != 0
    }

    /// Records that the revoked memory has been handed back, by clearing `PENDING`.
    pub(crate) fn settle(&self) {
        let before = self.revoked.load(Ordering::Relaxed);
        self.revoked.store(before & !PENDING, Ordering::Release);
    }

    /// The flags of the parts of the cache that its thread may not use at the moment.
    pub(crate) fn revoked(&self) -> u32 {
        self.revoked.load(Ordering::Relaxed) & (MAGAZINES | CREDITS)
    }

    /// Gives all parts back to the thread except the parts in `flags`, which must already be
    /// revoked, unless the cache is new and still empty.
    pub(crate) fn restore(&self, flags: u32) {
        let kept = self.revoked.load(Ordering::Relaxed) & (PENDING | SYMMETRIC | CLOSED);
        self.revoked.store(flags | kept, Ordering::Release);
    }
}

/// Keeps the compiler from reordering a store before this call with a load after it.
/// [`heavy_fence`] keeps the processor from doing so.
#[inline(always)]
fn light_fence() {
    #[cfg(not(loom))]
    compiler_fence(Ordering::SeqCst);
    #[cfg(loom)]
    fence(Ordering::SeqCst);
}

/// Makes every thread of the process execute a full fence, including the calling one.
pub(crate) fn heavy_fence() {
    fence(Ordering::SeqCst);
    if sys::register_barrier() {
        sys::heavy_barrier();
    }
}
