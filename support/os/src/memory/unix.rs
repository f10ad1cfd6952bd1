//! Mappings by the system calls of Linux, macOS and FreeBSD.

use std::ffi::c_int;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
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
/// The range is whole pages within a mapping from [`map`], with no file mapped over it, and
/// nothing else reads or writes it during the call.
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

/// Maps `len` bytes of a file, starting at `offset`, in place of all but the first page of a
/// mapping.
///
/// Returns the address of the file's bytes, which is `base` on Unix. On Windows the mapping moves,
/// and its first page is then empty.
///
/// With `shared`, writes go to the file; otherwise they stay private. Touching memory beyond the
/// end of the file raises SIGBUS. [`unmap`] of the whole mapping also unmaps the file.
///
/// # Errors
/// The system's error, for instance if the file's mode does not allow it. The old mapping then
/// stays.
///
/// # Safety
/// The range is whole pages within a mapping from [`map`], `offset` is a multiple of the page size,
/// and no other thread accesses the range during the call. While the file is mapped and references
/// into the range exist, the file is neither changed nor shortened.
pub unsafe fn map_file(
    base: NonNull<u8>,
    file: &File,
    offset: u64,
    len: usize,
    shared: bool,
) -> io::Result<NonNull<u8>> {
    let offset = offset.try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
    let flags = if shared { libc::MAP_SHARED } else { libc::MAP_PRIVATE };
    // Map the file at another address first, and move it afterwards. If a file system refused a
    // mapping at the target, Linux (before 6.12) would have unmapped that range already, and
    // another thread could map something there.
    // SAFETY: without `MAP_FIXED` the kernel chooses addresses that nothing uses.
    let elsewhere =
        unsafe { libc::mmap(ptr::null_mut(), len, READ_WRITE, flags, file.as_raw_fd(), offset) };
    if elsewhere == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    on_linux! {
        // SAFETY: the call above has mapped the pages, and the caller allows replacing the target.
        return unsafe { super::linux::move_mapping(elsewhere, len, base) }.map(|()| base)
    }
    // Other systems cannot move a mapping, so the first one was only a trial.
    // SAFETY: the call above has mapped the pages, and nothing refers to them.
    unsafe { libc::munmap(elsewhere, len) };
    let at = base.as_ptr().cast();
    let flags = flags | libc::MAP_FIXED;
    // SAFETY: the caller allows replacing the target.
    let mapped = unsafe { libc::mmap(at, len, READ_WRITE, flags, file.as_raw_fd(), offset) };
    if mapped == at { Ok(base) } else { Err(io::Error::last_os_error()) }
}

/// Waits until writes to a shared file mapping have reached the file's storage. It does nothing if
/// no file is mapped as shared.
///
/// # Errors
/// The system's error, for instance if the storage fails.
///
/// # Safety
/// The range is whole pages within a mapping from [`map`].
pub unsafe fn sync_file(base: NonNull<u8>, len: usize) -> io::Result<()> {
    // SAFETY: the caller ensures it; the contents do not change.
    let result = unsafe { libc::msync(base.as_ptr().cast(), len, libc::MS_SYNC) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
