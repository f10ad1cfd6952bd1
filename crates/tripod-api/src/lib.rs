//! The JSON types of the HTTP API of `tripod serve`, below `/v1`.
//!
//! They represent requests, responses and events. The server's `/v1/openapi.json` is generated from
//! them. The crate does not depend on the server, and compiles to WebAssembly.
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
//!
//! # Start with these
//! | type | use it to |
//! |---|---|
//! | [`NewTask`] | add a task; the answer is [`Added`] |
//! | [`Command`] | let the server run a program as the task |
//! | [`Task`] | read the [`TaskState`] and the result of a task |
//! | [`Filter`] | list tasks; the answer is a [`TaskPage`] |
//! | [`Queue`] | read the state of a queue |
//! | [`Problem`] | learn why a request failed |
//!
//! A worker begins with [`work`].
//!
//! # More about one task
//! These routes are below `GET /v1/tasks/{id}`.
//!
//! | question | route | answer |
//! |---|---|---|
//! | Why is the task not running? | `why` | [`Why`] |
//! | When and where has it run? | `history` | [`History`] |
//! | How did its earlier attempts fail? | `failures` | [`FailedAttempts`] |
//! | Which steps has it saved? | `steps` | [`Steps`] |
//! | What became of its children and dependencies? | `outcomes` | [`Outcomes`] |
//! | Which tasks are its relatives? | `family` | [`Family`] |
//! | Which tasks wait for it? | `dependents` | [`Dependents`] |
//!
//! # Many tasks
//! A [`Submission`] adds one task or several. A [`TaskQuery`] selects tasks, and a [`Summary`]
//! counts them. A [`BulkAction`] changes the tasks of a [`Selection`], and a [`Preview`] shows
//! beforehand what else that would change. `GET /v1/events` sends a [`TaskEvent`] for each change
//! that matches an [`EventFilter`].
//!
//! # The server
//! | question | route | answer |
//! |---|---|---|
//! | Which queues are there, with which limits? | `GET /v1/queues` | [`QueueStates`] |
//! | Which schedules are there? | `GET /v1/schedules` | [`ScheduleStates`] |
//! | Which commands run now? | `GET /v1/commands` | [`Workload`] |
//! | What needs attention? | `GET /v1/incidents` | [`RatedIncidents`] |
//! | Which queues do workers ask for? | `GET /v1/workers` | [`Workers`] |
//! | Which workers are there, and what do they run? | `GET /v1/workers/status` | [`WorkerStates`] |
//! | Which kinds of tasks fail, or are slow? | `GET /v1/kinds` | [`KindHistory`] |
//! | Which servers form the cluster? | `GET /v1/cluster` | [`Cluster`] |
//! | What may the caller do? | `GET /v1/access` | [`Access`] |
//!
//! # Conventions
//! - Timestamps are RFC 3339 text ([`Time`]); the server writes them in UTC. Durations are numbers,
//!   in fields whose names end in `_ms`.
//! - Omitted fields have defaults. The server refuses requests with unknown fields. Clients should
//!   ignore unknown fields in responses.
//! - Errors are returned as a [`Problem`].
//! - The strings, lists and maps of a request have [`limits`]. Responses have none.
//!
//! # Features
//! - `schema`: implements `schemars::JsonSchema` for all types.

mod access;
mod attempt;
mod claim;
mod cluster;
mod command;
mod demand;
mod event;
mod filter;
mod given;
pub mod hints;
mod history;
mod incident;
mod kinds;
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
pub use claim::{Claim, Retry};
pub use cluster::{Cluster, Invitation, Member};
pub use command::{
    ANY_MEMBER, COMMAND_QUEUE, Command, OutputRange, Stream, WAITS_IN_LINE, Word, command_queue_of,
    is_command_queue,
};
pub use demand::{Demand, Workers};
pub use event::{EventFilter, Missed, TaskEvent};
pub use filter::{BulkAction, Filter, QueryError, Rescheduling, Selection, TaskQuery};
pub use given::{GivenSchedule, GivenTask};
pub use history::{History, LastState, Start, StartOutcome};
pub use incident::{Incident, IncidentKind, Incidents, RatedIncident, RatedIncidents, Severity};
pub use kinds::{EndedLeases, KindHistory, KindWork};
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
pub use submission::{Added, AddedTasks, GivenSubmission, NewTasks, Submission};
pub use summary::{ErrorCount, ReasonCount, Summary};
pub use task::{
    Backoff, Dependents, Durability, End, Holder, NewTask, Priority, Task, TaskAnswer, TaskAnswers,
    TaskList, TaskPage, TaskState, Unique,
};
pub use time::{ParseTimeError, Time};
pub use why::{Reason, ReasonKind, Why};
pub use worker::{RunningTask, WorkerState, WorkerStates};
pub use workload::{Estimate, FailedCommand, Machine, Run, RunningCommand, Workload};

/// The default port of a server: `TRIP` on a phone keypad.
pub const DEFAULT_PORT: u16 = 8747;
