//! What a shutdown does with the tasks that have not ended.

/// What a shutdown does with the tasks that have not ended.
///
/// The variants are ordered from the mildest to the strictest. New tasks are refused, except that
/// `Finish` can [allow subtasks](crate::Shutdown::allow_subtasks).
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
    /// Gives back tasks that have not started, and lets running ones end by themselves. A task that
    /// is between two attempts when the shutdown begins is cancelled.
    FinishRunning,
    /// Gives back tasks that have not started, and cancels running tasks. The cancelled tasks are
    /// dropped after their [grace](crate::Task::cancel_grace).
    Now,
}
