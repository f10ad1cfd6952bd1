//! Making room: reclaims cached memory from threads, and returns idle memory to the system.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;

use super::waiters::Notice;
use super::{Engine, State, mapping};
use crate::accounting::arena::DiscardedSpans;
use crate::accounting::handle::CLASSES_MAX;
use crate::accounting::ledger::{Charge, ChargeRefusal, ROOT};
use crate::cache::CreditKind;
use crate::cache::guard::{CREDITS, MAGAZINES, heavy_fence};
use crate::sync::MutexGuard;

/// How many idle bytes are returned to the system at a time. A single span that is larger may be
/// returned whole.
pub(super) const DISCARD_BYTES_MAX: usize = 2 << 20;

/// Each time this many bytes have been newly committed, up to as many bytes are returned to the
/// system, from memory that has been idle since before the collector's last tick.
const DEBT_BYTES: u64 = 256 << 10;

/// A time that is later than any time at which memory became idle, so that it selects idle memory
/// of every age.
pub(super) const ANY_AGE: u64 = u64::MAX;

/// A run of spans that is being returned to the system.
#[derive(Debug)]
pub(super) struct Eviction {
    class: usize,
    leaving: DiscardedSpans,
}

impl Eviction {
    pub(super) fn leaving(&self) -> &DiscardedSpans {
        &self.leaving
    }
}

