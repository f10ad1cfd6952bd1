//! The statistics of a scheduler.

use std::panic::Location;
use std::sync::Arc;
use std::time::Duration;

use tripod_model::Priority;

use crate::queue::TaskId;

/// The state of a scheduler at one moment, and what it has done so far.
///
/// `submitted` is the sum of `queued`, `running` and the five outcomes, plus tasks that a shutdown
/// gave back.
///
/// # Examples
/// ```
/// # use tripod_scheduler::{Task, TaskScheduler};
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().build()?;
/// scheduler.submit(Task::new(async {}))?.await?;
/// let stats = scheduler.stats();
/// assert_eq!((stats.submitted, stats.succeeded, stats.running), (1, 1, 0));
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct SchedulerStats {
    /// Tasks accepted so far.
    pub submitted: u64,
    /// Tasks that have not started, or wait for their next attempt.
    pub queued: usize,
    /// The number of queued tasks of each priority, in the order of [`Priority::ALL`].
    pub queued_by_priority: [usize; Priority::ALL.len()],
    /// Tasks that run, including those that were told to stop.
    pub running: usize,
    /// Tasks that were told to stop and are still running.
    pub cancelling: usize,
    /// The share of the concurrency for async tasks that is in use, from 0 to 1.
    pub saturation: f64,
    /// The average cost of starting and finalizing an async task, which includes taking the lock,
    /// choosing the task and checking its limits.
    pub dispatch_overhead: Duration,
    /// Tasks that returned a result.
    pub succeeded: u64,
    /// Tasks that panicked, or whose last attempt returned an error.
    pub failed: u64,
    /// Tasks that were cancelled before or while they ran.
    pub cancelled: u64,
    /// Tasks that exceeded their time limit.
    pub timed_out: u64,
    /// Tasks that did not start in time, were dropped from a full queue, or could not get their
    /// memory.
    pub expired: u64,
    /// Attempts that failed and were followed by another.
    pub retries: u64,
    /// How often a task had to wait for memory when it was its turn.
    pub memory_waits: u64,
    /// The number of *long polls*, which blocked their thread for more than a millisecond.
    pub long_polls: u64,
    /// The number of long polls for each kind that has had any, the highest number first.
    pub long_polls_by_kind: Vec<(Arc<str>, u64)>,
    /// The longest poll among the long polls.
    pub longest_poll: Option<LongPoll>,
    /// The tasks that [block their threads](crate::TaskSchedulerBuilder::report_blocking_after)
    /// now.
    pub blocking: Vec<LongPoll>,
    /// The heap that tasks have allocated; `None` unless the heap is
    /// [counted](crate::TaskSchedulerBuilder::count_heap).
    pub heap: Option<HeapStats>,
}

/// A poll in which a task has kept its thread for a long time.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LongPoll {
    /// The task.
    pub id: TaskId,
    /// The task's kind.
    pub kind: Option<Arc<str>>,
    /// Where the task was submitted.
    pub location: &'static Location<'static>,
    /// How long the poll has taken, so far if it has not ended.
    pub duration: Duration,
}

/// The heap of a scheduler's tasks. The figures may be off by up to 128 KiB for each other thread
/// that is busy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct HeapStats {
    /// The bytes that tasks have allocated and that are not yet freed. This includes allocations of
    /// tasks that have ended.
    pub bytes: u64,
    /// The part of `bytes` that is charged to the budget in addition to the reservations of the
    /// tasks.
    pub charged_bytes: u64,
    /// The heap of the process outside of tasks, beyond its first 2 MiB. It also counts against the
    /// budget.
    pub outside_bytes: u64,
    /// Tasks that are not polled, because they need more than they have reserved, and the budget is
    /// full.
    pub paused: usize,
    /// The heap of each kind, the largest first.
    pub by_kind: Vec<KindHeapStats>,
    /// Up to ten running tasks, the largest first. A task with neither a reservation nor 64 KiB may
    /// be missing.
    pub largest: Vec<TaskHeapStats>,
}

/// The heap of the tasks of one kind.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct KindHeapStats {
    /// The kind.
    pub kind: Arc<str>,
    /// The bytes that tasks of this kind have allocated and that are not yet freed.
    pub bytes: u64,
    /// The heap that the next task of this kind is expected to need, unless that task has an input
    /// [size](crate::Task::profile).
    pub learned_bytes: Option<u64>,
}

/// The heap of one running task.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskHeapStats {
    /// The task.
    pub id: TaskId,
    /// The task's kind.
    pub kind: Option<Arc<str>>,
    /// Where the task was submitted.
    pub location: &'static Location<'static>,
    /// The bytes that the current attempt has allocated and that are not yet freed.
    pub bytes: u64,
    /// The peak heap of the current attempt, in bytes.
    pub peak_bytes: u64,
}
