//! The locks, atomics, fences and cells of this crate.
//!
//! They come from the standard library, or from loom under `--cfg loom`, so that a model can try
//! every interleaving of the same code. `Arc` and tokio's types stay the same in both; for loom, a
//! call to them is one step.

#[cfg(loom)]
mod model;

#[cfg(loom)]
pub(crate) use model::*;
#[cfg(not(loom))]
pub(crate) use std::sync::{
    Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicPtr, AtomicU8, AtomicU32, AtomicU64, AtomicUsize, Ordering, fence},
};

/// Locks a mutex, and ignores poison: no user code runs under a lock of this crate.
pub(crate) fn lock<V>(mutex: &Mutex<V>) -> MutexGuard<'_, V> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}

/// A value with cache lines of its own, so that writing it does not slow down readers of its
/// neighbours.
#[derive(Debug, Default)]
#[repr(align(128))]
pub(crate) struct CachePadded<V>(pub(crate) V);

/// Like the cell of the standard library, but with methods for reading and writing, which loom
/// tracks.
#[cfg(not(loom))]
#[derive(Debug)]
#[repr(transparent)]
pub(crate) struct UnsafeCell<V>(std::cell::UnsafeCell<V>);

#[cfg(not(loom))]
impl<V> UnsafeCell<V> {
    pub(crate) const fn new(value: V) -> Self {
        Self(std::cell::UnsafeCell::new(value))
    }

    /// Returns a pointer for a thread that has exclusive access.
    #[inline]
    pub(crate) const fn get(&self) -> *mut V {
        self.0.get()
    }

    /// Returns a pointer for a thread that only reads, perhaps at the same time as other threads.
    #[inline]
    pub(crate) const fn read(&self) -> *const V {
        self.0.get()
    }
}
