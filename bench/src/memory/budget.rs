//! Reserving bytes against a hard limit, and the same without a library.

use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use crate::contender::{Contender, Side};

/// A limit that the operations never reach.
const LIMIT_BYTES: u64 = 8 << 30;

/// One counter for all threads, updated by compare-and-swap.
pub(crate) fn one_counter(bytes: u64) -> Contender {
    let used = Arc::new(AtomicU64::new(0));
    let prepare = move || {
        let used = Arc::clone(&used);
        move |_| {
            let used = black_box(&*used);
            let grow = |used: u64| used.checked_add(bytes).filter(|used| *used <= LIMIT_BYTES);
            let granted = used.try_update(Ordering::AcqRel, Ordering::Relaxed, grow);
            black_box(granted).expect("the limit is far");
            used.fetch_sub(bytes, Ordering::AcqRel);
        }
    };
    Contender::new("one counter, compare-and-swap", Side::Competitor, prepare)
}

/// One counter for all threads, protected by a mutex.
pub(crate) fn one_mutex(bytes: u64) -> Contender {
    let used = Arc::new(Mutex::new(0_u64));
    let prepare = move || {
        let used = Arc::clone(&used);
        move |_| {
            let lock = || black_box(&*used).lock().unwrap_or_else(PoisonError::into_inner);
            let mut used = lock();
            assert!(*used + bytes <= LIMIT_BYTES, "the limit is far");
            *used += bytes;
            drop(used);
            *lock() -= bytes;
        }
    };
    Contender::new("one counter, mutex", Side::Competitor, prepare)
}
