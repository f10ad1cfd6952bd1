//! The heap accounting of one task, across all its attempts.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use super::timeout::Timeout;
use crate::heap::{Attempt, Class};
use crate::reports::error::TaskError;

/// The route of a request.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) name: String,
    /// Whether its method may change something.
    pub(crate) has_effects: bool,
    /// The route's class, if its requests may be light.
    pub(crate) class: Option<Arc<Class>>,
}

#[derive(Debug, Default)]
pub(crate) struct TaskHeap {
    pub(crate) limit_bytes: Option<u64>,
    /// The length of the request's body, unless the task has a profile that says it.
    pub(crate) body_bytes: Option<u64>,
    pub(crate) is_timed_in_pauses: bool,
    pub(crate) is_blocking: bool,
    /// Whether the task asks for a reservation.
    pub(crate) is_given: bool,
    pub(super) timeout: Mutex<Timeout>,
    attempt: Mutex<Option<Arc<Attempt>>>,
    has_had_attempt: AtomicBool,
    /// Why the task was cancelled, if that was for its heap.
    error: OnceLock<Box<TaskError>>,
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
        *self.timeout.lock().unwrap_or_else(PoisonError::into_inner) = Timeout::default();
        self.has_had_attempt.store(true, Relaxed);
        *self.lock() = Some(attempt);
    }

    /// Goes on with the attempt that `promote` returns, if any. A thread that has seen the effects
    /// of `promote` also finds the attempt.
    pub(super) fn begin_with(&self, promote: impl FnOnce() -> Option<Arc<Attempt>>) {
        let mut current = self.lock();
        if let Some(attempt) = promote() {
            self.has_had_attempt.store(true, Relaxed);
            *current = Some(attempt);
        }
    }

    /// Whether nothing that this accounting knows keeps the task's attempt from being light.
    #[inline]
    pub(super) fn may_be_light(&self) -> bool {
        !(self.is_blocking || self.is_given)
            && self.limit_bytes.is_none()
            && !self.has_had_attempt.load(Relaxed)
    }

    pub(super) fn end(&self) -> Option<Arc<Attempt>> {
        self.lock()
            .take()
            .inspect(|attempt| self.peak_bytes.store(attempt.usage().peak_bytes, Relaxed))
    }

    /// Whether the attempt exceeds the task's heap limit. Returns true only the first time.
    pub(super) fn exceeds_limit(&self, attempt: &Attempt) -> bool {
        let Some(limit_bytes) = self.limit_bytes else { return false };
        let used_bytes = attempt.usage().bytes;
        used_bytes > limit_bytes && self.fail(TaskError::HeapLimit { used_bytes, limit_bytes })
    }

    /// Sets the error with which a cancellation ends the task. Returns true only the first time.
    pub(super) fn fail(&self, error: TaskError) -> bool {
        self.error.set(Box::new(error)).is_ok()
    }

    /// The error of a task that was cancelled for its heap.
    pub(crate) fn error(&self) -> Option<TaskError> {
        self.error.get().map(|error| TaskError::clone(error))
    }

    /// How many bytes the running attempt has on the heap.
    pub(super) fn bytes(&self) -> Option<u64> {
        Some(self.attempt().filter(|it| it.has_started())?.usage().bytes)
    }

    pub(super) fn running_peak_bytes(&self) -> Option<u64> {
        Some(self.attempt()?.usage().peak_bytes)
    }

    /// The peak of the last full attempt that has ended.
    pub(super) fn peak_bytes(&self) -> Option<u64> {
        self.has_had_attempt.load(Relaxed).then(|| self.peak_bytes.load(Relaxed))
    }
}
