//! What a shutdown does with the tasks that have not ended.

/// What a shutdown does with the tasks that have not ended.
///
/// The variants are ordered from the mildest to the strictest. New tasks are refused, but a drain
/// that finishes a task also finishes its [subtasks](crate::TaskScheduler::shutdown).
///
/// # Examples
/// ```
/// use tripod_scheduler::Drain;
///
/// assert!(Drain::Now > Drain::Finish);
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Drain {
    /// Runs all tasks to their end, including delayed tasks and retries.
    Finish,
    /// Lets running tasks and their subtasks end by themselves, and gives back all other tasks. A
    /// task that is between two attempts when the shutdown begins is cancelled.
    FinishRunning,
    /// Gives back tasks that have not started, and cancels running tasks. The cancelled tasks are
    /// dropped after their [grace](crate::Task::cancel_grace).
    Now,
}
