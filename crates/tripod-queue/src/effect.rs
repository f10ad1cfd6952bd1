//! The table's answers to commands.

use std::sync::Arc;

use crate::task::{TaskId, TaskState};

/// A change made by a command, or the reason why nothing changed.
///
/// The effects begin with one for each item of the command, in the same order; further changes
/// follow. A command that is refused as a whole has only the refusal.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub(crate) enum Effect {
    /// A task was added.
    Added(TaskId),
    /// No task was added, because the task with this ID has the same unique key.
    Existing(TaskId),
    /// A task was leased to the requesting worker.
    Leased(TaskId),
    /// The action succeeded, and the task is now in this state.
    Done(TaskId, TaskState),
    /// An action that names no task succeeded, such as a change of a queue or schedule.
    Set,
    /// The action was refused.
    Refused(Refusal),
    /// The state of a task changed as a consequence.
    Moved(TaskId, TaskState),
    /// A task was removed.
    Forgotten(TaskId),
}

impl Effect {
    /// The changed task.
    pub(crate) fn task(&self) -> Option<TaskId> {
        match self {
            Self::Added(id) | Self::Leased(id) | Self::Done(id, _) | Self::Moved(id, _) => {
                Some(*id)
            }
            Self::Forgotten(id) => Some(*id),
            Self::Existing(_) | Self::Set | Self::Refused(_) => None,
        }
    }
}

/// Why the table refused an action. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Refusal {
    /// The queue does not exist.
    #[error("there is no queue {queue:?}; set it up first, or correct the name")]
    UnknownQueue {
        /// The given name.
        queue: Arc<str>,
    },
    /// The maximum number of queues is reached.
    #[error("the maximum of {queues_max} queues is reached")]
    TooManyQueues {
        /// The limit.
        queues_max: usize,
    },
    /// The queue is closed for new tasks.
    #[error("queue {queue:?} is closed and accepts no new tasks")]
    QueueClosed {
        /// The name of the queue.
        queue: Arc<str>,
    },
    /// The queue has reached its limit of unfinished tasks.
    #[error("queue {queue:?} is full: it takes {tasks_max} unfinished tasks")]
    QueueFull {
        /// The name of the queue.
        queue: Arc<str>,
        /// The limit.
        tasks_max: u32,
    },
    /// The task does not exist, or is no longer kept.
    #[error("task {task} does not exist or is no longer kept")]
    UnknownTask {
        /// The given ID.
        task: TaskId,
    },
    /// The task depends on a task that will never succeed.
    #[error("its dependency, task {task}, was cancelled")]
    NeedsCancelled {
        /// The task that was cancelled.
        task: TaskId,
    },
    /// The task depends on a task that does not precede it in the batch.
    #[error("it depends on task {place} of the same batch, which must come before it")]
    NeedsLater {
        /// The given index in the batch, from 0.
        place: u32,
    },
    /// The lease is not valid: the task has another lease or none, or the lease has another owner.
    #[error(
        "lease {token} of task {task} is not valid: it has ended, has another owner, or never existed"
    )]
    LeaseLost {
        /// The task.
        task: TaskId,
        /// The given token.
        token: u64,
    },
    /// Another task has the same unique key, and is unfinished or still within the window of the
    /// key.
    #[error("task {task} already uses this unique key")]
    KeyTaken {
        /// The other task.
        task: TaskId,
    },
    /// The action is not possible in the state of the task.
    #[error("task {task} is {state}")]
    WrongState {
        /// The task.
        task: TaskId,
        /// Its state.
        state: TaskState,
    },
    /// The schedule does not exist, or this time was already processed.
    #[error("schedule {name:?} does not exist, or this time was already processed")]
    UnknownSchedule {
        /// The given name.
        name: Arc<str>,
    },
    /// The queue cannot be removed.
    #[error("queue {queue:?} is in use: {reason}")]
    QueueInUse {
        /// The name of the queue.
        queue: Arc<str>,
        /// What still uses the queue, as a phrase.
        reason: Arc<str>,
    },
    /// A change of the members or settings of a cluster is not possible.
    #[error("{reason}")]
    Cluster {
        /// The reason, as a phrase.
        reason: Arc<str>,
    },
    /// The task cannot be retried, because a task that it depends on can never succeed.
    #[error(
        "task {task} comes after task {needed}, which had not succeeded and is no longer kept; \
         add both anew"
    )]
    NeedsLost {
        /// The task.
        task: TaskId,
        /// Its dependency.
        needed: TaskId,
    },
    /// The task cannot be removed, because an unfinished or dead task may still read its result.
    #[error("task {task} is kept for task {by}, which comes after it; let that end, or cancel it")]
    StillNeeded {
        /// The task.
        task: TaskId,
        /// The first task that may still read the result.
        by: TaskId,
    },
    /// The task has another step of this name.
    #[error("the task already has another step {step:?}; give each step a name of its own")]
    StepTaken {
        /// The name.
        step: Arc<str>,
    },
    /// A step exceeds a limit, alone or with the others of its task.
    #[error("cannot save step {step:?}: {reason}")]
    StepTooLarge {
        /// The name of the step.
        step: Arc<str>,
        /// The limit, as a phrase.
        reason: Arc<str>,
    },
    /// A child has a unique key or dependencies.
    #[error("cannot save step {step:?}: a child can have no unique key and no dependencies")]
    InvalidChild {
        /// The name of its step.
        step: Arc<str>,
    },
    /// The task cannot be retried, because the outcome of a child is gone.
    #[error(
        "task {task} needs its child, task {child}, which is no longer kept; add the task anew"
    )]
    ChildLost {
        /// The task.
        task: TaskId,
        /// The first child that is no longer kept.
        child: TaskId,
    },
    /// The task cannot be retried yet, because a cancelled child still has its worker.
    #[error("task {child}, a child of task {task}, is still stopping; retry once it has ended")]
    ChildStops {
        /// The task.
        task: TaskId,
        /// The first child that is still stopping.
        child: TaskId,
    },
    /// The task cannot be retried while its parent reads its outcome.
    #[error("task {task} cannot be retried while its parent, task {parent}, is running")]
    ParentRuns {
        /// The task.
        task: TaskId,
        /// Its parent.
        parent: TaskId,
    },
    /// The task cannot be removed, because its parent is unfinished or dead.
    #[error("task {task} is kept for its parent, task {parent}; let that end, or cancel it")]
    ParentNeeds {
        /// The task.
        task: TaskId,
        /// Its parent.
        parent: TaskId,
    },
    /// A function cannot be declared.
    #[error("cannot declare the function {kind:?}: {reason}")]
    Function {
        /// The kind of its tasks.
        kind: Arc<str>,
        /// Why, as a phrase.
        reason: Arc<str>,
    },
    /// The unique key of the task numbers a call, and its client has since said that this call has
    /// had its answer.
    #[error("this call is outdated: its client has said that it has had its answer")]
    OutdatedCall,
}
