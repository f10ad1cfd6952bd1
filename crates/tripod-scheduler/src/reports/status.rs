//! What the scheduler reports about a task.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tripod_model::Priority;

use crate::queue::lifecycle::{LifecycleEnd, LifecycleState};
use crate::queue::{TaskId, TaskSnapshot, WaitReason};
use crate::reports::stats::LongPoll;

/// The status of a task.
///
/// The last five variants are final. When a task ends, its future, permits and memory are released,
/// and its dependents are unblocked or cancelled, before its handle resolves.
///
/// # Transitions
/// A task begins as *Queued*, or as *Blocked* if it depends on others. *Blocked*, *Delayed* and
/// *Throttled* are the forms of [`WaitingFor`](Self::WaitingFor): for a dependency, for a time, and
/// for a limit or memory. *Stopping* is [`Cancelling`](Self::Cancelling). Each cell has the state
/// after the event of its row; an empty cell means no change.
///
/// | | Blocked | Delayed | Queued | Throttled | Running | Stopping |
/// |---|---|---|---|---|---|---|
/// | **unblocked** | Queued |  |  |  |  |  |
/// | **postponed** |  |  | Delayed |  |  |  |
/// | **due** |  | Queued |  |  |  |  |
/// | **refused** |  |  | Throttled |  | Throttled |  |
/// | **admitted** |  |  |  | Queued |  |  |
/// | **started** |  |  | Running |  |  |  |
/// | **retry planned** |  |  |  |  | Delayed |  |
/// | **cancel** | Cancelled | Cancelled | Cancelled | Cancelled | Stopping |  |
/// | **timeout** | TimedOut | TimedOut | TimedOut | TimedOut | Stopping |  |
/// | **expired** | Expired | Expired | Expired | Expired |  |  |
/// | **returned** |  |  |  |  | Succeeded | Succeeded |
/// | **failed** |  |  |  |  | Failed | Failed |
/// | **stopped** |  |  |  |  | Cancelled | Cancelled or TimedOut |
///
/// - *refused*: its kind or key is at a limit, or its memory is not free. Once *admitted*, it has
///   its old place in the queue again; if it has waited for memory, it holds that memory and goes
///   first.
/// - *cancel*: the task, its group or its parent was cancelled, a dependency did not succeed, or
///   the scheduler shuts down or was dropped.
/// - *returned*: it returned a value before the request to stop reached it. The value counts, even
///   if the status was `Cancelling` for a moment.
/// - *failed*: it panicked, or its last attempt returned an error. A panic in a destructor is only
///   logged.
/// - *stopped*: its future was dropped, or returned after the request to stop. The first reason to
///   stop decides the final state.
///
/// # Examples
/// ```
/// use tripod_scheduler::{TaskStatus, WaitReason};
///
/// let status = TaskStatus::WaitingFor(WaitReason::Memory);
/// assert_eq!(status.to_string(), "waiting for memory");
/// assert!(TaskStatus::TimedOut.is_final() && !status.is_final());
/// ```
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum TaskStatus {
    /// The task is ready to start, and waits for its turn.
    Queued {
        /// How many tasks start before this task: all tasks of higher priorities, and the tasks of
        /// the same priority that are due earlier. With tenants, only tasks of the same tenant
        /// count.
        position: u64,
    },
    /// The task cannot start yet.
    WaitingFor(WaitReason),
    /// The task has started, and holds its permits and memory.
    Running {
        /// When this attempt started.
        since: Instant,
        /// The number of the attempt, from 1.
        attempt: u32,
        /// The latest [progress](crate::TaskContext::set_progress) that the task reported.
        progress: Progress,
    },
    /// The task was told to stop while it ran, and still holds its permits and memory.
    Cancelling {
        /// When the task was told to stop.
        since: Instant,
    },
    /// The task was [given back](crate::UnstartedTask) by a shutdown, and has not ended.
    GivenBack,
    /// The task returned a value that is not an `Err`.
    Succeeded,
    /// The task panicked, or its last attempt returned an error.
    Failed {
        /// The message of the panic or error.
        error: Arc<str>,
        /// The number of the attempt that failed, from 1.
        attempt: u32,
    },
    /// The task was cancelled, exceeded its heap limit, or depends on a task that did not succeed.
    Cancelled,
    /// The task was stopped because it exceeded its time limit.
    TimedOut,
    /// The task did not start in time, was dropped from a full queue, or could not get its memory.
    Expired,
}

impl TaskStatus {
    /// Returns whether the task has ended, so that its status does not change any more.
    ///
    /// # Examples
    /// ```
    /// assert!(tripod_scheduler::TaskStatus::Succeeded.is_final());
    /// ```
    #[must_use]
    pub const fn is_final(&self) -> bool {
        match self {
            Self::Queued { .. } | Self::WaitingFor(_) => false,
            Self::Running { .. } | Self::Cancelling { .. } | Self::GivenBack => false,
            Self::Succeeded | Self::Failed { .. } => true,
            Self::Cancelled | Self::TimedOut | Self::Expired => true,
        }
    }

    pub(crate) fn of<P>(
        seen: &TaskSnapshot<P>,
        since: Instant,
        progress: Progress,
        position: u64,
    ) -> Self {
        let attempt = u32::from(seen.attempt);
        match (seen.state, seen.waits_for) {
            (LifecycleState::Running, _) => Self::Running { since, attempt, progress },
            (LifecycleState::Stopping(_), _) => Self::Cancelling { since },
            (LifecycleState::Ended(outcome), _) => {
                Self::ended(outcome, seen.error.clone(), attempt)
            }
            (_, Some(reason)) => Self::WaitingFor(reason),
            (_, None) => Self::Queued { position },
        }
    }

