//! `tripod run`: runs named tasks with dependencies, from a file.
//!
//! All errors in the file are reported before anything starts, with exit code 2.

use std::ffi::OsString;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::{Duration, Instant};
use std::{env, io};

use clap::Args;
use tripod_text::console::say;
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::printable::one_line;
use tripod_text::units::plural;

use super::launch::{BatchArgs, Launch};
use super::output::print_or;
use super::unread_input::{UnreadInput, is_stdin};
use tripod_batch::input::ArgumentSource;
use tripod_batch::log::journal::Resume;
use tripod_batch::log::location::LogLocation;
use tripod_batch::output::{Skip, Summary};
use tripod_batch::overwrite::{BatchFiles, WrittenFiles};
use tripod_batch::tasks::file::{RunChoices, TaskFile, TaskList};
use tripod_batch::tasks::{self, BatchWork, IdleRun, IdleWatch, NamedTask, RecordStore};
use tripod_batch::template::Syntax;

/// Further tasks that `--adopt` leaves out are only counted.
const REFUSALS_NAMED_MAX: usize = 20;

const AFTER_HELP: &str = "\
A task is a table in a TOML file, or one JSON object per line in a JSON file:
  [task.fetch]
  command = \"curl -sfO https://example.org/data.gz\"
  retries = 2

  [task.unpack]
  command = [\"gunzip\", \"-k\", \"data.gz\"]
  after = [\"fetch\"]
  memory = \"200M\"

Fields: command, after, priority, memory, threads, use, timeout, retries, rerun, directory, env, \
matrix, columns, inputs, outputs, temporary, incremental, service, ready, always, may_fail, \
stop_on_error, description. Fields that a task omits default to the command-line options. \
Keys for the whole file, above the first task: vars, env, dotenv, stop_on_error.

Exit codes: 0 all tasks succeeded, 1 some failed or were not run, 2 bad usage, 130 interrupted.";

/// Run the tasks of a file in dependency order, within memory limits.
#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RunArgs {
    /// A task file (`-` for standard input), or tasks of the nearest tasks.toml; none lists those
    #[arg(value_name = "FILE|TASK")]
    words: Vec<OsString>,

    /// Run only these tasks and their dependencies
    #[arg(long, value_name = "NAME", num_args = 1..)]
    only: Vec<String>,

    /// Run tasks even if they are up to date; with --adopt, take outputs older than their inputs
    #[arg(long)]
    force: bool,

    /// Run nothing, and record the outputs that exist as up to date
    #[arg(long, conflicts_with_all = ["dry_run", "resume", "resume_failed"])]
    adopt: bool,

    /// First move away the files that are left of removed tasks and renamed outputs
    #[arg(long)]
    prune: bool,

    /// Set a variable of the file's `vars` to another value
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = parse_var)]
    vars: Vec<(String, String)>,

    #[command(flatten)]
    batch: BatchArgs,
}

fn parse_var(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write for example --var profile=release")?;
    Ok((name.to_owned(), value.to_owned()))
}

#[derive(Debug, thiserror::Error)]
#[error("cannot change to {}: {}", one_line(.0), .1)]
struct DirectoryError(PathBuf, io::Error);

pub(super) fn run(args: RunArgs) -> VerbResult {
    // None of these options is added to the identity of the run. The effect of `vars` shows in the
    // scripts and variables of the tasks, and the other options only choose tasks.
    let RunArgs { words, only, force, adopt, prune, vars, batch } = args;
    let began = Instant::now();
    let mut launch = Launch::new(batch, None)?.uncrowded_by_default();
    let (file, names) = TaskFile::find(&words).map_err(Failure::usage)?;
    let names: Vec<String> =
        names.iter().map(|name| name.to_string_lossy().into_owned()).chain(only).collect();
    if let Some(directory) = &file.directory {
        enter(directory, &mut launch.args)
            .map_err(|error| Failure::usage(DirectoryError(directory.clone(), error)))?;
    }
    let defaults = launch.command_options()?;
    let records = RecordStore::of(&file.path, launch.args.logs.unwrap_or(LogLocation::Here));
    let is_listing = words.is_empty() && names.is_empty();
    let is_plain = !(is_listing || force || adopt || prune) && only_prints_counts(&launch.args);
    let options = || format!("{:?}", (&file.path, &names, &vars, &launch.args));
    let request = is_plain.then(|| file.request(&options()));
    if let Some(run) = request.as_ref().and_then(|request| records.idle_run(request)) {
        report_idle_run(&run, &launch, began.elapsed());
        return Ok(ExitCode::SUCCESS);
    }
    if !(is_listing || launch.args.dry_run) {
        records.forget_idle_run();
    }
    let mut tasks = TaskList::parse(&file, &vars, defaults, launch.limits, &launch.ledger, records)
        .map_err(Failure::usage)?;
    let protected = check_outputs(&launch.args, &file, &tasks)?;
    if is_listing {
        print_or("cannot list the tasks", |out| write_list(out, &tasks.descriptions()))
            .map_err(Failure::usage)?;
        return Ok(ExitCode::SUCCESS);
    }
    let shell = launch.args.shell.clone().unwrap_or_default();
    launch.advice.matrix_sources = tasks.sources().clone();
    review_files(&mut tasks, &launch.args, adopt, prune)?;
    let is_resumed = launch.args.resume() != Resume::No;
    let choices = RunChoices { names: &names, shell: &shell, is_forced: force, is_resumed };
    let sources = request.as_ref().and_then(|_| tasks.watched());
    let tasks = tasks.into_tasks(choices).map_err(Failure::usage)?;
    if adopt {
        return Ok(adopt_outputs(&tasks));
    }
    launch.parse_templates(None, &Syntax::default())?;
    if let Some(results) = &launch.templates.results {
        let mut written = WrittenFiles::default();
        for (number, task) in (1..).zip(&tasks) {
            let name = OsString::from(&task.name).into();
            let files = results.files(&name, number, None);
            written.add("--results", &files, &name).map_err(Failure::usage)?;
            protected.check_results(&files).map_err(Failure::usage)?;
        }
    }
    let _input = (!is_stdin(&file.path)).then(|| UnreadInput::watch("let the task read a file"));
    let source =
        ArgumentSource::given(tasks.iter().map(|task| OsString::from(&task.name)).collect());
    let watch =
        request.zip(sources).and_then(|(it, sources)| IdleWatch::begin(&tasks, it, sources));
    let work = BatchWork::Tasks { tasks, shell };
    let ended = launch.run(&work, source, &["tripod".into(), "run".into(), file.path.into()]);
    if let (Some(watch), BatchWork::Tasks { tasks, .. }) = (watch, &work) {
        watch.end(tasks);
    }
    ended
}

