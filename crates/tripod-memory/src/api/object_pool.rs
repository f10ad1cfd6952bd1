//! Pools of typed objects that are expensive to create.
//!
//! An [`ObjectPool`] keeps idle objects in shards. Each thread starts at one of them, and each is a
//! stack with its own short lock. An object that returns on another thread goes to the shard of
//! that thread. A thread that finds its shard empty moves half of another shard over.
//!
//! # Guarantees
//! - No user code (`make`, `reset`, destructors of objects) runs with a lock held. A panic in it
//!   affects only its object.
//! - There are never more than `idle_max` idle objects. A new object is created only if every shard
//!   was found empty.
//! - Taking and returning objects does not read a clock. A collection gets the time and records the
//!   height of each stack. If a stack does not fall below a recorded height for one TTL, the
//!   objects up to that height have been idle for that long ([`ages`]).
//! - On one thread, taking and returning objects writes only to memory that other threads leave
//!   alone: the shard, its counters, and a separate reference count ([`PoolRef`]).
//!
//! # Limits
//! A pool does not know the size of its objects, so they are not charged to a budget. Its objects
//! expire only while its manager exists. The locks come from the standard library even under loom:
//! each guards one stack, and no order between two of them matters.

mod ages;
mod inner;
mod shard;
#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::api::manager::{BuildError, MemoryManager};
use crate::engine::housekeeping::pools::Collect;

#[cfg(feature = "sealed")]
pub(crate) use self::inner::this_thread;
use self::inner::{Make, PoolState, Reset};

/// The default time to live of idle objects.
const TTL_DEFAULT: Duration = Duration::from_secs(30);

/// The default limit of idle objects. An object that is returned to a full pool is dropped.
const IDLE_MAX_DEFAULT: usize = 1024;

/// A pool of objects. They are created on demand, reset when they are returned, and dropped when
/// they have been idle for too long.
///
/// Clones refer to the same pool. When the last one is dropped, the idle objects are dropped too.
/// Objects in use stay usable, and are dropped when they are returned. `T` only needs to be
/// [`Send`].
///
/// # Examples
/// ```
/// # let memory = tripod_memory::MemoryManager::builder().build()?;
/// let pool = memory.object_pool(|| String::with_capacity(4096)).reset(String::clear).build()?;
///
/// let mut line = pool.take();
/// line.push_str("a line");
/// drop(line);
///
/// let again = pool.take();
/// assert!(again.is_empty() && again.capacity() >= 4096);
/// assert_eq!((pool.stats().hits, pool.stats().misses), (1, 1));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct ObjectPool<T: Send + 'static> {
    handle: Arc<Handle<T>>,
}

impl<T: Send + 'static> ObjectPool<T> {
    /// Takes an idle object, preferably the one that this thread returned last, or creates one.
    ///
    /// # Panics
    /// If `make` panics.
    ///
    /// # Examples
    /// ```
    /// # let memory = tripod_memory::MemoryManager::builder().build()?;
    /// let pool = memory.object_pool(Vec::<u64>::new).reset(Vec::clear).build()?;
    /// let mut numbers = pool.take();
    /// numbers.extend([1, 2, 3]);
    /// assert_eq!(numbers.iter().sum::<u64>(), 6);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn take(&self) -> Pooled<T> {
        let Handle { pool_refs, inner } = &*self.handle;
        let home = inner.home();
        Pooled { object: Some(inner.take(home)), pool_ref: pool_refs[home].clone() }
    }

    /// Returns the pool's counters, which are exact when no object is being taken or returned.
    ///
    /// # Examples
    /// ```
    /// # let memory = tripod_memory::MemoryManager::builder().build()?;
    /// let pool = memory.object_pool(String::new).build()?;
    /// let first = pool.take();
    /// let second = pool.take();
    /// drop(first);
    /// assert_eq!((pool.stats().idle, pool.stats().out), (1, 1));
    /// # drop(second);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn stats(&self) -> ObjectPoolStats {
        self.handle.inner.stats()
    }

    /// Returns a reference for the collector that does not keep the pool alive.
    pub(crate) fn collected(&self) -> Box<dyn Collect> {
        Box::new(Arc::downgrade(&self.handle.inner))
    }
}

impl<T: Send + 'static> Collect for Weak<PoolState<T>> {
    fn collect(&self, now: Instant, max: usize) -> Option<usize> {
        Some(self.upgrade()?.collect(now, max))
    }

    fn drop_idle(&self, max: usize) -> Option<usize> {
        Some(self.upgrade()?.drop_idle(max))
    }

    fn interval(&self, wake: fn()) -> Option<Duration> {
        let inner = self.upgrade()?;
        inner.needs_collection(wake).then(|| inner.ttl() / 8)
    }
}

