//! Runs a task again and again, at an interval or by a cron expression.
//!
//! A [`Recurrence`] says when: for example, every 30 seconds, or at nine on weekdays in Berlin.
//! [`TaskScheduler::repeat`](crate::TaskScheduler::repeat) takes it and returns a [`RecurringTask`], which runs until it
//! is cancelled. [`MissedRuns`] says what happens to the times that passed while the task could not start.

#[allow(deprecated, reason = "the previous name of `MissedRuns`")]
pub use crate::api::recurrence::Missed;
pub use crate::api::recurrence::{MissedRuns, Recurrence, RecurrenceError};
pub use crate::api::recurring::RecurringTask;
