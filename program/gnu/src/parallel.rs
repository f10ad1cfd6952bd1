//! GNU parallel 20221122.
//!
//! Arguments go from [`list`] through [`rows`] and [`batches`] into a [`template`]. With `--pipe`,
//! [`blocks`] become the [`stdin_data`] of commands. The [`composer`] makes a [`job`] from the
//! filled template and the data, and the engine starts that job.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs;
use std::io::{self, BufWriter, Write};
use std::num::NonZeroUsize;
use std::ops::ControlFlow::{self, Break, Continue};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use tripod_os::{capacity, load};
use tripod_text::console::say;
use tripod_text::failure::Failure;
use tripod_text::units::JOBS_MAX;

use crate::getopt::{GivenOptions, OptionError};
use crate::{Batch, answer};
use composer::Composer;
use counter::JobStatus;
use profile::CommandLine;
use run_setup::Printing;
use tripod_batch::engine::FrontEnd;
use tripod_batch::input::{Argument, ListSpec};
use tripod_batch::overwrite::BatchFiles;

mod assembly;
mod batches;
mod blocks;
mod composer;
mod conflicts;
mod counter;
mod error;
mod job;
mod job_templates;
mod list;
pub mod logins;
mod notation;
mod options;
mod outputs;
mod perl;
mod placeholder;
mod profile;
mod result_tables;
mod rows;
mod run_setup;
mod shell;
mod stdin_data;
mod tail;
mod template;
mod throttle;
mod transform;

pub const NAME: &str = "parallel";

/// The version of GNU parallel that this verb imitates.
const VERSION: u32 = 20_221_122;

/// The exit code for all errors of `parallel` itself.
pub const EXIT_ERROR: u8 = 255;

const AFTER_HELP: &str = "\
The options mean what they do for GNU parallel. A link called `parallel` to `tripod` does the same.

Exit codes: the number of failed commands, up to 101; 255 for another error.

Example:
  tripod parallel --mem 2G xz -9 -c {} '>' {.}.xz ::: *.tar";

/// The definition of the verb, for the help.
pub fn definition() -> clap::Command {
    let verb =
        clap::Command::new(NAME).about("Run a command line of GNU parallel within memory limits");
    options::TABLE.describe(verb.after_help(AFTER_HELP))
}

/// A command line of GNU parallel that has commands to run.
pub struct Invocation {
    pub given: GivenOptions,
    command: Vec<OsString>,
    lists: Vec<ListSpec>,
    protected: BatchFiles,
}

/// How much the engine runs at once, which limits how many commands are composed in advance.
pub struct Capacity {
    pub jobs: NonZeroUsize,
    /// How many blocks of `--pipe` fit into memory.
    pub blocks_max: NonZeroUsize,
    /// Whether the commands run on other machines, whose workers decide the number of jobs.
    pub is_remote: bool,
}

/// How the engine is to print the output of the commands. Each field is the option of `tripod map`
/// with that name.
pub struct OutputMode {
    pub line_buffer: bool,
    pub ungroup: bool,
    pub keep_order: bool,
}

/// Reads the `words` after the name of the program. An option such as `--version` is answered, and
/// gives an exit code. No output may replace one of the files with `settings`.
pub fn read(
    words: Vec<OsString>,
    settings: impl IntoIterator<Item = PathBuf>,
) -> Result<ControlFlow<ExitCode, Invocation>, Failure> {
    let CommandLine { given, typed, words: mut command, profiles } = profile::read(words)?;
    if let Some(code) = print_information(&given)? {
        return Ok(Break(code));
    }
    conflicts::check(&given)?;
    conflicts::warn_of_unused(&given, &typed);
    let lists = list::split_off(&mut command, &given)?;
    let protected = outputs::check(&given, settings, &profiles, &command, &lists)?;
    Ok(Continue(Invocation { given, command, lists, protected }))
}

impl Invocation {
    pub fn jobs(&self) -> Result<NonZeroUsize, OptionError> {
        jobs(&self.given)
    }

    /// The value of an option that takes a time, such as `timeout`.
    pub fn duration(&self, name: &'static str) -> Result<Option<Duration>, OptionError> {
        self.given.read(name, "a time such as 2.5 or 1m30s", notation::duration)
    }

    /// The size of a block, if standard input is cut into blocks that wait in memory.
    pub fn block_bytes(&self) -> Result<Option<usize>, Failure> {
        let reads_blocks = assembly::reads_blocks(&self.given);
        Ok(reads_blocks.then(|| stdin_data::block_bytes(&self.given)).transpose()?)
    }

    /// The file beside the job log that names the workers of a remote run.
    pub fn worker_file(&self) -> Option<PathBuf> {
        result_tables::beside_joblog(&self.given, "workers")
    }

