//! The operations of a pool across all its shards.

use std::cell::Cell;
use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering, fence};
use std::time::{Duration, Instant};

use super::ObjectPoolStats;
use super::shard::Shard;

/// The most shards (stacks of idle objects, each with its own lock) in a pool. With more processors
/// than this, they share shards.
const SHARDS_MAX: usize = 64;

/// Creates an object.
pub(crate) type Make<T> = Box<dyn Fn() -> T + Send + Sync>;

/// Resets a returned object.
pub(crate) type Reset<T> = Box<dyn Fn(&mut T) + Send + Sync>;

/// The shared state of a pool. The counters are only statistics, so all accesses to them are
/// Relaxed.
pub(crate) struct PoolState<T> {
    /// The number of shards is a power of two.
    shards: Box<[Shard<T>]>,
    make: Make<T>,
    reset: Option<Reset<T>>,
    ttl: Duration,
    made: Box<[Made]>,
    dropped: AtomicU64,
    /// Set while a collector sleeps because the pool is empty; creating an object wakes it.
    at_rest: AtomicBool,
    wake: OnceLock<fn()>,
}

/// The number of objects that the threads of one shard have created.
#[repr(align(128))]
#[derive(Debug, Default)]
struct Made(AtomicU64);

impl<T> PoolState<T> {
    pub(crate) fn new(
        make: Make<T>,
        reset: Option<Reset<T>>,
        ttl: Duration,
        idle_max: usize,
    ) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self::with_shards(shards_count(processors, idle_max), make, reset, ttl, idle_max)
    }

    /// A pool of `count` shards, a power of two, with room for `idle_max` objects in total.
    pub(crate) fn with_shards(
        count: usize,
        make: Make<T>,
        reset: Option<Reset<T>>,
        ttl: Duration,
        idle_max: usize,
    ) -> Self {
        debug_assert!(count.is_power_of_two(), "{count} shards cannot be masked");
        let room = |index: usize| idle_max / count + usize::from(index < idle_max % count);
        Self {
            shards: (0..count).map(|index| Shard::new(room(index))).collect(),
            made: (0..count).map(|_| Made::default()).collect(),
            make,
            reset,
            ttl,
            dropped: AtomicU64::new(0),
            at_rest: AtomicBool::new(false),
            wake: OnceLock::new(),
        }
    }

    /// The index of the shard (stack of idle objects) that the calling thread tries first.
    #[inline]
    pub(crate) fn home(&self) -> usize {
        this_thread() & (self.shards.len() - 1)
    }

    /// The number of shards.
    pub(crate) fn homes(&self) -> usize {
        self.shards.len()
    }

    pub(crate) fn ttl(&self) -> Duration {
        self.ttl
    }

    /// Takes an idle object, or creates one.
    pub(crate) fn take(&self, home: usize) -> T {
        if let Some(object) = self.shards[home].pop().or_else(|| self.take_from_others(home)) {
            return object;
        }
        let object = (self.make)();
        self.made[home].0.fetch_add(1, Ordering::Relaxed);
        self.wake_sleeping_collector();
        object
    }

    /// Wakes the collector if it sleeps because the pool was empty.
    fn wake_sleeping_collector(&self) {
        // Pairs with the fence in `needs_collection`: either that call sees the new object, or this
        // one sees that the collector sleeps.
        fence(Ordering::SeqCst);
        if self.at_rest.load(Ordering::Relaxed)
            && self.at_rest.swap(false, Ordering::Relaxed)
            && let Some(wake) = self.wake.get()
        {
            wake();
        }
    }

    /// Whether the pool has idle objects or some in use. If not, `wake` is called once when the
    /// next object is created.
    pub(crate) fn needs_collection(&self, wake: fn()) -> bool {
        self.wake.get_or_init(|| wake);
        self.at_rest.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        let ObjectPoolStats { idle, out, .. } = self.stats();
        let is_watched = idle + out > 0;
        if is_watched {
            self.at_rest.store(false, Ordering::Relaxed);
        }
        is_watched
    }

    /// Finds the first other shard that has objects, moves half of them to the shard `home`, and
    /// takes one of them.
    #[cold]
    fn take_from_others(&self, home: usize) -> Option<T> {
        let mut moved =
            self.from(home).skip(1).map(Shard::pop_half).find(|half| !half.is_empty())?;
        let object = self.shards[home].take_over(&mut moved);
        if !moved.is_empty() {
            self.keep_or_drop(home, moved);
        }
        object
    }

    /// Puts objects that did not fit into the shard `home` into any shard with room, and drops the
    /// rest. This happens if other objects were returned to `home` during the move.
    fn keep_or_drop(&self, home: usize, mut moved: VecDeque<T>) {
        self.from(home).for_each(|shard| shard.keep(&mut moved));
        self.dropped.fetch_add(moved.len() as u64, Ordering::Relaxed);
    }

    /// Resets a returned object and keeps it, or drops it.
    pub(crate) fn release(&self, mut object: T) {
        // The object may be inconsistent, and a second panic in `reset` would abort the process.
        if std::thread::panicking() {
            self.count_dropped();
            return;
        }
        if let Some(reset) = &self.reset {
            let failed = CountDropped(&self.dropped);
            reset(&mut object);
            std::mem::forget(failed);
        }
        for shard in self.from(self.home()) {
            match shard.push(object) {
                Ok(()) => return,
                Err(refused) => object = refused,
            }
        }
        self.count_dropped();
    }

    /// Drops up to `max` objects that have been idle for the time to live, and returns how many.
    pub(crate) fn collect(&self, now: Instant, max: usize) -> usize {
        // All shards are sampled first, so that objects left over because of `max` do not look
        // younger.
        self.shards.iter().for_each(|shard| shard.sample(now, self.ttl));
        let mut dropped = 0;
        for shard in &self.shards {
            while dropped < max {
                let Some(object) = shard.pop_expired(now, self.ttl) else { break };
                dropped += 1;
                drop(object);
            }
            shard.shrink();
        }
        dropped
    }

    /// Drops up to `max` idle objects, however young, and returns how many.
    pub(crate) fn drop_idle(&self, max: usize) -> usize {
        self.shards
            .iter()
            .flat_map(|shard| std::iter::from_fn(|| shard.expire_newest()))
            .take(max)
            .count()
    }

    /// Drops the idle objects, and all that are returned from now on.
    pub(crate) fn close(&self) {
        for shard in &self.shards {
            drop(shard.close());
        }
    }

    pub(crate) fn stats(&self) -> ObjectPoolStats {
        let dropped = self.dropped.load(Ordering::Relaxed);
        let mut gone = dropped;
        let mut stats = ObjectPoolStats { dropped, ..ObjectPoolStats::default() };
        for counts in self.shards.iter().map(Shard::counts) {
            stats.hits += counts.hits;
            stats.idle += counts.idle;
            stats.expired += counts.expired;
            gone += counts.returned;
        }
        stats.misses = self.made.iter().map(|made| made.0.load(Ordering::Relaxed)).sum();
        stats.out = (stats.hits + stats.misses).saturating_sub(gone);
        stats
    }

    fn count_dropped(&self) {
        self.dropped.fetch_add(1, Ordering::Relaxed);
    }

    /// All shards, starting at `home`.
    fn from(&self, home: usize) -> impl Iterator<Item = &Shard<T>> {
        self.shards[home..].iter().chain(&self.shards[..home])
    }
}

