//! Makes the inner allocator return its free pages just before the kernel would kill the process.
//!
//! Free pages are worth keeping, since new ones cost page faults. But the allocator sometimes fails
//! to reuse them, for instance when another thread has freed them. Only the kernel knows how much
//! is resident, so a thread whose heap grows asks the kernel now and then.
//!
//! A trim is not enough for mimalloc. Each thread has pages of up to 4 MiB that only this thread
//! can return, and only when they are empty: 32 threads keep some 80 MiB. So after a trim near the
//! limit, freeing becomes *eager* until the process has shrunk. The pages of a large block then go
//! back when the block is freed, and each thread returns its empty pages after a poll.
//!
//! A trim is not enough for very large blocks either. glibc keeps up to 64 MiB at the end of each
//! thread's arena, where no trim reaches them. So a block that is large for the container takes its
//! pages back with it, unless the process is far below its limit.
//!
//! A block that grows is left to the inner allocator, which may move its pages without a copy. A
//! copy of our own would make them resident twice.
//!
//! This runs within the global allocator, so it allocates nothing.

use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, PoisonError};

use tripod_os::memory::{is_mimalloc_global, own_resident_bytes, trim_heap, trim_own_thread};

use super::brake;

/// The resident size is read from the kernel whenever the heap has grown by `MARK_BYTES`, the limit
/// on resident memory, divided by this number.
const CHECKS_PER_MARK: u64 = 64;
/// Freed pages stop going back to the system at once when the resident size falls below
/// `MARK_BYTES`, the limit on resident memory, divided by this number.
const RELAXED_PARTS: u64 = 4;
/// The smallest block whose pages are returned when it is freed. A smaller block has too few whole
/// pages to be worth a system call.
const LARGE_BLOCK_BYTES: usize = 16 << 10;
/// While memory is short (freeing is *eager*), a thread returns its empty pages once it has
/// allocated and freed this much.
const TURNOVER_BYTES: u64 = 256 << 10;

/// The *mark*: how many bytes the process may have resident; 0 without a limit.
static MARK_BYTES: AtomicU64 = AtomicU64::new(0);
static GROWN_BYTES: AtomicU64 = AtomicU64::new(0);
/// The lowest resident size since the last trim. Growing threads wait for this lock while another
/// thread trims.
static LOWEST_BYTES: Mutex<u64> = Mutex::new(0);
static IS_MIMALLOC: AtomicBool = AtomicBool::new(false);
pub(super) static IS_EAGER: AtomicBool = AtomicBool::new(false);
static IS_RELAXED: AtomicBool = AtomicBool::new(false);

thread_local! {
    static TURNED_OVER_BYTES: Cell<u64> = const { Cell::new(0) };
}

/// Sets how many bytes the process may have resident. Unlike the other functions of this module, it
/// allocates.
pub(super) fn set_mark(bytes: u64) {
    IS_MIMALLOC.store(is_mimalloc_global(), Relaxed);
    MARK_BYTES.store(bytes, Relaxed);
}

pub(super) fn trim() {
    // A trim may also serve to measure a process that is far from its limit.
    let is_half_full = own_resident_bytes() >= Some(MARK_BYTES.load(Relaxed) / 2);
    IS_EAGER.fetch_or(is_half_full && IS_MIMALLOC.load(Relaxed), Relaxed);
    trim_heap();
}

/// Whether the pages of a block go back to the system when the block is freed.
#[inline]
pub(super) fn is_discarded_on_free(size: usize) -> bool {
    let is_large_for_container = || {
        (1..=size as u64).contains(&(MARK_BYTES.load(Relaxed) / CHECKS_PER_MARK))
            && !IS_RELAXED.load(Relaxed)
    };
    size >= LARGE_BLOCK_BYTES && (IS_EAGER.load(Relaxed) || is_large_for_container())
}

pub(super) fn note_turnover(bytes: u64) {
    TURNED_OVER_BYTES.set(TURNED_OVER_BYTES.get().saturating_add(bytes));
}

/// Returns this thread's empty pages if freeing is eager, because the thread may sleep for a long
/// time after a poll.
#[inline]
pub(super) fn note_end_of_poll() {
    if IS_EAGER.load(Relaxed) && TURNED_OVER_BYTES.get() >= TURNOVER_BYTES {
        TURNED_OVER_BYTES.set(0);
        trim_own_thread();
    }
}

/// Counts `bytes` that were just allocated, and may not be touched yet. After enough growth it
/// reads the resident size, and makes the allocator return its free pages if the process is about
/// to exceed its limit.
pub(super) fn note_growth(bytes: u64) {
    let mark_bytes = MARK_BYTES.load(Relaxed);
    if mark_bytes == 0
        || GROWN_BYTES.fetch_add(bytes, Relaxed) + bytes < mark_bytes / CHECKS_PER_MARK
    {
        return;
    }
    let mut lowest_bytes = LOWEST_BYTES.lock().unwrap_or_else(PoisonError::into_inner);
    let resident_bytes = own_resident_bytes().unwrap_or(0);
    brake::note_resident(resident_bytes, false);
    IS_RELAXED.store(resident_bytes + bytes < mark_bytes / RELAXED_PARTS, Relaxed);
    *lowest_bytes = resident_bytes.min(*lowest_bytes);
    // If the last trim has not helped, the next one waits for further growth.
    if resident_bytes + bytes > mark_bytes.max(*lowest_bytes + mark_bytes / CHECKS_PER_MARK) {
        trim();
        *lowest_bytes = own_resident_bytes().unwrap_or(0);
        brake::note_resident(*lowest_bytes, true);
    } else if resident_bytes < mark_bytes / RELAXED_PARTS {
        IS_EAGER.store(false, Relaxed);
    }
    GROWN_BYTES.store(0, Relaxed);
}
