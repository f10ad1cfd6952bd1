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
//! # Settings
//! A [`DurableQueueBuilder`] has the settings of the whole directory, such as its limit of memory.
//! [`Durability`] says what the response to a call guarantees. If a directory cannot be opened
//! because its log is damaged, see [`check`] and [`repair`].
//!
//! [`DurableQueue::configure`] gives a named queue its [`QueueSettings`], such as the [`Rate`] at
//! which tasks start and the [`Retention`] of ended tasks. Its [`Policy`] says whether its keys
//! take turns, and which queues are told of its dead and late tasks. A [`Function`] has the options
//! and schedules of one kind of task.
//!
//! # Finding tasks
//! | question | call of [`DurableQueue`] |
//! |---|---|
//! | Which tasks are there? | [`tasks`](DurableQueue::tasks) |
//! | Which tasks contain this text? | [`search`](DurableQueue::search) |
//! | How many have failed, and with which errors? | [`summary`](DurableQueue::summary) |
//! | Which queues and schedules are there? | [`queues`](DurableQueue::queues), [`schedules`](DurableQueue::schedules) |
//! | What needs attention? | [`troubles`](DurableQueue::troubles) |
//! | What changes from now on? | [`changes`](DurableQueue::changes) |
//! | Why does a task not run, and when did it start? | [`look`](DurableQueue::look) at the [`Table`] |
//!
//! # A worker of your own
//! A [`TaskQueue`] does all this for its handlers. A worker without one takes three steps:
//!
//! 1. It passes a [`LeaseRequest`] to [`DurableQueue::lease`], and gets a [`Lease`] for each task.
//!    The lease has a [`Claim`], which proves in later calls that the task is this worker's.
//! 2. While it works, it renews the lease with [`heartbeat`](DurableQueue::heartbeat). It may also
//!    [save](DurableQueue::save) [`Step`]s.
//! 3. It ends the attempt with [`complete`](DurableQueue::complete) or
//!    [`fail`](DurableQueue::fail).
//!
//! If the lease expires first, for example because the worker has crashed, the attempt has failed.
//!
//! # Features
//! Both are off by default:
//! - `cluster`: one queue on several machines, by Raft; see `cluster`.
//! - `remote`: `RemoteQueue` runs the tasks of `tripod serve` in this process.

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
mod log;
mod memory;
mod numbered_key;
mod open;
mod policy;
mod queue;
mod remark;
mod renumber;
mod room;
mod shared;
mod snapshot;
mod snapshot_thread;
mod step;
mod sync;
mod syncer;
mod table;
mod task;
mod task_flags;
mod task_queue;
mod telemetry;
mod time;
mod timekeeper;
mod typed;
mod writer;

pub use codec::DecodeError;
pub use command::{AfterFailure, Claim, QueueSettings, Rate, Retention};
pub use effect::Refusal;
pub use error::{OpenError, QueueError};
pub use function::Function;
pub use log::{Damage, LogError, Repaired, Report, TornTail, check};
pub use open::repair;
pub use policy::{Policy, Recipient};
pub use queue::{
    Ancestors, Answers, DurableQueue, DurableQueueBuilder, Enqueued, LeaseRequest, Reach,
};
pub use remark::Remark;
pub use shared::{Change, Durability, Lease};
pub use snapshot::SnapshotError;
pub use step::{AfterSave, Step, StepContent};
pub use table::{
    ErrorCount, FailedAttempt, Filter, HOOK_LABEL, History, Obstacle, Page, QueueInfo, Reason,
    ScheduleInfo, Search, Start, StartOutcome, Summary, Table, Trouble, headline,
};
pub use task::{EndInfo, LeaseInfo, NewTask, TaskId, TaskInfo, TaskState};
#[cfg(feature = "remote")]
pub use task_queue::remote::{RemoteQueue, Requests, Transport};
pub use task_queue::{Attempt, Children, Failure, Registration, Shutdown, TaskQueue};
pub use telemetry::TelemetryError;
pub use time::Timestamp;
pub use tripod_scheduler::Priority;
pub use typed::ResultError;
