//! The calls on memory that only Linux has. [`optional`](super::optional) documents most of them.

use std::ffi::{c_int, c_long, c_void};
use std::io;
use std::ptr::{self, NonNull};
use std::sync::OnceLock;

use super::page_bytes;

/// Exists since Linux 6.1. The bindings of some C libraries lack it.
const MADV_COLLAPSE: c_int = 25;

const MEMBARRIER_QUERY: c_int = 0;
const MEMBARRIER_PRIVATE_EXPEDITED: c_int = 1 << 3;
const MEMBARRIER_REGISTER_PRIVATE_EXPEDITED: c_int = 1 << 4;

/// # Safety
/// The range is whole pages that the caller has access to, and the caller accepts the effect of the
/// advice on their contents.
pub(super) unsafe fn advise(base: NonNull<u8>, len: usize, advice: c_int) -> bool {
    debug_assert!(base.addr().get().is_multiple_of(page_bytes()), "part of a page");
    debug_assert!(len.is_multiple_of(page_bytes()), "part of a page");
    loop {
        // SAFETY: the caller ensures it.
        if unsafe { libc::madvise(base.as_ptr().cast(), len, advice) } == 0 {
            return true;
        }
        if io::Error::last_os_error().kind() != io::ErrorKind::Interrupted {
            return false;
        }
    }
}

/// # Safety
/// As for [`super::collapse`].
pub(super) unsafe fn collapse(base: NonNull<u8>, len: usize) -> bool {
    // The kernel refuses areas that do not want huge pages, so this one does for the moment.
    // SAFETY: the caller's promise, for all three; the contents stay.
    unsafe {
        advise(base, len, libc::MADV_HUGEPAGE);
        let collapsed = advise(base, len, MADV_COLLAPSE);
        advise(base, len, libc::MADV_NOHUGEPAGE);
        collapsed
    }
}

/// # Safety
/// As for [`super::retire_page`].
pub(super) unsafe fn retire_page(page: NonNull<u8>) -> bool {
    let len = page_bytes();
    let flags = libc::MREMAP_MAYMOVE | libc::MREMAP_DONTUNMAP;
    let anywhere = ptr::null_mut::<c_void>();
    // SAFETY: the caller has exclusive access to the page. It stays mapped, so its address is not
    // reused.
    let old = unsafe { libc::mremap(page.as_ptr().cast(), len, len, flags, anywhere) };
    if old == libc::MAP_FAILED {
        return false;
    }
    // Locked, so that it is not swapped out and its physical page reused. If that fails, it
    // probably stays anyway.
    // SAFETY: the call above has moved the page here, and nothing else refers to it.
    unsafe { libc::mlock(old, len) };
    // SAFETY: as above.
    unsafe { libc::mprotect(old, len, libc::PROT_NONE) };
    true
}

pub(super) fn register_barrier() -> bool {
    static REGISTERED: OnceLock<bool> = OnceLock::new();
    *REGISTERED.get_or_init(|| {
        let known = membarrier(MEMBARRIER_QUERY);
        known > 0
            && known & c_long::from(MEMBARRIER_PRIVATE_EXPEDITED) != 0
            && membarrier(MEMBARRIER_REGISTER_PRIVATE_EXPEDITED) == 0
    })
}

pub(super) fn heavy_barrier() {
    let result = membarrier(MEMBARRIER_PRIVATE_EXPEDITED);
    assert!(result == 0, "the barrier is used without being registered");
}

fn membarrier(command: c_int) -> c_long {
    const NO_FLAGS: c_int = 0;
    // SAFETY: the call reads and writes no memory of ours. It is opaque to the compiler, which
    // moves no access to shared memory across it.
    unsafe { libc::syscall(libc::SYS_membarrier, command, NO_FLAGS, 0) }
}
