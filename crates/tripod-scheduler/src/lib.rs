//! Priority tasks on tokio, with limits and memory budgets.
//!
//! A [`TaskScheduler`] runs [`Task`]s in a tokio runtime: futures or blocking code, with a
//! [`Priority`] and other options. More urgent tasks are polled first, and a task that declares its
//! memory starts only when that memory is reserved. A [`TaskHandle`] awaits the result and cancels
//! the task.
//!
//! # Examples
//! ```
//! use tripod_memory::MemoryManager;
//! use tripod_scheduler::{Priority, Task, TaskScheduler};
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let memory = MemoryManager::builder().budget_bytes(64 << 20).build()?;
//! let scheduler = TaskScheduler::builder().memory(&memory).build()?;
//! let task = Task::with_context(|context| async move {
//!     context.memory().map_or(0, |memory| memory.bytes())
//! })
//! .priority(Priority::High)
//! .memory_bytes(16 << 20);
//! assert_eq!(scheduler.submit(task)?.await?, 16 << 20);
//! assert_eq!(memory.root().used_bytes(), 0);
//! # Ok(())
//! # }
//! ```
//!
//! # Start with these
//! | type | use it to |
//! |---|---|
//! | [`TaskScheduler`] | set the limits, run and submit work, and shut down |
//! | [`Task`] | describe a piece of work and its options |
//! | [`Priority`] | say how urgent a task is |
//! | [`TaskHandle`] | await or cancel a task |
//! | [`TaskContext`] | let a running task report its progress and reach its memory |
//! | [`Retry`] | try a failed task again |
//! | [`BatchExt`], [`ParallelExt`] | run a stream or an iterator of work within the budget |
//! | [`Recurrence`] | run a task again and again |
//! | [`Why`], [`SchedulerStats`] | see why a task waits, and how busy the scheduler is |
//!
//! # Guarantees
//! The scheduler guarantees that
//! - an urgent task waits for the current polls, not for all tasks that have started. Under a limit
//!   of [concurrency](TaskSchedulerBuilder::concurrency), it gets the next free permit;
//! - a task that returns an `Err` has failed;
//! - a task can await its children whatever the limits are: it lends them its permits;
//! - no task starves;
//! - permits and memory of a task are free before its handle resolves, whatever its outcome;
//! - a future that timed out or was cancelled is dropped, not left running;
//! - a panic in a future, a destructor or a callback affects only its own task;
//! - a shutdown waits for the callbacks of all ended tasks, and reports any that it leaves behind;
//! - a shutdown that finishes a task also finishes its subtasks;
//! - every accepted task is in exactly one count of the [`ShutdownReport`].
//!
//! The scheduler can also [count the heap](TaskSchedulerBuilder::count_heap) of each task against
//! the budget. A future that blocks its thread is
//! [reported](TaskSchedulerBuilder::report_blocking_after) but cannot be interrupted, and no task
//! survives the process. [`TaskStatus`] shows the life of a task, and `docs/design/library.md`
//! explains the design.
//!
//! # Features
//! - `cron`: `Recurrence::cron` follows a cron expression.
//! - `rayon`: `Task::compute` runs code on a rayon pool.
//! - `serde`: [`Why`] can be serialised.
//! - `tower`: `SchedulerLayer` runs the requests of a service as tasks.

// `queue` and `heap` decide, `reports` has errors and other plain values, `admission` gives tasks
// their memory, `engine` runs them, and `api` has the types that users hold. Each module may import
// only the modules before it in this list.
pub mod adaptive;
mod admission;
mod api;
mod engine;
mod heap;
mod queue;
mod reports;
mod sync;

pub use api::batch::{BatchError, BatchExt, BufferWithin, WithIndex};
pub use api::builder::{BuildError, Container, Overflow, TaskMemory, TaskSchedulerBuilder};
pub use api::cancel_on_drop::CancelOnDrop;
pub use api::context::TaskContext;
pub use api::events::{EventsError, TaskEvents, TaskWatch};
pub use api::group::TaskGroup;
pub use api::handle::TaskHandle;
pub use api::kind_limits::KindLimits;
pub use api::parallel::ParallelExt;
pub use api::recurrence::{MissedRuns, Recurrence, RecurrenceError};
pub use api::recurring::RecurringTask;
pub use api::retry::Retry;
pub use api::run::{IntoRun, Run};
pub use api::scheduler::{TaskFilter, TaskScheduler};
pub use api::shutdown::{Shutdown, ShutdownReport, UnstartedTask};
pub use api::task::{IntoTask, Task};
#[cfg(feature = "tower")]
pub use api::tower::{
    CountedBody, HttpSchedulerLayer, Scheduled, ScheduledBody, ScheduledHttp, SchedulerLayer,
};
pub use queue::discipline::Discipline;
pub use queue::drain::Drain;
pub use queue::lifecycle::StopReason;
pub use queue::{TaskId, WaitReason};
pub use reports::error::{SubmitError, TaskError, TelemetryError};
pub use reports::stats::{HeapStats, KindHeapStats, LongPoll, SchedulerStats, TaskHeapStats};
pub use reports::status::{Progress, TaskEnd, TaskEvent, TaskInfo, TaskStatus};
pub use reports::why::Why;
pub use tripod_model::{ParsePriorityError, Priority};
