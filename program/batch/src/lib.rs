//! Runs a batch of commands: the engine behind `tripod map`, `run`, `parallel` and `xargs`.
//!
//! A verb describes the batch in a plan, and [`engine`] runs it; begin reading there. This crate
//! knows no verb and no command line. Each of its folders imports only those above it in this
//! table:
//!
//! | folder | content |
//! |---|---|
//! | [`template`] | turns a command with placeholders and its values into a program |
//! | [`output`] | captures the output of commands, and prints results and progress |
//! | [`input`] | reads arguments and blocks of data |
//! | [`log`] | writes the run log, resumes from it, and reads it for other verbs |
//! | [`overwrite`] | refuses an output that would replace an input |
//! | [`tasks`] | jobs and what holds them back: task files, dependencies, services, up-to-date checks |
//! | [`engine`] | the event loop: submits jobs to [`tripod_runner`], retries them, and stops the run |
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

pub mod engine;
pub mod input;
pub mod log;
pub mod named_files;
pub mod output;
pub mod overwrite;
pub mod read_variables;
pub mod tasks;
pub mod template;

/// The exit code of a run in which a command has failed, or was not run.
pub const EXIT_FAILED: u8 = 1;

/// How much of a run is stopped when it ends early. A stop can only become stronger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stop {
    /// Running commands finish. Nothing new is started, except for the tasks that always run.
    Starts,
    /// Running commands are killed as well.
    Running,
    /// All commands are killed, and the tasks that always run do not start.
    Everything,
}
