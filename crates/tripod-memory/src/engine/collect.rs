//! Returns memory to the system, step by step, once it has been idle for its time to live.
//!
//! Time is counted in *ticks*, an eighth of the shortest time to live. Only the collector reads a
//! clock, and nothing is timestamped when buffers are acquired or released. Instead the collector
//! samples each magazine for the lowest number of buffers since the previous sample, and each depot
//! cell for whether it was used. Slots are returned to an arena with the tick of the latest
//! collection.
//!
//! | place | moves to the arena | returns to the system |
//! |---|---|---|
//! | magazine | the oldest buffers, as many as were not needed since the last sample | |
//! | depot | a batch that has not moved since the last sample | |
//! | arena | | a span that has been free for six ticks, including the time elsewhere; and as many spans as were free throughout the last five samples |
//!
//! There is one sample per tick, and idleness begins between two samples. So memory is returned
//! when it has been idle for between five eighths and the whole of its time to live, provided that
//! collections run at least once per tick. Until then, all threads can use the memory in an arena,
//! and it is returned earlier if it is needed elsewhere.

use std::time::{Duration, Instant};

use super::reclaim::{ANY_AGE, DISCARD_BYTES_MAX, Eviction};
use super::{Engine, State, mapping};
use crate::cache::depot::SampledStates;
use crate::cache::guard::{MAGAZINES, heavy_fence};
use crate::sync::MutexGuard;

/// The collector counts time in ticks. The shortest time to live has this many.
const TICKS: u64 = 8;

/// Memory that has been idle for this many ticks goes back to the system. Together with the ticks
/// in which idleness begins and is noticed, that is one time to live.
const IDLE_TICKS: u64 = 6;

/// How many caches are sampled before the lock is released.
const CACHES_AT_ONCE: usize = 32;

/// The number of the first tick. It is well above 0, so that the time at which memory became idle
/// can be dated before it.
const FIRST_TICK: u64 = 1 << 16;

/// The time to live of each size class.
#[derive(Clone, Debug)]
pub(crate) struct Ttl {
    epoch: Instant,
    tick: Duration,
    /// The time to live in ticks, by class; a multiple of [`TICKS`].
    ticks: Box<[u64]>,
}

/// The collector's state between steps.
#[derive(Debug)]
pub(super) struct CollectionState {
    tick: u64,
    depots: Vec<SampledStates>,
    /// A run of spans that the last step did not finish, and how many bytes of it are done.
    unfinished: Option<(Eviction, usize)>,
    /// Whether the background collector has found no committed memory, so that the next commit has
    /// to wake it.
    pub(super) is_at_rest: bool,
}

/// The result of one collection.
///
/// # Examples
/// ```
/// # use std::time::{Duration, Instant};
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().ttl(Duration::from_secs(1)).build()?;
/// let collected = memory.collect(Instant::now(), Duration::from_millis(1));
/// assert_eq!((collected.bytes, collected.is_finished), (0, true));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct CollectStats {
    /// Bytes that were returned to the system.
    pub bytes: u64,
    /// Pooled objects that had been idle for too long and were dropped, plus expired keys that a
    /// vault has wiped.
    pub objects: u64,
    /// Bytes that spillers reported as freed.
    pub spilled_bytes: u64,
    /// Whether all due work is done; if not, the next call continues.
    pub is_finished: bool,
}

impl Ttl {
    /// Computes the ticks from `ttls`, the times to live by class. None of them may be zero.
    pub(crate) fn new(epoch: Instant, ttls: &[Duration]) -> Self {
        let shortest = ttls.iter().min().copied().unwrap_or(Duration::MAX);
        let tick = (shortest / TICKS as u32).max(Duration::from_nanos(1));
        let ticks = |ttl: &Duration| {
            let each = ttl.as_nanos().div_ceil(tick.as_nanos()).div_ceil(u128::from(TICKS));
            u64::try_from(each).map_or(u64::MAX / 2, |each| each.saturating_mul(TICKS))
        };
        Self { epoch, tick, ticks: ttls.iter().map(ticks).collect() }
    }

    /// How often a collection is necessary.
    pub(crate) fn tick(&self) -> Duration {
        self.tick
    }

    fn tick_at(&self, now: Instant) -> u64 {
        let passed = now.saturating_duration_since(self.epoch).as_nanos() / self.tick.as_nanos();
        u64::try_from(passed).unwrap_or(u64::MAX).saturating_add(FIRST_TICK)
    }

    /// How many samples of `class` are due between two ticks.
    fn samples(&self, class: usize, from: u64, to: u64) -> u64 {
        let each = (self.ticks[class] / TICKS).max(1);
        to / each - from / each
    }

