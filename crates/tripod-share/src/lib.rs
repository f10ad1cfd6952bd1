//! `tripod share`: runs one command in the foreground, as a member of the machine's [ledger].
//!
//! The process that the user has started [waits](wait) for room, and then forks. It stays as the [proxy](proxy)
//! for the command: it passes signals on, and stops and ends as the command does. The other process, the
//! [watcher](watch), starts and measures the command, and takes its turns in the ledger. All three are in the caller's
//! process group, so the terminal is the command's. If the proxy or the watcher is killed, the other kills the command before the
//! ledger gives its share away.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::{Args, FromArgMatches, Subcommand};
use tripod_machine::ledger::label::Label;
use tripod_machine::ledger::settings::parse_memory;
use tripod_machine::ledger::settings::priority_parser;
use tripod_machine::ledger::{self, Member, Settings};
use tripod_machine::resources::Request;
use tripod_machine::rules::Entry;
use tripod_model::Priority;
use tripod_text::console::say;
use tripod_text::failure::Failure;
use tripod_text::printable;
use tripod_text::units::{DurationError, parse_duration, parse_jobs};

use estimate::Estimate;
use notice::Notices;
use wait::NotAdmitted;

mod channel;
mod estimate;
mod jobserver;
mod list;
mod notice;
mod proxy;
mod started;
mod wait;
mod watch;

/// Exit codes: `EX_TEMPFAIL` of sysexits.h, and those of `env` and `timeout`.
const EXIT_WAIT_TIMED_OUT: u8 = 75;
const EXIT_OWN_FAILURE: u8 = 125;
const EXIT_CANNOT_RUN: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;

/// The number of the only command in the ledger.
const COMMAND: u64 = 0;

const AFTER_HELP: &str = "\
The command keeps the terminal, standard input, signals and its exit code. It starts when the machine has room for what \
it needed before in this directory. make, ninja and cargo share the processors through a jobserver.

Settings of the machine are in ~/.config/tripod/config.toml, or for all users in /etc/tripod/config.toml:
  [share]
  mem = \"24G\"                 # default: 80% of the available memory
  jobs = 8                    # default: the processors
  dir = \"/run/tripod-share\"   # all who may write there share one budget
  [share.resources]
  gpu = 2

Exit codes: that of the command; 75 after --max-wait, 2 bad usage, 125 a failure of tripod, 126 the command cannot be \
run, 127 it was not found.

Examples:
  tripod share -- cargo test
  tripod share --mem 6G -j 4 -- make
  tripod share --use gpu=1 -- python train.py
  tripod share ls";

/// Run a command within one budget for the whole machine.
#[derive(Debug, Args)]
#[command(
    after_help = AFTER_HELP,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true,
    override_usage = "tripod share [OPTIONS] -- <COMMAND>...\n       tripod share ls [--json]"
)]
pub struct ShareArgs {
    #[command(subcommand)]
    verb: Option<Verb>,

    /// The program and its arguments
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    words: Vec<OsString>,

    /// Memory that the command needs, such as 6G [default: learned from its earlier runs]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    mem: Option<u64>,

    /// Let make, ninja or cargo run up to N jobs, while processors are free
    #[arg(short = 'j', long, value_name = "N", value_parser = parse_jobs, allow_negative_numbers = true)]
    jobs: Option<NonZeroUsize>,

    /// Wait for N units of a resource from the settings, such as gpu=1; can be repeated
    #[arg(long = "use", value_name = "NAME=N")]
    uses: Vec<Request>,

    /// Give up with exit code 75 if the command cannot start within TIME, such as 10m; 0 does not wait
    #[arg(long, value_name = "TIME", value_parser = parse_max_wait)]
    max_wait: Option<Duration>,

    /// Commands with a higher priority start first, and are paused last
    #[arg(long, value_name = "LEVEL", default_value = "normal", value_parser = priority_parser())]
    priority: Priority,

    /// Never pause the command, as for a server or a test with time limits
    #[arg(long)]
    no_pause: bool,

    /// Allow killing the command and running it again when memory runs out
    #[arg(long)]
    rerun: bool,

