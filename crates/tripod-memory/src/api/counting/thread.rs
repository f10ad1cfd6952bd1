//! The sums of each thread's allocations and releases, which the thread passes on to the accounts
//! in batches.
//!
//! A thread keeps two sums: one for the task that it runs, and one for the other account whose
//! memory it freed last. Each sum is passed on when it reaches [`BATCH_BYTES`], and when the thread
//! begins or ends a poll. The second sum is never positive, so an account that has ended cannot
//! reach zero while it still has memory.

use std::cell::Cell;
use std::mem::ManuallyDrop;

use super::heap::{self, STEP_BYTES};
use super::sum::Shard;
use super::{UNCOUNTED, pages};

const BATCH_BYTES: i64 = STEP_BYTES as i64;
/// An allocation counts as at least this many bytes for a task. This is glibc's smallest block, and
/// other allocators round up too.
const BLOCK_BYTES_MIN: usize = 32;

/// A placeholder that no allocation has as its tag.
const NO_TAG: u32 = u32::MAX;

struct Sums {
    /// The tag for new allocations.
    task_tag: Cell<u32>,
    /// The tag whose releases are summed up in `task_bytes`. Normally this is the task's tag. It is
    /// [`NO_TAG`] while nothing would pass the sums on at the end of the thread.
    summed_tag: Cell<u32>,
    task_bytes: Cell<i64>,
    /// The highest value of `task_bytes` since it was passed on.
    task_high_bytes: Cell<i64>,
    other_tag: Cell<u32>,
    other_freed_bytes: Cell<i64>,
    /// The highest peak that the task's account had when this thread passed a sum on to it.
    task_peak_bytes: Cell<i64>,
    /// The thread's shard in all [sums](super::sum). It is `None` until the thread first changes
    /// its task.
    shard: Cell<Option<Shard>>,
}

/// Passes the sums on when the thread ends.
struct AtExit;

impl Drop for AtExit {
    fn drop(&mut self) {
        SUMS.with(|sums| sums.summed_tag.set(NO_TAG));
        flush();
        if let Some(shard) = SUMS.with(|sums| sums.shard.replace(Some(Shard::NONE))) {
            shard.release();
        }
        super::brake::note_end_of_thread();
        super::free_tags::note_end_of_thread();
    }
}

thread_local! {
    /// This thread-local has no destructor, so it can still be used while the thread ends.
    static SUMS: Sums = const {
        Sums {
            task_tag: Cell::new(UNCOUNTED),
            summed_tag: Cell::new(NO_TAG),
            task_bytes: Cell::new(0),
            task_high_bytes: Cell::new(0),
            other_tag: Cell::new(NO_TAG),
            other_freed_bytes: Cell::new(0),
            task_peak_bytes: Cell::new(0),
            shard: Cell::new(None),
        }
    };
    static AT_EXIT: AtExit = const { AtExit };
}

/// The bytes that an allocation of `size` counts for a task. Sizes are at most `isize::MAX`, so
/// they fit into an `i64`.
#[inline]
fn block_bytes(size: usize) -> i64 {
    size.max(BLOCK_BYTES_MIN) as i64
}

/// Counts new memory, and returns its tag.
#[inline]
pub(super) fn allocate(size: usize) -> u32 {
    SUMS.with(|sums| {
        sums.add(block_bytes(size));
        sums.task_tag.get()
    })
}

#[inline]
pub(super) fn free(tag: u32, size: usize) {
    SUMS.with(|sums| {
        if tag == sums.summed_tag.get() {
            sums.subtract(block_bytes(size));
        } else {
            sums.free_other(tag, size);
        }
    });
}

/// Counts resized memory, and returns its tag. Memory that a task resizes becomes that task's.
///
/// Other code leaves a task its large blocks, but takes over small ones. A task may just have been
/// the first to add to a list of the runtime, whose growth says nothing about that task.
#[inline]
pub(super) fn resize(tag: u32, old_size: usize, new_size: usize) -> u32 {
    let current = SUMS.with(|sums| sums.task_tag.get());
    if current != UNCOUNTED || tag == UNCOUNTED || block_bytes(old_size) < BATCH_BYTES {
        free(tag, old_size);
        return allocate(new_size);
    }
    resize_other(tag, old_size, new_size);
    tag
}

#[inline(never)]
fn resize_other(tag: u32, old_size: usize, new_size: usize) {
    heap::add(tag, block_bytes(new_size) - block_bytes(old_size), 0);
}

/// The task that a thread runs, and the highest peak that the thread has seen its account reach.
#[derive(Clone, Copy)]
struct Turn {
    tag: u32,
    peak_bytes: i64,
}

/// Runs `code`, and counts its allocations towards the task with this `tag`. Also returns the peak
/// of the task's account; 0 if `code` has not changed that account.
#[inline]
pub(super) fn within_task<R>(tag: u32, code: impl FnOnce() -> R) -> (R, i64) {
    /// Restores the previous task after a panic.
    struct Back(Turn);
    impl Drop for Back {
        fn drop(&mut self) {
            switch_to(self.0);
        }
    }
    let back = Back(switch_to(Turn { tag, peak_bytes: 0 }));
    let result = code();
    let ended = switch_to(ManuallyDrop::new(back).0);
    pages::note_end_of_poll();
    (result, ended.peak_bytes)
}

