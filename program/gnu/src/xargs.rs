//! The `xargs` of GNU findutils 4.9.
//!
//! [`options`] reads the command line, and [`items`] reads the input. [`batches`] combines the two
//! into command lines. [`command`] starts each command line, and maps its status to the exit code.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, BufReader};
use std::num::NonZeroUsize;
use std::ops::ControlFlow::{self, Break, Continue};
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use tripod_runner::slots::Slots;
use tripod_text::console::say;
use tripod_text::failure::Failure;
use tripod_text::units::Size;

use crate::getopt::GivenOptions;
use crate::{Batch, terminal};
use batches::CommandLines;
use command::{XargsCommand, XargsRun};
use options::{TABLE, XargsOptions};
use tripod_batch::input::Argument;
use tripod_batch::input::splitter::InputPosition;
use tripod_batch::overwrite::ProtectedFiles;
use tripod_text::no_effect;

mod batches;
mod command;
mod items;
mod options;

pub const NAME: &str = "xargs";

/// The exit code for all errors of `xargs` itself.
pub const EXIT_ERROR: u8 = 1;

/// How many command lines to compose ahead of the running commands.
const AHEAD_MAX: usize = 8;

const AFTER_HELP: &str = "\
The options mean what they do for GNU xargs. A link called `xargs` to `tripod` does the same.

Exit codes: 0 success, 123 a command failed, 124 one exited with 255, 125 one was killed, \
126 COMMAND cannot be run, 127 it was not found, 1 another error.

Example:
  find . -name '*.log' -print0 | tripod xargs --mem 2G -0 -n 1 -P 8 xz -9";

/// Why `tripod xargs` starts no command.
#[derive(Debug, thiserror::Error)]
enum XargsError {
    #[error("cannot open {path}: {error}")]
    Open { path: PathBuf, error: io::Error },
    #[error("cannot read standard input: {0}")]
    Stdin(io::Error),
    #[error("--process-slot-var needs the name of a variable")]
    SlotVariable,
}

/// Why the input cannot be made into command lines.
#[derive(Debug, thiserror::Error)]
enum ItemError {
    /// Something is too long. The text names it, and includes the verb, as in "the command is".
    #[error("{0} too long for a command line; -s sets the limit")]
    TooLong(&'static str),
    #[error(
        "{place} is too long for a command line, which has room for {limit}; -s sets the limit"
    )]
    LongItem { place: InputPosition, limit: Size },
    #[error("unmatched {} in {place}; with -0 or -d '\\n', quotes are plain text", char::from(*quote))]
    UnclosedQuote { place: InputPosition, quote: u8 },
    #[error("-I needs a text to replace")]
    EmptyPlaceholder,
    #[error(transparent)]
    Read(io::Error),
}

/// The definition of the verb, for the help.
pub fn definition() -> clap::Command {
    let verb = clap::Command::new(NAME).about("Run a command line of xargs within memory limits");
    TABLE.describe(verb.after_help(AFTER_HELP))
}

/// A command line of `xargs` that has commands to run.
pub struct Invocation {
    pub given: GivenOptions,
    pub jobs: NonZeroUsize,
    pub batch: Batch,
}

/// Reads the `words` after the name of the program. An option such as `--version` is answered, and
/// gives an exit code.
pub fn read(words: Vec<OsString>) -> Result<ControlFlow<ExitCode, Invocation>, Failure> {
    let (given, mut words) = TABLE.parse(words)?;
    if given.has("help") {
        return Ok(Break(crate::answer(definition().bin_name("tripod xargs").render_help())));
    }
    if given.has("version") {
        return Ok(Break(crate::answer(crate::version("xargs (GNU findutils) 4.9.0"))));
    }
    let options = XargsOptions::from_options(&given)?;
    if given.has("show-limits") {
        say(options.length);
    }
    if words.is_empty() {
        words.push("echo".into());
    }
    let typed = Vec::from_iter(given.iter().map(|(name, _)| name));
    no_effect::apply(&[crate::METRICS_RULE], &typed, |name| given.has(name));
    let list = OsStr::from_bytes(options.file.as_deref().unwrap_or(b"-"));
    ProtectedFiles::default().add_input("the input", list).check_stdout()?;
    let input = open(options.file.as_deref()).map_err(Failure::new)?;
    let batches =
        CommandLines::new(&words, BufReader::new(input), &options).map_err(Failure::new)?;
    let jobs = options.jobs;
    let shared = Arc::new(XargsRun::new(options));
    let commands = Box::new(commands(batches, Arc::clone(&shared)));
    let batch = Batch { front_end: shared, template: words, commands };
    Ok(Continue(Invocation { given, jobs, batch }))
}

fn open(file: Option<&[u8]>) -> Result<File, XargsError> {
    match file.map(OsStr::from_bytes) {
        Some(path) => {
            File::open(path).map_err(|error| XargsError::Open { path: path.into(), error })
        }
        None => io::stdin().as_fd().try_clone_to_owned().map(File::from).map_err(XargsError::Stdin),
    }
}

fn commands(
    mut batches: CommandLines<BufReader<File>>,
    shared: Arc<XargsRun>,
) -> impl Iterator<Item = io::Result<Argument>> + Send {
    let slots = Slots::default();
    let mut next = move || {
        let options = &shared.options;
        // With `--process-slot-var` or `-p`, no command is composed in advance: the variable must
        // hold the number of a real job slot, and the question must come when its command can
        // start.
        let is_exact = options.slot_variable.is_some() || options.asks;
        loop {
            let Some(batch) = batches.next().map_err(io::Error::other)? else { return Ok(None) };
            let ahead = if is_exact { 0 } else { AHEAD_MAX };
            let slot = slots.wait_for_one_of(options.jobs.saturating_add(ahead));
            let command = XargsCommand::new(batch.words, slot, Arc::clone(&shared));
            if !options.asks || terminal::is_confirmed(&command.question())? {
                return Ok(Some(crate::argument(Arc::new(command), &batch.items)));
            }
        }
    };
    std::iter::from_fn(move || next().transpose())
}
