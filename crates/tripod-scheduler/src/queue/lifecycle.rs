//! The life of a task: its states, and the events that change them.
//!
//! [`LifecycleState::after`] alone defines which state follows which. A test compares it with the
//! table in the documentation of [`TaskStatus`](crate::TaskStatus).

/// Why a running task was told to stop.
///
/// # Examples
/// ```
/// use tripod_scheduler::{StopReason, TaskContext};
///
/// fn exit_code(context: &TaskContext) -> i32 {
///     match context.stop_reason() {
///         Some(StopReason::TimedOut) => 124,
///         Some(_) => 130,
///         None => 0,
///     }
/// }
/// # let _ = exit_code;
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum StopReason {
    /// The task was cancelled, or the scheduler is shutting down at once.
    Cancelled,
    /// The task exceeded its time limit.
    TimedOut,
}

/// How a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum LifecycleEnd {
    Succeeded,
    Failed,
    Cancelled,
    TimedOut,
    Expired,
}

impl LifecycleEnd {
    pub(crate) const ALL: [Self; 5] =
        [Self::Succeeded, Self::Failed, Self::Cancelled, Self::TimedOut, Self::Expired];

    /// Returns the value of the metric label `outcome`.
    pub(crate) const fn as_str(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::TimedOut => "timed_out",
            Self::Expired => "expired",
        }
    }
}

impl From<StopReason> for LifecycleEnd {
    fn from(reason: StopReason) -> Self {
        match reason {
            StopReason::Cancelled => Self::Cancelled,
            StopReason::TimedOut => Self::TimedOut,
        }
    }
}

/// The state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LifecycleState {
    /// The task waits for the tasks that it depends on.
    Blocked,
    /// The task waits for the time of its first run or of its next attempt.
    Delayed,
    /// The task is in the ready queue.
    Queued,
    /// The task waits for the limit of its kind or key, or for memory.
    Throttled,
    Running,
    Stopping(StopReason),
    Ended(LifecycleEnd),
}

/// An event in the life of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LifecycleEvent {
    /// The task's dependencies have ended as required.
    Unblocked,
    /// The task must not run yet.
    Postponed,
    /// The time has come at which the task may run.
    Due,
    /// The task's kind or key is at its limit, or there is no memory for it.
    Refused,
    /// The limit or the memory that the task waited for has room again.
    Admitted,
    /// The task has everything that it needs, and starts.
    Started,
    /// The task's attempt failed, and there will be another.
    RetryPlanned,
    /// The task was cancelled, or a task that it depends on failed.
    CancelRequested,
    /// The task exceeded its time limit.
    TimeoutPassed,
    /// The task did not start in time, a newer task replaced it in a full queue, or it cannot get
    /// its memory.
    Expired,
    /// The task returned a value, and had not been told to stop before.
    Returned,
    /// The task panicked, or its last attempt returned an error.
    Failed,
    /// The task's future was dropped, or returned after it was told to stop.
    Stopped,
}

impl LifecycleState {
    /// Returns the state that follows when `event` happens; `None` if the event changes nothing.
    ///
    /// The task itself decides, in one atomic step, whether it was told to stop before it returned.
    /// The result arrives here as [`LifecycleEvent::Returned`] or [`LifecycleEvent::Stopped`]. So a
    /// task that returns just before the stop request reaches it has succeeded, although it was in
    /// the state `Stopping` here.
    #[inline]
    pub(crate) fn after(self, event: LifecycleEvent) -> Option<Self> {
        use LifecycleEvent as E;
        use LifecycleState as S;
        Some(match (self, event) {
            (S::Blocked, E::Unblocked) => S::Queued,
            (S::Queued, E::Postponed) => S::Delayed,
            (S::Delayed, E::Due) => S::Queued,
            (S::Queued | S::Running, E::Refused) => S::Throttled,
            (S::Throttled, E::Admitted) => S::Queued,
            (S::Queued, E::Started) => S::Running,
            (S::Running, E::RetryPlanned) => S::Delayed,
            (S::Blocked | S::Delayed | S::Queued | S::Throttled, event) => match event {
                E::CancelRequested => S::Ended(LifecycleEnd::Cancelled),
                E::TimeoutPassed => S::Ended(LifecycleEnd::TimedOut),
                E::Expired => S::Ended(LifecycleEnd::Expired),
                _ => return None,
            },
            (S::Running, E::CancelRequested) => S::Stopping(StopReason::Cancelled),
            (S::Running, E::TimeoutPassed) => S::Stopping(StopReason::TimedOut),
            (S::Running | S::Stopping(_), E::Returned) => S::Ended(LifecycleEnd::Succeeded),
            (S::Running | S::Stopping(_), E::Failed) => S::Ended(LifecycleEnd::Failed),
            (S::Running, E::Stopped) => S::Ended(LifecycleEnd::Cancelled),
            (S::Stopping(reason), E::Stopped) => S::Ended(reason.into()),
            _ => return None,
        })
    }

    /// Whether the task has not started, or waits for its next attempt.
    pub(crate) const fn is_waiting(self) -> bool {
        matches!(self, Self::Blocked | Self::Delayed | Self::Queued | Self::Throttled)
    }
}

#[cfg(test)]
mod tests;
