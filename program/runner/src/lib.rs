//! Runs commands under a memory budget, for `tripod map`, `run`, `parallel`, `xargs`, `serve` and
//! `work`, and for the workers of `--on`.
//!
//! The [`Runner`] starts, pauses and kills commands as [the
//! rule](tripod_machine::rules::bankers_algorithm) says. The caller chooses the commands, polls
//! [the runner's loop](Runner::drive), handles retries and reports results.
//!
//! Each module uses only those below it:
//!
//! | module | job |
//! |---|---|
//! | `runner` | takes a command, leads it through the next two modules, and learns from its end |
//! | `execution` | starts its process, reads its output, and waits for its end |
//! | `admission` | waits until it may start |
//! | `context` | holds the parts that all commands share |
//! | `sharing` | asks the ledger of the machine |
//! | [`monitor`] | measures the commands, asks the rule, and carries out its verdicts |
//! | `need` | keeps what is known of a command's memory |
//! | [`command`] | describes a command and its result |
//! | `limits`, [`gate`], [`slots`] | bound the commands that run at once, space out their starts, and number them |
//! | [`marker`], [`threads`] | give a command its variables |
//! | [`child`], [`runtime`], [`signals`], [`eta`], `messages`, `error` | use no other module |
//!
//! A process can have only one runner, which owns all its child processes.
#![allow(
    missing_docs,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

pub use admission::StartFacts;
pub use context::RunnerContext;
pub use error::{CommandError, NoResult};
pub use limits::{Cap, RESERVATION_BYTES_MIN, RunnerLimits, SMALL_BYTES};
pub use need::{CommandNeed, RemoteNeed};
pub use runner::{Assignment, LONG_COMMAND_MIN, Notice, RetryDecision, RetryReason, Runner, Setup};

mod admission;
pub mod child;
pub mod command;
mod context;
mod error;
pub mod eta;
mod execution;
pub mod gate;
mod limits;
pub mod marker;
mod messages;
pub mod monitor;
mod need;
mod runner;
pub mod runtime;
mod sharing;
pub mod signals;
pub mod slots;
pub mod threads;
