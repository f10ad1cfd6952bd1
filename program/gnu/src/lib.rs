//! Reads the command lines of GNU parallel and of xargs, and composes the commands that those
//! programs would run.
//!
//! [`parallel`] and [`xargs`] each turn the words of a command line into a [`Batch`]. Both read
//! their options with [`getopt`]. The verbs `tripod parallel` and `tripod xargs` then hand the
//! batch to the engine of `tripod map`.
#![allow(
    missing_docs,
    missing_debug_implementations,
    clippy::missing_errors_doc,
    clippy::missing_panics_doc,
    reason = "a part of the program `tripod`, without a stable API"
)]

use std::ffi::{OsStr, OsString};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;
use std::sync::Arc;

use tripod_batch::engine::FrontEnd;
use tripod_batch::input::Argument;
use tripod_batch::output::ComposedCommand;
use tripod_batch::template::Values;
use tripod_text::console::ignore_broken_pipe;
use tripod_text::no_effect::{Condition, Rule};

use getopt::OptionSpec::{self, Own};
use getopt::Takes::{Nothing, Value};

pub mod getopt;
pub mod parallel;
mod terminal;
pub mod xargs;

/// The commands of one command line.
pub struct Batch {
    /// Decides when the run halts, and its exit code.
    pub front_end: Arc<dyn FrontEnd>,
    /// The command as it was typed. Commands with the same template learn from each other.
    pub template: Vec<OsString>,
    /// Composes each command when it is asked for, and may block until a job slot is free.
    pub commands: Box<dyn Iterator<Item = io::Result<Argument>> + Send>,
}

/// Tripod's own options. Except for `--summary`, `tripod map` has the same options.
const OWN: &[OptionSpec] = &[
    Own("mem", Value("SIZE"), "Memory budget for all commands together, such as 2G"),
    Own("task-mem", Value("SIZE"), "Memory to reserve per command [default: learned]"),
    Own("use", Value("NAME=N"), "Give each command N units of a resource, such as gpu=1"),
    Own("priority", Value("LEVEL"), "Priority of the commands among all those of Tripod"),
    Own("no-learn", Nothing, "Do not use or update the estimates learned from earlier runs"),
    Own("rerun", Nothing, "Commands are safe to repeat: run one again after a kill for memory"),
    Own("no-rerun", Nothing, "Never start a command twice, not even as a retry"),
    Own("summary", Nothing, "Print a summary at the end"),
    Own("log", Value("DIR"), "Write a run log to DIR, for `tripod why` and `tripod report`"),
    Own("logs", Value("WHERE"), "Write a run log to .tripod/runs (here) or below ~ (home)"),
    Own("metrics-addr", Value("ADDR"), "Show the run live in a browser, and serve metrics"),
    Own("allow-insecure", Nothing, "Allow --metrics-addr to serve other machines"),
];

const METRICS_RULE: Rule = (&["allow-insecure"], Condition::Without(&["metrics-addr"]));

/// Only this many of a command's first arguments name it in messages. For a command with more
/// arguments, the size of its input is not measured.
const VALUES_MAX: usize = 16;

/// Wraps a composed command and its `values` for the engine.
fn argument(command: Arc<dyn ComposedCommand>, values: &[Vec<u8>]) -> Argument {
    let first = values.iter().take(VALUES_MAX).map(|value| OsStr::from_bytes(value).to_owned());
    let first = Values::new(first).unwrap_or_default();
    let argument = match values.len() {
        ..=VALUES_MAX => Argument::from(first),
        // Leave the size unknown, because the size of the first files says nothing about the rest.
        _ => Argument { values: first, ..Argument::default() },
    };
    Argument { composed: Some(command), ..argument }
}

/// Replaces each occurrence of `old` in `text`.
fn replace_all(text: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut copied = 0;
    for start in memchr::memmem::find_iter(text, old) {
        out.extend([&text[copied..start], new].concat());
        copied = start + old.len();
    }
    out.extend(&text[copied..]);
    out
}

/// The text for `--version`. Scripts read the first line, so that line is the version line of the
/// `original` program.
fn version(original: impl std::fmt::Display) -> String {
    let own = env!("CARGO_PKG_VERSION");
    format!(
        "{original}\nThis is not the GNU program, but tripod {own}, which is compatible with it."
    )
}

/// Prints the answer to an option such as `--version`.
fn answer(text: impl std::fmt::Display) -> ExitCode {
    let printed = ignore_broken_pipe(writeln!(io::stdout(), "{text}"));
    if printed.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
