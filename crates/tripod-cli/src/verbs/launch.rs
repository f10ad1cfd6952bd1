//! Checks the options that `map`, `run`, `parallel` and `xargs` share, and starts the
//! [engine](tripod_batch::engine).
//!
//! Mistakes are refused here with exit code 2, before anything starts.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use tripod_machine::{allocation, ledger};
use tripod_os::process;
use tripod_os::process::supervisor::{self, ForkRole};
use tripod_runner::{RESERVATION_BYTES_MIN, RunnerLimits};
use tripod_text::console::{ignore_broken_pipe, say};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::units::Size;

pub(crate) use args::{BatchArgs, PerMachine, RUN_HEADING};
use fleet::FleetRequest;
use tripod_batch::engine::{self, Advice, BatchPlan, FrontEnd, Reporting, StartError};
use tripod_batch::input::ArgumentSource;
use tripod_batch::log::identity::Identity;
use tripod_batch::log::journal::{LogDirChoice, Resume, RunLogDir, RunLogDirError};
use tripod_batch::log::location::LogLocation;
use tripod_batch::output::joblog::Joblog;
use tripod_batch::output::{Hosts, OptionTemplates, ProgressMode, TagOption};
use tripod_batch::tasks::{BatchWork, CommandOptions};
use tripod_batch::template::Syntax;

mod args;
mod dry_run;
pub(crate) mod fleet;
mod output_args;

/// How many additional blocks of input may be read for each worker. A worker may have many more
/// processors than expected.
const WORKER_BLOCKS: usize = 64;

/// Why a batch cannot start.
#[derive(Debug, thiserror::Error)]
enum LaunchError {
    #[error("cannot tell how much memory is available")]
    UnknownMemory,
    #[error("{option} {} is less than the smallest reservation of {}", Size(*.bytes), Size(RESERVATION_BYTES_MIN))]
    TooSmall { option: &'static str, bytes: u64 },
    #[error("each command needs {}, but the budget is {}", Size(*.needed_bytes), Size(*.budget_bytes))]
    NeverFits { needed_bytes: u64, budget_bytes: u64 },
    #[error("a block of {} does not fit in the budget of {} with a command", Size(*.block_bytes), Size(*.budget_bytes))]
    BlockTooLarge { block_bytes: u64, budget_bytes: u64 },
    #[error("cannot serve metrics on {address}: {error}")]
    MetricsAddress { address: SocketAddr, error: io::Error },
    #[error("other machines can reach {address}, and the metrics page has neither TLS nor tokens")]
    MetricsInsecure { address: SocketAddr },
    #[error("cannot write the job log {path}: {error}")]
    Joblog { path: PathBuf, error: io::Error },
    #[error("cannot start: {0}")]
    Fork(io::Error),
    #[error("--tty needs a terminal, and there is none: {0}")]
    NoTerminal(io::Error),
}

impl LaunchError {
    fn hint(self, hint: impl Into<String>) -> Failure {
        Failure::usage(self).hint(hint)
    }
}

/// The checked options of a batch. A verb adjusts them, and then passes its commands to
/// [`Launch::run`].
#[derive(Debug)]
pub(super) struct Launch {
    pub(super) args: BatchArgs,
    /// The identity of the run's work. The verb adds its own options to it.
    pub(super) identity: Identity,
    pub(super) limits: RunnerLimits,
    pub(super) ledger: ledger::Settings,
    pub(super) templates: OptionTemplates,
    /// A warning to print before the first command.
    pub(super) warning: Option<String>,
    pub(super) advice: Advice,
    pub(super) front_end: Option<Arc<dyn FrontEnd>>,
    pub(super) fleet: Option<FleetRequest>,
}

impl Launch {
    /// Reads the settings of the machine, and decides on the number of jobs and the memory.
    pub(super) fn new(args: BatchArgs, fleet: Option<FleetRequest>) -> Result<Self, Failure> {
        process::inherited::survive_file_size_limit();
        let mut ledger = ledger::Settings::load().map_err(Failure::usage)?;
        ledger.uses_cgroups &= fleet.is_none();
        let limits = limits(&args, &ledger, fleet.as_ref())?;
        let limits = if args.has_auto_jobs() { limits.with_auto_jobs() } else { limits };
        let (templates, advice) = Default::default();
        Ok(Self {
            args,
            identity: Identity::default(),
            limits,
            ledger,
            templates,
            warning: None,
            advice,
            front_end: None,
            fleet,
        })
    }

