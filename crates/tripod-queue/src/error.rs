//! Errors of a queue.

use std::path::PathBuf;
use std::sync::Arc;

use tripod_scheduler::RecurrenceError;

use crate::codec::DecodeError;
use crate::effect::Refusal;
use crate::log::LogError;
use crate::snapshot::SnapshotError;
use crate::telemetry::TelemetryError;

/// Why a call to a [`DurableQueue`](crate::DurableQueue) failed.
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum QueueError {
    /// The action is not possible in the current state; nothing has changed.
    #[error(transparent)]
    Refused(#[from] Refusal),
    /// The disk has no room for this change; nothing has changed. New tasks are refused first, so
    /// that others can end.
    #[error("the disk is full, and nothing was saved: {0}")]
    DiskFull(String),
    /// The queue has failed, usually because of its disk. Whether the change was saved is known
    /// after the queue is reopened.
    #[error(
        "the queue has failed and must be reopened; this change may or may not have been saved: {0}"
    )]
    Broken(String),
    /// A value exceeds its limit.
    #[error("{what} has {bytes} bytes, and the limit is {bytes_max}")]
    TooLarge {
        /// The kind of value.
        what: &'static str,
        /// Its size.
        bytes: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The memory limit for tasks is reached. Nothing has changed, and workers can still end their
    /// tasks.
    #[error(
        "tasks take {bytes} bytes of memory, and the limit is {bytes_max}; wait until some have ended, prune \
         dead ones, or raise the limit"
    )]
    MemoryFull {
        /// The memory of all tasks, in bytes.
        bytes: u64,
        /// The limit.
        bytes_max: u64,
    },
    /// The queue name is invalid.
    #[error("invalid queue name {name:?}; use 1 to 100 letters, digits, `.`, `_` or `-`")]
    BadName {
        /// The given name.
        name: Arc<str>,
    },
    /// A value cannot be serialized as JSON.
    #[error("cannot write {what} as JSON: {error}")]
    Json {
        /// The kind of value.
        what: &'static str,
        /// The cause.
        error: String,
    },
    /// The recurrence of a schedule is invalid.
    #[error(transparent)]
    Recurrence(#[from] RecurrenceError),
    /// The whole `DurableQueue` is closed, or the queue that runs handlers has shut down.
    #[error("the queue is closed")]
    Closed,
    /// This member reaches no majority of its cluster; nothing has changed. The text names the
    /// missing members.
    #[error("{0}")]
    NoMajority(String),
    /// The cluster has not confirmed the change in time.
    #[error("the cluster has not confirmed this change, so it may or may not have been saved")]
    Unconfirmed,
    /// Not all members of the cluster have reported that they know this request; nothing has
    /// changed.
    #[error(
        "steps, children, sleeping, expiry, leases by kind, the policies of queues and the options of functions work once \
         every member of the cluster has been up with a version that has them; start, upgrade or remove the others"
    )]
    NotUpgraded,
    /// A handler without a kind would take the tasks of those with one.
    #[error("queue {queue:?} would have handlers with and without a kind; give each a kind")]
    MixedHandlers {
        /// The name of the queue.
        queue: Arc<str>,
    },
    /// A server has answered with an error.
    #[error("{detail}")]
    Server {
        /// The HTTP status.
        status: u16,
        /// What went wrong.
        detail: String,
    },
    /// A server has not answered, so a change may or may not have been saved.
    #[error("{0}")]
    Unreachable(String),
}

/// Why a queue could not be opened. The data on disk has not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The log cannot be opened.
    #[error(transparent)]
    Log(#[from] LogError),
    /// No snapshot is usable.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// The data is intact, but this version cannot read it.
    #[error(
        "cannot read {}: {what} {error}; it was probably written by another version of tripod, \
         use that one or a newer one", directory.display()
    )]
    Foreign {
        /// The directory.
        directory: PathBuf,
        /// The part of the data.
        what: String,
        /// The decoding error.
        error: DecodeError,
    },
    /// The collector has conflicting metrics.
    #[error(transparent)]
    Telemetry(#[from] TelemetryError),
    /// A thread could not be created.
    #[error("cannot start a thread: {0}")]
    Thread(std::io::Error),
    /// The directory cannot be used for a member of a cluster, or belongs to a member and was
    /// opened as a single queue.
    #[error("{0}")]
    Member(std::io::Error),
}