impl MemoryManager {
    /// Starts the configuration of a pool whose objects `make` creates and this manager collects.
    /// Objects that are idle for too long are dropped like idle buffers, in the background or by
    /// [`collect`](Self::collect).
    ///
    /// `make` runs on the thread that takes an object while none is idle. If it panics, the panic
    /// reaches the caller, and the pool is unchanged.
    ///
    /// The objects are not charged to a budget. But if a scheduler counts the heap, idle objects
    /// are dropped as soon as the budget is full. Their destructors run on the collecting thread,
    /// where panics are caught and [counted](crate::MemoryStats::panics). The pool may outlive the
    /// manager, and is no longer collected then. Its time to live is accurate to an eighth.
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, Instant};
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().background_collection(false).build()?;
    /// let pool = memory.object_pool(String::new).ttl(Duration::from_secs(10)).build()?;
    /// drop(pool.take());
    ///
    /// let start = Instant::now();
    /// memory.collect(start, Duration::from_millis(1));
    /// memory.collect(start + Duration::from_secs(10), Duration::from_millis(1));
    /// assert_eq!((pool.stats().idle, pool.stats().expired), (0, 1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn object_pool<T: Send + 'static>(
        &self,
        make: impl Fn() -> T + Send + Sync + 'static,
    ) -> ObjectPoolBuilder<T> {
        ObjectPoolBuilder {
            make: Box::new(make),
            reset: None,
            ttl: TTL_DEFAULT,
            idle_max: IDLE_MAX_DEFAULT,
            collected_by: self.clone(),
        }
    }
}

impl<T: Send + 'static> Clone for ObjectPool<T> {
    fn clone(&self) -> Self {
        Self { handle: self.handle.clone() }
    }
}

impl<T: Send + 'static> fmt::Debug for ObjectPool<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let inner = &self.handle.inner;
        f.debug_struct("ObjectPool")
            .field("ttl", &inner.ttl())
            .field("stats", &inner.stats())
            .finish()
    }
}

/// Configures a pool before it is built; comes from [`MemoryManager::object_pool`].
///
/// # Examples
/// ```
/// # let memory = tripod_memory::MemoryManager::builder().build()?;
/// let pool = memory.object_pool(Vec::<u8>::new).reset(Vec::clear).idle_max(2).build()?;
/// pool.take().push(1);
/// assert!(pool.take().is_empty());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "a pool exists only once it is built"]
pub struct ObjectPoolBuilder<T> {
    make: Make<T>,
    reset: Option<Reset<T>>,
    ttl: Duration,
    idle_max: usize,
    collected_by: MemoryManager,
}

impl<T: Send + 'static> ObjectPoolBuilder<T> {
    /// Sets a function that resets each returned object. Default: none.
    ///
    /// The function runs on the thread that returns the object. If it panics, the object is
    /// dropped, and the panic reaches that thread. An object that is dropped by a panicking thread
    /// is not reset but dropped, because it may be in an inconsistent state.
    ///
    /// # Examples
    /// ```
    /// # use std::collections::HashMap;
    /// # let memory = tripod_memory::MemoryManager::builder().build()?;
    /// let pool = memory.object_pool(HashMap::<u32, u32>::new).reset(HashMap::clear).build()?;
    /// pool.take().insert(1, 1);
    /// assert!(pool.take().is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn reset(mut self, reset: impl Fn(&mut T) + Send + Sync + 'static) -> Self {
        self.reset = Some(Box::new(reset));
        self
    }

    /// Sets how long an object may be idle before it is dropped. Default: 30 seconds.
    ///
    /// [`Duration::MAX`] keeps objects forever.
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, Instant};
    /// # let memory = tripod_memory::MemoryManager::builder().build()?;
    /// let pool = memory.object_pool(String::new).ttl(Duration::from_secs(5)).build()?;
    /// drop(pool.take());
    /// let start = Instant::now();
    /// memory.collect(start, Duration::MAX);
    /// memory.collect(start + Duration::from_secs(10), Duration::MAX);
    /// assert_eq!(pool.stats().idle, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets how many objects may be idle. Default: 1024. Objects returned beyond that are dropped.
    ///
    /// # Examples
    /// ```
    /// # let memory = tripod_memory::MemoryManager::builder().build()?;
    /// let pool = memory.object_pool(String::new).idle_max(2).build()?;
    /// drop([pool.take(), pool.take(), pool.take()]);
    /// assert_eq!((pool.stats().idle, pool.stats().dropped), (2, 1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn idle_max(mut self, objects: usize) -> Self {
        self.idle_max = objects;
        self
    }

    /// Builds the pool. It creates no objects yet.
    ///
    /// # Errors
    /// [`BuildError::ZeroTtl`] or [`BuildError::ZeroIdleMax`] if the pool could keep nothing.
    ///
    /// # Examples
    /// ```
    /// # use std::time::Duration;
    /// # use tripod_memory::{BuildError, MemoryManager};
    /// # let memory = MemoryManager::builder().build().unwrap();
    /// let refused = memory.object_pool(String::new).ttl(Duration::ZERO).build();
    /// assert!(matches!(refused, Err(BuildError::ZeroTtl)));
    /// ```
    pub fn build(self) -> Result<ObjectPool<T>, BuildError> {
        if self.ttl.is_zero() {
            return Err(BuildError::ZeroTtl);
        }
        if self.idle_max == 0 {
            return Err(BuildError::ZeroIdleMax);
        }
        let inner = Arc::new(PoolState::new(self.make, self.reset, self.ttl, self.idle_max));
        let pool_ref = || Arc::new(PoolRef { inner: inner.clone() });
        let pool_refs = std::iter::repeat_with(pool_ref).take(inner.homes()).collect();
        let pool = ObjectPool { handle: Arc::new(Handle { pool_refs, inner }) };
        self.collected_by.engine().housekeeping.pools.add(pool.collected());
        Ok(pool)
    }
}

