//! `tripod parallel`: GNU parallel 20221122, within a memory budget.
//!
//! Arguments go from [`list`] through [`rows`] and [`batches`] into a [`template`]. With `--pipe`, [`blocks`] become the
//! [`stdin_data`] of commands. The [`composer`] makes a [`job`] from the filled template and the data, and the engine
//! starts that job.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs;
use std::io::{self, BufWriter, Write};
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::sync::Arc;

use tripod_os::{capacity, load};
use tripod_text::console::say;
use tripod_text::failure::Failure;
use tripod_text::units::JOBS_MAX;

use crate::verbs::front_end::getopt::{GivenOptions, OptionError};
use crate::verbs::front_end::{self, answer};
use crate::verbs::launch::Launch;
use composer::Composer;
use counter::JobStatus;
use profile::CommandLine;
use run_setup::Printing;
use tripod_batch::engine::FrontEnd;
use tripod_batch::input::Argument;
use tripod_batch::output::ProgressMode;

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
mod logins;
mod notation;
mod options;
mod outputs;
mod partial_notes;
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

pub(crate) const NAME: &str = "parallel";

/// The version of GNU parallel that this verb imitates.
const VERSION: u32 = 20_221_122;

/// The exit code for all errors of `parallel` itself.
const EXIT_ERROR: u8 = 255;

const AFTER_HELP: &str = "\
The options mean what they do for GNU parallel. A link called `parallel` to `tripod` does the same.

Exit codes: the number of failed commands, up to 101; 255 for another error.

Example:
  tripod parallel --mem 2G xz -9 -c {} '>' {.}.xz ::: *.tar";

/// The definition of the verb, for the help.
pub(crate) fn definition() -> clap::Command {
    let verb =
        clap::Command::new(NAME).about("Run a command line of GNU parallel within memory limits");
    options::TABLE.describe(verb.after_help(AFTER_HELP))
}

/// Runs the verb with the `words` after its name, and returns its exit code.
pub(crate) fn main(words: Vec<OsString>) -> Result<ExitCode, Failure> {
    run(words).map_err(|failure| failure.exit_code(EXIT_ERROR))
}

fn run(words: Vec<OsString>) -> Result<ExitCode, Failure> {
    let CommandLine { given, typed, mut words, profiles } = profile::read(words)?;
    if let Some(code) = print_information(&given)? {
        return Ok(code);
    }
    conflicts::check(&given)?;
    conflicts::warn_of_unused(&given, &typed);
    let lists = list::split_off(&mut words, &given)?;
    let protected = outputs::check(&given, &profiles, &words, &lists)?;
    let mut args = front_end::arguments(&given, jobs(&given)?)?;
    let fleet = logins::request(&given, &mut args)?;
    let mut launch = Launch::new(args, fleet)?;
    if let Some(fleet) = &mut launch.fleet {
        fleet.worker_file = result_tables::beside_joblog(&given, "workers");
    }
    let time = |name| given.read(name, "a time such as 2.5 or 1m30s", notation::duration);
    launch.args.timeout = time("timeout")?.filter(|timeout| !timeout.is_zero());
    launch.args.delay = time("delay")?;
    if ["bar", "eta", "progress"].iter().any(|name| given.has(name)) {
        launch.args.progress = ProgressMode::Auto;
    }
    let blocks_max = if assembly::reads_blocks(&given) {
        launch.reserve_blocks(stdin_data::block_bytes(&given)?)?
    } else {
        NonZeroUsize::MAX
    };
    let mut composer =
        assembly::composer(&given, &mut words, lists, protected, launch.limits.jobs)?;
    if launch.fleet.is_some() {
        let ahead = composer.permits.get() - launch.limits.jobs.get();
        composer.setup.counter.follow_workers(composer.slots.clone(), ahead, blocks_max);
    }
    composer.permits = composer.permits.min(blocks_max);
    if given.has("dry-run") {
        if given.has("results") || given.has("files") {
            say("--dry-run prints the commands, and saves no output");
        }
        return print_commands(composer).or_else(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => Ok(ExitCode::SUCCESS),
            _ => Err(Failure::new(error)),
        });
    }
    let printing = composer.setup.printing;
    launch.args.output.line_buffer = printing == Printing::ByLine;
    launch.args.output.ungroup = printing == Printing::Direct && launch.fleet.is_some();
    launch.args.output.keep_order =
        composer.setup.keeps_order && printing != Printing::ByLine && !launch.args.output.ungroup;
    let is_tailed = given.has("line-buffer") && printing == Printing::AtTheEnd;
    let mut tail_queue = None;
    let counter = Arc::clone(&composer.setup.counter);
    let jobs = std::iter::from_fn(move || composer.next().transpose()).map(move |job| {
        let job = Arc::new(job?);
        if is_tailed {
            // The thread ends early if standard output is closed.
            let _ = tail_queue.get_or_insert_with(tail::start).send(Arc::downgrade(&job));
        }
        let argument = front_end::argument(job.clone(), &job.values);
        let size_bytes = Some(job.data_bytes).filter(|bytes| *bytes > 0).or(argument.size_bytes);
        Ok(Argument { size_bytes, ..argument })
    });
    front_end::run(launch, counter, &words, jobs)
}

/// Handles an option that only prints information, such as `--version`.
fn print_information(given: &GivenOptions) -> Result<Option<ExitCode>, OptionError> {
    let wanted =
        given.read("minversion", "a version such as 20170422", |text| text.parse::<u32>().ok())?;
    let text = if given.has("help") {
        definition().bin_name("tripod parallel").render_help().to_string()
    } else if given.has("version") {
        front_end::version(format_args!("GNU parallel {VERSION}"))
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
