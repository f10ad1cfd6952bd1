//! The [`Extra`] of a task, which the task can also get after other threads know it.

use std::ptr::null_mut;
use std::sync::atomic::AtomicPtr;
use std::sync::atomic::Ordering::{AcqRel, Acquire};

use crate::engine::extra::Extra;

/// Like a `OnceLock<Box<Extra>>`, in half the space. The pointer is null or comes from a box, and
/// never changes once it is set.
#[derive(Default)]
pub(super) struct LateExtra(AtomicPtr<Extra>);

impl LateExtra {
    #[inline]
    pub(super) fn get(&self) -> Option<&Extra> {
        // SAFETY: the box lives as long as `self`. `Acquire` pairs with the exchange in
        // `get_or_init`.
        unsafe { self.0.load(Acquire).as_ref() }
    }

    pub(super) fn get_or_init(&self, make: impl FnOnce() -> Extra) -> &Extra {
        if self.get().is_none() {
            let new = Box::into_raw(Box::new(make()));
            if self.0.compare_exchange(null_mut(), new, AcqRel, Acquire).is_err() {
                // SAFETY: another thread was first, so no other has seen this box.
                drop(unsafe { Box::from_raw(new) });
            }
        }
        self.get().expect("it is set")
    }

    #[inline]
    pub(super) fn get_mut(&mut self) -> Option<&mut Extra> {
        // SAFETY: the box lives as long as `self`, which is borrowed exclusively.
        unsafe { self.0.get_mut().as_mut() }
    }

    #[inline]
    pub(super) fn get_mut_or_default(&mut self) -> &mut Extra {
        if self.0.get_mut().is_null() {
            *self.0.get_mut() = Box::into_raw(Box::default());
        }
        self.get_mut().expect("it is set")
    }
}

impl Drop for LateExtra {
    #[inline]
    fn drop(&mut self) {
        if let Some(extra) = std::ptr::NonNull::new(*self.0.get_mut()) {
            // SAFETY: the pointer comes from a box, and is not used again.
            drop(unsafe { Box::from_raw(extra.as_ptr()) });
        }
    }
}
