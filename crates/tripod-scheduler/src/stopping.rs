//! Shuts a scheduler down, and tells tasks why they must stop.
//!
//! [`TaskScheduler::shutdown`](crate::TaskScheduler::shutdown) takes a [`Drain`](crate::Drain), which says what happens
//! to the tasks that have not ended. It returns a [`Shutdown`], which does nothing until it is awaited. The result is a
//! [`ShutdownReport`], which counts every accepted task exactly once.
//!
//! A running task that is told to stop, by a shutdown or otherwise, gets a [`StopReason`].

pub use crate::api::shutdown::{Shutdown, ShutdownReport, UnstartedTask};
pub use crate::queue::lifecycle::StopReason;
