//! `tripod share`: runs one command in the foreground, as a member of the machine's [ledger].
//!
//! The process that the user has started [waits](wait) until the ledger admits the command, and
//! then forks. The parent stays as the [proxy] for the command: it passes signals on, and stops and
//! ends as the command does. The child, the [watcher](watch), starts and measures the command. The
//! watcher also takes repeated turns in the ledger: in a turn, it publishes the command's entry and
//! reads the other entries.
//!
//! The proxy, the watcher and the command are all in the caller's process group, so the command
//! keeps the terminal. If the proxy or the watcher is killed, the survivor kills the command before
//! the ledger gives the command's share away.

use std::ffi::OsString;
use std::num::NonZeroUsize;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::{Args, FromArgMatches, Subcommand};
use tripod_machine::ledger::label::Label;
use tripod_machine::ledger::settings::parse_memory;
use tripod_machine::ledger::settings::priority_parser;
use tripod_machine::ledger::{self, Member, Settings};
use tripod_machine::resources::{ResourceRequest, Uses};
use tripod_machine::rules::{Entry, EntryState};
use tripod_model::Priority;
use tripod_os::process::launch::{self, ProgramStart};
use tripod_os::process::reaper::ExitStatus;
use tripod_text::console::say;
use tripod_text::failure::Failure;
use tripod_text::printable;
use tripod_text::units::{DurationError, parse_duration, parse_jobs, whole_ms};

use ended::EndedCommand;
use estimate::{Estimate, RunUsage, SizeSource};
use jobs::NestedCall;
use notice::Notices;
use shims::{SelfCalls, StartEnvironment};
use wait::{NotAdmitted, WaitAllowance};

mod channel;
mod ended;
mod estimate;
mod forget;
mod group_signals;
mod jobs;
mod jobserver;
mod list;
mod notice;
mod proxy;
mod runner;
mod shims;
mod started;
mod wait;
mod watch;

pub use list::Listing;
pub use shims::inspect::{Shim, ShimState, installed_shims};
pub use shims::shell_word;

/// Exit codes: `EX_TEMPFAIL` of sysexits.h, and the codes of `env` and `timeout`.
const EXIT_WAIT_TIMED_OUT: u8 = 75;
const EXIT_OWN_FAILURE: u8 = 125;
const EXIT_CANNOT_RUN: u8 = 126;
const EXIT_NOT_FOUND: u8 = 127;

/// The number of this process's command in the ledger. `tripod share` runs only one command.
const COMMAND_NUMBER: u64 = 0;

const AFTER_HELP: &str = "\
A parallel build that does not fit into memory is slowed: its jobs take turns.

The command keeps the terminal, standard input, signals and its exit code. It starts when the machine has room for what \
it needed before in this repository or directory; an unknown one starts at once. One that outgrows the budget is \
paused for older ones, and one that would take the last memory of the machine is killed. Builds of make and cargo share the processors through a jobserver.

Settings of the machine are in ~/.config/tripod/config.toml, or for all users in /etc/tripod/config.toml:
  [share]
  mem = \"24G\"                 # default: 80% of the available memory
  jobs = 8                    # default: the processors
  threads = true              # tell pytest-xdist, Go, OpenMP and others their share of them
  cgroups = false             # default: commands get control groups where the system allows them
  dir = \"/run/tripod-share\"   # all who may write there share one budget
  [share.resources]
  gpu = 2

Exit codes: that of the command; 75 after --max-wait, 2 bad usage, 125 a failure of tripod, 126 the command cannot be \
run, 127 it was not found, 137 it was killed for memory.

Examples:
  tripod share -- make -j 64
  tripod share -- cargo test
  tripod share --mem 6G -j 4 -- make
  tripod share --max-mem 4G -- npx jest
  tripod share --use gpu=1 -- python train.py
  tripod share --lock database -- npm test
  tripod share install
  tripod share ls";

