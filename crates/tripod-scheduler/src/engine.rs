//! The engine: polls tasks on the user's tokio runtime, in the order that the [`queue`](crate::queue) decides.
//!
//! - [`shared`] holds the queue behind one lock, and carries out what it decides.
//! - A [`driver`] polls tasks. It takes them into its [`run_queue`], from which others can steal, and puts completed
//!   ones into its [`completion_ring`]. The [`driver_pool`] wakes drivers.
//! - A [`cell`] is a task in memory. While it waits for its first poll it is in the queue, later in [`woken_tasks`].
//! - Submitted tasks go through the [`inbox`] if they have only a priority.
//! - `blocking_pool` and `compute_pool` run code that would block a driver. If a task blocks one anyway, the
//!   [`watchdog`] names it, and a [`stand_in`] may take over.
//! - [`admission`] gives tasks their memory. It is the only part that reserves in the memory manager, or changes the
//!   [`heap`](crate::heap).
//!
//! Of the [`api`](crate::api) it uses only errors and reports, which are plain values.

pub(crate) mod admission;
pub(crate) mod alarm;
pub(crate) mod blocking_pool;
pub(crate) mod callback;
pub(crate) mod capacity_waiters;
pub(crate) mod cell;
pub(crate) mod clock;
pub(crate) mod completion_ring;
#[cfg(feature = "rayon")]
pub(crate) mod compute_pool;
pub(crate) mod current;
pub(crate) mod driver;
pub(crate) mod driver_pool;
pub(crate) mod events;
pub(crate) mod extra;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod inbox;
pub(crate) mod kind;
#[cfg(all(test, loom))]
pub(crate) mod model;
pub(crate) mod panics;
pub(crate) mod retry_budget;
pub(crate) mod run_queue;
pub(crate) mod shared;
pub(crate) mod stand_in;
pub(crate) mod task_heap;
pub(crate) mod telemetry;
pub(crate) mod termination;
pub(crate) mod times;
pub(crate) mod user_values;
pub(crate) mod watchdog;
pub(crate) mod woken_tasks;
