//! The types that loom models use in place of the standard library's.
//!
//! loom treats `SeqCst` as `AcqRel`, except for fences. So here a fence follows each `SeqCst`
//! write, as compilers emit it for x86. A `SeqCst` write that relies on the order of a weaker read
//! after it is still not modelled.
//!
//! A store is implemented as a swap here. Otherwise loom does not know that a thread's store comes
//! after a value that another thread has swapped in, and would return that value for ever.

use std::fmt;
use std::ops::Deref;

pub(crate) use loom::sync::atomic::{Ordering, fence};
pub(crate) use loom::sync::{Mutex, MutexGuard};

fn fence_after(order: Ordering) {
    if order == Ordering::SeqCst {
        fence(order);
    }
}

macro_rules! atomic {
    ($name:ident of $value:ty: $($change:ident)*) => {
        #[derive(Debug, Default)]
        pub(crate) struct $name(loom::sync::atomic::$name);

        #[allow(dead_code, reason = "not all of them are changed in all ways")]
        impl $name {
            pub(crate) fn new(value: $value) -> Self {
                Self(loom::sync::atomic::$name::new(value))
            }

            #[track_caller]
            pub(crate) fn store(&self, value: $value, order: Ordering) {
                self.0.swap(value, order);
                fence_after(order);
            }

            $(
                #[track_caller]
                pub(crate) fn $change(&self, value: $value, order: Ordering) -> $value {
                    let before = self.0.$change(value, order);
                    fence_after(order);
                    before
                }
            )*
        }

        impl Deref for $name {
            type Target = loom::sync::atomic::$name;

            fn deref(&self) -> &Self::Target {
                &self.0
            }
        }
    };
}

atomic!(AtomicBool of bool: swap);
atomic!(AtomicU8 of u8: swap fetch_or fetch_and);
atomic!(AtomicU32 of u32: swap fetch_add fetch_sub fetch_or fetch_and);
atomic!(AtomicU64 of u64: swap fetch_add fetch_sub fetch_or fetch_and);
atomic!(AtomicUsize of usize: swap fetch_add fetch_sub);

pub(crate) struct AtomicPtr<V>(loom::sync::atomic::AtomicPtr<V>);

impl<V> AtomicPtr<V> {
    #[track_caller]
    pub(crate) fn new(value: *mut V) -> Self {
        Self(loom::sync::atomic::AtomicPtr::new(value))
    }

    #[track_caller]
    pub(crate) fn store(&self, value: *mut V, order: Ordering) {
        self.0.swap(value, order);
    }
}

impl<V> fmt::Debug for AtomicPtr<V> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<V> Deref for AtomicPtr<V> {
    type Target = loom::sync::atomic::AtomicPtr<V>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

/// Tells loom which threads read and write a value, because they must not do so at the same time.
#[derive(Debug)]
pub(crate) struct UnsafeCell<V> {
    value: std::cell::UnsafeCell<V>,
    watch: loom::cell::UnsafeCell<()>,
}

impl<V> UnsafeCell<V> {
    #[track_caller]
    pub(crate) fn new(value: V) -> Self {
        Self { value: std::cell::UnsafeCell::new(value), watch: loom::cell::UnsafeCell::new(()) }
    }

    #[track_caller]
    pub(crate) fn get(&self) -> *mut V {
        self.watch.with_mut(|_| self.value.get())
    }

    #[track_caller]
    pub(crate) fn read(&self) -> *const V {
        self.watch.with(|_| self.value.get().cast_const())
    }
}

impl<V> Drop for UnsafeCell<V> {
    fn drop(&mut self) {
        // The previous owner must have synchronised with the thread that drops the value.
        self.get();
    }
}