    /// The tick at which memory became idle, if it was not needed during the `samples` samples
    /// before `tick`.
    fn unneeded_since(&self, class: usize, tick: u64, samples: u64) -> u64 {
        let each = (self.ticks[class] / TICKS).max(1);
        tick.saturating_sub(samples.saturating_mul(each).saturating_add(1))
    }

    /// The tick before which a span of `class` must have become idle to be returned now.
    fn idle_before(&self, class: usize, tick: u64) -> u64 {
        tick.saturating_sub(self.ticks[class] / TICKS * IDLE_TICKS)
    }
}

impl Default for CollectionState {
    fn default() -> Self {
        Self { tick: FIRST_TICK, depots: Vec::new(), unfinished: None, is_at_rest: true }
    }
}

impl CollectionState {
    /// The tick of the latest collection.
    pub(super) fn tick(&self) -> u64 {
        self.tick
    }

    /// The bytes of the run of spans that the last step did not finish discarding.
    pub(super) fn unfinished_bytes(&self) -> u64 {
        let unfinished = self.unfinished.as_ref();
        unfinished.map_or(0, |(eviction, _)| eviction.leaving().len_bytes as u64)
    }

    /// The work that the last step has left over, for the caller to finish.
    pub(super) fn take_unfinished(&mut self) -> Option<(Eviction, usize)> {
        self.unfinished.take()
    }
}

impl Engine {
    /// Does the work that is due at `now`, for `budget` or slightly longer, plus the time that
    /// spillers take.
    pub(crate) fn collect(&self, now: Instant, budget: Duration) -> CollectStats {
        let started = Instant::now();
        let mut collected = CollectStats::default();
        let is_over = || started.elapsed() >= budget;
        // Object pools come first, because collecting them makes more memory idle.
        let (objects, are_pools_done) = self.housekeeping.pools.collect(now, &is_over);
        collected.objects = objects;
        self.collect_idle(now, &is_over, &mut collected);
        collected.is_finished &= are_pools_done;
        self.meter.collected(started.elapsed(), collected.bytes);
        collected.spilled_bytes = self.update_pressure_and_waiters(now);
        collected
    }

    /// Returns memory that has been idle for too long.
    fn collect_idle(
        &self,
        now: Instant,
        is_over: &impl Fn() -> bool,
        collected: &mut CollectStats,
    ) {
        let from = self.advance(now);
        if let Some((from, to)) = from {
            self.sample_arenas(from, to);
            self.sample_caches(from, to);
            self.sample_depots(from, to);
        }
        collected.is_finished = self.release_idle(is_over, &mut collected.bytes);
        if collected.is_finished && !is_over() {
            self.collapse_one();
        }
    }

    /// Advances the tick; returns the old and the new one if it changed.
    fn advance(&self, now: Instant) -> Option<(u64, u64)> {
        let mut state = self.lock();
        let from = state.collection.tick;
        let to = self.ttl.tick_at(now);
        state.collection.tick = to.max(from);
        (to > from).then_some((from, to))
    }

    fn sample_arenas(&self, from: u64, to: u64) {
        let mut state = self.lock();
        for (class, arena) in state.arenas.iter_mut().enumerate() {
            let samples = self.ttl.samples(class, from, to);
            if samples > 0 {
                arena.sample(samples);
            }
        }
    }

    fn sample_caches(&self, from: u64, to: u64) {
        let mut next = 0;
        loop {
            let mut state = self.lock();
            let end = state.caches.len().min(next + CACHES_AT_ONCE);
            if next >= end {
                return;
            }
            state.take_unneeded(&self.ttl, next..end, from, to);
            self.finish(state);
            next = end;
        }
    }

    fn sample_depots(&self, from: u64, to: u64) {
        for (class, depot) in self.depots.iter().enumerate() {
            let samples = self.ttl.samples(class, from, to);
            let Some(depot) = depot.get().filter(|_| samples > 0) else { continue };
            let mut state = self.lock();
            let since = self.ttl.unneeded_since(class, to, samples);
            let seen = &mut state.collection.depots;
            let missing = self.depots.len() - seen.len();
            if seen.try_reserve(missing).is_err() {
                return;
            }
            seen.resize_with(self.depots.len(), SampledStates::default);
            let mut seen = std::mem::take(&mut state.collection.depots[class]);
            depot.take_stale(&mut seen, |batch| {
                batch.iter().for_each(|slot| state.put_idle_since(class, slot, since));
            });
            state.collection.depots[class] = seen;
            self.finish(state);
        }
    }

    /// Returns memory to the system that has been in the arenas for too long; true if nothing is
    /// left to do.
    fn release_idle(&self, is_over: &impl Fn() -> bool, bytes: &mut u64) -> bool {
        loop {
            let mut state = self.lock();
            let Some((eviction, done)) = state.next_due(&self.ttl) else {
                self.finish(state);
                return true;
            };
            let left = self.discard_spans_until(state, eviction, done, is_over);
            *bytes += left;
            if is_over() {
                return false;
            }
        }
    }