impl<T> fmt::Debug for ObjectPoolBuilder<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ObjectPoolBuilder")
            .field("ttl", &self.ttl)
            .field("idle_max", &self.idle_max)
            .finish_non_exhaustive()
    }
}

/// The counters of a pool; comes from [`ObjectPool::stats`].
///
/// # Examples
/// ```
/// # let memory = tripod_memory::MemoryManager::builder().build()?;
/// let pool = memory.object_pool(String::new).build()?;
/// drop(pool.take());
/// let taken = pool.take();
/// let stats = pool.stats();
/// assert_eq!((stats.hits, stats.misses, stats.idle, stats.out), (1, 1, 0, 1));
/// # drop(taken);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ObjectPoolStats {
    /// Objects taken that were idle.
    pub hits: u64,
    /// Objects taken that had to be created.
    pub misses: u64,
    /// Idle objects in the pool.
    pub idle: u64,
    /// Objects in use.
    pub out: u64,
    /// Returned objects that were not kept: above `idle_max`, from a panicking thread, after a
    /// failed reset, or after the end of the pool.
    pub dropped: u64,
    /// Idle objects that were dropped: after the TTL, or earlier to make room for the heap that a
    /// scheduler counts.
    pub expired: u64,
}

/// An object from an [`ObjectPool`]. Dropping it resets it and returns it to the pool, on any
/// thread.
///
/// # Examples
/// ```
/// # let memory = tripod_memory::MemoryManager::builder().build()?;
/// let pool = memory.object_pool(Vec::<u32>::new).build()?;
/// let mut numbers = pool.take();
/// numbers.push(7);
/// let sum = std::thread::spawn(move || numbers.iter().sum::<u32>()).join().unwrap();
/// assert_eq!((sum, pool.stats().idle), (7, 1));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Pooled<T: Send + 'static> {
    /// The object. It is present until it is dropped.
    object: Option<T>,
    pool_ref: Arc<PoolRef<T>>,
}

impl<T: Send + 'static> Pooled<T> {}

/// The message for a [`Pooled`] without an object, which cannot happen.
const EMPTY: &str = "an object is present until it is dropped";

impl<T: Send + 'static> Deref for Pooled<T> {
    type Target = T;

    fn deref(&self) -> &T {
        let Some(object) = &self.object else { unreachable!("{EMPTY}") };
        object
    }
}

impl<T: Send + 'static> DerefMut for Pooled<T> {
    fn deref_mut(&mut self) -> &mut T {
        let Some(object) = &mut self.object else { unreachable!("{EMPTY}") };
        object
    }
}

impl<T: Send + fmt::Debug + 'static> fmt::Debug for Pooled<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Pooled").field(&**self).finish()
    }
}

impl<T: Send + 'static> Drop for Pooled<T> {
    fn drop(&mut self) {
        if let Some(object) = self.object.take() {
            self.pool_ref.inner.release(object);
        }
    }
}

/// The state that all handles of a pool share. Dropping it ends the pool.
struct Handle<T: Send + 'static> {
    /// One counted reference to the pool for every shard. An object in use holds a clone of the one
    /// for the shard of the thread that took it, so that threads do not write to the same reference
    /// count.
    pool_refs: Box<[Arc<PoolRef<T>>]>,
    inner: Arc<PoolState<T>>,
}

impl<T: Send + 'static> Drop for Handle<T> {
    fn drop(&mut self) {
        self.inner.close();
    }
}

/// A counted reference to the pool. It is itself in an `Arc`, whose count changes often and so has
/// its own cache lines.
#[repr(align(128))]
struct PoolRef<T> {
    inner: Arc<PoolState<T>>,
}
