//! The tags of accounts that have ended and hold no memory, for reuse.
//!
//! Each thread keeps a list of its own, and exchanges tags with the common list in batches. The
//! lists are linked through a table, because the allocator frees accounts and must not allocate. A
//! link is written only by the owner of its list, so the accesses are Relaxed.

use std::cell::Cell;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::table::ChunkedArray;
use super::{UNCOUNTED, thread};

const BATCH: u32 = 64;

/// The tag after each tag in its list.
static LINKS: ChunkedArray<AtomicU32> = ChunkedArray::new();
static COMMON: Mutex<Common> = Mutex::new(Common { free: List::EMPTY, highest: UNCOUNTED });

thread_local! {
    /// This thread-local has no destructor, so it can still be used while the thread ends.
    static OWN: Cell<List> = const { Cell::new(List::EMPTY) };
}

struct Common {
    free: List,
    /// The highest tag so far.
    highest: u32,
}

#[derive(Clone, Copy)]
struct List {
    first: u32,
    len: u32,
}

impl List {
    const EMPTY: Self = Self { first: UNCOUNTED, len: 0 };

    fn push(&mut self, tag: u32) {
        LINKS.get(tag).inspect(|link| link.store(self.first, Relaxed));
        *self = Self { first: tag, len: self.len + 1 };
    }

    fn pop(&mut self) -> Option<u32> {
        let len = self.len.checked_sub(1)?;
        let first = LINKS.get(self.first)?.load(Relaxed);
        Some(std::mem::replace(self, Self { first, len }).first)
    }

    fn move_to(&mut self, other: &mut Self, count: u32) {
        (0..count).map_while(|_| self.pop()).for_each(|tag| other.push(tag));
    }
}

fn common() -> MutexGuard<'static, Common> {
    COMMON.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns a tag that no account has.
///
/// # Panics
/// If 2³¹ accounts have memory.
pub(super) fn take() -> u32 {
    let mut own = OWN.get();
    if own.len == 0 {
        let count = if thread::flushes_at_exit() { BATCH } else { 1 };
        common().free.move_to(&mut own, count);
    }
    let tag = own.pop();
    OWN.set(own);
    tag.unwrap_or_else(new_tag)
}

#[cold]
fn new_tag() -> u32 {
    let mut common = common();
    common.highest += 1;
    let tag = common.highest;
    drop(common);
    assert!(tag < 1 << 31, "too many tasks have memory");
    thread::outside_of_tasks(|| LINKS.get_or_add(tag));
    tag
}

pub(super) fn give_back(tag: u32) {
    let mut own = OWN.get();
    own.push(tag);
    if own.len >= 2 * BATCH || !thread::flushes_at_exit() {
        own.move_to(&mut common().free, BATCH);
    }
    OWN.set(own);
}

pub(super) fn note_end_of_thread() {
    OWN.replace(List::EMPTY).move_to(&mut common().free, u32::MAX);
}