/// Run a command within one budget for the whole machine.
#[derive(Debug, Args)]
#[command(
    after_help = AFTER_HELP,
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    disable_help_subcommand = true,
    override_usage = "tripod share [OPTIONS] -- <COMMAND>...\n       tripod share <ls|install|uninstall|forget> [OPTIONS]"
)]
pub struct ShareArgs {
    #[command(subcommand)]
    verb: Option<Verb>,

    #[command(flatten)]
    command: CommandArgs,
}

#[derive(Debug, Args)]
struct CommandArgs {
    /// The program and its arguments
    #[arg(value_name = "COMMAND", required = true, trailing_var_arg = true)]
    words: Vec<OsString>,

    /// Memory that the command needs, such as 6G [default: learned from its earlier runs]
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    mem: Option<u64>,

    /// Kill the command if it uses more than SIZE
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    max_mem: Option<u64>,

    /// Let make, ninja or cargo run up to N jobs; a lower limit of their own stays
    #[arg(short = 'j', long, value_name = "N", value_parser = parse_jobs, allow_negative_numbers = true)]
    jobs: Option<NonZeroUsize>,

    /// Wait for N units of a resource from the settings, such as gpu=1; can be repeated
    #[arg(long = "use", value_name = "NAME=N")]
    uses: Vec<ResourceRequest>,

    /// Wait until no other command has the lock NAME, which can be any text; can be repeated
    #[arg(long = "lock", value_name = "NAME", value_parser = ResourceRequest::lock)]
    locks: Vec<ResourceRequest>,

    /// Give up with exit code 75 if the command cannot start within TIME, such as 10m; 0 does not
    /// wait. Pauses of the whole command count too, and end when TIME is used up
    #[arg(long, value_name = "TIME", value_parser = parse_max_wait)]
    max_wait: Option<Duration>,

    /// Commands with a higher priority start first, and are paused last
    #[arg(long, value_name = "LEVEL", default_value = "normal", value_parser = priority_parser())]
    priority: Priority,

    /// Never pause the command or its jobs, as for a server or a test with time limits
    #[arg(long)]
    no_pause: bool,

    /// Pause tests and other jobs as early as compilers, for a command without time limits
    #[arg(long, conflicts_with = "no_pause")]
    pause_early: bool,

    /// Allow killing the command and running it again when memory runs out
    #[arg(long)]
    rerun: bool,

    /// Do not use or update the estimates learned from earlier runs
    #[arg(long)]
    no_learn: bool,

    /// Print events on standard error as lines of JSON
    #[arg(long)]
    json: bool,

    /// Do not say when the command waits, is paused or exceeds the budget
    #[arg(short = 'q', long, conflicts_with = "json")]
    quiet: bool,

    /// The caller is a shim: look for the program in PATH, and skip the shims there
    #[arg(long, hide = true)]
    shim: bool,
}

#[derive(Debug, Subcommand)]
enum Verb {
    Ls(list::ListArgs),
    Install(shims::InstallArgs),
    Uninstall(shims::UninstallArgs),
    Forget(forget::ForgetArgs),
}

/// The command, and how the caller wants it to be run.
#[derive(Debug)]
struct Invocation {
    words: Vec<OsString>,
    environment: StartEnvironment,
    /// The command's request to the ledger.
    entry: Entry,
    /// The size given with `--mem`.
    given_bytes: Option<u64>,
    /// The size given with `--max-mem`.
    limit_bytes: Option<u64>,
    /// Whether jobs within the command may be paused. Such pauses go on after `--max-wait` is used
    /// up, since the command as a whole still makes progress.
    may_pause_jobs: bool,
    pauses_early: bool,
    /// The number of jobs that the caller has asked for.
    jobs: Option<NonZeroUsize>,
    estimate: Estimate,
    notices: Notices,
    wait_allowance: WaitAllowance,
    /// The record for the list of ended commands, filled in as far as it is known.
    ended: EndedCommand,
}

