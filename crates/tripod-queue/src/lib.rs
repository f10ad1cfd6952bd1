//! Durable tasks: a deterministic state machine over a log.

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
mod engine;
mod error;
#[cfg(fuzzing)]
pub mod fuzzing;
mod group_commit;
mod holder;
mod inbox;
pub mod log;
mod memory;
mod open;
mod policy;
mod queue;
mod renumber;
mod room;
pub mod snapshot;
mod snapshots;
mod step;
mod sync;
mod syncer;
pub mod table;
mod task;
mod task_queue;
mod telemetry;
mod time;
mod timekeeper;
mod typed;
mod writer;

pub use codec::DecodeError;
pub use command::{AfterFailure, Claim, Command, QueueSettings, Rate, Retention};
pub use effect::{Effect, Refusal};
pub use engine::{Change, Durability, Lease};
pub use error::{OpenError, QueueError};
pub use open::repair;
pub use policy::{Policy, Recipient};
pub use queue::{Answers, DurableQueue, DurableQueueBuilder, Enqueued, LeaseRequest, Reach};
pub use step::{AfterSave, Step, StepContent};
pub use table::{
    ErrorCount, FailedAttempt, Filter, Obstacle, Page, QueueInfo, Reason, ScheduleInfo, Search,
    Summary, Table, Trouble, headline,
};
pub use task::{EndInfo, LeaseInfo, NewTask, TaskId, TaskInfo, TaskState};
#[cfg(feature = "remote")]
#[doc(hidden)]
pub use task_queue::remote::Requests;
#[cfg(feature = "remote")]
pub use task_queue::remote::{RemoteQueue, Transport};
pub use task_queue::{Attempt, Children, Failure, Registration, Shutdown, TaskQueue};
pub use telemetry::TelemetryError;
pub use time::Timestamp;
pub use tripod_scheduler::Priority;
pub use typed::ResultError;
