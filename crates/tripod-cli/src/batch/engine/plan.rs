//! The plan that a verb gives to the engine: how to run a batch, and what to print.

use std::fmt::Debug;
use std::net::TcpListener;
use std::sync::Arc;
use std::time::Duration;

use tripod_machine::ledger;
use tripod_runner::Limits;

use super::halt::Halt;
use crate::batch::Stop;
use crate::batch::input::Source;
use crate::batch::log::journal::RunLogDir;
use crate::batch::output::joblog::Joblog;
use crate::batch::output::{Hosts, OptionTemplates, ProgressMode};

/// How to run a batch.
pub(crate) struct BatchPlan {
    pub(crate) source: Source,
    pub(crate) limits: Limits,
    pub(crate) ledger: ledger::Settings,
    pub(crate) options: BatchOptions,
    pub(crate) log: Option<RunLogDir>,
    /// Where to serve the metrics and the dashboard, and for which host names.
    pub(crate) metrics: Option<(TcpListener, Hosts)>,
    pub(crate) front_end: Option<Arc<dyn FrontEnd>>,
    pub(crate) fleet: Option<FleetPlan>,
}

/// How to run commands on other machines.
#[derive(Debug)]
pub(crate) struct FleetPlan {
    pub(crate) config: tripod_fleet::client::Config,
    pub(crate) directory: Option<tripod_fleet::client::SharedDirectory>,
    /// Where to record the workers if there is no run log.
    pub(crate) worker_file: Option<std::path::PathBuf>,
}

/// How commands are started, retried and stopped.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BatchOptions {
    /// Whether commands get the terminal.
    pub(crate) lends_terminal: bool,
    /// Whether to use and update the estimates of earlier runs.
    pub(crate) learns: bool,
    /// The time between two starts.
    pub(crate) delay: Duration,
    /// The time before the first retry of a command.
    pub(crate) retry_delay: Option<Duration>,
    pub(crate) niceness: Option<u8>,
    pub(crate) halt: Option<Halt>,
}

/// What a run prints, and which files it writes besides its log.
#[derive(Debug)]
pub(crate) struct Reporting {
    pub(crate) timing: OutputTiming,
    pub(crate) is_json: bool,
    /// Whether each command is printed before its output.
    pub(crate) is_verbose: bool,
    /// Whether to leave out the summary and most remarks.
    pub(crate) is_quiet: bool,
    /// Whether a front end's live output is also kept for the run log.
    pub(crate) keeps_live_output: bool,
    pub(crate) progress: ProgressMode,
    pub(crate) joblog: Option<Joblog>,
    /// Whether to add to the job log instead of replacing it.
    pub(crate) is_resumed: bool,
    pub(crate) templates: OptionTemplates,
    pub(crate) advice: Advice,
}

/// When the output of a command is printed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OutputTiming {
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
    pub(crate) fn is_live(self) -> bool {
        matches!(self, Self::ByLine | Self::AtOnce)
    }
}

/// Hints to print below the summary, for a command line that was probably mistyped.
#[derive(Debug, Default)]
pub(crate) struct Advice {
    pub(crate) if_failed: Option<String>,
    /// The hint for a run that had no arguments.
    pub(crate) if_empty: Option<String>,
}

/// The rules that a front end, such as `tripod parallel`, sets for a whole run.
pub(crate) trait FrontEnd: Debug + Send + Sync {
    /// How much of the run the first `signal` stops. A second signal always stops the commands.
    fn stop_for(&self, signal: i32) -> Stop;

    /// The number of all commands, if it is known before they are read.
    fn total(&self) -> Option<u64> {
        None
    }

    /// Whether the result of one command may end the run.
    fn halts(&self) -> bool {
        true
    }

    /// Tells the front end how many commands the workers can run at once. It is called whenever that number changes.
    fn set_jobs(&self, _jobs: usize) {}

    /// The exit code of the run. `signal` is the signal that has ended the run, if any. `has_error` says whether the run
    /// had an error of its own, such as unreadable input.
    fn exit_code(&self, signal: Option<i32>, has_error: bool) -> u8;
}
