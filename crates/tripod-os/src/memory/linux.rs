//! Mappings by the system calls of Linux.

use std::{
    ffi::{c_int, c_long},
    io,
    os::fd::{AsRawFd, BorrowedFd},
    ptr::{self, NonNull},
    sync::OnceLock,
};

use super::{PAGE_BYTES_MIN, REGION_ALIGN, is_mappable, page_bytes};

/// Linux 6.1; not in every C library's bindings.
const MADV_COLLAPSE: c_int = 25;

const MEMBARRIER_QUERY: c_int = 0;
const MEMBARRIER_PRIVATE_EXPEDITED: c_int = 1 << 3;
const MEMBARRIER_REGISTER_PRIVATE_EXPEDITED: c_int = 1 << 4;

pub(super) fn system_page_bytes() -> usize {
    // SAFETY: the call touches no memory of ours.
    let bytes = unsafe { libc::sysconf(libc::_SC_PAGESIZE) };
    let bytes = usize::try_from(bytes).expect("Linux reports its page size");
    assert!(
        bytes.is_power_of_two() && (PAGE_BYTES_MIN..=REGION_ALIGN / 8).contains(&bytes),
        "the system has pages of {bytes} bytes"
    );
    bytes
}

/// Maps `len` zeroed bytes, readable and writable, aligned to [`REGION_ALIGN`].
///
/// No page is resident until it is touched. Returns `None` if the system refuses (a limit on address space, too
/// many mappings), or if `len` is 0, not whole pages, or too large.
pub fn map(len: usize) -> Option<NonNull<u8>> {
    if !is_mappable(len) {
        return None;
    }
    // An aligned address exists within the first `REGION_ALIGN` bytes of any run of pages.
    let around = len + REGION_ALIGN - page_bytes();
    let start = map_anywhere(around)?;
    let before = start.as_ptr().align_offset(REGION_ALIGN);
    // SAFETY: `before < REGION_ALIGN` as `start` is page-aligned, so it is within the mapping.
    let base = unsafe { start.add(before) };
    // SAFETY: the pages before `base` were mapped by the call above, and nothing refers to them.
    unsafe { unmap_slack(start, before) };
    // SAFETY: `before + len <= around`.
    let end = unsafe { base.add(len) };
    // SAFETY: as above, for the pages after the end.
    unsafe { unmap_slack(end, around - before - len) };
    // SAFETY: the mapping is `len` bytes at `base`, and nothing refers to it yet.
    unsafe { advise(base, len, libc::MADV_NOHUGEPAGE) };
    Some(base)
}

fn map_anywhere(len: usize) -> Option<NonNull<u8>> {
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE;
    // SAFETY: without `MAP_FIXED` the kernel chooses addresses that nothing uses.
    let start = unsafe { libc::mmap(ptr::null_mut(), len, READ_WRITE, flags, -1, 0) };
    if start == libc::MAP_FAILED { None } else { NonNull::new(start.cast()) }
}

const READ_WRITE: c_int = libc::PROT_READ | libc::PROT_WRITE;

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
/// If the system refuses, the range stays mapped: splitting a merged area can exceed the limit on the number of
/// areas. The pages are discarded even then.
///
/// # Safety
/// `base` and `len` are a whole mapping from [`map`], and nothing refers to it any more.
pub unsafe fn unmap(base: NonNull<u8>, len: usize) {
    // SAFETY: the caller ensures that nothing refers to the range any more.
    let result = unsafe { libc::munmap(base.as_ptr().cast(), len) };
    if result != 0 {
        // SAFETY: as above.
        unsafe { advise(base, len, libc::MADV_DONTNEED) };
    }
}

