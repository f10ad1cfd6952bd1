//! The allocator of the process: mimalloc, except for `tripod share` and `map`.
//!
//! A server frees most of its memory on another thread than the one that allocated it, which costs
//! a quarter of the time with the system's allocator. But mimalloc takes up to 11 MiB at its start,
//! and a thousand callers of `tripod share` may be waiting for memory at once, through shims that
//! were written before `tripod-share` existed. A short run of `map` would spend more time on the
//! first pages of each thread than mimalloc saves.
#![allow(unsafe_code, reason = "an allocator is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::OnceLock;

use mimalloc::MiMalloc;

#[derive(Debug)]
pub(crate) struct Allocator;

/// Whether this process uses the system's allocator. This is decided at the first allocation, which
/// comes before `main`.
#[inline]
fn is_system() -> bool {
    static IS_SYSTEM: OnceLock<bool> = OnceLock::new();
    *IS_SYSTEM
        .get_or_init(|| ["share", "map"].into_iter().any(tripod_os::process::first_argument_is))
}

/// Gives the process its caller's setting for huge pages back.
///
/// With the feature `no_thp`, mimalloc asks for no huge pages. But its constructor also turns them
/// off for the whole process, and every command would inherit that. So one constructor notes the
/// setting before mimalloc's, which has the priority 101, and another restores it afterwards.
#[cfg(target_os = "linux")]
mod huge_pages {
    use std::sync::atomic::AtomicBool;
    use std::sync::atomic::Ordering::Relaxed;

    static WERE_ALLOWED: AtomicBool = AtomicBool::new(false);

    // SAFETY: the loader calls this function before `main`. It makes one system call.
    #[unsafe(link_section = ".init_array.00100")]
    #[used]
    static NOTE: extern "C" fn() = note;

    // SAFETY: as for `NOTE`.
    #[unsafe(link_section = ".init_array.00102")]
    #[used]
    static RESTORE: extern "C" fn() = restore;

    extern "C" fn note() {
        WERE_ALLOWED.store(tripod_os::memory::are_huge_pages_allowed(), Relaxed);
    }

    extern "C" fn restore() {
        if WERE_ALLOWED.load(Relaxed) {
            tripod_os::memory::allow_huge_pages();
        }
    }
}

/// Calls a method of the chosen allocator.
macro_rules! delegate {
    ($method:ident($($argument:expr),*)) => {
        // SAFETY: the caller keeps the contract of the method, and all calls of a process go to the
        // same allocator.
        unsafe { if is_system() { System.$method($($argument),*) } else { MiMalloc.$method($($argument),*) } }
    };
}

// SAFETY: both allocators keep the contract, and the choice between them never changes.
unsafe impl GlobalAlloc for Allocator {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        delegate!(alloc(layout))
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        delegate!(alloc_zeroed(layout))
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        delegate!(realloc(block, layout, new_size))
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        delegate!(dealloc(block, layout));
    }
}
