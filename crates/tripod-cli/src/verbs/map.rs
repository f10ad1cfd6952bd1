//! `tripod map`: runs a command once per argument, in parallel, within a memory budget.
//!
//! This file parses and checks the input; [`run`] does the work. Invalid input is refused here with
//! exit code 2, before anything starts.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use rustix::fs::FileType;
use tripod_machine::estimates::Kind;
use tripod_machine::ledger;
use tripod_os::process::supervisor;
use tripod_os::{capacity, process};
use tripod_runner::{Limits, RESERVATION_BYTES_MIN};
use tripod_text::console::{EXIT_USAGE, say, say_lines};
use tripod_text::units::Size;

use crate::batch::EXIT_FAILED;
use crate::batch::engine::Plan;
use crate::batch::input::{Blocks, Input, InputError, Origin, Source};
use crate::batch::log::journal::{self, Resume, Resumed, RunLogDir, RunLogDirError};
use crate::batch::output::joblog::Joblog;
use crate::batch::output::texts::Texts;
use crate::batch::tasks::work::Work;
use crate::batch::template::{self, Template, TemplateError};
use args::misplaced::{Advice, typed};
use args::{MapArgs, Options, split_lists};

pub(crate) mod args;
mod dry_run;

/// Why a run cannot start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum UsageError {
    #[error(transparent)]
    Template(#[from] template::TemplateError),
    #[error(transparent)]
    Input(#[from] InputError),
    #[error(
        "{first} follows COMMAND, and nothing says where the arguments are; \
         write ::: before them: tripod map {command} ::: {first} ..."
    )]
    ForgottenSeparator { command: String, first: String },
    #[error(
        "--mem {} is less than the smallest reservation of {}; \
         a bare number counts bytes, write for example --mem 512M or --mem 2G",
        Size(*.budget_bytes), Size(RESERVATION_BYTES_MIN)
    )]
    BudgetTooSmall { budget_bytes: u64 },
    #[error(
        "--task-mem {} is less than the smallest reservation of {}; \
         a bare number counts bytes, write for example --task-mem 512M",
        Size(*.reservation_bytes), Size(RESERVATION_BYTES_MIN)
    )]
    ReservationTooSmall { reservation_bytes: u64 },
    #[error(
        "each command needs {}, but the budget is {}; lower --task-mem or raise --mem",
        Size(*.needed_bytes), Size(*.budget_bytes)
    )]
    NeverFits { needed_bytes: u64, budget_bytes: u64 },
    #[error("--pipe takes its data from standard input or -a FILE; leave out `:::`")]
    PipeWithArguments,
    #[error("with --pipe, -n is the number of records for each command; give at least 1")]
    PipeWithoutRecords,
    #[error(
        "a block of {} does not fit in the budget of {} with a command; lower --block or raise --mem",
        Size(*.block_bytes), Size(*.budget_bytes)
    )]
    BlockTooLarge { block_bytes: u64, budget_bytes: u64 },
    #[error("cannot serve metrics on {address}: {error}; choose another address or port")]
    MetricsAddress { address: SocketAddr, error: io::Error },
    #[error(
        "other machines can reach {address}, and the metrics page has neither TLS nor tokens; \
         use 127.0.0.1, or add --allow-insecure"
    )]
    MetricsInsecure { address: SocketAddr },
    #[error("cannot write the job log {}: {error}; choose another FILE", path.display())]
    Joblog { path: PathBuf, error: io::Error },
    #[error(
        "standard input is named as {count} lists, and can be read only once; save it to a file"
    )]
    StdinTwice { count: usize },
    #[error(transparent)]
    Log(#[from] RunLogDirError),
    #[error("cannot tell how much memory is available; give a budget with --mem")]
    UnknownMemory,
    #[error("{0}")]
    Ledger(String),
}

/// Runs the verb and returns its exit code.
pub(crate) fn main(args: MapArgs) -> ExitCode {
    match prepare(args) {
        Ok(plan) => carry_out(plan),
        Err(error) => {
            say_lines(error);
            ExitCode::from(EXIT_USAGE)
        }
    }
}

