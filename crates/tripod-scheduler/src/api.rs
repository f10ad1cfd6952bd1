//! The types that users hold: the scheduler and its builder, tasks and their handles, settings, reports and errors.
//!
//! [`error`], [`stats`], [`status`] and [`why`] are plain values, which the [`engine`](crate::engine) returns. The
//! other modules call the engine.

pub(crate) mod batch;
pub(crate) mod builder;
pub(crate) mod cancel_on_drop;
pub(crate) mod context;
pub(crate) mod error;
pub(crate) mod events;
pub(crate) mod group;
pub(crate) mod handle;
pub(crate) mod kind_limits;
pub(crate) mod local;
mod placeholder;
pub(crate) mod recurrence;
pub(crate) mod recurring;
pub(crate) mod retry;
pub(crate) mod scheduler;
pub(crate) mod shutdown;
pub(crate) mod stats;
pub(crate) mod status;
pub(crate) mod task;
#[cfg(feature = "tower")]
pub(crate) mod tower;
pub(crate) mod why;