    pub(crate) fn ended(outcome: LifecycleEnd, error: Option<Arc<str>>, attempt: u32) -> Self {
        match outcome {
            LifecycleEnd::Succeeded => Self::Succeeded,
            LifecycleEnd::Failed => Self::Failed { error: error.unwrap_or_default(), attempt },
            LifecycleEnd::Cancelled => Self::Cancelled,
            LifecycleEnd::TimedOut => Self::TimedOut,
            LifecycleEnd::Expired => Self::Expired,
        }
    }
}

impl fmt::Display for TaskStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Queued { position: 0 } => f.pad("next in the queue"),
            Self::Queued { position } => write!(f, "queued behind {position}"),
            Self::WaitingFor(reason) => write!(f, "waiting for {reason}"),
            Self::Running { attempt: 1, .. } => f.pad("running"),
            Self::Running { attempt, .. } => write!(f, "running, attempt {attempt}"),
            Self::Cancelling { .. } => f.pad("cancelling"),
            Self::GivenBack => f.pad("given back"),
            Self::Succeeded => f.pad("succeeded"),
            Self::Failed { error, .. } => write!(f, "failed: {error}"),
            Self::Cancelled => f.pad("cancelled"),
            Self::TimedOut => f.pad("timed out"),
            Self::Expired => f.pad("expired"),
        }
    }
}

/// Information on a task; see [`TaskScheduler::tasks`](crate::TaskScheduler::tasks).
///
/// # Examples
/// ```
/// # use tripod_scheduler::{Task, TaskScheduler};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let handle = scheduler.submit(Task::new(async {}).kind("index").label("nightly"))?;
/// let info = scheduler.task(handle.id()).expect("it was just submitted");
/// assert_eq!((info.kind.as_deref(), &*info.labels[0]), (Some("index"), "nightly"));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TaskInfo {
    /// The task's ID.
    pub id: TaskId,
    /// The task's kind, if it has one.
    pub kind: Option<Arc<str>>,
    /// The task's labels, in the order they were given.
    pub labels: Vec<Arc<str>>,
    /// The task's priority, which may have been raised.
    pub priority: Priority,
    /// The task's status.
    pub status: TaskStatus,
    /// When the task was submitted, or when its latest wait for a delay or a dependency ended.
    pub queued_at: Instant,
    /// The bytes that the task has allocated and that are not yet freed, if the task is running and
    /// the heap is counted.
    pub heap_bytes: Option<u64>,
}

/// The progress that a task reports.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Task, TaskScheduler, TaskStatus};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let handle = scheduler.submit(Task::with_context(|context| async move {
///     context.set_progress(0.5, "half of it");
///     std::future::pending::<()>().await;
/// }))?;
/// while !matches!(handle.status(), TaskStatus::Running { .. }) {
///     tokio::task::yield_now().await;
/// }
/// if let TaskStatus::Running { progress, .. } = handle.status() {
///     println!("{progress:?}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Progress {
    /// The share that is done, from 0 to 1.
    pub fraction: f32,
    /// A note that describes the progress.
    pub note: Option<Arc<str>>,
}

/// A change of a task; comes from [`TaskEvents`](crate::TaskEvents).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TaskEvent {
    /// The ID of the task.
    pub id: TaskId,
    /// The task's kind, if it has one.
    pub kind: Option<Arc<str>>,
    /// The task's priority.
    pub priority: Priority,
    /// The task's new status.
    pub status: TaskStatus,
    /// Set if the event says that the task [blocks its
    /// thread](crate::TaskSchedulerBuilder::report_blocking_after).
    pub blocking: Option<LongPoll>,
}

impl From<TaskInfo> for TaskEvent {
    fn from(info: TaskInfo) -> Self {
        let TaskInfo { id, kind, priority, status, .. } = info;
        Self { id, kind, priority, status, blocking: None }
    }
}

/// The end of a task, as passed to callbacks.
///
/// # Examples
/// ```
/// use std::sync::mpsc;
/// use tripod_scheduler::{Task, TaskScheduler, TaskStatus};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let (told, ends) = mpsc::channel();
/// let task = Task::new(async {}).kind("index").on_complete(move |end| {
///     told.send((end.kind.clone(), end.status.clone())).expect("there is a receiver");
/// });
/// scheduler.submit(task)?.await?;
/// assert_eq!(ends.recv()?, (Some("index".into()), TaskStatus::Succeeded));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TaskEnd {
    /// The ID of the task.
    pub id: TaskId,
    /// The task's kind, if it has one.
    pub kind: Option<Arc<str>>,
    /// The task's priority when it ended.
    pub priority: Priority,
    /// How the task ended; always [final](TaskStatus::is_final).
    pub status: TaskStatus,
    /// Why the task did not succeed; `None` if it did. For the text of an `Err`, the task needs
    /// [`fail_on_err`](crate::Task::fail_on_err).
    pub error: Option<Arc<str>>,
    /// How long the task's last attempt ran; zero if the task was waiting when it ended.
    pub duration: Duration,
    /// The peak heap of the task's last attempt in bytes, if the heap is counted.
    pub heap_peak_bytes: Option<u64>,
}
