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
//! The [modules](#modules) have the rest, by topic. A worker begins with [`work`].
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
mod topics;
mod why;
pub mod work;
mod worker;
mod workload;

pub use command::Command;
pub use filter::Filter;
pub use problem::Problem;
pub use queue::Queue;
pub use serde_json::value::{RawValue, to_raw_value as to_raw};
pub use submission::Added;
pub use task::{NewTask, Priority, Task, TaskPage, TaskState};
pub use time::Time;

#[doc(inline)]
pub use topics::*;

// Every item of a topic can also be imported from the root. A glob keeps the items off the first
// page.
#[doc(no_inline)]
pub use topics::{
    adding_tasks::*, holding_tasks::*, many_tasks::*, queues_and_schedules::*, running_commands::*,
    server_state::*, task_details::*,
};

/// The default port of a server: `TRIP` on a phone keypad.
pub const DEFAULT_PORT: u16 = 8747;
