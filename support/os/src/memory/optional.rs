//! Optional calls on memory: callers also work without their effect. They do nothing on systems
//! other than Linux, and under Miri.
#![cfg_attr(
    any(miri, not(target_os = "linux")),
    allow(unused_variables, reason = "they do nothing")
)]

use std::ptr::NonNull;

/// Requests huge pages where the range covers whole ones. Best effort.
///
/// Only for ranges that are fully committed: a touch anywhere makes 2 MiB resident, and the kernel
/// may later fill up the rest of a huge page by itself.
///
/// # Safety
/// The range is whole pages within a mapping from [`map`](super::map).
pub unsafe fn prefer_huge(base: NonNull<u8>, len: usize) {
    on_linux! {
        // SAFETY: the caller ensures it; the contents do not change.
        unsafe { super::linux::advise(base, len, libc::MADV_HUGEPAGE) }
    }
}

/// Moves the pages of the range into huge pages, whether resident or not; the contents do not
/// change. Best effort: false if some part stays in small pages.
///
/// It does not affect later pages: memory that is discarded and touched again is in small pages.
///
/// # Safety
/// The range is whole pages within a mapping from [`map`](super::map).
pub unsafe fn collapse(base: NonNull<u8>, len: usize) -> bool {
    on_linux! {
        // SAFETY: the caller ensures it.
        return unsafe { super::linux::collapse(base, len) }
    }
    false
}

/// Gives `page` new, zeroed memory, and keeps its old physical page unused until the process ends.
/// False if the system does not support that; nothing has changed then.
///
/// # Safety
/// `page` begins a page within a mapping from [`map`](super::map), and no other thread accesses
/// that page.
pub unsafe fn retire_page(page: NonNull<u8>) -> bool {
    on_linux! {
        // SAFETY: the caller ensures it.
        return unsafe { super::linux::retire_page(page) }
    }
    false
}

/// Registers the process for [`heavy_barrier`], once; false if the kernel does not support it or a
/// sandbox forbids it.
pub fn register_barrier() -> bool {
    on_linux!(return super::linux::register_barrier());
    false
}

/// Executes a full barrier on every running thread of the process, including the calling one; other
/// threads execute one before they run again. Pairs with a `compiler_fence(SeqCst)` in the other
/// threads.
///
/// # Panics
/// If [`register_barrier`] has not returned true before.
pub fn heavy_barrier() {
    on_linux!(return super::linux::heavy_barrier());
    unreachable!("`register_barrier` returns false");
}