/// Runs `plan`, or prints its commands, and returns the exit code.
pub(crate) fn carry_out(mut plan: Plan) -> ExitCode {
    plan.advice.at_start.iter().filter(|_| !plan.options.quiet).for_each(say);
    if plan.source.is_terminal() {
        say("reading arguments from the terminal, one per line; end with Ctrl-D");
        plan.advice.if_empty.take().iter().for_each(say);
    }
    if plan.options.dry_run {
        return dry_run::main(&plan.work, plan.source);
    }
    match supervisor::split() {
        Ok(supervisor::Role::Supervisor(code)) => code,
        Ok(supervisor::Role::Runner(signals)) => {
            let status = crate::batch::engine::main(plan, signals);
            if !process::spares_leftovers() {
                process::procfs::kill_all_descendants();
            }
            process::ending::end_with(status)
        }
        Err(error) => {
            say(format_args!("cannot start: {error}"));
            ExitCode::from(EXIT_FAILED)
        }
    }
}

fn prepare(args: MapArgs) -> Result<Plan, UsageError> {
    let MapArgs { words: mut command, lists, pipe, ignored: _, wd, options } = args;
    let ledger =
        ledger::Settings::load().map_err(|error| error.to_string()).map_err(UsageError::Ledger)?;
    let mut limits = limits(&options, &ledger)?;
    let given = split_lists(&mut command);
    let records = pipe.records(lists.count_max(), lists.has_header());
    if records.is_some() && !given.is_empty() {
        return Err(UsageError::PipeWithArguments);
    }
    if records.is_some() && lists.withholds_arguments() {
        return Err(UsageError::PipeWithoutRecords);
    }
    let blocks = records.map(|records| {
        let count_max = set_aside(records.block_bytes, &mut limits)?.get();
        Ok::<_, UsageError>(Blocks { records, count_max })
    });
    let blocks = blocks.transpose()?;
    let input = lists.input(given, blocks, limits.jobs);
    let from_stdin = input.lists.iter().filter(|list| list.origin == Origin::Stdin).count();
    if from_stdin > 1 {
        return Err(UsageError::StdinTwice { count: from_stdin });
    }
    check_command(&command, &input)?;
    let mut syntax = lists.syntax(&input);
    let (source, names) = Source::open(input)?;
    syntax.names = names;
    let texts = Texts::parse(&options.output, wd.as_deref(), &syntax)?;
    let shell = options.shell.clone().unwrap_or_default();
    let (template, kind) = match &command[..] {
        [] => (Template::of_lines(shell), None),
        words => (Template::parse(words, &syntax, shell)?, Some(Kind::of(words))),
    };
    let work = Work::Map { template, kind, options: Box::new(options.command_options(&ledger)?) };
    let advice = Advice::of(&command);
    Ok(Plan { advice, ..plan(options, limits, ledger, work, source, texts, &command)? })
}

/// Sets memory aside for blocks: one for each command, and one that is being read. Returns their number.
///
/// # Errors
/// If not even one fits.
pub(crate) fn set_aside(
    block_bytes: usize,
    limits: &mut Limits,
) -> Result<NonZeroUsize, UsageError> {
    let block_bytes = block_bytes as u64;
    // The commands need some as well.
    let fitting = limits.budget_bytes / 2 / block_bytes;
    if fitting == 0 {
        let budget_bytes = limits.budget_bytes;
        return Err(UsageError::BlockTooLarge { block_bytes, budget_bytes });
    }
    let count_max = fitting.min(limits.jobs.get() as u64 + 1);
    let budget_bytes = limits.budget_bytes - count_max * block_bytes;
    let shares = Limits::in_equal_shares(limits.jobs, budget_bytes);
    let reservation_bytes = limits.reservation_bytes.min(shares.reservation_bytes);
    *limits = Limits { reservation_bytes, ..shares };
    Ok(usize::try_from(count_max).ok().and_then(NonZeroUsize::new).unwrap_or(NonZeroUsize::MAX))
}