    /// Makes the batch. With `--dry-run`, this prints the commands instead, and gives an exit code.
    pub fn compose(
        self,
        capacity: &Capacity,
    ) -> Result<ControlFlow<ExitCode, (Batch, OutputMode)>, Failure> {
        let Self { given, mut command, lists, protected } = self;
        let &Capacity { jobs, blocks_max, is_remote } = capacity;
        let mut composer = assembly::composer(&given, &mut command, lists, protected, jobs)?;
        if is_remote {
            let ahead = composer.permits.get() - jobs.get();
            composer.setup.counter.follow_workers(composer.slots.clone(), ahead, blocks_max);
        }
        composer.permits = composer.permits.min(blocks_max);
        if given.has("dry-run") {
            if given.has("results") || given.has("files") {
                say("--dry-run prints the commands, and saves no output");
            }
            return print_commands(composer).map(Break).or_else(|error| match error.kind() {
                io::ErrorKind::BrokenPipe => Ok(Break(ExitCode::SUCCESS)),
                _ => Err(Failure::new(error)),
            });
        }
        let printing = composer.setup.printing;
        let line_buffer = printing == Printing::ByLine;
        let ungroup = printing == Printing::Direct && is_remote;
        let keep_order = composer.setup.keeps_order && !line_buffer && !ungroup;
        let output = OutputMode { line_buffer, ungroup, keep_order };
        let is_tailed = given.has("line-buffer") && printing == Printing::AtTheEnd;
        let front_end = Arc::clone(&composer.setup.counter);
        let commands = Box::new(commands(composer, is_tailed));
        Ok(Continue((Batch { front_end, template: command, commands }, output)))
    }
}

/// The jobs of the `composer`, as the engine takes them. If the output `is_tailed`, a thread prints
/// the lines of the oldest job as they come.
fn commands(
    mut composer: Composer,
    is_tailed: bool,
) -> impl Iterator<Item = io::Result<Argument>> + Send {
    let mut tail_queue = None;
    std::iter::from_fn(move || composer.next().transpose()).map(move |job| {
        let job = Arc::new(job?);
        if is_tailed {
            // The thread ends early if standard output is closed.
            let _ = tail_queue.get_or_insert_with(tail::start).send(Arc::downgrade(&job));
        }
        let argument = crate::argument(job.clone(), &job.values);
        let size_bytes = Some(job.data_bytes).filter(|bytes| *bytes > 0).or(argument.size_bytes);
        Ok(Argument { size_bytes, ..argument })
    })
}

/// Handles an option that only prints information, such as `--version`.
fn print_information(given: &GivenOptions) -> Result<Option<ExitCode>, OptionError> {
    let wanted =
        given.read("minversion", "a version such as 20170422", |text| text.parse::<u32>().ok())?;
    let text = if given.has("help") {
        definition().bin_name("tripod parallel").render_help().to_string()
    } else if given.has("version") {
        crate::version(format_args!("GNU parallel {VERSION}"))
    } else if given.has("max-line-length-allowed") {
        batches::LINE_BYTES_POSSIBLE.to_string()
    } else if given.has("number-of-threads") {
        capacity::processors().to_string()
    } else if given.has("number-of-cores") {
        load::cores().to_string()
    } else if given.has("number-of-sockets") {
        load::sockets().to_string()
    } else if wanted.is_some() {
        VERSION.to_string()
    } else {
        return Ok(None);
    };
    let code = answer(text);
    Ok(Some(if wanted > Some(VERSION) { ExitCode::from(EXIT_ERROR) } else { code }))
}

fn jobs(given: &GivenOptions) -> Result<NonZeroUsize, OptionError> {
    let processors = if given.has("use-sockets-instead-of-threads") {
        load::sockets()
    } else if given.has("use-cores-instead-of-threads") {
        load::cores()
    } else {
        tripod_machine::allocation::processors().get()
    };
    let in_file = |name: &str| notation::jobs(&fs::read_to_string(name).ok()?, processors);
    let parse = |text: &str| notation::jobs(text, processors).or_else(|| in_file(text));
    let jobs = given.read("jobs", "a number such as 4, 50% or +2, or a file with one", parse)?;
    let usual = if given.has("tee") {
        0
    } else if given.has("tty") {
        1
    } else {
        processors
    };
    Ok(NonZeroUsize::new(jobs.unwrap_or(usual)).unwrap_or(JOBS_MAX))
}

fn print_commands(mut composer: Composer) -> io::Result<ExitCode> {
    let mut out = BufWriter::new(io::stdout().lock());
    let mut running = VecDeque::new();
    while let Some(job) = composer.next()? {
        job.write_line(&job.text, &mut out)?;
        let end = if job.is_skipped { JobStatus::SKIPPED } else { JobStatus::SUCCESS };
        if job.setup.counter.count(end).is_some() {
            break;
        }
        // Keep the latest jobs alive, so that the job slots rotate as in a real run.
        running.push_back(job);
        if running.len() >= composer.permits.get().min(composer.evaluator.jobs) {
            running.pop_front();
        }
    }
    out.flush()?;
    Ok(ExitCode::from(composer.setup.counter.exit_code(None, false)))
}