impl Engine {
    /// Runs `attempt`, which asks for `needed` bytes, and reclaims memory between tries until it
    /// succeeds or nothing is left to reclaim.
    ///
    /// After the first refusal it returns idle memory from the arenas. After the second it revokes
    /// all caches, so that every operation takes the lock. It takes their memory, waits for busy
    /// threads and for leaving memory, and returns memory with the lock held. A refusal after that
    /// means that there is really no room.
    pub(super) fn retry_after_reclaim<'a, T>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        needed: u64,
        mut attempt: impl FnMut(&mut State) -> Result<T, ChargeRefusal>,
    ) -> (MutexGuard<'a, State>, Result<T, ChargeRefusal>) {
        let first = attempt(&mut state);
        let Err(ChargeRefusal::Short { node, free }) = first else { return (state, first) };
        if node == ROOT {
            state = self.evict(state, needed.saturating_sub(free));
        }
        match attempt(&mut state) {
            Err(ChargeRefusal::Short { .. }) => self.retry_after_revocation(state, needed, attempt),
            outcome => (state, outcome),
        }
    }

    /// Takes the cached memory of all threads, and waits until busy threads have handed theirs
    /// back. The caches stay disabled until the caller lowers `holds`.
    pub(super) fn hold_caches<'a>(
        &self,
        mut state: MutexGuard<'a, State>,
    ) -> MutexGuard<'a, State> {
        state.holds += 1;
        state.adjust_level();
        while state.caches.iter().any(|registered| registered.cache.guard.is_pending()) {
            state = self.wait(state);
        }
        state
    }

    fn retry_after_revocation<'a, T>(
        &'a self,
        state: MutexGuard<'a, State>,
        needed: u64,
        mut attempt: impl FnMut(&mut State) -> Result<T, ChargeRefusal>,
    ) -> (MutexGuard<'a, State>, Result<T, ChargeRefusal>) {
        let mut state = self.hold_caches(state);
        self.empty_depots(&mut state);
        let outcome = loop {
            match attempt(&mut state) {
                Err(ChargeRefusal::Short { node: ROOT, free }) => {
                    let lacking = needed.saturating_sub(free);
                    if let Some(eviction) = state.choose_eviction(lacking, ANY_AGE) {
                        // The lock is held, so no other thread can interfere.
                        mapping::discard(&eviction.leaving);
                        state.complete(eviction);
                    } else if state.leaving_bytes > 0 {
                        state = self.wait(state);
                    } else {
                        break Err(ChargeRefusal::Short { node: ROOT, free });
                    }
                }
                outcome => break outcome,
            }
        };
        state.holds -= 1;
        (state, outcome)
    }

    /// Returns at least `bytes` of idle memory from the arenas, if there is that much.
    pub(super) fn evict<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        bytes: u64,
    ) -> MutexGuard<'a, State> {
        let mut rest = bytes;
        while rest > 0
            && let Some(eviction) = state.choose_eviction(rest, ANY_AGE)
        {
            rest = rest.saturating_sub(eviction.leaving.len_bytes as u64);
            state = self.discard_spans(state, eviction);
        }
        state
    }

    /// Returns about as much memory as was just committed, taken from memory that has been idle
    /// since before the last tick. So when demand moves from one size class to another, committed
    /// memory stays close to the memory in use, without waiting for a time to live. The thread that
    /// commits does this, since it makes the total grow.
    pub(super) fn evict_for_new_commit<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        bytes: u64,
    ) -> MutexGuard<'a, State> {
        state.debt_bytes += bytes;
        if state.debt_bytes < DEBT_BYTES {
            return state;
        }
        let mut debt = std::mem::take(&mut state.debt_bytes);
        let before = state.collection.tick();
        while debt > 0
            && let Some(eviction) = state.choose_stale(debt, before)
        {
            debt = debt.saturating_sub(eviction.leaving.len_bytes as u64);
            state = self.discard_spans(state, eviction);
        }
        state
    }

    /// Returns a run of spans to the system without holding the lock.
    pub(super) fn discard_spans<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        eviction: Eviction,
    ) -> MutexGuard<'a, State> {
        state.leaving_bytes += eviction.leaving.len_bytes as u64;
        drop(state);
        mapping::discard(&eviction.leaving);
        let mut state = self.lock();
        state.leaving_bytes -= eviction.leaving.len_bytes as u64;
        state.complete(eviction);
        self.changed.notify_all();
        state
    }

    /// Completes a change of the state, and releases the lock. Grants the waiting requests that now
    /// fit, revokes or restores the threads' caches, and returns idle memory that is in the way.
    /// Then wakes the granted waiters.
    pub(super) fn finish<'a>(&'a self, mut state: MutexGuard<'a, State>) {
        loop {
            if state.adjust_level() {
                self.empty_depots(&mut state);
            }
            let in_the_way = state.serve_queue();
            if state.wanted_level() != state.level {
                continue;
            }
            // A closed engine keeps no idle memory.
            let wanted = if state.is_closed {
                u64::MAX
            } else {
                in_the_way.saturating_add(state.ledger.excess(ROOT))
            };
            if wanted == 0 || state.reclaimable_bytes() == 0 {
                break;
            }
            state = self.evict(state, wanted);
        }
        self.publish_waits(&mut state.waiting);
        let notices = std::mem::take(&mut state.waiting.notices);
        let is_newly_overdrawn = state.publish_overdrafts();
        let last = state.take_self_reference_if_unused();
        drop(state);
        if is_newly_overdrawn {
            self.report_shortage();
        }
        if !notices.is_empty() {
            self.deliver(notices);
        }
        drop(last);
    }

    /// Records the waiting times of served requests, and calls the wakers. A panic in a waker is
    /// caught for two reasons. Nothing else would wake the remaining requests, and the caller may
    /// hold a slot or a charge, or be a destructor.
    #[cold]
    fn deliver(&self, notices: Vec<Notice>) {
        for notice in notices {
            match notice {
                Notice::Served(waits, since) => self.meter.waited(&waits, since.elapsed()),
                Notice::Wake(waker) => {
                    if catch_unwind(AssertUnwindSafe(|| waker.wake())).is_err() {
                        self.housekeeping.waker_panics.fetch_add(1, Ordering::Relaxed);
                    }
                }
            }
        }
    }

    /// Returns all buffers in the depots to the arenas.
    pub(super) fn empty_depots(&self, state: &mut State) {
        for (class, depot) in self.depots.iter().enumerate() {
            if let Some(depot) = depot.get() {
                depot.drain(|batch| batch.iter().for_each(|slot| state.put(class, slot)));
            }
        }
    }
}

impl State {
    /// Revokes or restores caches as required by waiters, overdrafts and running operations;
    /// returns whether magazines are revoked.
    pub(super) fn adjust_level(&mut self) -> bool {
        let level = self.wanted_level();
        let more = level & !self.level;
        self.level = level;
        if more != 0 {
            self.reclaim(more);
        }
        for registered in &self.caches {
            let guard = &registered.cache.guard;
            if guard.revoked() != level {
                guard.restore(level);
            }
        }
        level & MAGAZINES != 0
    }

    fn wanted_level(&self) -> u32 {
        let is_root_short = self.waiting.is_root_short || self.ledger.excess(ROOT) > 0;
        if self.holds > 0 || self.is_closed || is_root_short {
            MAGAZINES | CREDITS
        } else if !self.waiting.queue.is_empty() || self.ledger.overdrawn().next().is_some() {
            CREDITS
        } else {
            0
        }
    }

