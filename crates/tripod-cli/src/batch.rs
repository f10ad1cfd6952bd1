//! Runs a batch of commands: the engine behind `tripod map`, `run`, `parallel` and `xargs`.
//!
//! A verb describes the batch in a plan. This module knows no verb and no command line. Each of its folders imports
//! only those above it in this table:
//!
//! | folder | content |
//! |---|---|
//! | [`template`] | turns a command with placeholders and its values into a program |
//! | [`output`] | captures the output of commands, and prints results and progress |
//! | [`input`] | reads arguments and blocks of data |
//! | [`log`] | writes the run log, resumes from it, and reads it for other verbs |
//! | [`tasks`] | jobs and what holds them back: task files, dependencies, services, up-to-date checks |
//! | [`engine`] | the event loop: submits jobs to [`tripod_runner`], retries them, and stops the run |

pub(crate) mod engine;
pub(crate) mod input;
pub(crate) mod log;
pub(crate) mod named_files;
pub(crate) mod output;
pub(crate) mod tasks;
pub(crate) mod template;

/// The exit code of a run in which a command has failed, or was not run.
pub(crate) const EXIT_FAILED: u8 = 1;

/// How much of a run is stopped when it ends early. A stop can only become stronger.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stop {
    /// Running commands finish. Nothing new is started, except for the tasks that always run.
    Starts,
    /// Running commands are killed as well.
    Running,
    /// All commands are killed, and the tasks that always run do not start.
    Everything,
}