    /// Discards a run in parts, and stores the rest for the next step when time is up. Returns the
    /// length of the run if it is finished, and otherwise 0.
    fn discard_spans_until(
        &self,
        mut state: MutexGuard<'_, State>,
        eviction: Eviction,
        mut done: usize,
        is_over: &impl Fn() -> bool,
    ) -> u64 {
        let len = eviction.leaving().len_bytes;
        state.leaving_bytes += len as u64;
        drop(state);
        while done < len {
            let part = (len - done).min(DISCARD_BYTES_MAX);
            mapping::discard_part(eviction.leaving(), done, part);
            done += part;
            if is_over() {
                break;
            }
        }
        let mut state = self.lock();
        state.leaving_bytes -= len as u64;
        if done < len {
            state.collection.unfinished = Some((eviction, done));
        } else {
            state.complete(eviction);
        }
        self.changed.notify_all();
        self.finish(state);
        if done < len { 0 } else { len as u64 }
    }

    /// Requests huge pages for one region whose spans are all committed.
    fn collapse_one(&self) {
        let mut state = self.lock();
        let region = state.arenas.iter_mut().find_map(|arena| arena.next_to_collapse());
        drop(state);
        if let Some((_, base, len)) = region {
            mapping::collapse(base, len);
        }
    }

    /// Returns all idle memory to the system, whatever its age; returns the number of bytes.
    pub(crate) fn trim(&self) -> u64 {
        let mut state = self.lock();
        state.holds += 1;
        self.finish(state);
        state = self.lock();
        let before = state.ledger.committed();
        while let Some(eviction) = state.choose_eviction(u64::MAX, ANY_AGE) {
            state = self.discard_spans(state, eviction);
        }
        let after = state.ledger.committed();
        state.holds -= 1;
        self.finish(state);
        before.saturating_sub(after)
    }
}

impl State {
    /// Removes unneeded buffers from some caches whose threads are not busy.
    fn take_unneeded(&mut self, ttl: &Ttl, caches: std::ops::Range<usize>, from: u64, to: u64) {
        let mut found = Vec::new();
        for index in caches {
            let registered = &mut self.caches[index];
            for class in 0..self.arenas.len() {
                let samples = ttl.samples(class, from, to);
                if samples > 0 {
                    let newest = &mut registered.newest[class];
                    let unneeded = registered.cache.take_low(class, newest);
                    registered.cache.end_sample(class, unneeded > 0);
                    // Skip a cache whose thread still has to yield revoked memory: that thread does
                    // so itself, and others are waiting for it. If `found` cannot grow, the buffers
                    // stay cached a little longer.
                    if unneeded > 0
                        && !registered.cache.guard.is_pending()
                        && found.try_reserve(1).is_ok()
                    {
                        let since = ttl.unneeded_since(class, to, samples);
                        found.push((index, class, unneeded, since));
                    }
                }
            }
        }
        for &(index, ..) in &found {
            self.caches[index].cache.guard.revoke(MAGAZINES);
        }
        if !found.is_empty() {
            heavy_fence();
        }
        // All classes of a cache are handled before it is restored, since it then belongs to its
        // thread again.
        for of_cache in found.chunk_by(|(one, ..), (other, ..)| one == other) {
            let cache = self.caches[of_cache[0].0].cache.clone();
            // The cache of a busy thread is left alone, and keeps its buffers until a later sample.
            if !cache.guard.is_busy() {
                for &(_, class, unneeded, since) in of_cache {
                    let put = |slot| self.put_idle_since(class, slot, since);
                    cache.take_oldest(class, unneeded, put);
                }
                cache.guard.settle();
            }
            cache.guard.restore(self.level);
        }
    }

    fn next_due(&mut self, ttl: &Ttl) -> Option<(Eviction, usize)> {
        if let Some(unfinished) = self.collection.take_unfinished() {
            return Some(unfinished);
        }
        let tick = self.collection.tick;
        let classes = 0..self.arenas.len();
        let due = classes.clone().find_map(|class| {
            self.choose_of(class, ttl.idle_before(class, tick), DISCARD_BYTES_MAX)
        });
        // No span is old enough. Return as many spans as were not needed lately, whatever their
        // age; they come from the emptiest regions.
        let due = due.or_else(|| {
            classes.into_iter().find_map(|class| match self.arenas[class].unneeded_bytes() {
                0 => None,
                bytes => self.choose_of(class, ANY_AGE, bytes.min(DISCARD_BYTES_MAX)),
            })
        })?;
        Some((due, 0))
    }
}
