//! `tripod work`: leases the tasks that fit into a memory budget, and feeds them to processes of a
//! program that stay alive between tasks.
//!
//! Each process is a command of a [`Runner`](tripod_runner::Runner), which measures it and enforces
//! the budget.
//!
//! | module | job |
//! |---|---|
//! | `worker` | the loop that joins the other modules |
//! | `rules` | decides which task fits into which process |
//! | `estimates` | says what a task needs, by its hints and by the peaks of its kind |
//! | `code` | notices a deploy |
//! | `process`, `protocol` | start a process, and exchange lines of JSON with it |
//! | `streams` | reads what a process prints |
//! | `server` | sends requests, renews leases, and delivers reports |
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

use std::ffi::OsString;
use std::io;
use std::time::Duration;

use tripod::queue::QueueError;
use tripod_client::Client;
use tripod_machine::ledger;
use tripod_runner::RunnerLimits;

pub use worker::run;

mod code;
mod estimates;
mod process;
mod protocol;
mod rules;
mod server;
mod streams;
mod time_slice;
mod worker;

#[derive(Debug)]
pub struct WorkOptions {
    pub client: Client,
    /// The program and its arguments; not empty.
    pub words: Vec<OsString>,
    /// The variables that the program gets in addition to the environment of this process.
    pub variables: Vec<(OsString, OsString)>,
    pub limits: RunnerLimits,
    pub ledger: ledger::Settings,
    /// Whether to use and update the estimates of earlier workers.
    pub learns: bool,
    /// Whether the program is started once, and forks the processes for tasks.
    pub forks: bool,
    /// How long tasks may keep running after a signal.
    pub drain: Duration,
    pub lease: Duration,
}

/// Why a worker has stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum WorkError {
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    #[error("the program takes no tasks: {0}")]
    Program(String),
    #[error(transparent)]
    Server(QueueError),
}