    /// Without `-j`, lets fewer commands run while their threads fill the processors. `parallel`
    /// and `xargs` keep the rule of their originals instead.
    pub(super) fn uncrowded_by_default(mut self) -> Self {
        if self.args.jobs.is_none() && self.fleet.is_none() {
            self.limits = self.limits.uncrowded();
        }
        self
    }

    /// The default options for each command.
    pub(super) fn command_options(&self) -> Result<CommandOptions, Failure> {
        let BatchArgs { priority, timeout, retries, no_rerun, task_mem, threads, .. } = self.args;
        // Each worker has resources of its own.
        let requests = if self.fleet.is_some() { &[] } else { &self.args.uses[..] };
        let uses = self.ledger.uses(requests).map_err(Failure::usage)?;
        Ok(CommandOptions {
            priority,
            timeout,
            retries,
            rerun: (self.args.rerun || no_rerun).then_some(self.args.rerun),
            memory_bytes: task_mem,
            threads,
            uses,
        })
    }

    /// Parses the placeholders in the output options, and in the working `directory` of the
    /// commands.
    pub(super) fn parse_templates(
        &mut self,
        directory: Option<&str>,
        syntax: &Syntax,
    ) -> Result<(), Failure> {
        let output = &self.args.output;
        let tag = output
            .tagstring
            .as_deref()
            .map(TagOption::Text)
            .or(output.tag.then_some(TagOption::Argument));
        self.templates = OptionTemplates::parse(tag, directory, output.results.as_deref(), syntax)
            .map_err(Failure::usage)?;
        Ok(())
    }

    /// Takes memory for blocks of input out of the budget: a block for each job slot, and more to
    /// read ahead (one, or `WORKER_BLOCKS` for each worker). Returns the number of blocks, which is
    /// lower if they would take more than half of the budget.
    pub(super) fn reserve_blocks(&mut self, block_bytes: usize) -> Result<NonZeroUsize, Failure> {
        let block_bytes = block_bytes as u64;
        let RunnerLimits { jobs, budget_bytes, .. } = self.limits;
        // Half of the budget stays for the commands.
        let fitting = usize::try_from(budget_bytes / 2 / block_bytes).unwrap_or(usize::MAX);
        let spare = self.fleet.as_ref().map_or(1, |fleet| WORKER_BLOCKS * fleet.workers());
        let Some(count) = NonZeroUsize::new(fitting.min(jobs.get().saturating_add(spare))) else {
            return Err(LaunchError::BlockTooLarge { block_bytes, budget_bytes }
                .hint("lower --block or raise --mem"));
        };
        self.limits.budget_bytes -= count.get() as u64 * block_bytes;
        Ok(count)
    }