/// Returns the pages to the system; they read as zeroes when they are touched next.
///
/// Locked pages (`mlockall`) are returned too if the kernel supports it (Linux 5.18). Otherwise zeroes are
/// written and the pages stay resident; the result is then false.
///
/// # Safety
/// The range is whole pages within a mapping from [`map`], with no file mapped over it, and
/// nothing else reads or writes it during the call.
pub unsafe fn discard(base: NonNull<u8>, len: usize) -> bool {
    let given_back = [libc::MADV_DONTNEED, libc::MADV_DONTNEED_LOCKED]
        .into_iter()
        // SAFETY: the caller ensures access to the range, and does not need its contents.
        .any(|advice| unsafe { advise(base, len, advice) });
    if !given_back {
        // SAFETY: the range is mapped and writable, and only the caller accesses it.
        unsafe { base.write_bytes(0, len) };
    }
    given_back
}

/// How many bytes of the range are resident; `None` if the system does not report it.
pub fn resident_bytes(base: NonNull<u8>, len: usize) -> Option<u64> {
    const PAGES_AT_ONCE: usize = 1024;
    let mut pages = [0_u8; PAGES_AT_ONCE];
    let (mut resident, page_bytes) = (0, page_bytes());
    for start in (0..len).step_by(PAGES_AT_ONCE * page_bytes) {
        let part = (len - start).min(PAGES_AT_ONCE * page_bytes);
        let address = base.as_ptr().wrapping_add(start);
        // SAFETY: the call reads no memory, whatever the address, and writes a byte for each page
        // of the range, for which there is room.
        let result = unsafe { libc::mincore(address.cast(), part, pages.as_mut_ptr()) };
        if result != 0 {
            return None;
        }
        let count = pages[..part.div_ceil(page_bytes)].iter().filter(|&&page| page & 1 == 1);
        resident += (count.count() * page_bytes) as u64;
    }
    Some(resident)
}

/// Requests huge pages where the range covers whole ones. Best effort.
///
/// Only for ranges that are fully committed: a touch anywhere makes 2 MiB resident, and the kernel may later fill
/// up the rest of a huge page by itself.
///
/// # Safety
/// The range is whole pages within a mapping from [`map`].
pub unsafe fn prefer_huge(base: NonNull<u8>, len: usize) {
    // SAFETY: the caller ensures it; the contents do not change.
    unsafe { advise(base, len, libc::MADV_HUGEPAGE) };
}

/// Moves the pages of the range into huge pages, whether resident or not; the contents do not change. Best
/// effort: false if some part stays in small pages.
///
/// It does not affect later pages: memory that is discarded and touched again is in small pages.
///
/// # Safety
/// The range is whole pages within a mapping from [`map`].
pub unsafe fn collapse(base: NonNull<u8>, len: usize) -> bool {
    // The kernel refuses areas that do not want huge pages, so this one does for the moment.
    // SAFETY: the caller's promise, for all three; the contents stay.
    unsafe {
        advise(base, len, libc::MADV_HUGEPAGE);
        let collapsed = advise(base, len, MADV_COLLAPSE);
        advise(base, len, libc::MADV_NOHUGEPAGE);
        collapsed
    }
}

/// Gives `page` new, zeroed memory, and keeps its old physical page unused until the process ends. False if the system
/// does not support that; nothing has changed then.
///
/// # Safety
/// `page` begins a page within a mapping from [`map`], and no other thread accesses that page.
pub unsafe fn retire_page(page: NonNull<u8>) -> bool {
    let (len, flags) = (page_bytes(), libc::MREMAP_MAYMOVE | libc::MREMAP_DONTUNMAP);
    let anywhere = ptr::null_mut::<libc::c_void>();
    // SAFETY: the caller has exclusive access to the page. It stays mapped, so its address is not reused.
    let old = unsafe { libc::mremap(page.as_ptr().cast(), len, len, flags, anywhere) };
    if old == libc::MAP_FAILED {
        return false;
    }
    // Locked, so that it is not swapped out and its physical page reused. If that fails, it probably stays anyway.
    // SAFETY: the call above has moved the page here, and nothing else refers to it.
    unsafe { libc::mlock(old, len) };
    // SAFETY: as above.
    unsafe { libc::mprotect(old, len, libc::PROT_NONE) };
    true
}

