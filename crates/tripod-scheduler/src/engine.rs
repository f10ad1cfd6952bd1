//! The engine: polls tasks on the user's tokio runtime, in the order that the
//! [`queue`](crate::queue) decides.
//!
//! It has three layers, and imports run only downward:
//!
//! 1. **Loops** run the scheduler. A [`driver`] polls tasks, the [`alarm`] fires timers, and the
//!    [`patrol`] looks after blocked threads.
//! 2. **[`shared`]** holds the queue behind one lock, carries out what the queue decides, and asks
//!    [`admission`](crate::admission) for the memory of tasks.
//! 3. **Parts** know neither the loops nor the shared state.
//!    - A [`cell`] is a task in memory. Until its first poll it is in the queue, or in the
//!      [`inbox`] on its way there. Later it waits in [`woken_tasks`]. Its waker needs the
//!      scheduler, so the cell is the only part that refers to [`shared`].
//!    - While no task waits, threads start tasks with the permits of their [`credit`], and the
//!      queue learns of them later.
//!    - The [`driver_pool`] wakes drivers. Each has a [`run_queue`], from which others can steal,
//!      and a [`completion_ring`].
//!    - Each [`pool`] has threads for code that would block a driver. If a
//!      task blocks a driver anyway, the [`watchdog`] reports the task.
//!
//! From the [`api`](crate::api) the engine uses only errors and reports, which are plain values.

pub(crate) mod alarm;
pub(crate) mod callback;
pub(crate) mod capacity_waiters;
pub(crate) mod cell;
pub(crate) mod clock;
pub(crate) mod clock_hold;
pub(crate) mod completion_ring;
#[cfg(feature = "rayon")]
pub(crate) mod compute_pool;
pub(crate) mod credit;
pub(crate) mod current;
pub(crate) mod driver;
pub(crate) mod driver_pool;
pub(crate) mod events;
pub(crate) mod extra;
#[cfg(test)]
pub(crate) mod fixture;
pub(crate) mod inbox;
pub(crate) mod job;
pub(crate) mod kind;
#[cfg(all(test, loom))]
pub(crate) mod model;
pub(crate) mod panics;
pub(crate) mod patrol;
pub(crate) mod permit_watch;
pub(crate) mod pool;
pub(crate) mod run_queue;
pub(crate) mod shared;
pub(crate) mod spans;
pub(crate) mod telemetry;
pub(crate) mod termination;
pub(crate) mod times;
pub(crate) mod user_values;
pub(crate) mod variant;
pub(crate) mod watchdog;
pub(crate) mod woken_tasks;
