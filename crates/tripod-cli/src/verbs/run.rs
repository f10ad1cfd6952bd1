//! `tripod run`: runs named tasks with dependencies, from a file.
//!
//! This file converts the task file to [`Work`] for the engine of `tripod map`. All errors in the
//! file are reported before anything starts, with exit code 2.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::{env, io};

use crate::batch::tasks::file::{PROBLEMS_MAX, order};
use clap::Args;
use tripod_machine::estimates::Kind;
use tripod_machine::ledger;
use tripod_runner::Limits;
use tripod_text::console::{EXIT_USAGE, say, say_lines};
use tripod_text::printable::one_line;
use tripod_text::text_file::TextFileError;

use crate::batch::engine::Plan;
use crate::batch::input::Source;
use crate::batch::output::texts::Texts;
use crate::batch::tasks::file::order::Ordered;
use crate::batch::tasks::file::preamble::Preamble;
use crate::batch::tasks::file::source::TaskFile;
use crate::batch::tasks::file::syntax::{Entry, Problem};
use crate::batch::tasks::file::task::{Context, Task};
use crate::batch::tasks::freshness::{RecordStore, Tracked, Tracking};
use crate::batch::tasks::work::{NamedTask, Work};
use crate::batch::template::{Shell, Syntax};
use crate::verbs::map::args::Options;
use crate::verbs::map::{self, UsageError};

mod list;

const AFTER_HELP: &str = "\
A task is a table in a TOML file, or one JSON object per line in a JSON file:
  [task.fetch]
  command = \"curl -sfO https://example.org/data.gz\"
  retries = 2

  [task.unpack]
  command = [\"gunzip\", \"-k\", \"data.gz\"]
  after = [\"fetch\"]
  memory = \"200M\"

Fields: command, after, priority, memory, use, timeout, retries, directory, env, matrix, inputs, \
outputs, service, ready, always, may_fail, description. Fields that a task omits default to the command-line options. \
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

    /// Run tasks even if they are up to date
    #[arg(long)]
    force: bool,

    /// Set a variable of the file's `vars` to another value
    #[arg(long = "var", value_name = "NAME=VALUE", value_parser = parse_var)]
    vars: Vec<(String, String)>,

    #[command(flatten)]
    options: Options,
}

fn parse_var(text: &str) -> Result<(String, String), &'static str> {
    let (name, value) = text.split_once('=').ok_or("write for example --var profile=release")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Why nothing was run.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum RunError {
    #[error(
        "cannot read {}: {}",
        one_line(file), error.or("choose a task file, or - for standard input")
    )]
    Read { file: PathBuf, error: TextFileError },
    #[error("{}", in_lines(file, problems))]
    Tasks { file: PathBuf, problems: Vec<Problem> },
    #[error("there is no tasks.toml in this directory or above; create one, or name a task file")]
    NoFile,
    #[error(
        "cannot read {} as a task file, and there is no tasks.toml in this directory or above",
        one_line(.0)
    )]
    NoFileFor(PathBuf),
    #[error("cannot change to {}: {error}", one_line(directory))]
    Directory { directory: PathBuf, error: io::Error },
    #[error("cannot list the tasks: {0}")]
    List(io::Error),
    #[error("{}", one_line(.0))]
    Name(String),
    #[error(transparent)]
    Usage(#[from] UsageError),
}

impl RunError {
    pub(crate) fn tasks(file: &Path, mut problems: Vec<Problem>) -> Self {
        problems.sort();
        // The tasks of a matrix have the same ones.
        problems.dedup();
        Self::Tasks { file: file.into(), problems }
    }
}

fn in_lines(file: &Path, problems: &[Problem]) -> String {
    let line =
        |Problem { line, text }: &Problem| one_line(format!("{}:{line}: {text}", file.display()));
    let mut lines: Vec<String> = problems.iter().take(PROBLEMS_MAX).map(line).collect();
    if problems.len() > PROBLEMS_MAX {
        lines.push(format!("and {} more", problems.len() - PROBLEMS_MAX));
    }
    format!("nothing was run:\n{}", lines.join("\n"))
}

/// Runs the verb and returns its exit code.
pub(crate) fn main(args: RunArgs) -> ExitCode {
    match prepare(args) {
        Ok(Some(plan)) => map::carry_out(plan),
        Ok(None) => ExitCode::SUCCESS,
        Err(error) => {
            say_lines(error);
            ExitCode::from(EXIT_USAGE)
        }
    }
}

