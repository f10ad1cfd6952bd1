//! Errors that the engine returns.

use std::time::Duration;

use tripod_metrics::{LabelError, RegisterError};

use crate::queue::lifecycle::LifecycleEnd;
use crate::queue::{NEVER, TaskId};

/// Why [`TaskScheduler::submit`](crate::TaskScheduler::submit) refused a task. The task is dropped.
///
/// # Examples
/// ```
/// use tripod_scheduler::{SubmitError, Task, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().queue_limit(0).build()?;
/// let refused = scheduler.submit(Task::new(async {})).unwrap_err();
/// assert_eq!(refused, SubmitError::QueueFull { limit: 0 });
/// assert_eq!(refused.to_string(), "the queue is full (0 tasks)");
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SubmitError {
    /// The queue limit is reached.
    #[error("the queue is full ({limit} tasks)")]
    QueueFull {
        /// How many tasks may wait.
        limit: usize,
    },
    /// The task could never start.
    #[error("the task needs {needed_bytes} bytes, more than the whole budget of {budget_bytes}")]
    Unsatisfiable {
        /// How many bytes the task needs.
        needed_bytes: u64,
        /// The limit of the scheduler's memory budget.
        budget_bytes: u64,
    },
    /// The task needs memory, but the scheduler has no budget.
    #[error(
        "the task needs {needed_bytes} bytes, but the scheduler was built without a memory budget"
    )]
    NoMemoryManager {
        /// How many bytes the task needs.
        needed_bytes: u64,
    },
    /// A task that this one depends on never existed, or was forgotten.
    #[error("the task depends on task {task}, which is unknown or no longer retained")]
    UnknownDependency {
        /// The task that this task depends on.
        task: TaskId,
    },
    /// A key, kind, tenant or label is too long.
    #[error("the {what} of the task has {bytes} bytes; the limit is {limit}")]
    NameTooLong {
        /// Which name is too long: `key`, `kind`, `tenant` or `label`.
        what: &'static str,
        /// The length of the name in bytes.
        bytes: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The scheduler does not accept tasks any more, because of a shutdown or because the tokio
    /// runtime that it was built in has ended.
    #[error(
        "the scheduler accepts no tasks any more: it is shutting down, or its runtime has ended"
    )]
    ShuttingDown,
    /// The task has a [limit for its heap](crate::Task::heap_limit_bytes), but the heap is not
    /// counted, so the limit cannot be enforced.
    #[error(
        "the task has a limit for its heap, but that is not counted; install `CountingAllocator` as the global allocator"
    )]
    HeapNotCounted,
    /// The bodies of waiting HTTP/2 requests have reached their memory limit. Only the layer for
    /// HTTP reports this.
    #[error("the bodies of waiting requests exceed {limit_bytes} bytes")]
    BodiesFull {
        /// The memory limit for these bodies, in bytes.
        limit_bytes: u64,
    },
    /// The queue in which a request waits has stopped moving, or its clients leave before their
    /// turn. Only the layer for HTTP reports this.
    #[error("the service is overloaded: {cause}")]
    Overloaded {
        /// A readable description of the resource that the request lacks.
        cause: String,
    },
}

/// Why a task has no result.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Task, TaskError, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// let handle = scheduler.submit(Task::new(async { panic!("no such page") }))?;
/// let Err(TaskError::Panicked { message, location }) = handle.await else { unreachable!() };
/// assert_eq!(message, "no such page");
/// assert!(location.is_some_and(|location| location.contains(".rs:")));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TaskError {
    /// The task was cancelled before or while it ran.
    #[error("the task was cancelled")]
    Cancelled,
    /// A task that this one depends on did not succeed.
    #[error("the task was cancelled because task {task}, on which it depends, did not succeed")]
    DependencyFailed {
        /// The dependency that did not succeed.
        task: TaskId,
    },
    /// The task exceeded its time limit, for one attempt or in total.
    #[error("the task exceeded its time limit{}", limit(.timeout))]
    TimedOut {
        /// The task's [timeout](crate::Task::timeout) for one attempt. `None` if the task has
        /// exceeded its [total timeout](crate::Task::total_timeout).
        timeout: Option<Duration>,
    },
    /// The task did not start in time, or was dropped from a full queue to make room for a newer
    /// task.
    #[error("the task did not start in time")]
    Expired,
    /// The task panicked.
    #[error("the task panicked{}: {message}", place(.location))]
    Panicked {
        /// The message of the panic.
        message: String,
        /// File, line and column; `None` if the program replaced the panic hook after the first
        /// scheduler was built.
        location: Option<String>,
    },
    /// The task could never have started, because the tasks that await it hold the memory that it
    /// needs.
    #[error("the task needs {needed_bytes} bytes, and the tasks that await it leave less")]
    MemoryHeld {
        /// How many bytes the task needs.
        needed_bytes: u64,
    },
    /// The task was cancelled because it exceeded its [limit](crate::Task::heap_limit_bytes).
    #[error("the task has {used_bytes} bytes on the heap, more than its limit of {limit_bytes}")]
    HeapLimit {
        /// The size of the task's heap when it was cancelled, in bytes.
        used_bytes: u64,
        /// The task's heap limit in bytes.
        limit_bytes: u64,
    },
    /// The limit of the budget was lowered while the task waited, so it could never have started.
    #[error("the task needs {needed_bytes} bytes, more than the whole budget of {budget_bytes}")]
    Unsatisfiable {
        /// How many bytes the task needs.
        needed_bytes: u64,
        /// The new limit of the scheduler's memory budget.
        budget_bytes: u64,
    },
    /// The queue for memory has not moved for the manager's `stall_timeout`, or the task has waited
    /// in vain for more heap than the container or the machine can hold.
    #[error("the task needs {needed_bytes} bytes, and the wait for them has stalled")]
    Stalled {
        /// How many bytes the task needs.
        needed_bytes: u64,
    },
    /// The scheduler has not accepted the work. Only [`run`](crate::TaskScheduler::run) reports
    /// this.
    #[error(transparent)]
    Refused(#[from] SubmitError),
}

fn limit(timeout: &Option<Duration>) -> String {
    timeout.map_or_else(String::new, |timeout| format!(" of {timeout:?} per attempt"))
}

fn place(location: &Option<String>) -> String {
    location.as_ref().map_or_else(String::new, |location| format!(" at {location}"))
}

impl TaskError {
    pub(crate) fn of_outcome(outcome: LifecycleEnd, timeout_ns: u64) -> Self {
        match outcome {
            LifecycleEnd::TimedOut => {
                let timeout = (timeout_ns != NEVER).then(|| Duration::from_nanos(timeout_ns));
                Self::TimedOut { timeout }
            }
            LifecycleEnd::Expired => Self::Expired,
            LifecycleEnd::Cancelled | LifecycleEnd::Failed | LifecycleEnd::Succeeded => {
                Self::Cancelled
            }
        }
    }
}

/// Why the metrics of a scheduler could not be registered.
///
/// # Examples
/// ```
/// use tripod_metrics::MetricsCollector;
/// use tripod_scheduler::{BuildError, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let metrics = MetricsCollector::new();
/// metrics.gauge("tripod_scheduler_run_seconds", "Something else.").register()?;
/// let refused = TaskScheduler::builder().metrics(&metrics).build();
/// assert!(matches!(refused, Err(BuildError::Telemetry(_))));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TelemetryError {
    /// There is a metric of the same name and another type.
    #[error(transparent)]
    Register(#[from] RegisterError),
    /// There is a metric of the same name with other labels.
    #[error(transparent)]
    Label(#[from] LabelError),
}
