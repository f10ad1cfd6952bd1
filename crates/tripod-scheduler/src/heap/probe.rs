//! Measures the work that a task passes to `spawn_blocking`, `tokio::spawn` or a thread, and
//! awaits.
//!
//! Such work is not tagged with the task. But when the work is done, the same thread frees its
//! memory and wakes the task. So the task's waker checks how much its thread has just freed, and
//! how much it has kept as the result.

use std::cell::Cell;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Wake, Waker};

use tripod_memory::heap::{allocated_outside_bytes, take_outside_changes};

use super::lock;

thread_local! {
    /// Whether this thread polls tasks. Such a thread mixes the work of many tasks, so the memory
    /// that it has freed may belong to another task.
    static POLLS_TASKS: Cell<bool> = const { Cell::new(false) };
}

#[inline]
pub(super) fn note_polling_thread() {
    POLLS_TASKS.with(|polls_tasks| polls_tasks.set(true));
}

/// Notes that this thread has submitted a task. What it has kept so far is the memory of such tasks
/// and their inputs, and not a result for the next task that it wakes.
#[inline]
pub(crate) fn note_submission() {
    if !POLLS_TASKS.get() {
        take_outside_changes();
    }
}

/// Runs code that polls tasks on a thread which does other jobs before and after.
pub(crate) fn as_polling_thread(code: impl FnOnce()) {
    let before = POLLS_TASKS.replace(true);
    code();
    POLLS_TASKS.set(before);
}

#[derive(Debug, Default)]
pub(super) struct Probe {
    waker: Mutex<Option<Arc<Waker>>>,
    /// The value of [`allocated_outside_bytes`], the count of bytes allocated outside of tasks, at
    /// the task's first poll. Freed memory that exceeds the growth of this count since then belongs
    /// to older work.
    began_at_bytes: AtomicU64,
    peak_bytes: AtomicU64,
    /// Like `peak_bytes`, but measured only on threads that do one job at a time, where the memory
    /// certainly belongs to this task.
    sure_bytes: AtomicU64,
    /// Whether a thread that polls no tasks has woken the task.
    has_awaited_thread: AtomicBool,
    /// Whether the last poll was pending, and nothing has woken the task since that poll began.
    is_asleep: AtomicBool,
    /// Whether memory that the waking thread has kept counts as a result. For a request it does
    /// not, because that memory is mostly the buffers of connections.
    counts_results: bool,
}

impl Probe {
    pub(super) fn new(counts_results: bool) -> Arc<Self> {
        Arc::new(Self { counts_results, ..Self::default() })
    }

    /// Passes wake-ups on to `waker` from now on.
    pub(super) fn forward_to(&self, waker: &Waker) {
        match &*lock(&self.waker) {
            Some(known) if known.will_wake(waker) => return,
            Some(_) => {}
            None => self.began_at_bytes.store(allocated_outside_bytes(), Relaxed),
        }
        // Cloning and dropping a waker is user code, so neither happens under the lock.
        let waker = Arc::new(waker.clone());
        let _previous = lock(&self.waker).replace(waker);
    }

    /// Polls with the probe as the waker. A result that was allocated outside of the task and is
    /// freed in the poll counts too.
    pub(super) fn poll<R>(
        self: &Arc<Self>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<R>,
    ) -> Poll<R> {
        self.is_asleep.store(true, SeqCst);
        note_polling_thread();
        take_outside_changes();
        let result = poll(&mut Context::from_waker(&Waker::from(Arc::clone(self))));
        self.note(take_outside_changes().0);
        if result.is_ready() {
            self.is_asleep.store(false, SeqCst);
        }
        result
    }

    /// Whether a poll can make progress.
    pub(super) fn is_due(&self) -> bool {
        !self.is_asleep.load(SeqCst)
    }

    /// The part of `bytes` that can have been allocated outside of tasks since this task began.
    pub(super) fn newer_part(&self, bytes: u64) -> u64 {
        bytes.min(allocated_outside_bytes().wrapping_sub(self.began_at_bytes.load(Relaxed)))
    }

    fn note(&self, bytes: u64) {
        let bytes = self.newer_part(bytes);
        self.peak_bytes.fetch_max(bytes, Relaxed);
        if !POLLS_TASKS.get() {
            self.sure_bytes.fetch_max(bytes, Relaxed);
            self.has_awaited_thread.store(true, Relaxed);
        }
    }

    pub(super) fn has_awaited_thread(&self) -> bool {
        self.has_awaited_thread.load(Relaxed)
    }

    pub(super) fn sure_bytes(&self) -> u64 {
        self.sure_bytes.load(Relaxed)
    }

    pub(super) fn peak_bytes(&self) -> u64 {
        self.peak_bytes.load(Relaxed)
    }

    pub(super) fn wake_task(&self) {
        let waker = lock(&self.waker).clone();
        waker.inspect(|waker| waker.wake_by_ref());
    }
}

impl Wake for Probe {
    fn wake(self: Arc<Self>) {
        let (freed_bytes, kept_bytes) = take_outside_changes();
        self.note(freed_bytes + if self.counts_results { kept_bytes } else { 0 });
        self.is_asleep.store(false, SeqCst);
        self.wake_task();
    }
}
