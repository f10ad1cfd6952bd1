//! Durable tasks: they are stored in a directory, and survive a crash of the process.
//!
//! A [`DurableQueue`] stores tasks in named queues. A [`TaskQueue`] runs them in this process, with
//! one handler for each queue or kind of task. If an attempt fails or the process dies, the task
//! runs again. A handler should therefore be safe to repeat, or save its [steps](Attempt::step).
//!
//! # Examples
//! ```
//! use tripod_queue::{DurableQueue, TaskQueue};
//! use tripod_scheduler::TaskScheduler;
//!
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! let scheduler = TaskScheduler::builder().build()?;
//! let queue = TaskQueue::new(DurableQueue::open(directory.path())?, &scheduler)?;
//! queue.register("greet", async |_attempt, name: String| Ok(format!("Hello, {name}"))).await?;
//!
//! let added = queue.enqueue("greet", &"Ada").await?;
//! let ended = queue.durable().wait(added.id).await.expect("it is kept");
//! assert_eq!(ended.result::<String>()?, "Hello, Ada");
//! # Ok(())
//! # }
//! ```
//!
//! # Start with these
//! | type | use it to |
//! |---|---|
//! | [`TaskQueue`] | register handlers, and add tasks for them |
//! | [`DurableQueue`] | open a directory, and find, cancel or schedule its tasks |
//! | [`NewTask`] | add a task with options, such as a [`Priority`] |
//! | [`Attempt`] | report progress and save steps, within a handler |
//! | [`Failure`] | fail an attempt, and say whether to retry |
//! | [`TaskInfo`] | read the [`TaskState`] and the result of a task |
//!
//! The [modules](#modules) have the rest, by topic.
//!
//! # Features
//! Both are off by default:
//! - `cluster`: one queue on several machines, by Raft; see `cluster`.
//! - `remote`: `RemoteQueue`, in [`handlers`], runs the tasks of `tripod serve` in this process.

// The futures of the simulated cluster are nested deeply.
#![cfg_attr(test, recursion_limit = "256")]

mod applier;
pub mod backup;
mod clock;
#[cfg(feature = "cluster")]
pub mod cluster;
mod codec;
mod command;
mod disk;
mod effect;
mod error;
mod function;
#[cfg(fuzzing)]
pub mod fuzzing;
mod group_commit;
mod holder;
mod inbox;
#[doc(hidden)]
pub mod log;
mod memory;
mod numbered_key;
mod open;
mod policy;
mod queue;
mod remark;
mod renumber;
mod room;
mod shared;
#[doc(hidden)]
pub mod snapshot;
mod snapshot_thread;
mod step;
mod sync;
mod syncer;
#[doc(hidden)]
pub mod table;
mod task;
mod task_flags;
mod task_queue;
mod telemetry;
mod time;
mod timekeeper;
mod topics;
mod typed;
mod writer;

pub use error::{OpenError, QueueError};
pub use queue::{DurableQueue, Enqueued};
pub use task::{NewTask, TaskId, TaskInfo, TaskState};
#[cfg(feature = "remote")]
#[doc(hidden)]
pub use task_queue::remote::Requests;
pub use task_queue::{Attempt, Failure, TaskQueue};
pub use tripod_scheduler::Priority;

#[doc(inline)]
pub use topics::{configuring, error_causes, handlers, manual_leases, querying};

// Every item of a topic can also be imported from the root. A glob keeps the items off the first
// page.
#[doc(no_inline)]
pub use topics::{configuring::*, error_causes::*, handlers::*, manual_leases::*, querying::*};

// Only tools that read or replay a log need these.
#[doc(hidden)]
pub use topics::state_machine::{self, Command, Effect, Table};