/// Refuses what is surely a mistake: nothing to run, or arguments without `:::`.
fn check_command(command: &[OsString], input: &Input) -> Result<(), UsageError> {
    // Standard input that nobody has redirected.
    let reads_nothing = input.reads_only_stdin()
        && rustix::fs::fstat(io::stdin())
            .is_ok_and(|file| FileType::from_raw_mode(file.st_mode) == FileType::CharacterDevice);
    match command {
        [] if reads_nothing => Err(TemplateError::Empty.into()),
        [program, files @ ..] if reads_nothing && program.as_bytes().contains(&b' ') => {
            let is_file = |word: &OsString| Path::new(word).exists();
            match files.first().filter(|_| files.iter().all(is_file)) {
                Some(first) => Err(UsageError::ForgottenSeparator {
                    command: typed(program),
                    first: typed(first),
                }),
                None => Ok(()),
            }
        }
        _ => Ok(()),
    }
}

/// Prepares a run of `work` for the arguments of `source`. A later run can resume it if it has the
/// same `command`.
///
/// # Errors
/// If the run log cannot be opened, or the metrics cannot be served.
pub(crate) fn plan(
    options: Options,
    limits: Limits,
    ledger: ledger::Settings,
    work: Work,
    source: Source,
    texts: Texts,
    command: &[OsString],
) -> Result<Plan, UsageError> {
    let metrics_listener = metrics_listener(&options)?;
    let log = open_log(&options, command)?;
    let joblog = options.output.joblog.as_ref().filter(|_| !options.dry_run);
    if let Some(path) = joblog.and_then(Joblog::path) {
        let opened = File::options().append(true).create(true).open(path);
        opened.map_err(|error| UsageError::Joblog { path: path.to_owned(), error })?;
    }
    Ok(Plan {
        options,
        work,
        source,
        limits,
        ledger,
        metrics_listener,
        log,
        texts,
        advice: Advice::default(),
        front_end: None,
    })
}

/// The listener of the metrics page, if requested. Other machines can reach it only with
/// --allow-insecure.
fn metrics_listener(options: &Options) -> Result<Option<TcpListener>, UsageError> {
    let Some(address) = options.metrics_addr.filter(|_| !options.dry_run) else { return Ok(None) };
    if !address.ip().to_canonical().is_loopback() && !options.allow_insecure {
        return Err(UsageError::MetricsInsecure { address });
    }
    let bound = TcpListener::bind(address);
    bound.map(Some).map_err(|error| UsageError::MetricsAddress { address, error })
}

/// Opens the directory of the run log. If the user did not ask for a log, the run continues without
/// one.
fn open_log(options: &Options, command: &[OsString]) -> Result<Option<RunLogDir>, RunLogDirError> {
    if options.no_log || options.dry_run {
        return Ok(None);
    }
    let choice = journal::Choice {
        named: options.log.as_deref(),
        place: options.logs,
        old_bytes_max: options.logs_max,
        // GNU parallel resumes from the job log.
        resumed: match &options.output.joblog {
            None => Resumed::Latest,
            Some(joblog) if joblog.path().is_none_or(Path::exists) => Resumed::SameCommand,
            Some(_) => Resumed::Nothing,
        },
    };
    match RunLogDir::open(choice, options.resume(), command) {
        Err(error) if options.log.is_none() && options.resume() == Resume::No => {
            say(error);
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

/// # Errors
/// If the available memory is unknown, or too small for a command.
pub(crate) fn limits(options: &Options, ledger: &ledger::Settings) -> Result<Limits, UsageError> {
    let jobs = match options.tty {
        true => NonZeroUsize::MIN,
        false => options.jobs.unwrap_or_else(capacity::processors),
    };
    let budget_bytes = match options.mem {
        Some(bytes) => bytes,
        None => tripod_runner::default_budget_bytes(ledger).ok_or(UsageError::UnknownMemory)?,
    };
    if budget_bytes < RESERVATION_BYTES_MIN {
        return Err(UsageError::BudgetTooSmall { budget_bytes });
    }
    let limits = Limits::in_equal_shares(jobs, budget_bytes);
    match options.task_mem {
        Some(reservation_bytes) if reservation_bytes < RESERVATION_BYTES_MIN => {
            Err(UsageError::ReservationTooSmall { reservation_bytes })
        }
        Some(needed_bytes) if needed_bytes > budget_bytes => {
            Err(UsageError::NeverFits { needed_bytes, budget_bytes })
        }
        Some(reservation_bytes) => Ok(Limits { reservation_bytes, ..limits }),
        None => Ok(limits),
    }
}
