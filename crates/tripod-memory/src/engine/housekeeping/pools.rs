//! The object pools that a manager collects.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::engine::collector;

/// How many objects are dropped between two checks of the time.
const OBJECTS_AT_ONCE: usize = 16;

/// The shortest time between two collections of a pool.
const INTERVAL_MIN: Duration = Duration::from_millis(1);

/// An object pool as the collector sees it. A vault implements this too, with its keys as the
/// objects.
pub(crate) trait Collect: Send + Sync {
    /// Drops up to `max` objects that have been idle for the time to live, and returns how many;
    /// `None` if the pool no longer exists.
    fn collect(&self, now: Instant, max: usize) -> Option<usize>;

    /// Drops up to `max` idle objects, however young, and returns how many. `None` if the pool no
    /// longer exists.
    fn drop_idle(&self, _max: usize) -> Option<usize> {
        Some(0)
    }

    /// How often the pool needs a collection. `None` if it has no idle objects and none in use;
    /// then it calls `wake` when it creates the next object.
    fn interval(&self, wake: fn()) -> Option<Duration>;
}

/// The object pools whose idle objects the collector releases.
#[derive(Debug, Default)]
pub(crate) struct Pools {
    list: Mutex<Vec<Arc<Pool>>>,
    /// How many destructors have panicked. This is only a statistic, so accesses are Relaxed.
    panics: AtomicU64,
}

struct Pool {
    objects: Box<dyn Collect>,
}

impl fmt::Debug for Pool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pool").finish_non_exhaustive()
    }
}

impl Pools {
    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Pool>>> {
        self.list.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn add(&self, objects: Box<dyn Collect>) {
        self.lock().push(Arc::new(Pool { objects }));
        collector::wake();
    }

    /// Drops expired objects until `is_over` returns true. Returns how many were dropped, and
    /// whether no expired object is left.
    pub(in crate::engine) fn collect(
        &self,
        now: Instant,
        is_over: &impl Fn() -> bool,
    ) -> (u64, bool) {
        let pools = self.lock().clone();
        let mut dropped = 0;
        for pool in pools {
            loop {
                match self.catch_panic(|| pool.objects.collect(now, OBJECTS_AT_ONCE)) {
                    Some(Some(count)) => {
                        dropped += count as u64;
                        if count < OBJECTS_AT_ONCE {
                            break;
                        }
                    }
                    // A destructor has panicked. The other objects of this pool wait for the next
                    // collection.
                    Some(None) => {
                        dropped += 1;
                        break;
                    }
                    None => {
                        self.lock().retain(|known| !Arc::ptr_eq(known, &pool));
                        break;
                    }
                }
                if is_over() {
                    return (dropped, false);
                }
            }
        }
        (dropped, true)
    }

    /// Drops a few idle objects of each pool, and returns whether there were any.
    pub(super) fn drop_some_idle(&self) -> bool {
        let pools = self.lock().clone();
        let dropped = pools
            .iter()
            .filter_map(|pool| self.catch_panic(|| pool.objects.drop_idle(OBJECTS_AT_ONCE))?);
        dropped.sum::<usize>() > 0
    }

    /// Calls `collect` and catches a panic. Returns `None` if the pool no longer exists,
    /// `Some(None)` after a panic, and otherwise the count.
    fn catch_panic(&self, collect: impl FnOnce() -> Option<usize>) -> Option<Option<usize>> {
        // A pool survives a panic: the object whose destructor panics is gone, and nothing else is
        // affected.
        match catch_unwind(AssertUnwindSafe(collect)) {
            Ok(count) => count.map(Some),
            Err(_) => {
                self.panics.fetch_add(1, Ordering::Relaxed);
                Some(None)
            }
        }
    }

    /// After how long to collect again; `None` if all pools are empty, until a wake-up.
    pub(super) fn interval(&self) -> Option<Duration> {
        let pools = self.lock().clone();
        let intervals = pools.iter().filter_map(|pool| pool.objects.interval(collector::wake));
        intervals.min().map(|interval| interval.max(INTERVAL_MIN))
    }

    pub(super) fn clear(&self) {
        let pools = std::mem::take(&mut *self.lock());
        drop(pools);
    }

    pub(super) fn panics(&self) -> u64 {
        self.panics.load(Ordering::Relaxed)
    }
}
