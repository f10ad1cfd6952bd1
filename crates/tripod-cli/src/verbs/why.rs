//! `tripod why`: explains a command of a run, or the run as a whole, from its log. It also explains
//! a task of a server.
//!
//! [`command`] and [`run`] are pure functions of the log.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tripod_machine::estimates::{CommandKind, Learning};
use tripod_text::failure::{Failure, VerbResult};
use tripod_text::units::Elapsed;

use super::output::{print_or, write_record};
#[cfg(feature = "serve")]
use super::remote::{self, ServerArgs};
use super::report::outputs::stderr_tail;
use command::CommandExplanation;
use run::RunExplanation;
use tripod_batch::log::{Details, RunLog, find_command, location};
use tripod_batch::overwrite::ProtectedFiles;

mod command;
mod run;
#[cfg(feature = "serve")]
mod task;
mod tasks;

/// Explain why a command, or the whole run, took as long as it did.
#[derive(Debug, Args)]
pub(crate) struct WhyArgs {
    /// Number or argument of the command, or a task, step or sample [default: the run as a whole]
    #[arg(value_name = "COMMAND")]
    command: Option<String>,

    /// Number or log directory of the run [default: the latest run of this directory]
    #[arg(long, value_name = "RUN")]
    run: Option<PathBuf>,

    #[cfg(feature = "serve")]
    /// Explain this task of a server instead [default: COMMAND, if this directory has no run log]
    #[arg(long, value_name = "ID", conflicts_with_all = ["command", "run"])]
    task: Option<u64>,

    /// Print a JSON object instead
    #[arg(long)]
    json: bool,

    #[cfg(feature = "serve")]
    #[command(flatten)]
    server: ServerArgs,
}

#[cfg(feature = "serve")]
impl WhyArgs {
    /// The task of a server to explain, if any. A number means a command of the latest run that is
    /// logged here; without a run log it means a task.
    fn task(&self) -> Option<u64> {
        let number = || self.command.as_ref()?.parse().ok();
        let is_run = self.run.is_some() || !location::numbers().is_empty();
        self.task.or_else(|| if is_run { None } else { number() })
    }
}

#[derive(Debug, thiserror::Error)]
#[error("the run in {directory} has no command {command}")]
struct NoSuchCommand {
    command: String,
    directory: PathBuf,
}

pub(super) fn run(args: &WhyArgs) -> VerbResult {
    #[cfg(feature = "serve")]
    if let Some(id) = args.task() {
        return remote::block_on(task::explain(&args.server, id, args.json));
    }
    #[cfg(feature = "serve")]
    args.server.warn_of_all("for a run of this directory; --task ID asks the server");
    let directory = location::find(args.run.as_deref())?;
    ProtectedFiles::default().add_run_log(&directory).check_stdout()?;
    let Some(command) = args.command.clone() else {
        let log = RunLog::read(&directory, Details::None)?;
        let text_of = |number| Some(find_command(&directory, |it, _| it == number)?.1);
        return print("run", &RunExplanation::of(&log, learned(&log), text_of), args.json);
    };
    let number = number_of(&directory, &command);
    let log = RunLog::read(&directory, number.map_or(Details::None, Details::Of))?;
    let explain = |number| CommandExplanation::of(&log, number, stderr_tail(&log, number));
    let numbers = number.map_or_else(|| tasks::matching(&log, &command), |number| vec![number]);
    if numbers.len() > 1 && !args.json {
        print_or("cannot write the explanation", |out| tasks::write_list(out, &log, &numbers))?;
        return Ok(ExitCode::SUCCESS);
    }
    let explanations = Vec::from_iter(numbers.into_iter().filter_map(explain));
    if explanations.is_empty() {
        let last = log.timeline.commands.last().map_or(0, |command| command.number);
        let mut hint = match last {
            0 => "that run has no commands".to_owned(),
            _ => format!("give a number from 1 to {last}, or an argument"),
        };
        if cfg!(feature = "serve") && args.run.is_none() && command.parse::<u64>().is_ok() {
            hint += &format!("; for a task of a server, write `tripod why --task {command}`");
        }
        let directory = log.directory.clone();
        return Err(Failure::new(NoSuchCommand { command, directory }).hint(hint));
    }
    explanations.iter().try_fold(ExitCode::SUCCESS, |_, it| print("command", it, args.json))
}

/// Describes the learned estimates for the commands of a run, if they come from a template.
fn learned(log: &RunLog) -> Option<String> {
    let words: Vec<OsString> = log.template.iter().map(OsString::from).collect();
    let learning = Learning::start(true, |problem| tracing::warn!(problem));
    learning.describe(&CommandKind::of(&words)).filter(|_| !log.has_names && !words.is_empty())
}

/// The number of the command that the user has `asked` for, by number or by argument. If several
/// commands have that argument, the first is taken.
fn number_of(directory: &Path, asked: &str) -> Option<u64> {
    let number = asked.trim_start_matches('#').parse::<u64>().ok();
    let numbered = number.and_then(|number| find_command(directory, |it, _| it == number));
    Some(numbered.or_else(|| find_command(directory, |_, argument| argument == asked))?.0)
}

fn print(r#type: &str, explanation: &(impl Display + Serialize), is_json: bool) -> VerbResult {
    print_or("cannot write the explanation", |out| {
        if is_json { write_record(out, r#type, explanation) } else { write!(out, "{explanation}") }
    })?;
    Ok(ExitCode::SUCCESS)
}

fn time(ms: u64) -> Elapsed {
    Elapsed(Duration::from_millis(ms))
}
