//! Areas from the standard allocator, for Miri.

use std::alloc::{self, Layout};
use std::ptr::NonNull;

use super::{Backing, FailedCall};
use crate::memory::page_bytes;

#[derive(Debug)]
pub struct Area {
    base: NonNull<u8>,
    len: usize,
}

// SAFETY: it is only a range of addresses; code that accesses them ensures that it may.
unsafe impl Send for Area {}
// SAFETY: as above.
unsafe impl Sync for Area {}

impl Area {
    pub fn map(len: usize, backing: Backing) -> Result<Self, FailedCall> {
        if backing != Backing::Unlocked {
            return Err(FailedCall::missing("miri"));
        }
        assert!(len > 0, "an area is never empty");
        // SAFETY: the length is not 0.
        let base = NonNull::new(unsafe { alloc::alloc_zeroed(layout(len)) });
        let base = base.ok_or(FailedCall { call: "alloc", code: libc::ENOMEM })?;
        Ok(Self { base, len })
    }

    pub fn is_here(&self) -> bool {
        true
    }

    pub fn base(&self) -> NonNull<u8> {
        self.base
    }

    #[allow(clippy::len_without_is_empty, reason = "an area is never empty")]
    pub fn len(&self) -> usize {
        self.len
    }
}

impl Drop for Area {
    fn drop(&mut self) {
        // SAFETY: it came from `map` with the same length.
        unsafe { alloc::dealloc(self.base.as_ptr(), layout(self.len)) }
    }
}

fn layout(len: usize) -> Layout {
    Layout::from_size_align(len, page_bytes()).expect("the length is whole pages")
}

pub fn lockable_bytes() -> Option<u64> {
    None
}
