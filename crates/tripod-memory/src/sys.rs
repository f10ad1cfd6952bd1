//! Raw memory: the mappings of [`tripod_os::memory`], and [`heap`] allocations that can fail.

#![allow(unsafe_code, reason = "threads share the addresses of mappings")]

pub(crate) mod heap;

use std::ptr::NonNull;

pub(crate) use tripod_os::memory::*;

/// In a loom model, the fences of the [guard](crate::cache::guard) are the barrier.
#[cfg(loom)]
pub(crate) fn register_barrier() -> bool {
    true
}

#[cfg(loom)]
pub(crate) fn heavy_barrier() {}

/// The start of a mapping, for tables that threads share.
///
/// A `Base` is only an address. Code that reads or writes through it must ensure exclusive or
/// shared access.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Base(NonNull<u8>);

// SAFETY: the value gives no access by itself; each dereference is an unsafe block that states why
// it has access.
unsafe impl Send for Base {}
// SAFETY: as above; the value has no interior mutability.
unsafe impl Sync for Base {}

impl Base {
    pub(crate) const fn new(base: NonNull<u8>) -> Self {
        Self(base)
    }

    pub(crate) const fn get(self) -> NonNull<u8> {
        self.0
    }
}
