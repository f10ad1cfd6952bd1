//! The synchronisation primitives of this crate. In its unit tests with `--cfg loom` they are those
//! of loom. Other crates under loom use the standard ones, so that their models do not include the
//! steps within a counter.
//!
//! The helpers ignore poisoning: no user code runs under a lock of this crate, and the data behind
//! each lock is consistent after every statement.

/// Always the standard `Arc`, even under loom, since nothing here depends on the order of reference
/// counting.
pub(crate) use std::sync::Arc;
use std::sync::PoisonError;

#[cfg(all(loom, test))]
pub(crate) use loom::sync::{
    Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard,
    atomic::{AtomicU64, Ordering, fence},
};
#[cfg(not(all(loom, test)))]
pub(crate) use std::sync::{
    Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard,
    atomic::{AtomicU64, Ordering, fence},
};

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn read<T>(lock: &RwLock<T>) -> RwLockReadGuard<'_, T> {
    lock.read().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn write<T>(lock: &RwLock<T>) -> RwLockWriteGuard<'_, T> {
    lock.write().unwrap_or_else(PoisonError::into_inner)
}
