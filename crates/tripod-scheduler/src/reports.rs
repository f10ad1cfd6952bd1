//! The plain values that the scheduler returns: errors, statistics, the status of a task, and why a
//! task waits.

pub(crate) mod error;
pub(crate) mod stats;
pub(crate) mod status;
pub(crate) mod why;
