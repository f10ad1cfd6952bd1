//! The locks of the inbox. They come from the standard library, or under `--cfg loom` from loom,
//! which tests every interleaving of the same code.

#[cfg(loom)]
pub(crate) use loom::sync::{Condvar, Mutex, MutexGuard};
#[cfg(not(loom))]
pub(crate) use std::sync::{Condvar, Mutex, MutexGuard};
