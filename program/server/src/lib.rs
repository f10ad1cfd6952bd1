//! The server of `tripod serve`: stores tasks in a directory, serves them to clients and workers
//! over HTTP, and runs the tasks that are commands.
//!
//! Each module of this table uses only the rows below it.
//!
//! | module | job |
//! |---|---|
//! | `lifecycle` | opens the directory and the listeners, and stops on a signal; [`run`] is its entry |
//! | `routes` | one module for each group of routes, with their handlers |
//! | `worker` | leases command tasks, and records their results |
//! | `http` | what all routes share: limits, bodies, responses, the OpenAPI document |
//! | `gauges` | the metrics of connections, disk and certificate |
//! | `watchdog` | checks whether the queue can still write to its disk |
//! | `server` | the state that requests and background tasks share |
//! | [`members`] | keys, joining and the network of a cluster; Raft is in `tripod::queue::cluster` |
//! | `worker_output` | stores what the tasks of workers print |
//! | [`directory`] | the files of a server, and who may read them |
//! | [`commands`] | runs commands within the memory budget |
//! | [`access`] | tokens, and what the sender of a request may do |
//!
//! Beside them, `options` configures a server and `error` says why it ended. [`backup`] reads and
//! restores a directory, `demand` records which workers ask for tasks, `kinds` records which kinds
//! they ask for, `trouble_cache` caches the search for incidents, `peaks` records how much memory
//! tasks need, and `outline` summarizes families of tasks. `certificate` has the TLS certificate
//! for clients, `connections` limits the number of connections, `memory` limits large requests,
//! `problems` builds the errors of the API, and `convert` translates between the types of the API
//! and of the queue. The crate writes a log, but prints nothing.
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

use std::io;
use std::time::Duration;

pub use error::{ServeError, TlsError};
pub use lifecycle::run;
pub use members::MemberOptions;
pub use options::{Requirement, ServerOptions};

pub mod access;
pub mod backup;
mod certificate;
pub mod commands;
mod connections;
mod convert;
mod demand;
pub mod directory;
mod error;
mod gauges;
mod history;
mod http;
mod kinds;
mod labels;
mod lifecycle;
pub mod members;
mod memory;
mod options;
mod outline;
mod peaks;
mod problems;
mod roster;
mod routes;
mod server;
mod trouble_cache;
mod watchdog;
mod worker;
mod worker_output;

/// How long to wait if the system has no resources for another connection.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(100);

/// Waits if the system lacks resources for another connection. Other errors, such as a client that
/// has disconnected, need no wait.
async fn wait_on_shortage(error: &io::Error) {
    if tripod_os::process::is_shortage(error) {
        tracing::warn!(%error, "cannot accept connections for now");
        tokio::time::sleep(SHORTAGE_PAUSE).await;
    }
}
