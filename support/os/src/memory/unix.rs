//! Mappings by the system calls of Linux, macOS and FreeBSD.

use std::ffi::c_int;
use std::ptr::{self, NonNull};

use super::geometry::{is_mappable, is_page_size, padded_len, padding};
use super::page_bytes;

pub(super) const READ_WRITE: c_int = libc::PROT_READ | libc::PROT_WRITE;
/// The flags for zeroed, private memory. Only Linux would reserve swap for it, and needs
/// `MAP_NORESERVE`.
pub(super) const ANONYMOUS: c_int = cfg_select! {
    target_os = "linux" => libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE,
    _ => libc::MAP_PRIVATE | libc::MAP_ANONYMOUS,
};

pub(super) fn system_page_bytes() -> usize {
    // SAFETY: the call touches no memory of ours.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    let bytes = usize::try_from(bytes).expect("the system reports its page size");
    assert!(is_page_size(bytes), "the system has pages of {bytes} bytes");
    bytes
}

/// Maps `len` zeroed bytes, readable and writable, aligned to
/// [`REGION_ALIGN`](super::REGION_ALIGN).
///
/// No page is resident until it is touched. Returns `None` if the system refuses (a limit on
/// address space, too many mappings), or if `len` is 0, not whole pages, or too large.
pub fn map(len: usize) -> Option<NonNull<u8>> {
    if !is_mappable(len, page_bytes()) {
        return None;
    }
    let start = map_anywhere(padded_len(len, page_bytes()))?;
    let (before, after) = padding(start.addr().get(), page_bytes());
    // SAFETY: `before`, `len` and `after` add up to the mapping (proof `padded_region_is_inside`).
    let base = unsafe { start.add(before) };
    // SAFETY: the pages before `base` were mapped by the call above, and nothing refers to them.
    unsafe { unmap_slack(start, before) };
    // SAFETY: as for `base`.
    let end = unsafe { base.add(len) };
    // SAFETY: as above, for the pages after the end.
    unsafe { unmap_slack(end, after) };
    #[cfg(target_os = "linux")]
    // SAFETY: the mapping is `len` bytes at `base`, and nothing refers to it yet.
    unsafe {
        super::linux::advise(base, len, libc::MADV_NOHUGEPAGE)
    };
    Some(base)
}

fn map_anywhere(len: usize) -> Option<NonNull<u8>> {
    // SAFETY: without `MAP_FIXED` the kernel chooses addresses that nothing uses.
    let start = unsafe { libc::mmap(ptr::null_mut(), len, READ_WRITE, ANONYMOUS, -1, 0) };
    if start == libc::MAP_FAILED { None } else { NonNull::new(start.cast()) }
}

/// # Safety
/// Like [`unmap`], but the range may be empty.
unsafe fn unmap_slack(base: NonNull<u8>, len: usize) {
    if len > 0 {
        // SAFETY: the caller ensures it.
        unsafe { unmap(base, len) };
    }
}

/// Unmaps a mapping.
///
/// If the system refuses, the range stays mapped: splitting a merged area can exceed the limit on
/// the number of areas. The pages are discarded even then.
///
/// # Safety
/// `base` and `len` are a whole mapping from [`map`], and nothing refers to it any more.
pub unsafe fn unmap(base: NonNull<u8>, len: usize) {
    // SAFETY: the caller ensures that nothing refers to the range any more.
    let result = unsafe { libc::munmap(base.as_ptr().cast(), len) };
    if result != 0 {
        // SAFETY: as above.
        unsafe { drop_pages(base, len) };
    }
}

/// Returns the pages to the system; they read as zeroes when they are touched next.
///
/// Locked pages (`mlockall`) are returned too if the kernel supports it (Linux 5.18). Otherwise
/// zeroes are written and the pages stay resident; the result is then false.
///
/// # Safety
/// The range is whole pages within a mapping from [`map`], and nothing else reads or writes it
/// during the call.
pub unsafe fn discard(base: NonNull<u8>, len: usize) -> bool {
    // SAFETY: the caller ensures it.
    let given_back = unsafe { drop_pages(base, len) };
    if !given_back {
        // SAFETY: the range is mapped and writable, and only the caller accesses it.
        unsafe { base.write_bytes(0, len) };
    }
    given_back
}

/// # Safety
/// As for [`discard`].
unsafe fn drop_pages(base: NonNull<u8>, len: usize) -> bool {
    on_linux! {
        return [libc::MADV_DONTNEED, libc::MADV_DONTNEED_LOCKED]
            .into_iter()
            // SAFETY: the caller ensures access to the range, and does not need its contents.
            .any(|advice| unsafe { super::linux::advise(base, len, advice) })
    }
    // Elsewhere `MADV_DONTNEED` is only a hint, which neither frees nor zeroes. A new mapping does
    // both.
    let at = base.as_ptr().cast();
    // SAFETY: the caller ensures access to the range, and does not need its contents.
    unsafe { libc::mmap(at, len, READ_WRITE, ANONYMOUS | libc::MAP_FIXED, -1, 0) == at }
}

/// How many bytes of the range are resident; `None` if the system does not report it.
pub fn resident_bytes(base: NonNull<u8>, len: usize) -> Option<u64> {
    const PAGES_AT_ONCE: usize = 1024;
    // gVisor calls every mapped page resident.
    if crate::host::is_gvisor() {
        return None;
    }
    let mut pages = [0_u8; PAGES_AT_ONCE];
    let mut resident = 0;
    let page_bytes = page_bytes();
    for start in (0..len).step_by(PAGES_AT_ONCE * page_bytes) {
        let part = (len - start).min(PAGES_AT_ONCE * page_bytes);
        let address = base.as_ptr().wrapping_add(start);
        // SAFETY: the call reads no memory, whatever the address, and writes a byte for each page
        // of the range, for which there is room.
        let result = unsafe { libc::mincore(address.cast(), part, pages.as_mut_ptr().cast()) };
        if result != 0 {
            return None;
        }
        let count = pages[..part.div_ceil(page_bytes)].iter().filter(|&&page| page & 1 == 1);
        resident += (count.count() * page_bytes) as u64;
    }
    Some(resident)
}
