//! Allocations on the global heap that can fail, for the engine's metadata.
//!
//! `Box::new`, `Arc::new` and growing collections end the process when memory is exhausted.
//! `acquire` must return [`OutOfMemory`](crate::AcquireError::OutOfMemory) instead, so it allocates
//! through this module or `try_reserve`.
#![allow(unsafe_code, reason = "stable Rust has no fallible allocation for `Box` and `Arc`")]

use std::alloc::{Layout, alloc};
use std::ops::Deref;
use std::ptr::{self, NonNull};
// Like `Arc`, these atomics do not come from loom: no ordering elsewhere depends on a reference
// count.
use std::sync::atomic::{AtomicUsize, Ordering};

/// Boxes `value`; `None` if there is no memory.
pub(crate) fn boxed<T>(value: T) -> Option<Box<T>> {
    const { assert!(size_of::<T>() > 0) };
    let layout = Layout::new::<T>();
    // SAFETY: the size is not zero.
    let place = NonNull::new(unsafe { alloc(layout) }.cast::<T>())?;
    // SAFETY: the memory is fresh, and has the size and alignment of a `T`.
    unsafe { place.write(value) };
    // SAFETY: the memory was allocated like that of a `Box`, and holds a value.
    Some(unsafe { Box::from_raw(place.as_ptr()) })
}

/// Creates a slice of `count` values; `None` if there is no memory.
pub(crate) fn slice<T>(count: usize, value: impl FnMut() -> T) -> Option<Box<[T]>> {
    let mut values = Vec::new();
    values.try_reserve_exact(count).ok()?;
    values.extend(std::iter::repeat_with(value).take(count));
    Some(values.into_boxed_slice())
}

/// A reference-counted pointer like [`Arc`](std::sync::Arc), but with an allocation that can fail,
/// and without weak references.
#[derive(Debug)]
pub(crate) struct FallibleArc<T> {
    counted: NonNull<Counted<T>>,
}

#[derive(Debug)]
struct Counted<T> {
    references: AtomicUsize,
    value: T,
}

// SAFETY: each holder can access the value from its thread, and may be the one to drop it.
unsafe impl<T: Send + Sync> Send for FallibleArc<T> {}
// SAFETY: as above, since a shared reference can be cloned.
unsafe impl<T: Send + Sync> Sync for FallibleArc<T> {}

impl<T> FallibleArc<T> {
    /// Creates the first reference to `value`; `None` if there is no memory.
    pub(crate) fn new(value: T) -> Option<Self> {
        let counted = boxed(Counted { references: AtomicUsize::new(1), value })?;
        Some(Self { counted: NonNull::from(Box::leak(counted)) })
    }

    pub(crate) fn as_ptr(this: &Self) -> *const T {
        &raw const **this
    }

    /// Whether both refer to the same value.
    pub(crate) fn is_same(one: &Self, other: &Self) -> bool {
        ptr::addr_eq(one.counted.as_ptr(), other.counted.as_ptr())
    }

    fn counted(&self) -> &Counted<T> {
        // SAFETY: the value is freed with the last reference, and `self` is one.
        unsafe { self.counted.as_ref() }
    }
}

impl<T> Clone for FallibleArc<T> {
    fn clone(&self) -> Self {
        // Relaxed: the caller holds a reference, so the count cannot reach 0.
        self.counted().references.fetch_add(1, Ordering::Relaxed);
        Self { counted: self.counted }
    }
}

impl<T> Deref for FallibleArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.counted().value
    }
}

impl<T> Drop for FallibleArc<T> {
    fn drop(&mut self) {
        // All uses of the value must happen before it is freed. So each drop is a Release, and the
        // last one is also an Acquire.
        if self.counted().references.fetch_sub(1, Ordering::AcqRel) == 1 {
            // SAFETY: it came out of a box, and no other reference is left.
            drop(unsafe { Box::from_raw(self.counted.as_ptr()) });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::thread;

    use super::*;

    #[test]
    fn a_value_lives_as_long_as_its_last_reference_on_whatever_thread() {
        let value = Arc::new(7);
        let first = FallibleArc::new(Arc::clone(&value)).unwrap();
        let others: Vec<_> = (0..8).map(|_| first.clone()).collect();
        assert!(others.iter().all(|other| FallibleArc::is_same(&first, other)));
        assert!(!FallibleArc::is_same(&first, &FallibleArc::new(Arc::clone(&value)).unwrap()));
        drop(first);
        let threads = others.into_iter().map(|other| thread::spawn(move || **other));
        assert!(threads.collect::<Vec<_>>().into_iter().all(|thread| thread.join().unwrap() == 7));
        assert_eq!(Arc::strong_count(&value), 1);
    }

    #[test]
    fn what_no_memory_is_large_enough_for_is_refused() {
        assert!(slice(usize::MAX / 8, || 0_u64).is_none());
        assert_eq!(slice(3, || 5).unwrap()[..], [5, 5, 5]);
        assert_eq!(*boxed([1_u8; 100]).unwrap(), [1; 100]);
    }
}
