//! `tripod work`: runs the tasks of a server in warm processes of the user's program.
//!
//! Like `tripod map`, it runs as two processes (see [`tripod_os::process`]), so that the processes
//! of the user's program end with it.

use std::error::Error;
use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use tripod::queue::QueueError;
use tripod_machine::ledger;
use tripod_os::process::supervisor::{self, ForkRole};
use tripod_runner::RunnerLimits;
use tripod_text::console::LogFormat;
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::units::{parse_duration, parse_memory};
use tripod_work::{WorkError, WorkOptions};

use super::remote::{QUEUE_HINT, ServerArgs, TOKEN_HINT};

const AFTER_HELP: &str = "\
The program names its queues and kinds of tasks, and gets one task after the other as lines of JSON. \
The Python package speaks that protocol; the guide has it for other languages.

Exit codes: 0 stopped by a signal, 1 the program or the server has refused to work, 2 bad usage.

Examples:
  tripod work -- python3 -m tripod documents
  tripod work --mem 8G --jobs 16 -- node worker.js";

/// Run a server's tasks in your own program, within a memory budget.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct WorkArgs {
    /// The program and its arguments
    #[arg(required = true, trailing_var_arg = true, value_name = "PROGRAM")]
    words: Vec<OsString>,

    /// Memory budget for all processes together, such as 2G or 50% of the available memory
    /// [default: 80%]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    mem: Option<u64>,

    /// Maximum number of tasks to run at once [default: the number of processors]
    #[arg(short, long, value_name = "N")]
    jobs: Option<NonZeroUsize>,

    /// Load the program once and fork it, so that its processes share what it has loaded (Linux)
    #[arg(long)]
    fork: bool,

    /// Neither use nor update the estimates of earlier workers
    #[arg(long)]
    no_learn: bool,

    /// How long tasks may go on after SIGTERM, before they return to their queue; a task with one
    /// attempt may finish
    #[arg(long, value_name = "DURATION", default_value = "20s", value_parser = parse_duration)]
    drain: Duration,

    /// After how long the tasks of a dead worker are tried again, from 1s to 1h
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_lease)]
    lease: Duration,

    /// Format of the log on standard error; TRIPOD_LOG sets its level, such as `debug`
    #[arg(long, value_name = "FORMAT", value_enum, default_value_t)]
    pub(crate) log_format: LogFormat,

    #[command(flatten)]
    server: ServerArgs,
}

#[derive(Debug, thiserror::Error)]
#[error("the memory budget is unknown or too small; set --mem to 1M or more")]
struct NoBudget;

#[derive(Debug, thiserror::Error)]
#[error("--fork needs Linux")]
struct NoForks;

fn parse_lease(text: &str) -> Result<Duration, Box<dyn Error + Send + Sync>> {
    let lease = parse_duration(text)?;
    let is_usable = (Duration::from_secs(1)..=Duration::from_secs(3600)).contains(&lease);
    Ok(is_usable.then_some(lease).ok_or("it must be from 1s to 1h")?)
}

pub(super) fn run(args: WorkArgs) -> VerbResult {
    let (client, variables) = args.server.client_and_variables()?;
    let ledger = ledger::Settings::load().map_err(Failure::usage)?;
    let limits = RunnerLimits::of_options(args.jobs, args.mem, &ledger)
        .ok_or(NoBudget)
        .map_err(Failure::usage)?;
    let WorkArgs { words, drain, lease, no_learn, fork: forks, .. } = args;
    if forks && !cfg!(target_os = "linux") {
        return Err(Failure::usage(NoForks));
    }
    let options = WorkOptions {
        client,
        words,
        variables,
        limits,
        ledger,
        learns: !no_learn,
        forks,
        drain,
        lease,
    };
    let signals = match supervisor::split().map_err(WorkError::from)? {
        ForkRole::Supervisor(code) => return Ok(code),
        ForkRole::Runner(signals) => signals,
    };
    tripod_text::console::detach();
    let runtime = tripod_runner::runtime::current_thread().map_err(WorkError::from)?;
    let worked = runtime.block_on(tripod_work::run(options, signals));
    runtime.shutdown_background();
    worked.map(|()| ExitCode::SUCCESS).map_err(|error| match error {
        WorkError::Server(QueueError::Server { status: 401, .. }) => {
            Failure::new(error).hint(TOKEN_HINT)
        }
        WorkError::Server(QueueError::Server { status: 404, .. }) => {
            Failure::new(error).hint(QUEUE_HINT)
        }
        _ => Failure::new(error),
    })
}
