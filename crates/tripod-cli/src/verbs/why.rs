//! `tripod why`: explains a command of a run, or the run as a whole, from its log.
//!
//! [`command`] and [`run`] are pure functions of the log.

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, Write};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use serde::Serialize;
use tripod_machine::estimates::{Kind, Learning};
use tripod_text::console::say;
use tripod_text::units::Elapsed;

#[cfg(feature = "serve")]
use super::remote::{self, ServerArgs};
use crate::batch::log::location::{self, FindRunError};
use crate::batch::log::{LogError, RunLog};
use command::CommandExplanation;
use run::RunExplanation;

mod command;
mod limits;
mod run;
#[cfg(feature = "serve")]
mod task;

/// The version of the JSON records.
const VERSION: u32 = 1;

/// Explain why a command, or the whole run, took as long as it did.
#[derive(Debug, Args)]
pub(crate) struct WhyArgs {
    /// Number or argument of the command [default: the run as a whole]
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

/// Why there is no explanation.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
enum WhyError {
    #[error(transparent)]
    Run(#[from] FindRunError),
    #[error(transparent)]
    Log(#[from] LogError),
    #[error(
        "the run in {} has no command {command}; give a number from 1 to {last}, or an argument", directory.display()
    )]
    NoSuchCommand { command: String, last: u64, directory: PathBuf },
    #[error("cannot write the explanation: {0}")]
    Write(#[from] io::Error),
}

/// Runs the verb and returns its exit code.
pub(crate) fn main(args: &WhyArgs) -> ExitCode {
    #[cfg(feature = "serve")]
    if let Some(id) = args.task() {
        return remote::run(task::explain(&args.server, id, args.json));
    }
    match explain(args) {
        Ok(()) => ExitCode::SUCCESS,
        // The reader has closed its end, such as `head`.
        Err(WhyError::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(error) => {
            say(error);
            ExitCode::FAILURE
        }
    }
}

fn explain(args: &WhyArgs) -> Result<(), WhyError> {
    let log = RunLog::read(&location::find(args.run.as_deref())?)?;
    let Some(command) = &args.command else {
        return Ok(print("run", &RunExplanation::of(&log, learned(&log)), args.json)?);
    };
    let explanation =
        number_of(&log, command).and_then(|number| CommandExplanation::of(&log, number));
    let explanation = explanation.ok_or_else(|| WhyError::NoSuchCommand {
        command: command.clone(),
        last: log.commands.last_key_value().map_or(0, |(number, _)| *number),
        directory: log.directory.clone(),
    })?;
    Ok(print("command", &explanation, args.json)?)
}

/// What is known of the commands of a run, if they have a template.
fn learned(log: &RunLog) -> Option<String> {
    let words: Vec<OsString> = log.template.iter().map(OsString::from).collect();
    let learning = Learning::start(true, |problem| tracing::warn!(problem));
    learning.describe(&Kind::of(&words)).filter(|_| !log.has_names && !words.is_empty())
}

/// The number of the requested command; the first if several have that argument.
fn number_of(log: &RunLog, asked: &str) -> Option<u64> {
    let named = || log.commands.iter().find(|(_, command)| command.argument == asked);
    let number = asked.trim_start_matches('#').parse().ok();
    number.filter(|number| log.commands.contains_key(number)).or_else(|| Some(*named()?.0))
}

fn print(r#type: &str, explanation: &(impl Display + Serialize), is_json: bool) -> io::Result<()> {
    #[derive(Serialize)]
    struct AnswerRecord<'a, T> {
        v: u32,
        r#type: &'a str,
        #[serde(flatten)]
        explanation: &'a T,
    }
    let mut out = io::stdout().lock();
    if !is_json {
        return write!(out, "{explanation}");
    }
    serde_json::to_writer(&mut out, &AnswerRecord { v: VERSION, r#type, explanation })?;
    writeln!(out)
}

fn time(ms: u64) -> Elapsed {
    Elapsed(Duration::from_millis(ms))
}