/// # Safety
/// The range is whole pages that the caller has access to, and the caller accepts the effect of the advice on
/// their contents.
unsafe fn advise(base: NonNull<u8>, len: usize, advice: c_int) -> bool {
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

/// Maps `len` bytes of a file, starting at `offset`, over a part of a mapping.
///
/// With `shared`, writes go to the file; otherwise they stay private. Touching memory beyond the end of the file
/// raises SIGBUS. [`unmap`] of the whole mapping also unmaps the file.
///
/// # Errors
/// The system's error, for instance if the file's mode does not allow it. The old mapping then stays.
///
/// # Safety
/// The range is whole pages within a mapping from [`map`], `offset` is a multiple of the page size, and no other
/// thread accesses the range during the call. While the file is mapped and references into the range exist, the
/// file is neither changed nor shortened.
pub unsafe fn map_file(
    base: NonNull<u8>,
    file: BorrowedFd<'_>,
    offset: u64,
    len: usize,
    shared: bool,
) -> io::Result<()> {
    let offset = offset.try_into().map_err(|_| io::ErrorKind::InvalidInput)?;
    let flags = if shared { libc::MAP_SHARED } else { libc::MAP_PRIVATE };
    // Elsewhere first, and then moved. If a file system refuses only when it is asked, the kernel
    // (before 6.12) has made room already, and another thread could map something there.
    // SAFETY: without `MAP_FIXED` the kernel chooses addresses that nothing uses.
    let elsewhere =
        unsafe { libc::mmap(ptr::null_mut(), len, READ_WRITE, flags, file.as_raw_fd(), offset) };
    if elsewhere == libc::MAP_FAILED {
        return Err(io::Error::last_os_error());
    }
    let flags = libc::MREMAP_MAYMOVE | libc::MREMAP_FIXED;
    // SAFETY: the moved pages were mapped by the call above, and the caller allows replacing the target.
    let moved = unsafe { libc::mremap(elsewhere, len, len, flags, base.as_ptr()) };
    if moved == libc::MAP_FAILED {
        let error = io::Error::last_os_error();
        // SAFETY: as above; nothing refers to it.
        unsafe { libc::munmap(elsewhere, len) };
        return Err(error);
    }
    Ok(())
}

/// Waits until writes to a shared file mapping have reached the file's storage. It does nothing if no file is
/// mapped as shared.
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

/// Registers the process for [`heavy_barrier`], once; false if the kernel does not support it or a sandbox
/// forbids it.
pub fn register_barrier() -> bool {
    static REGISTERED: OnceLock<bool> = OnceLock::new();
    *REGISTERED.get_or_init(|| {
        let known = membarrier(MEMBARRIER_QUERY);
        known > 0
            && known & c_long::from(MEMBARRIER_PRIVATE_EXPEDITED) != 0
            && membarrier(MEMBARRIER_REGISTER_PRIVATE_EXPEDITED) == 0
    })
}

/// Executes a full barrier on every running thread of the process, including the calling one; other threads
/// execute one before they run again. Pairs with a `compiler_fence(SeqCst)` in the other threads.
///
/// # Panics
/// If [`register_barrier`] has not returned true before.
pub fn heavy_barrier() {
    let result = membarrier(MEMBARRIER_PRIVATE_EXPEDITED);
    assert!(result == 0, "the barrier is used without being registered");
}

fn membarrier(command: c_int) -> c_long {
    const NO_FLAGS: c_int = 0;
    // SAFETY: the call reads and writes no memory of ours. It is opaque to the compiler, which
    // moves no access to shared memory across it.
    unsafe { libc::syscall(libc::SYS_membarrier, command, NO_FLAGS, 0) }
}

/// Asks the allocator of the C library to return its free pages to the system. Only glibc keeps them otherwise.
pub fn trim_heap() {
    #[cfg(target_env = "gnu")]
    // SAFETY: it takes the allocator's locks, and touches only free memory.
    unsafe {
        libc::malloc_trim(0);
    }
}
