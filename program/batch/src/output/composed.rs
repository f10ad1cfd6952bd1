//! A command that a front end such as `tripod parallel` has composed. The front end decides how it
//! is printed and what its failure means.
//!
//! The engine contributes the memory budget, the order, retries, time limits, signals and the log.

use std::ffi::{OsStr, OsString};
use std::io;
use std::path::PathBuf;

use tripod_fleet::client::OpenInput;
use tripod_runner::command::{CommandOutcome, Program, Starter};

use super::capture::FinishedJob;
use super::console_writer::ConsoleWriter;
use super::live::Tag;
use crate::Stop;

/// The variables, directory, files and input that a command needs on another machine.
#[derive(Default)]
pub struct RemoteSetup {
    pub variables: Vec<(OsString, OsString)>,
    /// The working directory on the other machine. It is created if it is missing.
    pub directory: Option<PathBuf>,
    pub sent: Vec<PathBuf>,
    pub returned: Vec<PathBuf>,
    pub input: Option<OpenInput>,
}

/// A command of a front end. The engine calls `collect` after each attempt, and `concluded` and
/// then `print` for the final result.
pub trait ComposedCommand: Starter {
    /// The command as a person would type it.
    fn text(&self) -> &OsStr;

    fn program(&self) -> Program;

    /// How often to retry the command after a failure.
    fn retries(&self) -> u32 {
        0
    }

    /// Prepares an attempt on another machine, where [`Starter`] is not used.
    fn remote_setup(&self) -> io::Result<RemoteSetup> {
        Ok(RemoteSetup::default())
    }

    /// For live output: the tag before each line, and a line to print before the output.
    fn live_texts(&self) -> (Option<Tag>, Vec<u8>) {
        (None, Vec::new())
    }

    /// Whether the last attempt may have written directly to the standard output of this process.
    fn may_have_printed(&self) -> bool;

    /// Completes the result of an attempt with the output that went to files.
    fn collect(&self, _finished: &mut FinishedJob) {}

    /// Counts the final result, and returns how to stop the run if this result ends it.
    fn concluded(&self, outcome: &CommandOutcome) -> Option<Stop>;

    /// Prints the final result, on a thread that may block. `budget_bytes` is needed to explain a
    /// kill for memory.
    ///
    /// # Errors
    /// If something cannot be written, which ends the run.
    fn print(
        &self,
        finished: &FinishedJob,
        budget_bytes: u64,
        console: &ConsoleWriter,
    ) -> io::Result<()>;
}