/// `None` if the tasks were only to be listed.
fn prepare(mut args: RunArgs) -> Result<Option<Plan>, RunError> {
    let ledger =
        ledger::Settings::load().map_err(|error| error.to_string()).map_err(UsageError::Ledger)?;
    let limits = map::limits(&args.options, &ledger)?;
    let (file, names) = TaskFile::of(&args.words)?;
    let names = names.iter().map(|name| name.to_string_lossy().into_owned());
    let names: Vec<String> = names.chain(args.only.iter().cloned()).collect();
    let is_listing = args.words.is_empty() && names.is_empty();
    if let Some(directory) = &file.directory {
        enter(directory, &mut args.options)
            .map_err(|error| RunError::Directory { directory: directory.clone(), error })?;
    }
    let (options, shown) = (&args.options, file.shown());
    let refused = |problems| RunError::tasks(&shown, problems);
    let preamble = Preamble::read(&file.contents.preamble, &args.vars);
    let preamble = preamble.map_err(|problem| refused(vec![problem]))?;
    let context = Context {
        preamble: &preamble,
        options: options.command_options(&ledger)?,
        limits,
        ledger: &ledger,
    };
    let ordered = tasks(file.contents.entries, context).map_err(refused)?;
    if is_listing {
        return match list::write(ordered.iter().map(|(task, _)| task), &mut io::stdout().lock()) {
            Err(error) if error.kind() != io::ErrorKind::BrokenPipe => Err(RunError::List(error)),
            _ => Ok(None),
        };
    }
    let ordered = order::select(ordered, &names).map_err(RunError::Name)?;
    let unset: Vec<_> = ordered.iter().flat_map(|(task, _)| task.unset.clone()).collect();
    if !unset.is_empty() {
        return Err(refused(unset));
    }
    let limits = if options.task_mem.is_some() { limits } else { with_services(limits, &ordered) };
    let shell = options.shell.clone().unwrap_or_default();
    let tasks = named(ordered, &file.path, &args, &preamble, &shell);
    let names = tasks.iter().map(|task| OsString::from(&task.name)).collect();
    let command = ["tripod".into(), "run".into(), file.path.into()];
    let work = Work::Tasks { tasks, shell };
    let texts =
        Texts::parse(&options.output, None, &Syntax::default()).map_err(UsageError::from)?;
    Ok(Some(map::plan(args.options, limits, ledger, work, Source::given(names), texts, &command)?))
}

/// Changes to the directory of the task file. The paths of `options` keep their meaning.
fn enter(directory: &Path, options: &mut Options) -> io::Result<()> {
    let here = env::current_dir()?;
    let joblog = options.output.joblog.as_mut().and_then(|joblog| joblog.path_mut());
    let paths = [options.log.as_mut(), options.output.results.as_mut(), joblog];
    paths.into_iter().flatten().for_each(|path| *path = here.join(&path));
    if !options.quiet {
        say(format_args!("in {}", one_line(directory)));
    }
    env::set_current_dir(directory)
}

/// Parses the tasks, and sorts them by their dependencies.
fn tasks(entries: Vec<Entry>, context: Context<'_>) -> Result<Ordered, Vec<Problem>> {
    let (mut tasks, mut problems) = (Vec::new(), Vec::new());
    for entry in entries {
        match Task::read(&entry, context) {
            Ok(read) => tasks.extend(read),
            Err(found) => problems.extend(found),
        }
    }
    if problems.is_empty() { order::sort(tasks) } else { Err(problems) }
}

/// The memory of each command if nothing is known: services get a share as well.
fn with_services(limits: Limits, ordered: &Ordered) -> Limits {
    let services = ordered.iter().filter(|(task, _)| task.is_service).count();
    let shares = Limits::in_equal_shares(limits.jobs.saturating_add(services), limits.budget_bytes);
    Limits { reservation_bytes: shares.reservation_bytes, ..limits }
}

fn named(
    ordered: Ordered,
    file: &Path,
    args: &RunArgs,
    preamble: &Preamble,
    shell: &Shell,
) -> Vec<NamedTask> {
    let has_records = ordered.iter().any(|(task, _)| task.tracking() == Tracking::Recorded);
    let (mut named, mut recipes) = (Vec::new(), Vec::new());
    for (task, needs) in ordered {
        let (name, script, variables) =
            (task.name.clone(), task.script(), task.variables(preamble));
        let new = NamedTask {
            script_with_values: task.script_with_values(),
            options: task.options,
            kind: Kind::of(&[OsString::from(&name), script.clone()]),
            after: needs.iter().map(|place| *place as u64 + 1).collect(),
            role: task.role(),
            may_fail: task.may_fail,
            tracked: None,
            name,
            script,
            variables,
        };
        recipes.extend(has_records.then(|| task.into_recipe(&new, shell, needs)));
        named.push(new);
    }
    let tracked = Tracked::all(recipes, RecordStore::of(file, args.options.logs), args.force);
    named.iter_mut().zip(tracked).for_each(|(task, tracked)| task.tracked = tracked);
    named
}
