//! Why a command has no exit status of its own. The texts name no option; each verb adds its advice.

use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

use super::command::Spec;
use super::leftovers::PATIENCE;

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
    #[error("it asked for something on the terminal")]
    WantedTerminal,
    #[error("its output could not be stored: {0}")]
    Output(String),
    #[error(
        "`{0}` still read from its pipe, did nothing for {seconds} s, and was stopped; start it with `&` on a named \
         pipe, and `wait` for it",
        seconds = PATIENCE.as_secs()
    )]
    AbandonedReader(String),
    #[error("lost track of the process")]
    Lost,
    #[error("it could not be stopped")]
    Unstoppable,
    /// A reason that the runner's caller has given, or has read from a log.
    #[error("{0}")]
    Given(String),
}

impl CommandError {
    pub(crate) fn of_start(spec: &Spec, error: &io::Error) -> Self {
        let cause = error.to_string();
        // The system reports the same error for a missing program and a missing directory.
        if let Some(directory) = spec.directory.clone().filter(|directory| !directory.is_dir()) {
            return Self::Directory { directory, cause };
        }
        match error.kind() {
            io::ErrorKind::ArgumentListTooLong => Self::TooLong,
            io::ErrorKind::InvalidInput => Self::NulByte,
            _ => Self::Start { program: spec.program.name().to_owned(), cause },
        }
    }
}
