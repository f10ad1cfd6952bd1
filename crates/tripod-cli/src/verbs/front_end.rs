//! The common part of the front ends `tripod parallel` and `tripod xargs`: Tripod's own options, and the call of the
//! engine.
//!
//! A front end behaves like the GNU program of the same name. Of the user's Tripod settings, it therefore uses only
//! those that cannot change a result.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::{LazyLock, Mutex, PoisonError};

use clap::{Args, Command, FromArgMatches};
use tripod_machine::estimates::Kind;
use tripod_os::process;
use tripod_os::write_watch::WriteWatch;
use tripod_text::console::ignore_broken_pipe;
use tripod_text::failure::Failure;

use crate::settings;
use crate::verbs::launch::{BatchArgs, Launch, PerMachine};
use getopt::OptionSpec::{self, Own};
use getopt::Takes::{Nothing, Value};
use getopt::{GivenOptions, OptionError};
use tripod_batch::engine::FrontEnd;
use tripod_batch::input::{Argument, Source};
use tripod_batch::output::ComposedCommand;
use tripod_batch::tasks::Work;
use tripod_batch::template::{Shell, Template, Values};

pub(crate) mod getopt;

/// Tripod's own options. Except for `--summary`, `tripod map` has the same options.
pub(crate) const OWN: &[OptionSpec] = &[
    Own("mem", Value("SIZE"), "Memory budget for all commands together, such as 2G"),
    Own("task-mem", Value("SIZE"), "Memory to reserve per command [default: learned]"),
    Own("use", Value("NAME=N"), "Give each command N units of a resource, such as gpu=1"),
    Own("priority", Value("LEVEL"), "Priority of the commands among all those of Tripod"),
    Own("no-learn", Nothing, "Do not use or update the estimates learned from earlier runs"),
    Own("no-rerun", Nothing, "Never start a command twice, even if it is killed for memory"),
    Own("summary", Nothing, "Print a summary at the end"),
    Own("log", Value("DIR"), "Write a run log to DIR, for `tripod why` and `tripod report`"),
    Own("logs", Value("WHERE"), "Write a run log to .tripod/runs (here) or below ~ (home)"),
    Own("metrics-addr", Value("ADDR"), "Show the run live in a browser, and serve metrics"),
    Own("allow-insecure", Nothing, "Allow --metrics-addr to serve other machines"),
];

/// The settings that apply to a front end.
const SETTINGS: [&str; 4] = ["mem", "task-mem", "priority", "no-learn"];

/// Only this many of a command's first arguments name it in messages. For a command with more arguments, the size of its
/// input is not measured.
const VALUES_MAX: usize = 16;

/// Runs `commands`, which are composed on a thread of their own, and returns the exit code. Commands with the same
/// `template` learn from each other.
pub(super) fn run(
    mut launch: Launch,
    front_end: Arc<dyn FrontEnd>,
    template: &[OsString],
    commands: impl Iterator<Item = io::Result<Argument>> + Send + 'static,
) -> Result<ExitCode, Failure> {
    let options = Box::new(launch.command_options()?);
    let kind = (!template.is_empty()).then(|| Kind::of(template));
    let work = Work::Map { template: Template::of_lines(Shell::default()), kind, options };
    launch.front_end = Some(front_end);
    launch.limits = launch.limits.softened();
    process::spare_leftovers();
    launch.run(&work, Source::Stream(Box::new(commands)), template)
}

/// The options of a run: the settings, and Tripod's own options among `given`.
pub(super) fn arguments(given: &GivenOptions, jobs: NonZeroUsize) -> Result<BatchArgs, Failure> {
    let definition = BatchArgs::augment_args(Command::new("tripod").no_binary_name(true));
    let mut loaded = settings::load(&definition).map_err(Failure::usage)?;
    loaded.retain(|setting| SETTINGS.contains(&setting.name.as_str()));
    let mut flags = settings::flags(&definition, &loaded).map_err(Failure::usage)?;
    flags.push("--progress=none".into());
    flags.extend((!given.has("summary")).then(|| "--quiet".into()));
    flags.extend((!given.has("log") && !given.has("logs")).then(|| "--no-log".into()));
    for (name, value) in given.own().filter(|(name, _)| *name != "summary") {
        let mut flag = OsString::from(format!("--{name}"));
        if let Some(value) = value {
            flag.extend([OsStr::new("="), OsStr::from_bytes(value)]);
        }
        flags.push(flag);
    }
    let matches = settings::can_be_overridden(definition).try_get_matches_from(flags);
    let mut args = matches
        .and_then(|matches| BatchArgs::from_arg_matches(&matches))
        .map_err(OptionError::Own)?;
    args.jobs = Some(PerMachine { here: jobs, text: jobs.to_string() });
    Ok(args)
}

/// Wraps a composed command and its `values` for the engine.
pub(crate) fn argument(command: Arc<dyn ComposedCommand>, values: &[Vec<u8>]) -> Argument {
    let first = values.iter().take(VALUES_MAX).map(|value| OsStr::from_bytes(value).to_owned());
    let first = Values::new(first).unwrap_or_default();
    let argument = match values.len() {
        ..=VALUES_MAX => Argument::from(first),
        // Leave the size unknown, because the size of the first files says nothing about the rest.
        _ => Argument { values: first, ..Argument::default() },
    };
    Argument { composed: Some(command), ..argument }
}

/// Replaces each occurrence of `old` in `text`.
pub(crate) fn replace_all(text: &[u8], old: &[u8], new: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    let mut copied = 0;
    for start in memchr::memmem::find_iter(text, old) {
        out.extend([&text[copied..start], new].concat());
        copied = start + old.len();
    }
    out.extend(&text[copied..]);
    out
}

/// Shows `question` and reads the answer from the terminal.
pub(crate) fn is_confirmed(question: &[u8]) -> io::Result<bool> {
    let mut terminal = BufReader::new(open_terminal()?);
    io::stderr().write_all(question)?;
    let mut answer = Vec::new();
    terminal.read_until(b'\n', &mut answer)?;
    Ok(matches!(answer.trim_ascii_start(), [b'y' | b'Y', ..]))
}

pub(crate) fn open_terminal() -> io::Result<File> {
    File::open("/dev/tty")
        .map_err(|error| io::Error::other(format!("cannot open the terminal: {error}")))
}

/// The text for `--version`. Scripts read the first line, so that line is the version line of the `original` program.
pub(crate) fn version(original: impl std::fmt::Display) -> String {
    let own = env!("CARGO_PKG_VERSION");
    format!(
        "{original}\nThis is not the GNU program, but tripod {own}, which is compatible with it."
    )
}

/// Prints the answer to an option such as `--version`.
pub(crate) fn answer(text: impl std::fmt::Display) -> ExitCode {
    let printed = ignore_broken_pipe(writeln!(io::stdout(), "{text}"));
    if printed.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The state of standard output when a command that shares it was started.
#[derive(Debug, Clone, Copy)]
pub(super) struct StdoutMark(Option<u64>);

impl StdoutMark {
    pub(super) fn now() -> Self {
        static WATCH: LazyLock<Mutex<WriteWatch>> =
            LazyLock::new(|| Mutex::new(WriteWatch::new(io::stdout())));
        Self(WATCH.lock().unwrap_or_else(PoisonError::into_inner).mark())
    }

    /// Whether any command may have printed since this mark was taken. The system does not say which command.
    pub(super) fn may_have_changed(self) -> bool {
        self.0.is_none() || self.0 != Self::now().0
    }
}
