//! The plan that a verb gives to the engine: how to run a batch, and what to print.

use std::fmt::Debug;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use tripod_machine::ledger;
use tripod_runner::RunnerLimits;

use super::halt::Halt;
use crate::Stop;
use crate::input::ArgumentSource;
use crate::log::journal::RunLogDir;
use crate::output::joblog::Joblog;
use crate::output::{Hosts, OptionTemplates, ProgressMode};
use crate::tasks::file::Sources;

/// How to run a batch.
pub struct BatchPlan {
    pub source: ArgumentSource,
    pub limits: RunnerLimits,
    pub ledger: ledger::Settings,
    pub options: BatchOptions,
    pub log: Option<RunLogDir>,
    /// Where to serve the metrics and the dashboard, and for which host names.
    pub metrics: Option<(TcpListener, Hosts)>,
    pub front_end: Option<Arc<dyn FrontEnd>>,
    pub fleet: Option<FleetPlan>,
}

/// How to run commands on other machines.
#[derive(Debug)]
pub struct FleetPlan {
    pub config: tripod_fleet::client::Config,
    pub directory: Option<tripod_fleet::client::SharedDirectory>,
    /// Where to record the workers if there is no run log.
    pub worker_file: Option<std::path::PathBuf>,
}

/// How commands are started, retried and stopped.
#[derive(Debug, Clone, Copy)]
pub struct BatchOptions {
    /// Whether commands get the terminal.
    pub lends_terminal: bool,
    /// Whether to use and update the estimates of earlier runs.
    pub learns: bool,
    /// The time between two starts.
    pub delay: Duration,
    /// The time before the first retry of a command.
    pub retry_delay: Option<Duration>,
    pub niceness: Option<u8>,
    pub halt: Option<Halt>,
}

/// What a run prints, and which files it writes besides its log.
#[derive(Debug)]
pub struct Reporting {
    pub timing: OutputTiming,
    pub is_json: bool,
    /// Whether each command is printed before its output.
    pub is_verbose: bool,
    /// Whether to leave out the summary and most remarks.
    pub is_quiet: bool,
    /// Whether the live output of `tripod parallel` or `xargs` is also kept for the run log.
    pub keeps_live_output: bool,
    pub progress: ProgressMode,
    pub joblog: Option<Joblog>,
    /// Whether to add to the job log instead of replacing it.
    pub is_resumed: bool,
    pub templates: OptionTemplates,
    pub advice: Advice,
}

/// When the output of a command is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OutputTiming {
    /// When the command has ended.
    AtEnd,
    /// When the command and the commands for all earlier arguments have ended.
    InOrder,
    /// Each line as soon as it is complete.
    ByLine,
    /// As soon as the command writes it.
    AtOnce,
}

impl OutputTiming {
    /// Whether output is printed while its command runs.
    pub fn is_live(self) -> bool {
        matches!(self, Self::ByLine | Self::AtOnce)
    }
}

/// Hints to print at the end of a run, as for a command line that was probably mistyped.
#[derive(Debug, Default)]
pub struct Advice {
    pub if_failed: Option<String>,
    /// The hint for a run that had no arguments.
    pub if_empty: Option<String>,
    /// The sources of matrices, to warn if the run has changed them.
    pub matrix_sources: Sources,
}

/// The rules that a front end, such as `tripod parallel`, sets for a whole run.
pub trait FrontEnd: Debug + Send + Sync {
    /// How much of the run the first `signal` stops. A second signal always kills the commands.
    fn stop_for(&self, signal: i32) -> Stop;

    /// The number of all commands, if it is known before they are read.
    fn total(&self) -> Option<u64> {
        None
    }

    /// Whether the result of one command may end the run.
    fn halts(&self) -> bool {
        true
    }

    /// Tells the front end how many commands the workers can run at once. It is called whenever the
    /// state of a worker changes.
    fn set_jobs(&self, _jobs: usize) {}

    /// The exit code of the run. `signal` is the signal that has ended the run, if any. `has_error`
    /// says whether the run had an error of its own, such as unreadable input.
    fn exit_code(&self, signal: Option<i32>, has_error: bool) -> u8;
}