impl Invocation {
    /// Saves the time and memory of the ended command for later estimates, and adds the command to
    /// the list for `tripod share ls --ended`.
    fn record_end(&mut self, status: ExitStatus, was_signalled: bool, used: RunUsage) {
        self.estimate.learn(status, was_signalled, used);
        let (exit_code, signal) = match status {
            ExitStatus::Code(code) => (Some(code), None),
            ExitStatus::Signal(signal) => (None, Some(signal)),
        };
        let known = std::mem::take(&mut self.ended);
        EndedCommand {
            exit_code,
            signal,
            ran_ms: whole_ms(used.ran),
            processor_ms: whole_ms(used.processor_time),
            memory_peak_bytes: used.peak_bytes,
            ..known
        }
        .save();
    }
}

/// Why a shim has no program to run.
#[derive(Debug, thiserror::Error)]
enum CallError {
    #[error(
        "cannot start {0}: PATH has only its shim; install it, or run `tripod share uninstall {0}`"
    )]
    OnlyShim(String),
    #[error(
        "cannot start {0}: it calls itself through `tripod share`; write the shims with `tripod share install`, and keep other programs out of their directory"
    )]
    CallsItself(String),
}

/// Parses the `arguments` as those of `program`, runs the verb, and returns its exit code.
pub fn main(program: clap::Command, arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    let program = program.no_binary_name(true).max_term_width(100);
    let mut arguments = Vec::from_iter(arguments);
    shims::expand_script_call(&mut arguments);
    // A command line that begins with `--` or `--shim` has no verb. Parse it without defining the
    // verbs, which would delay the command.
    if arguments.first().is_some_and(|first| first == "--" || first == "--shim")
        && let Ok(matches) =
            CommandArgs::augment_args(program.clone()).try_get_matches_from(&arguments)
        && let Ok(command) = CommandArgs::from_arg_matches(&matches)
    {
        return run(ShareArgs { verb: None, command });
    }
    // Read `--max-wait 5m install make` as `install --max-wait 5m make`, and likewise with
    // `--shims`. Otherwise the line would run the system's program `install`, which, given two
    // tools, would copy one over the other.
    let mut before_command = arguments.iter().take_while(|word| *word != "--");
    if let Some(at) = before_command.position(|word| word == "install")
        && matches!(&arguments[..at], [option, _] if option == "--max-wait" || option == "--shims")
        && shims::are_tools(&arguments[at + 1..])
    {
        arguments[..=at].rotate_right(1);
    }
    let mut definition = ShareArgs::augment_args(program);
    let mut matches = definition.try_get_matches_from_mut(&arguments);
    if names_program(&arguments, matches.as_ref().is_err_and(clap::Error::use_stderr)) {
        arguments.insert(0, "--".into());
        matches = definition.try_get_matches_from_mut(&arguments);
    }
    let args = matches.and_then(|matches| ShareArgs::from_arg_matches(&matches));
    run(args.unwrap_or_else(|error| printable::usage_error(error).exit()))
}

/// Whether the first word is the name of a verb but means a program, as in
/// `tripod share install -m 755 a b`. Such command lines worked before these verbs existed, and
/// must keep working.
fn names_program(arguments: &[OsString], is_refused_by_verb: bool) -> bool {
    let Some((first, rest)) = arguments.split_first() else { return false };
    let copies_file =
        || first == "install" && matches!(rest, [source, _, ..] if Path::new(source).is_file());
    let has_own_option = || {
        rest.iter()
            .filter_map(|word| word.to_str()?.split('=').next())
            .any(|word| ["--shims", "--max-wait"].contains(&word))
    };
    // Every machine has a program `install`, so its arguments decide. If `PATH` has a program named
    // `uninstall` or `forget`, that program runs.
    let is_for_program = match first.to_str() {
        Some("install") => (is_refused_by_verb || copies_file()) && !shims::are_tools(rest),
        name => matches!(name, Some("uninstall" | "forget")),
    };
    is_for_program && !has_own_option() && shims::in_path(first).next().is_some()
}

