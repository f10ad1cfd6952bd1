//! Configures queues and schedules: `/v1/queues` and `/v1/schedules`.
//!
//! A queue has [`QueueSettings`], such as a [`Rate`] of starts, and a [`Policy`]. [`QueueStates`] lists all queues.
//!
//! A [`NewSchedule`] adds a task repeatedly. [`ScheduleStates`] lists all schedules, and [`LastRuns`] has the newest task
//! of each.

pub use crate::outline::{LastRun, LastRuns};
pub use crate::policy::{Policy, QueueState, QueueStates, Recipient};
pub use crate::queue::{
    NewSchedule, QueueSettings, Queues, Rate, Retention, Schedule, ScheduleState, ScheduleStates,
    Schedules, StateCounts,
};
pub use crate::rate::ParseRateError;