    /// Takes the parts in `flags` (buffers, credits or both) from each thread's cache. A thread
    /// that is using its cache at the moment hands them back itself.
    fn reclaim(&mut self, flags: u32) {
        for registered in &self.caches {
            registered.cache.guard.revoke(flags);
        }
        if self.caches.is_empty() {
            return;
        }
        heavy_fence();
        for index in 0..self.caches.len() {
            let cache = self.caches[index].cache.clone();
            if !cache.guard.is_busy() {
                // Take everything that is revoked and not just `flags`, since the thread may still
                // owe memory from an earlier revocation.
                self.give_up(&cache, cache.guard.revoked());
                cache.guard.settle();
            }
        }
    }

    /// Takes the parts in `flags` out of a cache that the caller owns.
    pub(super) fn give_up(&mut self, cache: &crate::cache::Cache, flags: u32) {
        if flags & MAGAZINES != 0 {
            cache.drain_magazines(|class, slot| self.put(class, slot));
        }
        if flags & CREDITS != 0 {
            cache.drain_credits(|of, node, bytes| {
                let charge = match of {
                    CreditKind::Buffers => Charge::Used,
                    CreditKind::Reservations => Charge::Reserved,
                };
                self.ledger.release(charge, node, bytes);
            });
        }
    }

    /// Bytes in the arenas that could be returned to the system, including an unfinished run of the
    /// collector.
    pub(super) fn reclaimable_bytes(&self) -> u64 {
        let idle: u64 = self.arenas.iter().map(|arena| arena.sums().reclaimable_bytes).sum();
        idle + self.collection.unfinished_bytes()
    }

    /// Chooses a run of idle spans to discard, of at most about `bytes`. It comes from the smallest
    /// class that has that many idle bytes, or else from the class with the most idle bytes.
    pub(super) fn choose_eviction(&mut self, bytes: u64, idle_before: u64) -> Option<Eviction> {
        // An unfinished run of the collector comes first; discarding it twice does no harm.
        if let Some((unfinished, _)) = self.collection.take_unfinished() {
            return Some(unfinished);
        }
        let of = |arena: &crate::accounting::arena::SizeClassArena| arena.sums().reclaimable_bytes;
        let filled = || self.arenas.iter().enumerate().filter(|(_, arena)| of(arena) > 0);
        let class = filled()
            .find(|(_, arena)| of(arena) >= bytes)
            .or_else(|| filled().max_by_key(|(_, arena)| of(arena)))
            .map(|(class, _)| class)?;
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX).min(DISCARD_BYTES_MAX);
        let leaving = self.arenas[class].leave(idle_before, bytes)?;
        Some(Eviction { class, leaving })
    }

    /// Chooses a run of at most about `bytes` of spans that have been idle since before the tick
    /// `before`. Classes with more idle bytes are tried first.
    fn choose_stale(&mut self, bytes: u64, before: u64) -> Option<Eviction> {
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX).min(DISCARD_BYTES_MAX);
        let mut filled = [(0, 0); CLASSES_MAX];
        let mut count = 0;
        for (class, arena) in self.arenas.iter().enumerate() {
            let reclaimable = arena.sums().reclaimable_bytes;
            if reclaimable > 0 {
                filled[count] = (reclaimable, class);
                count += 1;
            }
        }
        filled[..count].sort_unstable_by(|one, other| other.cmp(one));
        filled[..count].iter().find_map(|&(_, class)| {
            let leaving = self.arenas[class].leave(before, bytes)?;
            Some(Eviction { class, leaving })
        })
    }

    /// Chooses a run of idle spans of one size class to discard;
    /// [`choose_eviction`](Self::choose_eviction) chooses among all classes.
    pub(super) fn choose_of(
        &mut self,
        class: usize,
        idle_before: u64,
        bytes: usize,
    ) -> Option<Eviction> {
        let leaving = self.arenas[class].leave(idle_before, bytes)?;
        Some(Eviction { class, leaving })
    }

    /// Accounts for spans that were returned to the system, and unmaps their region if it is empty.
    pub(super) fn complete(&mut self, eviction: Eviction) {
        let left = self.arenas[eviction.class].left(eviction.leaving);
        if let Some((base, len)) = left.region {
            mapping::unmap(base, len);
        }
        self.ledger.uncommit(left.bytes);
    }
}
