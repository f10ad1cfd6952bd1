//! The heap accounting of one task, across all its attempts.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use crate::api::error::TaskError;
use crate::heap::Attempt;

#[derive(Debug, Default)]
pub(crate) struct TaskHeap {
    pub(crate) limit_bytes: Option<u64>,
    /// The route, if the task serves an HTTP request.
    pub(crate) route: Option<String>,
    pub(crate) is_blocking: bool,
    attempt: Mutex<Option<Arc<Attempt>>>,
    /// The size of the task's heap when it was cancelled for exceeding its limit.
    exceeded_bytes: OnceLock<u64>,
    peak_bytes: AtomicU64,
}

impl TaskHeap {
    fn lock(&self) -> MutexGuard<'_, Option<Arc<Attempt>>> {
        self.attempt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The attempt that runs, or waits to start.
    pub(crate) fn attempt(&self) -> Option<Arc<Attempt>> {
        self.lock().clone()
    }

    pub(super) fn begin(&self, attempt: Arc<Attempt>) {
        *self.lock() = Some(attempt);
    }

    pub(super) fn end(&self) -> Option<Arc<Attempt>> {
        self.lock()
            .take()
            .inspect(|attempt| self.peak_bytes.store(attempt.usage().peak_bytes, Relaxed))
    }

    /// Whether the attempt exceeds the task's heap limit. Returns true only the first time.
    pub(super) fn exceeds_limit(&self, attempt: &Attempt) -> bool {
        let bytes = self
            .limit_bytes
            .and_then(|limit| Some(attempt.usage().bytes).filter(|bytes| *bytes > limit));
        bytes.is_some_and(|bytes| self.exceeded_bytes.set(bytes).is_ok())
    }

    /// The error of a task that was cancelled for exceeding its heap limit.
    pub(crate) fn error(&self) -> Option<TaskError> {
        Some(TaskError::HeapLimit {
            used_bytes: *self.exceeded_bytes.get()?,
            limit_bytes: self.limit_bytes?,
        })
    }

    /// How many bytes the running attempt has on the heap.
    pub(crate) fn bytes(&self) -> Option<u64> {
        Some(self.attempt().filter(|attempt| attempt.has_started())?.usage().bytes)
    }

    pub(crate) fn running_peak_bytes(&self) -> Option<u64> {
        Some(self.attempt()?.usage().peak_bytes)
    }

    /// The peak of the last attempt that has ended.
    pub(crate) fn peak_bytes(&self) -> u64 {
        self.peak_bytes.load(Relaxed)
    }
}
