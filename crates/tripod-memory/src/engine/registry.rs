//! The registry of thread caches.

use std::sync::Arc;

use super::{Engine, State};
use crate::cache::{Cache, ClassCounters, FastSlot, SeenNewest};
use crate::engine::local;
use crate::sync::MutexGuard;
use crate::sys::heap::{self, FallibleArc};

/// A cache and the collector's latest sample of it.
#[derive(Debug)]
pub(super) struct Registered {
    pub(super) cache: FallibleArc<Cache>,
    /// For each size class, the newest buffer that the collector saw at its last sample.
    pub(super) newest: Box<[SeenNewest]>,
}

impl Engine {
    /// Creates a cache for the calling thread. `None` if the engine is closed or there is no
    /// memory; the thread then works without one and tries again next time.
    pub(crate) fn register(&self) -> Option<(Arc<Self>, FallibleArc<Cache>)> {
        let engine = self.own.upgrade()?;
        let cache = Cache::new(&self.layouts, self.classes.sure().clone())?;
        let newest = heap::slice(self.layouts.len(), SeenNewest::default)?;
        let mut state = self.lock();
        if state.is_closed || state.caches.try_reserve(1).is_err() {
            return None;
        }
        cache.guard.restore(state.level);
        state.caches.push(Registered { cache: cache.clone(), newest });
        drop(state);
        Some((engine, cache))
    }

    /// Unregisters the cache of a thread that ends. Its buffers, credits and counters go to the
    /// engine, and waiting requests that now fit are granted.
    pub(crate) fn retire(&self, cache: &FallibleArc<Cache>) {
        let mut state = self.lock();
        state.caches.retain(|registered| !FallibleArc::is_same(&registered.cache, cache));
        state.give_up(cache, u32::MAX);
        for class in 0..self.layouts.len() {
            let counts = cache.counts(class);
            state.retired[class].add(counts);
        }
        // Another thread may be waiting for this one to yield memory.
        self.changed.notify_all();
        self.finish(state);
    }

    /// The calling thread's cache, with the fast path open unless something is revoked.
    pub(super) fn own_cache(&self) -> Option<FallibleArc<Cache>> {
        let cache = local::own(self)?;
        if cache.guard.is_closed() {
            let _state = self.lock();
            cache.open(None);
        }
        Some(cache)
    }

    /// Opens the fast path after the calling thread has found it closed. Returns whether a
    /// reclaimer had already taken the item in `place`, which the thread tried to take. `cache` is
    /// the thread's own.
    #[cold]
    #[inline(never)]
    pub(crate) fn is_taken(&self, cache: &Cache, place: FastSlot) -> bool {
        let _state = self.lock();
        cache.open(Some(place))
    }

    /// If `must_yield`, hands back the cached memory that a reclaimer asked for while this thread
    /// was using its cache.
    #[inline(always)]
    pub(crate) fn yield_revoked(&self, cache: &Cache, must_yield: bool) {
        if must_yield {
            self.yield_pending(cache);
        }
    }

    #[cold]
    fn yield_pending(&self, cache: &Cache) {
        self.finish_yielding(self.lock(), cache, true);
    }

    /// Yields the revoked parts of the thread's cache, and then finishes the change that the thread
    /// made while it was busy. The order matters: wakers may request memory, and would wait for
    /// every thread that still has to yield.
    pub(super) fn finish_yielding<'a>(
        &'a self,
        mut state: MutexGuard<'a, State>,
        cache: &Cache,
        must_yield: bool,
    ) {
        if must_yield && cache.guard.is_pending() {
            state.give_up(cache, cache.guard.revoked());
            cache.guard.settle();
            cache.open(None);
            self.changed.notify_all();
        }
        self.finish(state);
    }
}

impl State {
    /// The sum of all threads' counters for `class`.
    pub(super) fn counts(&self, class: usize) -> ClassCounters {
        let mut sum = self.retired[class];
        for registered in &self.caches {
            sum.add(registered.cache.counts(class));
        }
        sum
    }
}
