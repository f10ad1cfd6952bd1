//! What `tripod parallel` and `tripod xargs` share: Tripod's own options, and the way to a run of [`map`].
//!
//! A front end means what the program of its name means. So of the user's settings, it takes only those that cannot
//! change a result.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufRead, BufReader, Write};
use std::num::NonZeroUsize;
use std::os::unix::ffi::OsStrExt;
use std::process::ExitCode;
use std::sync::Arc;

use clap::{Args, Command, FromArgMatches};
use tripod_machine::estimates::Kind;
use tripod_machine::ledger;
use tripod_os::process;
use tripod_runner::Limits;

use crate::batch::engine::Plan;
use crate::batch::input::{Argument, Source};
use crate::batch::output::composed::{Composed, FrontEnd};
use crate::batch::output::texts::Texts;
use crate::batch::tasks::work::Work;
use crate::batch::template::values::Values;
use crate::batch::template::{Shell, Template};
use crate::settings;
use crate::verbs::map;
use crate::verbs::map::args::Options;
use getopt::Given;
use getopt::Known::{self, Own};
use getopt::Takes::{Nothing, Value};

pub(crate) mod getopt;

/// Tripod's own options. But for `--summary`, they are those of `tripod map`.
pub(crate) const OWN: &[Known] = &[
    Own("mem", Value("SIZE"), "Memory budget for all commands together, such as 2G"),
    Own("task-mem", Value("SIZE"), "Memory to reserve per command [default: learned]"),
    Own("use", Value("NAME=N"), "Give each command N units of a resource, such as gpu=1"),
    Own("priority", Value("LEVEL"), "Priority of the commands among all those of Tripod"),
    Own("no-learn", Nothing, "Do not use or update the estimates learned from earlier runs"),
    Own("summary", Nothing, "Print a summary at the end"),
    Own("log", Value("DIR"), "Write a run log to DIR, for `tripod why` and `tripod report`"),
    Own("logs", Value("WHERE"), "Write a run log to .tripod/runs (here) or below ~ (home)"),
    Own("metrics-addr", Value("ADDR"), "Show the run live in a browser, and serve metrics"),
    Own("allow-insecure", Nothing, "Allow --metrics-addr to serve other machines"),
];

/// The settings that a front end heeds.
const SETTINGS: [&str; 4] = ["mem", "task-mem", "priority", "no-learn"];

/// How many arguments of a command name it in messages, and tell the size of its input.
const VALUES_MAX: usize = 16;

/// A run before its commands are known.
#[derive(Debug)]
pub(crate) struct Launch {
    pub(crate) options: Options,
    pub(crate) limits: Limits,
    ledger: ledger::Settings,
}

impl Launch {
    /// Reads the settings, and Tripod's own options among `given`.
    ///
    /// # Errors
    /// A message about the first that is invalid.
    pub(crate) fn new(given: &Given, jobs: NonZeroUsize) -> Result<Self, String> {
        let mut options = options(given)?;
        options.jobs = Some(jobs);
        let ledger = ledger::Settings::load().map_err(|error| error.to_string())?;
        let limits = map::limits(&options, &ledger).map_err(|error| error.to_string())?;
        Ok(Self { options, limits, ledger })
    }

    /// Sets memory aside for blocks of input, and returns how many there may be.
    ///
    /// # Errors
    /// A message if not even one fits.
    pub(crate) fn set_aside(&mut self, block_bytes: usize) -> Result<NonZeroUsize, String> {
        map::set_aside(block_bytes, &mut self.limits).map_err(|error| error.to_string())
    }

    /// Runs `commands`, which are composed on a thread of their own, and returns the exit code. Commands with the same
    /// `template` learn from each other.
    ///
    /// # Errors
    /// A message about why nothing has started.
    pub(crate) fn run(
        self,
        front_end: Arc<dyn FrontEnd>,
        template: &[OsString],
        commands: impl Iterator<Item = io::Result<Argument>> + Send + 'static,
    ) -> Result<ExitCode, String> {
        let Self { options, limits, ledger } = self;
        let defaults = options.command_options(&ledger).map_err(|error| error.to_string())?;
        let kind = (!template.is_empty()).then(|| Kind::of(template));
        let lines = Template::of_lines(Shell::default());
        let work = Work::Map { template: lines, kind, options: Box::new(defaults) };
        let source = Source::composed(commands);
        let plan = map::plan(options, limits, ledger, work, source, Texts::default(), template);
        let plan = plan.map_err(|error| error.to_string())?;
        process::spare_leftovers();
        Ok(map::carry_out(Plan { front_end: Some(front_end), ..plan }))
    }
}

fn options(given: &Given) -> Result<Options, String> {
    let definition = Options::augment_args(Command::new("tripod").no_binary_name(true));
    let mut loaded = settings::load(&definition).map_err(|error| error.to_string())?;
    loaded.retain(|setting| SETTINGS.contains(&setting.name.as_str()));
    let mut flags = settings::flags(&definition, &loaded).map_err(|error| error.to_string())?;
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
    matches.and_then(|matches| Options::from_arg_matches(&matches)).map_err(|error| {
        let text = error.to_string();
        text.lines().next().unwrap_or_default().trim_start_matches("error: ").to_owned()
    })
}

/// A command for the run, and the `values` that it is for.
pub(crate) fn argument(command: Arc<dyn Composed>, values: &[Vec<u8>]) -> Argument {
    let first = values.iter().take(VALUES_MAX).map(|value| OsStr::from_bytes(value).to_owned());
    let first = Values::new(first).unwrap_or_default();
    let argument = match values.len() {
        ..=VALUES_MAX => Argument::from(first),
        // The size of the first files says nothing about the rest.
        _ => Argument::without_size(first),
    };
    Argument { composed: Some(command), ..argument }
}

/// Shows `question` and reads the answer from the terminal.
///
/// # Errors
/// If there is no terminal.
pub(crate) fn is_confirmed(question: &[u8]) -> io::Result<bool> {
    let mut terminal = BufReader::new(open_terminal()?);
    io::stderr().write_all(question)?;
    let mut answer = Vec::new();
    terminal.read_until(b'\n', &mut answer)?;
    Ok(matches!(answer.trim_ascii_start(), [b'y' | b'Y', ..]))
}

/// # Errors
/// If there is no terminal.
pub(crate) fn open_terminal() -> io::Result<File> {
    File::open("/dev/tty")
        .map_err(|error| io::Error::other(format!("cannot open the terminal: {error}")))
}

/// Prints the answer to an option such as `--version`.
pub(crate) fn answer(text: impl std::fmt::Display) -> ExitCode {
    match writeln!(io::stdout(), "{text}") {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => ExitCode::FAILURE,
        _ => ExitCode::SUCCESS,
    }
}
