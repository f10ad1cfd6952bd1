//! The locks, atomics and fences of this crate.
//!
//! These types come from the standard library, or from loom under `--cfg loom`, so that a model can
//! try every interleaving of the same code. `Arc` always comes from the standard library: loom's
//! has no `Weak`, which the observed gauges need, and no ordering here depends on a reference
//! count.

#[cfg(loom)]
pub(crate) use loom::sync::{
    Condvar, Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64, Ordering, fence},
};
#[cfg(not(loom))]
pub(crate) use std::sync::atomic::compiler_fence;
#[cfg(not(loom))]
pub(crate) use std::sync::{
    Condvar, Mutex, MutexGuard,
    atomic::{AtomicBool, AtomicPtr, AtomicU32, AtomicU64, Ordering, fence},
};

pub(crate) mod try_lock;

/// Stands for memory that loom cannot see: it reports reads and writes of that memory to loom.
#[cfg(feature = "protected")]
#[derive(Debug)]
pub(crate) struct Shadow(#[cfg(loom)] loom::cell::UnsafeCell<()>);

#[cfg(feature = "protected")]
impl Shadow {
    pub(crate) fn new() -> Self {
        Self(
            #[cfg(loom)]
            loom::cell::UnsafeCell::new(()),
        )
    }

    #[inline]
    pub(crate) fn read(&self) {
        #[cfg(loom)]
        self.0.with(|_| ());
    }

    #[inline]
    pub(crate) fn write(&self) {
        #[cfg(loom)]
        self.0.with_mut(|_| ());
    }
}
