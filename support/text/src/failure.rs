//! How a verb fails: with an error, a hint and an exit code.
//!
//! The layers below the verbs return typed errors that say what has happened. In a verb, `?` turns
//! any of them into a [`Failure`] with exit code 1; the verb can add a hint and choose another
//! code. [`Failure::report`] prints it.

use std::error::Error;
use std::process::ExitCode;
use std::{fmt, io};

use crate::console::{EXIT_USAGE, say, say_lines};

/// What every verb returns. `Ok` with a code other than 0 means that the verb has already said what
/// went wrong.
pub type VerbResult = Result<ExitCode, Failure>;

/// Why a verb has ended without doing its work.
#[derive(Debug)]
pub struct Failure {
    error: Box<dyn Error + Send + Sync>,
    hint: Option<String>,
    exit_code: u8,
    is_multiline: bool,
}

/// A verb cannot write its output. If the reader has closed the pipe, as `head` does, the verb
/// succeeds silently.
#[derive(Debug, thiserror::Error)]
#[error("{context}: {error}")]
pub struct OutputError {
    pub context: &'static str,
    pub error: io::Error,
}

impl OutputError {
    /// Ignores a closed pipe. This is for a verb that must continue without a reader, because its
    /// exit code is the result.
    pub fn unless_closed(self) -> Result<(), Self> {
        if self.error.kind() == io::ErrorKind::BrokenPipe { Ok(()) } else { Err(self) }
    }
}

impl From<io::Error> for OutputError {
    fn from(error: io::Error) -> Self {
        Self { context: "cannot write to standard output", error }
    }
}

impl<E: Error + Send + Sync + 'static> From<E> for Failure {
    fn from(error: E) -> Self {
        Self::new(error)
    }
}

impl Failure {
    /// A failure with exit code 1.
    pub fn new(error: impl Error + Send + Sync + 'static) -> Self {
        Self { error: Box::new(error), hint: None, exit_code: 1, is_multiline: false }
    }

    /// A mistake in the command line or the settings, found before anything was started.
    pub fn usage(error: impl Error + Send + Sync + 'static) -> Self {
        Self::new(error).exit_code(EXIT_USAGE)
    }

    /// Adds a hint that tells the user what to do. The hint follows the error on the same line,
    /// after a semicolon.
    #[must_use]
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    #[must_use]
    pub fn exit_code(self, exit_code: u8) -> Self {
        Self { exit_code, ..self }
    }

    /// Keeps the line breaks of the message; see [`printable::lines`](crate::printable::lines).
    #[must_use]
    pub fn multiline(self) -> Self {
        Self { is_multiline: true, ..self }
    }

    /// If the error is an `E`, passes the error to `convert`, and returns the resulting failure
    /// instead of this one.
    #[must_use]
    pub fn map_error<E: Error + 'static>(self, convert: impl FnOnce(E) -> Self) -> Self {
        match self.error.downcast() {
            Ok(error) => convert(*error),
            Err(error) => Self { error, ..self },
        }
    }

    /// Prints the failure on standard error, and returns its exit code.
    pub fn report(self) -> ExitCode {
        match self.error.downcast_ref() {
            Some(OutputError { error, .. }) if error.kind() == io::ErrorKind::BrokenPipe => {
                return ExitCode::SUCCESS;
            }
            _ if self.is_multiline => say_lines(&self),
            _ => say(&self),
        }
        ExitCode::from(self.exit_code)
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.hint {
            Some(hint) => write!(f, "{}; {hint}", self.error),
            None => self.error.fmt(f),
        }
    }
}
