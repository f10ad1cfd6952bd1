//! Mappings from the standard allocator, for Miri, which has no kernel.

use std::{
    alloc::{self, Layout},
    ptr::NonNull,
};

use super::geometry::{PAGE_BYTES_MIN, REGION_ALIGN, is_mappable};

pub(super) fn system_page_bytes() -> usize {
    PAGE_BYTES_MIN
}

fn layout(len: usize) -> Layout {
    Layout::from_size_align(len, REGION_ALIGN).expect("`map` has checked the length")
}

pub fn map(len: usize) -> Option<NonNull<u8>> {
    // Miri would end the process instead of refusing an allocation, so more than a tebibyte is
    // refused here.
    if !is_mappable(len, PAGE_BYTES_MIN) || len > 1 << 40 {
        return None;
    }
    // SAFETY: the length is not 0.
    NonNull::new(unsafe { alloc::alloc_zeroed(layout(len)) })
}

/// # Safety
/// `base` and `len` are a whole mapping from [`map`], and nothing refers to it any more.
pub unsafe fn unmap(base: NonNull<u8>, len: usize) {
    // SAFETY: it came from `map` with the same length.
    unsafe { alloc::dealloc(base.as_ptr(), layout(len)) }
}

/// # Safety
/// The range is within a mapping from [`map`], and no other thread accesses it.
pub unsafe fn discard(base: NonNull<u8>, len: usize) -> bool {
    // SAFETY: the caller ensures it.
    unsafe { base.write_bytes(0, len) };
    true
}

pub fn resident_bytes(_base: NonNull<u8>, _len: usize) -> Option<u64> {
    None
}

/// Miri cannot run the C library that supplies random bytes otherwise.
pub fn fill_random(bytes: &mut [u8]) -> bool {
    // SAFETY: the range has this length.
    unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), bytes.len(), 0) >= 0 }
}
