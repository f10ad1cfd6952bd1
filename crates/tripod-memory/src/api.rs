//! The types that users hold: the manager and its builder, budgets, buffers, reservations, pools,
//! reports and errors.

pub(crate) mod acquire_when_free;
pub(crate) mod allocator;
pub(crate) mod budget;
pub(crate) mod buffer;
pub(crate) mod counting;
pub(crate) mod manager;
pub(crate) mod object_pool;
pub(crate) mod reserve;
pub(crate) mod spill;
pub(crate) mod stats;
mod wait;
pub mod watch;
