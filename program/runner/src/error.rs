//! Why a command has no result, or has failed although its exit status does not say so. The texts
//! name no option; each verb adds its advice.

use std::ffi::OsString;
use std::path::PathBuf;

/// Why a command has no result.
#[derive(Debug)]
pub enum NoResult {
    /// The command was cancelled before it started.
    NotRun,
    /// The command could not be killed, or another error occurred; the reason is a phrase.
    Lost(String),
}

/// The text of each variant is a phrase that follows the name of the command.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CommandError {
    #[error("cannot start {}: {cause}", program.display())]
    Start { program: OsString, cause: String },
    #[error("cannot start in {}: {cause}", directory.display())]
    Directory { directory: PathBuf, cause: String },
    #[error(
        "the command line is longer than the system allows, or a variable is; pass long data by file"
    )]
    TooLong,
    #[error("the argument contains a NUL byte")]
    NulByte,
    #[error("cannot use the ledger in {}: {cause}", directory.display())]
    Ledger { directory: PathBuf, cause: String },
    #[error("nested commands take resources in opposite orders")]
    Deadlock,
    #[error("the services of this run hold too much of the resource {0}")]
    HeldByServices(String),
    #[error("it asked for something on the terminal")]
    WantedTerminal,
    #[error("its output could not be stored: {0}")]
    Output(String),
    #[error("lost track of the process")]
    Lost,
    #[error("it could not be stopped")]
    Unstoppable,
    /// An attempt on another machine was given up for the given reason, and does not count as an
    /// attempt.
    #[error("{0}")]
    Displaced(String),
    /// A reason that the runner's caller has given, or has read from a log.
    #[error("{0}")]
    Given(String),
}