    /// Runs `work` for the arguments of `source`, or only prints its commands, and returns the exit
    /// code. A later run can resume this one if it has the same `command`.
    pub(super) fn run(
        self,
        work: &BatchWork,
        mut source: ArgumentSource,
        command: &[OsString],
    ) -> VerbResult {
        let Self {
            args,
            mut identity,
            limits,
            ledger,
            templates,
            warning,
            mut advice,
            front_end,
            fleet,
        } = self;
        let warning = warning.or_else(|| Some(fleet.as_ref()?.advice()?.to_owned()));
        if let Some(warning) = warning.filter(|_| !args.quiet) {
            say(warning);
        }
        if source.is_terminal() {
            say("reading arguments from the terminal, one per line; end with Ctrl-D");
            if let Some(advice) = advice.if_empty.take() {
                say(advice);
            }
        }
        if args.dry_run {
            ignore_broken_pipe(dry_run::print_commands(work, source))?;
            return Ok(ExitCode::SUCCESS);
        }
        identity.command = command.to_vec();
        args.identify(&mut identity);
        let metrics = listen(&args)?;
        let log = open_logs(&args, identity, &mut source)?;
        // A progress display would disturb commands that use the terminal, or the user who types
        // arguments.
        let is_terminal_taken = args.tty || source.is_terminal();
        let reporting = Reporting {
            timing: args.output_timing(),
            is_json: args.output.json,
            is_verbose: args.output.verbose,
            is_quiet: args.quiet,
            keeps_live_output: !args.no_log,
            progress: if is_terminal_taken { ProgressMode::None } else { args.progress },
            joblog: args.output.joblog.clone(),
            is_resumed: args.resume() != Resume::No,
            templates,
            advice,
        };
        let options = args.options();
        let halts =
            options.halt.is_some() || front_end.as_ref().is_some_and(|front_end| front_end.halts());
        let fleet = fleet.map(|fleet| fleet.into_plan(&args, halts)).transpose()?;
        let plan = BatchPlan { source, limits, ledger, options, log, metrics, front_end, fleet };
        // Report these failures here, so that they have exit code 1 even in `parallel`, which
        // replaces the exit code of a returned failure.
        Ok(supervise(work, &reporting, plan).unwrap_or_else(Failure::report))
    }
}

/// Forks into a supervisor and the process that runs the engine. If either dies, the other kills
/// all commands.
fn supervise(work: &BatchWork, reporting: &Reporting, plan: BatchPlan) -> VerbResult {
    if plan.fleet.is_some() {
        supervisor::let_children_finish(tripod_fleet::client::CLEANUP_TIME);
    }
    let signals = match supervisor::split().map_err(LaunchError::Fork)? {
        ForkRole::Supervisor(code) => return Ok(code),
        ForkRole::Runner(signals) => signals,
    };
    // The engine does nearly all of its work on one thread.
    tripod_os::memory::share_one_arena();
    let status = engine::run(work, reporting, plan, signals);
    match status {
        Ok(status) => Ok(process::ending::end_with(status)),
        Err(StartError::NoTerminal(error)) => Err(LaunchError::NoTerminal(error).into()),
        Err(error) => Err(error.into()),
    }
}

/// Decides the number of jobs and the memory budget. With a `fleet`, the memory options are for its
/// workers, and this machine only keeps input and output.
fn limits(
    args: &BatchArgs,
    ledger: &ledger::Settings,
    fleet: Option<&FleetRequest>,
) -> Result<RunnerLimits, Failure> {
    let too_small = |option, bytes, example| {
        LaunchError::TooSmall { option, bytes }
            .hint(format!("a bare number counts bytes, write for example {example}"))
    };
    let jobs = args.jobs.as_ref().map_or_else(allocation::processors, |jobs| jobs.here);
    let jobs = if args.tty { NonZeroUsize::MIN } else { jobs };
    let given_bytes = args.mem.as_ref().map(|memory| memory.here);
    if let Some(fleet) = fleet.filter(|_| {
        [given_bytes, args.task_mem].into_iter().flatten().all(|it| it >= RESERVATION_BYTES_MIN)
    }) {
        let jobs = fleet.expected_jobs(args.jobs.as_ref().map(|jobs| &*jobs.text));
        return Ok(RunnerLimits::of_machine(jobs, ledger).ok_or(LaunchError::UnknownMemory)?);
    }
    let given = given_bytes.map(|bytes| RunnerLimits::strict(jobs, bytes));
    let Some(limits) = given.or_else(|| RunnerLimits::of_machine(jobs, ledger)) else {
        return Err(LaunchError::UnknownMemory.hint("give a budget with --mem"));
    };
    let budget_bytes = limits.budget_bytes;
    if budget_bytes < RESERVATION_BYTES_MIN {
        return Err(too_small("--mem", budget_bytes, "--mem 512M or --mem 2G"));
    }
    match args.task_mem {
        Some(bytes) if bytes < RESERVATION_BYTES_MIN => {
            Err(too_small("--task-mem", bytes, "--task-mem 512M"))
        }
        Some(needed_bytes) if needed_bytes > budget_bytes => {
            Err(LaunchError::NeverFits { needed_bytes, budget_bytes }
                .hint("lower --task-mem or raise --mem"))
        }
        _ => Ok(limits),
    }
}

/// Opens the port for the metrics page, if one is wanted.
fn listen(args: &BatchArgs) -> Result<Option<(TcpListener, Hosts)>, Failure> {
    let Some(address) = args.metrics_addr else { return Ok(None) };
    if !address.ip().to_canonical().is_loopback() && !args.allow_insecure {
        return Err(
            LaunchError::MetricsInsecure { address }.hint("use 127.0.0.1, or add --allow-insecure")
        );
    }
    let listener = TcpListener::bind(address).map_err(|error| {
        LaunchError::MetricsAddress { address, error }.hint("choose another address or port")
    })?;
    Ok(Some((listener, if args.allow_insecure { Hosts::Any } else { Hosts::Local })))
}

/// Opens the directory of the run log, and checks that the job log can be written.
fn open_logs(
    args: &BatchArgs,
    identity: Identity,
    source: &mut ArgumentSource,
) -> Result<Option<RunLogDir>, Failure> {
    let log = if args.no_log { None } else { open_run_log(args, identity, source)? };
    if let Some(path) = args.output.joblog.as_ref().and_then(Joblog::path) {
        let opened = File::options().append(true).create(true).open(path);
        opened.map_err(|error| {
            LaunchError::Joblog { path: path.to_owned(), error }.hint("choose another FILE")
        })?;
    }
    Ok(log)
}

/// Opens the run log. If that fails and the user has not asked for a log, the run continues without
/// one.
fn open_run_log(
    args: &BatchArgs,
    identity: Identity,
    source: &mut ArgumentSource,
) -> Result<Option<RunLogDir>, Failure> {
    let choice = LogDirChoice {
        named: args.log.as_deref(),
        location: args.logs.unwrap_or(LogLocation::Home),
        old_bytes_max: args.logs_max,
        joblog: args.output.joblog.as_ref().and_then(Joblog::path),
    };
    match RunLogDir::open(choice, args.resume(), identity, source).map_err(log_failure) {
        Err(failure) if args.log.is_none() && args.resume() == Resume::No => {
            if !args.quiet {
                say(failure);
            }
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

fn log_failure(error: RunLogDirError) -> Failure {
    let hint = match &error {
        RunLogDirError::Unusable { .. } => {
            "choose another directory with --log, or none with --no-log"
        }
        RunLogDirError::NoHome => "use --log DIR, --logs here or --no-log",
        RunLogDirError::Taken { .. } => "resume it with --resume, or choose a new --log directory",
        RunLogDirError::OtherFile { .. } | RunLogDirError::Enclosing { .. } => {
            "choose another directory with --log"
        }
        RunLogDirError::OtherWork { .. } => "repeat it as it was, or choose a new --log directory",
        RunLogDirError::Newer { .. } => "use a newer tripod",
        RunLogDirError::OtherCommand { own: None, .. } => return Failure::usage(error),
        RunLogDirError::OtherCommand { own: Some(log), .. } => {
            let hint = format!("to resume the latest run of this one, add --log {}", log.display());
            return Failure::usage(error).hint(hint);
        }
    };
    Failure::usage(error).hint(hint)
}