/// A guard that counts an object as dropped, unless the guard is passed to `mem::forget`.
struct CountDropped<'a>(&'a AtomicU64);

impl Drop for CountDropped<'_> {
    fn drop(&mut self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// The number of shards: one per processor, rounded up to a power of two, but few enough that each
/// has room for an object.
fn shards_count(processors: usize, idle_max: usize) -> usize {
    let wanted = processors.next_power_of_two().min(SHARDS_MAX);
    let with_room = 1 << idle_max.max(1).ilog2();
    wanted.min(with_room)
}

/// A number for the calling thread. Numbers are assigned in turn, so that concurrent threads mostly
/// start at different shards.
#[inline]
pub(crate) fn this_thread() -> usize {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    thread_local! {
        /// This thread-local has no destructor, so objects can still be returned while their thread
        /// ends.
        static NUMBER: Cell<Option<usize>> = const { Cell::new(None) };
    }
    NUMBER.with(|number| {
        number.get().unwrap_or_else(|| {
            let new = NEXT.fetch_add(1, Ordering::Relaxed);
            number.set(Some(new));
            new
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_shard_has_room_and_there_are_not_more_than_processors() {
        for (processors, idle_max, count) in
            [(1, 1024, 1), (2, 1024, 2), (3, 1024, 4), (64, 3, 2), (64, 1, 1), (500, 1024, 64)]
        {
            assert_eq!(shards_count(processors, idle_max), count, "{processors}, {idle_max}");
        }
    }
}
