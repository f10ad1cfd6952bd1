//! The record of a task's failed attempts, which is kept across later attempts.

use std::sync::Arc;

use super::Table;
use super::headline::LEFT_OUT;
use super::record::Task;
use crate::codec::record;
use crate::task::{TaskId, whole_ms};
use crate::time::Timestamp;

/// How many failed attempts a task keeps: the first, which often has the cause, and the latest
/// ones.
const FAILURES_MAX: usize = 10;

/// The error of a failed attempt has at most this many bytes in the task's list of failures.
pub(super) const ERROR_BYTES_MAX: usize = 1 << 10;

/// An attempt that has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedAttempt {
    /// The number of the attempt, from 1. The count begins again when the task saves a step or is
    /// retried by hand.
    pub attempt: u32,
    /// The name of its worker.
    pub worker: Arc<str>,
    /// When it failed.
    pub at: Timestamp,
    /// The time from the lease to the failure, in milliseconds.
    pub duration_ms: u64,
    /// Its error, shortened to 1 KiB.
    pub error: Arc<str>,
    /// Its peak of memory; 0 if that is unknown. It is encoded with the task's other fields of
    /// level 6.
    pub(super) peak_kib: u32,
}

record!(FailedAttempt { attempt, worker, at, duration_ms, error } without peak_kib);

/// Cuts the middle out of a text that is too long, and adds a note at its end. Both ends stay,
/// because some tracebacks have their error first, and others last. The rules of level 6 use this,
/// so its output must not change.
pub(crate) fn shortened(text: &str, bytes_max: usize) -> Arc<str> {
    if text.len() <= bytes_max {
        return text.into();
    }
    let note = format!("\n[cut: it had {} bytes]", text.len());
    let half = (bytes_max - note.len() - LEFT_OUT.len() - 2) / 2;
    let head = &text[..text.floor_char_boundary(half)];
    let tail = &text[text.ceil_char_boundary(text.len() - half)..];
    // The tail begins at a whole line, since a partial line could be mistaken for the error.
    let tail = tail.trim_end().split_once('\n').map_or(tail, |(_, lines)| lines);
    format!("{head}\n{LEFT_OUT}\n{tail}{note}").into()
}

impl Task {
    /// The error of the task's last attempt, or the reason why the task was cancelled.
    pub(super) fn error(&self) -> Option<&str> {
        self.end.as_ref().map(|end| &*end.error).filter(|error| !error.is_empty())
    }

    pub(super) fn failures(&self) -> &[FailedAttempt] {
        self.cold.as_ref().map_or(&[], |cold| &cold.failures)
    }

    /// Records the failure of the attempt that has the lease. Returns the earlier failure that had
    /// to make room.
    pub(super) fn note_failure(
        &mut self,
        now: Timestamp,
        error: &Arc<str>,
        peak_kib: u32,
    ) -> Option<FailedAttempt> {
        let lease = self.lease.as_ref()?;
        let error = if error.len() <= ERROR_BYTES_MAX {
            Arc::clone(error)
        } else {
            error[..error.floor_char_boundary(ERROR_BYTES_MAX)].into()
        };
        let failures = &mut self.cold.get_or_insert_default().failures;
        let removed = (failures.len() >= FAILURES_MAX).then(|| failures.remove(1));
        // Grow by only one, since most tasks fail once or not at all.
        failures.reserve_exact(1);
        failures.push(FailedAttempt {
            attempt: self.attempts,
            worker: Arc::clone(&lease.worker),
            at: now,
            duration_ms: whole_ms(now.since(lease.started_at)),
            error,
            peak_kib,
        });
        removed
    }
}

impl Table {
    /// Returns the failed attempts of a task in their order: the first and the last nine. `None` if
    /// there is no such task.
    #[must_use]
    pub fn failures(&self, id: TaskId) -> Option<&[FailedAttempt]> {
        self.tasks.get(id).map(Task::failures)
    }
}
