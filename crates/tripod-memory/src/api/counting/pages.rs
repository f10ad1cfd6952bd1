//! Has the inner allocator return its free pages just before the kernel would kill the process.
//!
//! Those pages are worth keeping, since new ones cost page faults. But the allocator may not reuse them, as when another
//! thread has freed them. Only the kernel knows, so a thread whose heap grows asks it now and then.
//!
//! This runs within the global allocator, so it allocates nothing.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, PoisonError};

use tripod_os::memory::{own_resident_bytes, trim_heap};

/// The kernel is asked whenever the heap has grown by this part of the mark.
const LOOKS: u64 = 64;

/// How much the process may have resident; 0 without a limit.
static MARK_BYTES: AtomicU64 = AtomicU64::new(0);
static GROWN_BYTES: AtomicU64 = AtomicU64::new(0);
/// The least that was resident since the last trim. Threads that grow wait here while one trims.
static LOWEST_BYTES: Mutex<u64> = Mutex::new(0);

pub(super) fn set_mark(bytes: u64) {
    MARK_BYTES.store(bytes, Relaxed);
}

/// Notes `bytes` that were just allocated, and may not be touched yet.
pub(super) fn note_growth(bytes: u64) {
    let mark_bytes = MARK_BYTES.load(Relaxed);
    if mark_bytes == 0 || GROWN_BYTES.fetch_add(bytes, Relaxed) + bytes < mark_bytes / LOOKS {
        return;
    }
    let mut lowest_bytes = LOWEST_BYTES.lock().unwrap_or_else(PoisonError::into_inner);
    let resident_bytes = own_resident_bytes().unwrap_or(0);
    *lowest_bytes = resident_bytes.min(*lowest_bytes);
    // If the last trim has not helped, the next one waits for further growth.
    if resident_bytes + bytes > mark_bytes.max(*lowest_bytes + mark_bytes / LOOKS) {
        trim_heap();
        *lowest_bytes = own_resident_bytes().unwrap_or(0);
    }
    GROWN_BYTES.store(0, Relaxed);
}