/// Runs the verb and returns its exit code.
pub fn run(args: ShareArgs) -> ExitCode {
    let settings = || Settings::load().map_err(Failure::usage);
    let done = match &args.verb {
        Some(Verb::Ls(args)) => settings().and_then(|settings| list::main(args, settings)),
        Some(Verb::Install(args)) => shims::install(args),
        Some(Verb::Uninstall(args)) => shims::uninstall(args),
        Some(Verb::Forget(args)) => forget::main(args),
        None => settings().and_then(|settings| share(args.command, settings)),
    };
    done.unwrap_or_else(Failure::report)
}

fn share(mut args: CommandArgs, mut settings: Settings) -> Result<ExitCode, Failure> {
    tripod_os::process::inherited::survive_file_size_limit();
    let uses = settings.uses(&[&args.uses[..], &args.locks].concat()).map_err(Failure::usage)?;
    let label = Label::here(&args.words);
    let self_calls = SelfCalls::of(&args.words, args.shim);
    let mut environment = find_program(&mut args, &self_calls)?;
    environment.nested = (settings.is_enabled && !settings.accounts).then(|| NestedCall {
        pid: std::process::id(),
        may_pause: !args.no_pause,
        given_bytes: args.mem,
        pauses_early: args.pause_early,
    });
    if args.shim && runner::starts_application(&args.words) {
        return Ok(replace_with(args.words, &StartEnvironment::default(), args.jobs, &self_calls));
    }
    let has_events = args.json && settings.accounts;
    settings.accounts &= args.mem.is_some() || !estimate::is_query(&args.words);
    let may_run_unwatched = uses.is_empty() && args.max_mem.is_none();
    if may_run_unwatched && !settings.accounts && !has_events {
        return Ok(replace_with(args.words, &environment, args.jobs, &self_calls));
    }
    let may_pause_jobs = settings.accounts && !args.no_pause;
    let mut member = Member::new(settings, label.clone());
    let estimate = Estimate::of(&args.words, !args.no_learn);
    let (mut entry, need) = request(&args, &estimate, uses);
    let base_bytes = estimate.base_bytes().filter(|_| may_pause_jobs && args.mem.is_none());
    let mut notices = Notices::new(args.json, args.quiet);
    let mut wait_allowance = WaitAllowance::new(args.max_wait);
    let started = entry.arrived;
    let running = Entry { state: EntryState::Running, started, active: started, ..entry };
    let admitted = if need == SizeSource::Learned
        && !args.json
        && watch::ends_before_first_turn(&entry)
    {
        // Start without asking the ledger, since using its files would take longer than the
        // command. If the command runs longer than expected, its first turn adds it to the
        // ledger.
        member.add(running);
        Ok(())
    } else {
        member.add(entry);
        match wait::until_admitted(&mut member, need, base_bytes, &mut notices, &mut wait_allowance)
        {
            // The jobs of a build can take turns without a ledger, as in a container in which
            // nothing is writable.
            Err(NotAdmitted::LedgerUnusable) if may_run_unwatched && may_pause_jobs => {
                member.add(running);
                Ok(())
            }
            admitted => admitted,
        }
    };
    // If the ledger has admitted a build with no more than its base size, lower the saved request
    // too. The watcher may ask for that reservation again later.
    if let Some((bytes, own)) = base_bytes.zip(member.entry(COMMAND_NUMBER))
        && own.need_bytes <= bytes
    {
        entry.need_bytes = entry.need_bytes.min(bytes);
    }
    notices.is_build = base_bytes.is_some();
    let waited_ms = whole_ms(ledger::now().saturating_sub(entry.arrived));
    let ended = EndedCommand { label, waited_ms, ..EndedCommand::default() };
    Ok(match admitted {
        Ok(()) => {
            let invocation = Invocation {
                words: args.words,
                environment,
                entry,
                given_bytes: args.mem,
                limit_bytes: args.max_mem,
                may_pause_jobs,
                pauses_early: args.pause_early,
                jobs: args.jobs,
                estimate,
                notices,
                wait_allowance,
                ended,
            };
            proxy::run(member, invocation)
        }
        Err(NotAdmitted::GaveUp) => {
            ended.save();
            ExitCode::from(EXIT_WAIT_TIMED_OUT)
        }
        // A build should not fail because the ledger is unusable, so run it unwatched. That is not
        // possible for a command with resources, locks or `--max-mem`.
        Err(NotAdmitted::LedgerUnusable) if may_run_unwatched => {
            replace_with(args.words, &environment, args.jobs, &self_calls)
        }
        Err(NotAdmitted::LedgerUnusable) => ExitCode::from(EXIT_OWN_FAILURE),
    })
}