/// Runs `code` without counting its allocations towards a task.
#[inline]
pub(super) fn outside_of_tasks<R>(code: impl FnOnce() -> R) -> R {
    match SUMS.with(|sums| sums.task_tag.get()) {
        UNCOUNTED => code(),
        _ => within_task(UNCOUNTED, code).0,
    }
}

/// The calling thread's shard in all sums.
#[inline]
pub(super) fn shard() -> Shard {
    SUMS.with(|sums| sums.shard.get()).unwrap_or(Shard::NONE)
}

/// Whether the global allocator is a counting one. This finds out by making an allocation.
pub(super) fn is_counting() -> bool {
    let allocate = || {
        let _probe = std::hint::black_box(Box::new(0_u8));
        SUMS.with(|sums| sums.task_bytes.get() != 0)
    };
    within_task(UNCOUNTED, allocate).0
}

/// Passes the sums on, and changes the thread's task. Returns the previous one.
#[inline(never)]
fn switch_to(next: Turn) -> Turn {
    SUMS.with(|sums| {
        if sums.shard.get().is_none() {
            sums.claim_shard();
        }
        sums.flush();
        if sums.summed_tag.get() != NO_TAG {
            sums.summed_tag.set(next.tag);
        }
        let peak_bytes = sums.task_peak_bytes.replace(next.peak_bytes);
        Turn { tag: sums.task_tag.replace(next.tag), peak_bytes }
    })
}

/// Whether this thread will pass on what it keeps when it ends. False for a thread that is already
/// ending.
#[inline]
pub(super) fn flushes_at_exit() -> bool {
    SUMS.with(Sums::flushes_at_exit)
}

/// Passes both sums of this thread on to their accounts.
pub(super) fn flush() {
    SUMS.with(Sums::flush);
}

impl Sums {
    /// Whether the sums will be passed on when the thread ends. False for a thread that is already
    /// ending, which has to pass each change on at once.
    #[inline]
    fn flushes_at_exit(&self) -> bool {
        self.summed_tag.get() != NO_TAG || self.arrange_flush_at_exit()
    }

    #[cold]
    #[inline(never)]
    fn arrange_flush_at_exit(&self) -> bool {
        AT_EXIT.try_with(|_| self.summed_tag.set(self.task_tag.get())).is_ok()
    }

    #[cold]
    fn claim_shard(&self) {
        self.shard.set(Some(if self.flushes_at_exit() { Shard::claim() } else { Shard::NONE }));
    }

    #[inline]
    fn add(&self, bytes: i64) {
        let sum = self.task_bytes.get().wrapping_add(bytes);
        self.task_bytes.set(sum);
        if sum > self.task_high_bytes.get() {
            std::hint::cold_path();
            self.task_high_bytes.set(sum);
            if sum >= BATCH_BYTES || !self.flushes_at_exit() {
                self.flush_batch();
            }
        }
    }

    #[inline]
    fn subtract(&self, bytes: i64) {
        let sum = self.task_bytes.get().wrapping_sub(bytes);
        self.task_bytes.set(sum);
        if sum <= -BATCH_BYTES {
            self.flush_batch();
        }
    }

    #[inline]
    fn flush(&self) {
        self.flush_other();
        if (self.task_bytes.get(), self.task_high_bytes.get()) != (0, 0) {
            self.flush_task();
        }
    }

    /// Keeps the code of [`flush_task`](Self::flush_task) out of every allocation.
    #[cold]
    #[inline(never)]
    fn flush_batch(&self) {
        self.flush_task();
    }

    #[inline]
    fn flush_task(&self) {
        let bytes = self.task_bytes.take();
        let high_bytes = self.task_high_bytes.take();
        let peak_bytes = heap::add(self.task_tag.get(), bytes, high_bytes);
        self.task_peak_bytes.set(self.task_peak_bytes.get().max(peak_bytes));
        pages::note_turnover(bytes.unsigned_abs());
        if bytes >= BATCH_BYTES {
            super::brake::wait_for_room(bytes.unsigned_abs());
            pages::note_growth(bytes.unsigned_abs());
        }
    }

    #[cold]
    #[inline(never)]
    fn free_other(&self, tag: u32, size: usize) {
        if tag != self.other_tag.get() {
            if !self.flushes_at_exit() {
                heap::add(tag, -block_bytes(size), 0);
                return;
            }
            self.flush_other();
            self.other_tag.set(tag);
        }
        self.other_freed_bytes.set(self.other_freed_bytes.get() + block_bytes(size));
        if self.other_freed_bytes.get() >= BATCH_BYTES {
            self.flush_other();
        }
    }

    #[inline]
    fn flush_other(&self) {
        if self.other_tag.get() != NO_TAG {
            heap::consume(self.other_tag.replace(NO_TAG), self.other_freed_bytes.take());
        }
    }
}
