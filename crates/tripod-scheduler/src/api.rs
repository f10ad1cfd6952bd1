//! The types that users hold: the scheduler and its builder, tasks and their handles, and settings.
//! They call the [`engine`](crate::engine), and return its [`reports`](crate::reports).

pub(crate) mod batch;
pub(crate) mod builder;
pub(crate) mod cancel_on_drop;
pub(crate) mod context;
pub(crate) mod events;
pub(crate) mod group;
mod guard;
pub(crate) mod handle;
pub(crate) mod kind_limits;
pub(crate) mod parallel;
pub(crate) mod recurrence;
pub(crate) mod recurring;
pub(crate) mod retry;
pub(crate) mod run;
pub(crate) mod scheduler;
pub(crate) mod shutdown;
pub(crate) mod task;
#[cfg(feature = "tower")]
pub(crate) mod tower;