/// The command's entry for the ledger, and the source of the memory size in it.
fn request(args: &CommandArgs, estimate: &Estimate, uses: Uses) -> (Entry, SizeSource) {
    let need_bytes = args.mem.or_else(|| estimate.memory_bytes(args.rerun)).unwrap_or(0);
    let need = if args.mem.is_some() { SizeSource::Given } else { estimate.need() };
    let entry = Entry {
        number: COMMAND_NUMBER,
        priority: args.priority,
        arrived: ledger::now(),
        expected: estimate.duration(),
        load: estimate.load(),
        need_bytes: need_bytes.min(args.max_mem.unwrap_or(u64::MAX)),
        is_guess: need == SizeSource::Guessed,
        may_pause: !args.no_pause,
        may_rerun: args.rerun,
        uses,
        ..Entry::default()
    };
    (entry, need)
}

/// If the caller is a shim, replaces the first word with the path of the real program. Refuses a
/// command that keeps calling itself.
fn find_program(
    args: &mut CommandArgs,
    self_calls: &SelfCalls,
) -> Result<StartEnvironment, Failure> {
    let program = &mut args.words[0];
    let name = program.display().to_string();
    if self_calls.count >= SelfCalls::MAX {
        return Err(Failure::new(CallError::CallsItself(name)).exit_code(EXIT_CANNOT_RUN));
    }
    if !args.shim {
        return Ok(StartEnvironment::of_program(program));
    }
    let found = shims::find_tool(program, self_calls)
        .ok_or_else(|| Failure::new(CallError::OnlyShim(name)).exit_code(EXIT_NOT_FOUND))?;
    let environment = StartEnvironment::of_tool(program, &found);
    *program = found.into();
    Ok(environment)
}

/// Replaces this process with the command. Returns only if that fails.
fn replace_with(
    mut words: Vec<OsString>,
    environment: &StartEnvironment,
    jobs: Option<NonZeroUsize>,
    self_calls: &SelfCalls,
) -> ExitCode {
    let mut variables = jobserver::limits::of_jobs(&mut words, jobs);
    variables.push(self_calls.variable());
    variables.extend(environment.variables());
    let call = ProgramStart { words: &words, name: environment.name.as_deref(), variables };
    ExitCode::from(cannot_start(&words, &launch::replace(call)))
}

/// Says why the command has not started, and returns the exit code that a shell would.
fn cannot_start(words: &[OsString], error: &std::io::Error) -> u8 {
    say(format_args!("cannot start {}: {error}", words[0].display()));
    if error.kind() == std::io::ErrorKind::NotFound { EXIT_NOT_FOUND } else { EXIT_CANNOT_RUN }
}

fn parse_max_wait(text: &str) -> Result<Duration, DurationError> {
    if ["0", "0s"].contains(&text) { Ok(Duration::ZERO) } else { parse_duration(text) }
}
