//! Holds back the threads of a service or a batch just before the kernel would kill it.
//!
//! A task that outgrows its forecast is paused at its next `await`. A job in `spawn_blocking` has
//! no `await`. Its forecast can also be wrong or gone: the route is new, this job is larger than
//! all before, or the client has left. The only place to stop such a job is the allocator, after
//! the job has got a block and before it touches the pages. The [`rule`] decides how long it waits.
//! No thread waits while the heap is within the budget.
//!
//! This runs within the global allocator, so it allocates nothing. The atomics here synchronise no
//! other memory, so all accesses are Relaxed.

mod rule;

use std::cell::Cell;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicI64, AtomicU64, AtomicUsize};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tripod_os::memory::own_resident_bytes;

use super::outside;
use rule::{Brake, Headroom, JOB_PARTS, Job, SETTLED_AFTER};

const RETRY_EVERY: Duration = Duration::from_millis(10);

/// The *mark*: how many bytes the process may have resident. It is 0 while the brake is off.
static MARK_BYTES: AtomicU64 = AtomicU64::new(0);
static BUDGET_BYTES: AtomicU64 = AtomicU64::new(0);
/// The bytes of buffers and reservations.
static BUFFER_BYTES: AtomicU64 = AtomicU64::new(0);
/// The resident bytes minus the counted bytes. It is negative if allocated blocks stay untouched.
static ERROR_BYTES: AtomicI64 = AtomicI64::new(0);
/// The number of waiting threads. `WAITING_BYTES` is the size of their new blocks, which are
/// counted but not touched yet.
static WAITING_THREADS: AtomicUsize = AtomicUsize::new(0);
static WAITING_BYTES: AtomicU64 = AtomicU64::new(0);
static JOBS: AtomicU64 = AtomicU64::new(0);
static BRAKE: Mutex<Brake> = Mutex::new(Brake::new());

thread_local! {
    /// How far this thread's heap is above its lowest point.
    static JOB_BYTES: Cell<u64> = const { Cell::new(0) };
    static HAS_JOB: Cell<bool> = const { Cell::new(false) };
    static IS_ASYNC: Cell<bool> = const { Cell::new(false) };
}

/// Notes that this thread polls futures, and so must never wait in the allocator.
#[inline]
pub fn note_async_thread() {
    IS_ASYNC.with(|is_async| is_async.set(true));
}

/// How many threads wait in the allocator.
pub fn waiting_threads() -> usize {
    WAITING_THREADS.load(Relaxed)
}

pub(super) fn set(mark_bytes: u64, budget_bytes: u64, buffer_bytes: u64) {
    BUDGET_BYTES.store(budget_bytes, Relaxed);
    BUFFER_BYTES.store(buffer_bytes, Relaxed);
    MARK_BYTES.store(mark_bytes, Relaxed);
}

fn counted_bytes() -> u64 {
    (outside::bytes() + BUFFER_BYTES.load(Relaxed) + super::heap::OF_ALL_TASKS.bytes())
        .saturating_sub(WAITING_BYTES.load(Relaxed))
}

fn fits_budget(bytes: u64) -> bool {
    counted_bytes() + bytes <= BUDGET_BYTES.load(Relaxed)
}

fn expected_bytes() -> u64 {
    counted_bytes().saturating_add_signed(ERROR_BYTES.load(Relaxed))
}

fn error_for(resident_bytes: u64) -> i64 {
    resident_bytes.cast_signed() - counted_bytes().cast_signed()
}

/// Corrects the estimate of the process's resident memory, given that `bytes` are really resident.
/// Bytes beyond the counted heap are believed only if `is_trimmed`, that is, after the allocator
/// has returned its free pages.
pub(super) fn note_resident(bytes: u64, is_trimmed: bool) {
    let error = error_for(bytes);
    if is_trimmed && error > 0 {
        ERROR_BYTES.store(error, Relaxed);
    } else {
        ERROR_BYTES.fetch_max(error.min(0), Relaxed);
    }
}

/// Called after this thread's heap has changed by `bytes`. A thread with a large heap counts as
/// running a *job*, and may be made to wait; this begins or ends that job. The change is already in
/// the process's sum.
#[inline]
pub(super) fn note_change(bytes: i64) {
    // A thread that runs async code never begins a job.
    if !IS_ASYNC.get() || HAS_JOB.get() {
        note_change_of_job(bytes);
    }
}

fn note_change_of_job(bytes: i64) {
    JOB_BYTES.set(JOB_BYTES.get().saturating_add_signed(bytes));
    let mark_bytes = MARK_BYTES.load(Relaxed);
    let has_job = mark_bytes > 0 && !IS_ASYNC.get() && JOB_BYTES.get() > mark_bytes / JOB_PARTS;
    match (HAS_JOB.replace(has_job), has_job) {
        (false, true) => _ = JOBS.fetch_add(1, Relaxed),
        (true, false) => {
            JOBS.fetch_sub(1, Relaxed);
            lock().end_job(own_thread());
        }
        _ => {}
    }
}

pub(super) fn note_end_of_thread() {
    JOB_BYTES.set(0);
    note_change(0);
}

/// Identifies the calling thread by the address of a thread-local, because `std::thread::current`
/// may allocate.
fn own_thread() -> usize {
    JOB_BYTES.with(|local| std::ptr::from_ref(local).addr())
}

fn lock() -> MutexGuard<'static, Brake> {
    BRAKE.lock().unwrap_or_else(PoisonError::into_inner)
}

fn room() -> Headroom {
    Headroom { mark_bytes: MARK_BYTES.load(Relaxed), jobs: JOBS.load(Relaxed) }
}

/// Blocks until this thread may touch the `bytes` that it has just allocated.
pub(super) fn wait_for_room(bytes: u64) {
    if !HAS_JOB.get() || fits_budget(0) || expected_bytes() <= room().common_bytes() {
        return;
    }
    let began = Instant::now();
    WAITING_BYTES.fetch_add(bytes, Relaxed);
    WAITING_THREADS.fetch_add(1, Relaxed);
    while !try_to_pass(bytes, began) {
        std::thread::sleep(RETRY_EVERY);
    }
    WAITING_THREADS.fetch_sub(1, Relaxed);
}

fn try_to_pass(bytes: u64, began: Instant) -> bool {
    let mut brake = lock();
    let room = room();
    let now = Instant::now();
    if now - began >= SETTLED_AFTER && brake.take_settled(now) {
        super::pages::trim();
        own_resident_bytes().inspect(|bytes| ERROR_BYTES.store(error_for(*bytes), Relaxed));
    }
    let job = Job { thread: own_thread(), held_bytes: JOB_BYTES.get().saturating_sub(bytes) };
    // Waiting can never make room for a block that is larger than the mark. So assume that its
    // owner will not touch all of it.
    let passes = bytes > room.mark_bytes
        || fits_budget(bytes)
        || brake.lets_pass(job, expected_bytes() + bytes, room, now);
    if passes {
        WAITING_BYTES.fetch_sub(bytes, Relaxed);
    }
    passes
}