    /// Do not use or update the estimates learned from earlier runs
    #[arg(long)]
    no_learn: bool,

    /// Print events on standard error as lines of JSON
    #[arg(long)]
    json: bool,

    /// Do not say when the command waits or is paused
    #[arg(short = 'q', long, conflicts_with = "json")]
    quiet: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Ls(list::ListArgs),
}

/// The command, and how the caller wants it to be run.
#[derive(Debug)]
struct Invocation {
    words: Vec<OsString>,
    /// What the command asks of the ledger.
    entry: Entry,
    /// The number of jobs that the caller has asked for.
    jobs: Option<NonZeroUsize>,
    estimate: Estimate,
    notices: Notices,
}

/// Parses the `arguments` as those of `program`, runs the verb, and returns its exit code.
pub fn main(program: clap::Command, arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let definition = ShareArgs::augment_args(program).no_binary_name(true).max_term_width(100);
    let args = definition
        .try_get_matches_from(arguments)
        .and_then(|matches| ShareArgs::from_arg_matches(&matches));
    run(args.unwrap_or_else(|error| printable::usage_error(error).exit()))
}

/// Runs the verb and returns its exit code.
pub fn run(args: ShareArgs) -> ExitCode {
    let done = Settings::load().map_err(Failure::usage).and_then(|settings| match &args.verb {
        Some(Verb::Ls(args)) => list::main(args, settings),
        None => share(args, settings),
    });
    done.unwrap_or_else(Failure::report)
}

fn share(args: ShareArgs, settings: Settings) -> Result<ExitCode, Failure> {
    let uses = settings.uses(&args.uses).map_err(Failure::usage)?;
    if uses.is_empty() && !settings.accounts {
        return Ok(replace_with(&args.words, args.jobs));
    }
    let mut member = Member::new(settings, Label::here(&args.words));
    let estimate = Estimate::of(&args.words, !args.no_learn);
    let need_bytes = args.mem.or(estimate.memory_bytes(args.rerun));
    let entry = Entry {
        number: COMMAND,
        priority: args.priority,
        arrived: ledger::now(),
        expected: estimate.duration(),
        need_bytes: need_bytes.unwrap_or(estimate::GUESS_BYTES),
        is_guess: need_bytes.is_none(),
        may_pause: !args.no_pause,
        may_rerun: args.rerun,
        uses,
        ..Entry::default()
    };
    let mut notices = Notices::new(args.json, args.quiet);
    member.add(entry);
    Ok(match wait::until_admitted(&mut member, &mut notices, args.max_wait) {
        Ok(()) => {
            let invocation =
                Invocation { words: args.words, entry, jobs: args.jobs, estimate, notices };
            proxy::run(member, invocation)
        }
        Err(NotAdmitted::TimedOut) => ExitCode::from(EXIT_WAIT_TIMED_OUT),
        // A build should not fail because of the ledger. But nobody else can hand out resources.
        Err(NotAdmitted::LedgerUnusable) if uses.is_empty() => replace_with(&args.words, args.jobs),
        Err(NotAdmitted::LedgerUnusable) => ExitCode::from(EXIT_OWN_FAILURE),
    })
}

/// Replaces this process with the command. Returns only if that fails.
fn replace_with(words: &[OsString], jobs: Option<NonZeroUsize>) -> ExitCode {
    let error =
        Command::new(&words[0]).args(&words[1..]).envs(jobserver::without_server(jobs)).exec();
    ExitCode::from(cannot_start(words, &error))
}

/// Says why the command has not started, and returns the exit code that a shell would.
fn cannot_start(words: &[OsString], error: &std::io::Error) -> u8 {
    say(format_args!("cannot start {}: {error}", words[0].display()));
    if error.kind() == std::io::ErrorKind::NotFound { EXIT_NOT_FOUND } else { EXIT_CANNOT_RUN }
}

fn parse_max_wait(text: &str) -> Result<Duration, DurationError> {
    if ["0", "0s"].contains(&text) { Ok(Duration::ZERO) } else { parse_duration(text) }
}
