//! What a caller says about a command, and what it gets back.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tripod_machine::resources::Uses;
use tripod_machine::tuning::CLEAN_UP_TIME;
use tripod_os::process::launch::Redirected;
use tripod_os::process::template::Template;
use tripod_os::process::terminal::Terminal;
use tripod_os::signal::Signal;
use tripod_scheduler::Priority;

pub use outcome::{CommandOutcome, FinishedCommand, Paused, Remote};
pub use output::{Output, Stream};
pub use program::Program;

mod outcome;
mod output;
mod program;

/// The variable with the number of the [slot](super::slots) of a command, as GNU parallel has it.
pub const SLOT: &str = "PARALLEL_JOBSLOT";

/// Stands for the number of the slot in a text that is made before the command starts. No path
/// contains a NUL byte.
pub const SLOT_MARK: &str = "\0%\0";

/// Replaces each [`SLOT_MARK`] in `text` by the number of the `slot`, or by nothing if there is no
/// slot.
pub fn with_slot(text: &OsStr, slot: Option<u32>) -> OsString {
    let number = slot.map(|slot| slot.to_string()).unwrap_or_default();
    let (mut filled, mut rest) = (Vec::new(), text.as_bytes());
    while let Some(at) = rest.windows(SLOT_MARK.len()).position(|it| it == SLOT_MARK.as_bytes()) {
        filled.extend(rest[..at].iter().chain(number.as_bytes()));
        rest = &rest[at + SLOT_MARK.len()..];
    }
    OsString::from_vec([&filled, rest].concat())
}

/// A command to run.
#[derive(Debug, Clone)]
pub struct Spec {
    /// Identifies the command within its run.
    pub number: u64,
    /// The number to put into the command's marker (the variable that identifies its processes)
    /// instead of `number`. A worker sets it to the client's number of the command, because the
    /// worker numbers commands by delivery.
    pub shown_number: Option<u64>,
    pub attempt: u32,
    /// The name of the command in messages.
    pub label: String,
    pub program: Program,
    /// The standard input; `None` gives the command empty input.
    pub stdin: Option<Arc<File>>,
    /// The terminal that the command gets, if the command may prompt the user.
    pub terminal: Option<Arc<Terminal>>,
    /// The working directory; `None` for the directory of this process. If a directory is given,
    /// `PWD` is set to it, unless `variables` contain `PWD`. A path with a [`SLOT_MARK`] is
    /// created.
    pub directory: Option<PathBuf>,
    /// Variables to add to the environment of this process.
    pub variables: Vec<(OsString, OsString)>,
    /// Variables of this process that the command does not inherit.
    pub withheld: &'static [&'static str],
    /// Whether both streams are reported as [`Stream::Out`], in the order in which they were
    /// written.
    pub joins_streams: bool,
    pub priority: Priority,
    /// The named resources that the command needs before it can start.
    pub uses: Uses,
    /// How long the command may run. The time counts from its start, and not while it is paused.
    pub timeout: Option<Duration>,
    /// The time between SIGTERM and SIGKILL if the command is cancelled or times out; `None` for
    /// [`CLEAN_UP_TIME`].
    pub cancel_grace: Option<Duration>,
    /// Whether all processes of the command are terminated when its first process ends.
    pub ends_whole: bool,
    pub preparation: Option<Arc<dyn Preparation>>,
    pub starter: Option<Arc<dyn Starter>>,
}

/// Work that has to wait until it is certain that a command starts.
pub trait Preparation: std::fmt::Debug + Send + Sync {
    /// Runs just before the start, on a thread that may block. Returns further arguments for the
    /// program.
    ///
    /// # Errors
    /// Why the command fails without a start, as a phrase that follows its name.
    fn prepare(&self) -> Result<Vec<OsString>, String>;
}

/// Replaces the default way to start and terminate the process of a command.
pub trait Starter: std::fmt::Debug + Send + Sync {
    /// Replaces the streams of `child`, also if a template forks it.
    ///
    /// # Errors
    /// If it cannot be started.
    fn redirect(&self, _child: &mut Redirected) -> io::Result<()> {
        Ok(())
    }

    /// Starts `command`, perhaps with other streams and more variables, on a thread that may block.
    ///
    /// # Errors
    /// If it cannot be started.
    fn spawn(&self, command: Command) -> io::Result<std::process::Child>;

    /// Whether the command stays in the process group of this process, where it can use the
    /// terminal.
    fn shares_process_group(&self) -> bool;

    /// The program that forks the process. [`spawn`](Self::spawn) is then not called.
    fn template(&self) -> Option<&Template> {
        None
    }

    /// The signals that ask the command to end, each with the time to wait before the next.
    fn stop_signals(&self) -> &[(Signal, Duration)] {
        &[(Signal::TERM, CLEAN_UP_TIME)]
    }
}

impl Spec {
    pub(crate) fn grace(&self) -> Duration {
        self.cancel_grace.unwrap_or(CLEAN_UP_TIME)
    }

    pub(crate) fn stop_signals(&self) -> Vec<(Signal, Duration)> {
        match &self.starter {
            Some(starter) => starter.stop_signals().to_vec(),
            None => vec![(Signal::TERM, self.grace())],
        }
    }
}
