//! What a front end, such as `tripod parallel`, gives to a run: commands that it has composed, and its own idea of
//! their output, of failures and of the exit code.
//!
//! The run contributes the memory budget, the order, retries, time limits, signals and the log.

use std::ffi::OsStr;
use std::io;

use tripod_runner::command::{Outcome, Program, Starter};

use super::capture::Finished;
use super::console_writer::ConsoleWriter;
use super::live::Tag;

/// How a run ends early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Halting {
    /// Running commands finish.
    Soon,
    /// Running commands are stopped.
    Now,
}

/// A command of a front end. The methods are in the order of its life.
pub(crate) trait Composed: Starter {
    /// The command as a person would type it.
    fn text(&self) -> &OsStr;

    fn program(&self) -> Program;

    /// How often to run it again after a failure.
    fn retries(&self) -> u32 {
        0
    }

    /// If lines are printed as they come: the text before each, and a first line.
    fn live_texts(&self) -> (Option<Tag>, Vec<u8>) {
        (None, Vec::new())
    }

    /// Completes the result of an attempt with the output that went to files.
    fn collect(&self, _finished: &mut Finished) {}

    /// Counts its final result, and says whether that ends the run.
    fn concluded(&self, outcome: &Outcome) -> Option<Halting>;

    /// Prints its final result, on the thread that may block. `budget_bytes` explains a kill for memory.
    ///
    /// # Errors
    /// If something cannot be written, which ends the run.
    fn print(
        &self,
        finished: &Finished,
        budget_bytes: u64,
        console: &ConsoleWriter,
    ) -> io::Result<()>;
}
