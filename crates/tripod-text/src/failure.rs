//! How a verb fails: with an error, a hint and an exit code.
//!
//! The layers below the verbs return typed errors that say what has happened. The verb adds what its user can do about
//! it as a hint. Some errors, such as those of the server's start, name an option themselves.

use std::error::Error;
use std::fmt;
use std::process::ExitCode;

use crate::console::{EXIT_USAGE, say, say_lines};

/// Why a verb has ended without doing its work.
#[derive(Debug)]
pub struct Failure {
    error: Box<dyn Error + Send + Sync>,
    hint: Option<String>,
    exit_code: u8,
}

impl Failure {
    /// A failure with exit code 1.
    pub fn new(error: impl Error + Send + Sync + 'static) -> Self {
        Self { error: Box::new(error), hint: None, exit_code: 1 }
    }

    /// A mistake in the command line or the settings, found before anything was started.
    pub fn usage(error: impl Error + Send + Sync + 'static) -> Self {
        Self::new(error).exit_code(EXIT_USAGE)
    }

    /// Adds what the user can do. It follows the error on the same line, after a semicolon.
    #[must_use]
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    #[must_use]
    pub fn exit_code(self, exit_code: u8) -> Self {
        Self { exit_code, ..self }
    }

    /// Prints the failure on standard error, and returns its exit code.
    pub fn report(self) -> ExitCode {
        say(&self);
        ExitCode::from(self.exit_code)
    }

    /// Like [`report`](Self::report), for an error that may have [several lines](crate::printable::lines).
    pub fn report_lines(self) -> ExitCode {
        say_lines(&self);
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
