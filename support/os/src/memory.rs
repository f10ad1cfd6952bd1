//! Raw memory, mostly for `tripod-memory`: mappings, advice about their pages, and a process-wide
//! barrier.
//!
//! Each call is one small function without policy. Mappings are private, anonymous, zeroed, and
//! aligned to [`REGION_ALIGN`]. On Linux they do not use huge pages by default, whatever the
//! system's setting: touching a page makes one page resident, so committed and resident memory
//! agree. Only [`prefer_huge`] and [`collapse`] create huge pages.
//!
//! Under Miri the memory comes from the standard allocator. There and outside Linux, the caller's
//! fences are the only barriers.
#![allow(unsafe_code, reason = "system calls on raw memory")]

use std::io::Read;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

#[cfg(target_os = "linux")]
pub use allocators::{allow_huge_pages, are_huge_pages_allowed};
pub use allocators::{
    avoid_huge_pages, discard_block, is_mimalloc_global, share_one_arena, trim_heap,
    trim_own_thread,
};
pub use geometry::{PAGE_BYTES_MIN, REGION_ALIGN};
pub use optional::*;
#[cfg(miri)]
pub use simulated::*;
#[cfg(all(unix, not(miri)))]
pub use unix::*;
#[cfg(all(windows, not(miri)))]
pub use windows::*;

mod allocators;
pub mod geometry;
#[cfg(all(target_os = "linux", not(miri)))]
mod linux;
pub mod lost_pages;
mod optional;
pub mod secret;
#[cfg(miri)]
mod simulated;
#[cfg(test)]
mod tests;
#[cfg(all(unix, not(miri)))]
mod unix;
#[cfg(all(windows, not(miri)))]
mod windows;

/// The page size of the system, which is the unit of mapping and discarding.
///
/// On ARM it can be 16 or 64 KiB. If only a part of such a page is discarded, the kernel discards
/// all of it, including neighbouring data.
#[inline]
pub fn page_bytes() -> usize {
    static PAGE_BYTES: AtomicUsize = AtomicUsize::new(0);
    match PAGE_BYTES.load(Ordering::Relaxed) {
        0 => {
            let bytes = system_page_bytes();
            PAGE_BYTES.store(bytes, Ordering::Relaxed);
            bytes
        }
        bytes => bytes,
    }
}

/// The resident memory of this process without files and shared memory, from `proc` below `root`
/// (proc_pid_statm(5)).
pub fn own_anonymous_bytes(root: &Path) -> Option<u64> {
    anonymous_bytes(&root.join("proc/self/statm"), &root.join("proc/meminfo"))
}

/// How much memory this process has touched for the first time so far, by its minor page faults,
/// from `proc` below `root`.
pub fn own_touched_bytes(root: &Path) -> Option<u64> {
    let text = crate::kernel_file::read(root.join("proc/self/stat")).ok()?;
    // The faults are the eighth field after the name, which is in parentheses (proc_pid_stat(5)).
    let faults: u64 = text.rsplit_once(')')?.1.split_whitespace().nth(7)?.parse().ok()?;
    Some(faults.saturating_mul(page_bytes() as u64))
}

/// The most that this process has had resident, from `proc` below `root`: in all, and without the
/// files and shared memory that it has now.
pub fn own_peak_bytes(root: &Path) -> Option<(u64, u64)> {
    let text = crate::kernel_file::read(root.join("proc/self/status")).ok()?;
    let rows = crate::kernel_file::Rows::of(&text);
    let peak_bytes = rows.kibibytes("VmHWM:")?;
    let fall_bytes = peak_bytes.saturating_sub(rows.kibibytes("VmRSS:")?);
    Some((peak_bytes, rows.kibibytes("RssAnon:")? + fall_bytes))
}

/// The resident memory of this process without files and shared memory, from the real `/proc`. It
/// allocates nothing, so an allocator may call it.
pub fn own_resident_bytes() -> Option<u64> {
    anonymous_bytes(Path::new("/proc/self/statm"), Path::new("/proc/meminfo"))
}

fn anonymous_bytes(statm: &Path, meminfo: &Path) -> Option<u64> {
    let mut text = [0; 2048];
    let mut pages = read_into(statm, &mut text)?.split(' ').skip(1).map(str::parse::<u64>);
    let resident = pages.next()?.ok()?;
    let shared = pages.next()?.ok()?;
    let bytes = resident.saturating_sub(shared).saturating_mul(page_bytes() as u64);
    if shared > 0 {
        return Some(bytes);
    }
    // On Linux, at least the program's code is shared. gVisor does not tell mapped files from the
    // rest, but the process has no more anonymous memory than the whole sandbox.
    let of_machine = read_into(meminfo, &mut text);
    let of_machine = of_machine.and_then(|text| crate::kernel_file::kibibytes(text, "AnonPages:"));
    Some(bytes.min(of_machine.unwrap_or(bytes)))
}

fn read_into<'a>(path: &Path, buffer: &'a mut [u8]) -> Option<&'a str> {
    let len = std::fs::File::open(path).ok()?.read(buffer).ok()?;
    str::from_utf8(&buffer[..len]).ok()
}
