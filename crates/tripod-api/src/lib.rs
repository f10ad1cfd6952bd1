//! The JSON types of the HTTP API of `tripod serve`, below `/v1`.
//!
//! They represent requests, responses and events. The server's `/v1/openapi.json` is generated from
//! them. The crate does not depend on the server, and compiles to WebAssembly.
//!
//! Conventions:
//! - Timestamps are RFC 3339 text ([`Time`]); the server writes them in UTC. Durations are numbers,
//!   in fields whose names end in `_ms`.
//! - Omitted fields have defaults. The server refuses requests with unknown fields. Clients should
//!   ignore unknown fields in responses.
//! - Errors are returned as a [`Problem`].
//! - The strings, lists and maps of a request have [`limits`]. Responses have none.
//!
//! # Features
//! - `schema`: implements `schemars::JsonSchema` for all types.
//!
//! # Examples
//! The body of `POST /v1/tasks`:
//! ```
//! use tripod_api::{NewTask, Priority};
//!
//! let task = NewTask {
//!     queue: "images".into(),
//!     payload: tripod_api::to_raw(&["7.png"])?,
//!     priority: Priority::High,
//!     ..NewTask::default()
//! };
//! let text = serde_json::to_string(&task)?;
//! assert_eq!(text, r#"{"queue":"images","payload":["7.png"],"priority":"high"}"#);
//! # Ok::<(), serde_json::Error>(())
//! ```

mod access;
mod attempt;
mod cluster;
mod command;
mod event;
mod filter;
pub mod hints;
mod incident;
mod lease;
pub mod limits;
mod named_enum;
mod outline;
mod policy;
mod preview;
mod problem;
mod queue;
mod rate;
mod step;
mod submission;
mod summary;
mod task;
mod time;
mod why;
pub mod work;
mod worker;
mod workload;

pub use access::{Access, Session, SignIn, SignInCode};
pub use attempt::{FailedAttempt, FailedAttempts};
pub use cluster::{Cluster, Invitation, Member};
pub use command::{
    ANY_MEMBER, COMMAND_QUEUE, Command, OutputRange, Stream, WAITS_IN_LINE, Word, command_queue_of,
    is_command_queue,
};
pub use event::{EventFilter, Missed, TaskEvent};
#[expect(deprecated, reason = "it stays for released programs")]
pub use filter::replaced::Search;
pub use filter::{BulkAction, Filter, QueryError, Rescheduling, Selection, TaskQuery};
pub use incident::{Incident, IncidentKind, Incidents, RatedIncident, RatedIncidents, Severity};
#[expect(deprecated, reason = "they stay for released programs")]
pub use lease::replaced::{
    Completion, Completions, Failure, Failures, Heartbeat, Heartbeats, Lease, LeaseRequest, Leases,
    Releases,
};
pub use lease::{Claim, Retry};
pub use outline::{Family, LastRun, LastRuns, Relative, StepOutline, TaskOutline};
pub use policy::{Policy, QueueState, QueueStates, Recipient};
pub use preview::{Overflow, Preview, PreviewRequest};
pub use problem::{Problem, ProblemKind};
pub use queue::{
    NewSchedule, Queue, QueueSettings, Queues, Rate, Retention, Schedule, ScheduleState,
    ScheduleStates, Schedules, StateCounts,
};
pub use rate::ParseRateError;
pub use serde_json::value::{RawValue, to_raw_value as to_raw};
pub use step::{Child, Outcome, Outcomes, Step, Steps};
pub use submission::{Added, AddedTasks, NewTasks, Submission};
pub use summary::{ErrorCount, ReasonCount, Summary};
pub use task::{
    Backoff, Dependents, Durability, End, Holder, NewTask, Priority, Task, TaskAnswer, TaskAnswers,
    TaskPage, TaskState, Unique,
};
pub use time::{ParseTimeError, Time};
pub use why::{Reason, ReasonKind, Why};
pub use worker::{Demand, Workers};
pub use workload::{Estimate, FailedCommand, Machine, Run, RunningCommand, Workload};

/// The default port of a server: `TRIP` on a phone keypad.
pub const DEFAULT_PORT: u16 = 8747;
