//! The life of a task: its states, and the events that change them.
//!
//! [`State::after`] alone defines which state follows which. A test compares it with the table in the documentation of
//! [`TaskStatus`](crate::TaskStatus).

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
    /// It was cancelled, or the scheduler is shutting down at once.
    Cancelled,
    /// It exceeded its time limit.
    TimedOut,
}

/// How a task ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Outcome {
    Succeeded,
    Failed,
    Cancelled,
    TimedOut,
    Expired,
}

impl Outcome {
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

impl From<StopReason> for Outcome {
    fn from(reason: StopReason) -> Self {
        match reason {
            StopReason::Cancelled => Self::Cancelled,
            StopReason::TimedOut => Self::TimedOut,
        }
    }
}

/// The state of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// It waits for other tasks.
    Blocked,
    /// It waits for the time of its first run or of its next attempt.
    Delayed,
    /// It is in the ready queue.
    Queued,
    /// It was its turn, but a limit or a lack of memory prevented the start.
    Throttled,
    Running,
    Stopping(StopReason),
    Ended(Outcome),
}

/// An event in the life of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// The tasks that it depends on have ended as required.
    Unblocked,
    /// It must not run yet.
    Postponed,
    /// The time has come at which it may run.
    Due,
    /// Its kind or key is at its limit, or there is no memory for it.
    Refused,
    /// There is room again.
    Admitted,
    /// It has everything that it needs.
    Started,
    /// Its attempt failed, and there will be another.
    RetryPlanned,
    /// It was cancelled, or a task that it depends on failed.
    CancelRequested,
    /// It exceeded its time limit.
    TimeoutPassed,
    /// It did not start in time, or a newer task replaced it.
    Expired,
    /// It returned a value, and had not been told to stop before.
    Returned,
    /// It panicked, or its last attempt returned an error.
    Failed,
    /// It was dropped, or returned after it was told to stop.
    Stopped,
}

impl State {
    /// Returns the state that follows when `event` happens; `None` if the event changes nothing.
    ///
    /// The task itself decides, in one atomic step, whether it was told to stop before it returned. The result
    /// arrives here as [`Event::Returned`] or [`Event::Stopped`]. So a task that returns just before the stop request
    /// reaches it has succeeded, although it was in the state `Stopping` here.
    #[inline]
    pub(crate) fn after(self, event: Event) -> Option<Self> {
        use Event as E;
        use State as S;
        Some(match (self, event) {
            (S::Blocked, E::Unblocked) => S::Queued,
            (S::Queued, E::Postponed) => S::Delayed,
            (S::Delayed, E::Due) => S::Queued,
            (S::Queued | S::Running, E::Refused) => S::Throttled,
            (S::Throttled, E::Admitted) => S::Queued,
            (S::Queued, E::Started) => S::Running,
            (S::Running, E::RetryPlanned) => S::Delayed,
            (S::Blocked | S::Delayed | S::Queued | S::Throttled, event) => match event {
                E::CancelRequested => S::Ended(Outcome::Cancelled),
                E::TimeoutPassed => S::Ended(Outcome::TimedOut),
                E::Expired => S::Ended(Outcome::Expired),
                _ => return None,
            },
            (S::Running, E::CancelRequested) => S::Stopping(StopReason::Cancelled),
            (S::Running, E::TimeoutPassed) => S::Stopping(StopReason::TimedOut),
            (S::Running | S::Stopping(_), E::Returned) => S::Ended(Outcome::Succeeded),
            (S::Running | S::Stopping(_), E::Failed) => S::Ended(Outcome::Failed),
            (S::Running, E::Stopped) => S::Ended(Outcome::Cancelled),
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