/// Whether a run with nothing to do would leave no trace that the user has asked for.
fn only_prints_counts(args: &BatchArgs) -> bool {
    !(args.dry_run || args.output.json || args.output.has_files())
        && args.log.is_none()
        && args.resume() == Resume::No
}

/// Prints what the checks of all tasks would.
fn report_idle_run(run: &IdleRun, launch: &Launch, elapsed: Duration) {
    if launch.args.quiet {
        return;
    }
    for name in &run.first_names {
        say(format_args!("{} is {}", one_line(name), Skip::UpToDate.in_words()));
    }
    say(Summary::of_skips(run.tasks, elapsed, launch.limits.budget_bytes));
}

/// Deals with the files that earlier runs have left behind.
fn review_files(
    tasks: &mut TaskList,
    args: &BatchArgs,
    adopts: bool,
    prunes: bool,
) -> io::Result<()> {
    if !args.dry_run {
        tasks.recover().into_iter().for_each(say);
    }
    tasks.find_leftovers();
    let message = match (prunes, adopts) {
        (true, _) if !args.dry_run => tasks.prune()?,
        (false, true) => tasks.adopt_leftovers()?,
        _ => tasks.note_of_leftovers(),
    };
    if prunes {
        tasks.ignore_leftovers();
    }
    message.into_iter().for_each(say);
    Ok(())
}

fn adopt_outputs(named: &[NamedTask]) -> ExitCode {
    let (count, refused) = tasks::adopt(named);
    for (name, reason) in refused.iter().take(REFUSALS_NAMED_MAX) {
        say(format_args!("{name} still has to run: {reason}"));
    }
    say(format_args!(
        "adopted the outputs of {} of {}",
        count,
        plural(count + refused.len(), "task")
    ));
    ExitCode::SUCCESS
}

/// Refuses an output of the run that is also an input. Returns the files against which to check
/// each task.
fn check_outputs(
    args: &BatchArgs,
    file: &TaskFile,
    tasks: &TaskList,
) -> Result<BatchFiles, Failure> {
    let mut files =
        BatchFiles::new(crate::settings::files(), args.output.has_files(), args.log.as_deref());
    files.read.add_input("the task file", &file.path);
    files.read.add_all("the sheet", tasks.sources().sheets());
    files.add_arguments(tasks.input_files());
    // Protect the dotenv files only after this check, because a task may print variables for one,
    // as in `tripod run secrets >> .env`.
    files.read.check_stdout()?;
    files.read.add_all("the dotenv file", tasks.dotenv_files());
    if let Some(path) = args.output.joblog.as_ref().and_then(|joblog| joblog.path()) {
        files.check_table("--joblog", path)?;
    }
    Ok(files)
}

/// Changes to the directory of the task file. The paths in `args` are made absolute first, so that
/// they keep their meaning.
fn enter(directory: &Path, args: &mut BatchArgs) -> io::Result<()> {
    let here = env::current_dir()?;
    let joblog = args.output.joblog.as_mut().and_then(|joblog| joblog.path_mut());
    for path in [args.log.as_mut(), args.output.results.as_mut(), joblog].into_iter().flatten() {
        *path = here.join(&path);
    }
    if !args.quiet {
        say(format_args!("in {}", one_line(directory)));
    }
    env::set_current_dir(directory)
}

/// Writes the names and descriptions of tasks in two columns.
fn write_list(out: &mut dyn Write, tasks: &[(&str, &str)]) -> io::Result<()> {
    let widths = tasks.iter().map(|(name, _)| console::measure_text_width(&one_line(name)));
    let width = widths.max().unwrap_or(0);
    for (name, description) in tasks {
        let name = one_line(name);
        let name = console::pad_str(&name, width, console::Alignment::Left, None);
        let description = one_line(description.split_whitespace().collect::<Vec<_>>().join(" "));
        writeln!(out, "{}", format!("{name}  {description}").trim_end())?;
    }
    Ok(())
}
