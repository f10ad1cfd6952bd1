//! `cargo xtask verify`: the checks that are too slow, or need too many tools, to run before every
//! change.
//!
//! The remaining checks still run after a failure, so that one run shows all problems. A check that
//! has already passed on the same commit is not repeated, so that an interrupted run can be
//! resumed. A check is skipped if its tool is missing, or if one of its tests lacks a tool. That is
//! a failure only in CI, because most tools come with a nightly compiler, which this project does
//! not pin.
//!
//! [`checks`] lists the checks, and [`turns`] decides which of them run at the same time.

mod checks;
mod records;
mod turns;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::process::{Command, ExitCode, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use self::checks::{Check, Tool};
use self::records::Records;
use self::turns::Load;
use crate::ci::{Seconds, build_folder, tail};
use crate::error::TaskError;
use crate::skips::{self, Skips};
use crate::{filters, git};

/// How long each fuzz target runs, in seconds.
const FUZZ_SECONDS: u32 = 60;
const FUZZ_SECONDS_SHORT: u32 = 10;

/// The parsed command line.
#[derive(Debug, PartialEq, Eq)]
struct Request<'a> {
    fuzz_seconds: u32,
    is_again: bool,
    is_list: bool,
    /// A check runs if its name contains one of these texts. If the list is empty, all checks run.
    names: Vec<&'a str>,
}

/// How a check ended.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Holds,
    Failed { why: String },
    Skipped { why: String },
}

/// Runs the checks that are asked for, or lists them; the exit code is 1 if one of them failed.
///
/// # Errors
/// If the lists of checks cannot be read, a name matches no check, or the folder for the logs
/// cannot be created.
pub(crate) fn run(root: &Path, words: &[&str]) -> Result<ExitCode, TaskError> {
    let request = Request::of(words).ok_or(TaskError::Usage)?;
    let checks = request.choose(checks::all(root, request.fuzz_seconds)?)?;
    if request.is_list {
        checks.iter().for_each(|check| println!("{}", check.name));
        return Ok(ExitCode::SUCCESS);
    }
    let records = Records::open(build_folder(root).join("verify"))?;
    let state = git::clean_tree(root).filter(|_| !request.is_again);
    let (held, waiting): (Vec<_>, Vec<_>) =
        checks.into_iter().partition(|check| records.has_held(check, state.as_deref()));
    held.iter().for_each(|check| println!("held before       {}", check.name));
    let processors = thread::available_parallelism().map_or(1, usize::from);
    let outcomes = run_all(root, &records, waiting, processors);
    println!("{}", summary(held.len(), &outcomes));
    let has_failed = outcomes.iter().any(|(_, outcome)| match outcome {
        Outcome::Holds => false,
        Outcome::Failed { .. } => true,
        Outcome::Skipped { .. } => skips::are_forbidden(),
    });
    Ok(if has_failed { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

impl<'a> Request<'a> {
    fn of(words: &[&'a str]) -> Option<Self> {
        let mut request =
            Self { fuzz_seconds: FUZZ_SECONDS, is_again: false, is_list: false, names: Vec::new() };
        for word in words {
            match (*word, word.parse()) {
                ("--short", _) => request.fuzz_seconds = FUZZ_SECONDS_SHORT,
                ("--again", _) => request.is_again = true,
                ("--list", _) => request.is_list = true,
                (_, Ok(seconds @ 1..)) => request.fuzz_seconds = seconds,
                (_, Ok(0)) => return None,
                (flag, _) if flag.starts_with('-') => return None,
                (name, _) => request.names.push(name),
            }
        }
        Some(request)
    }

    fn choose(&self, mut checks: Vec<Check>) -> Result<Vec<Check>, TaskError> {
        let is_unknown = |word: &&&str| !checks.iter().any(|check| check.name.contains(**word));
        if let Some(word) = self.names.iter().find(is_unknown) {
            return Err(TaskError::NoCheck { word: (*word).to_owned() });
        }
        let is_wanted = |name: &str| self.names.iter().any(|word| name.contains(word));
        checks.retain(|check| self.names.is_empty() || is_wanted(&check.name));
        Ok(checks)
    }
}

/// Runs the checks in the order that [turns] decides, each from its own thread. Returns the name
/// and outcome of each check.
fn run_all(
    root: &Path,
    records: &Records,
    mut waiting: Vec<Check>,
    processors: usize,
) -> Vec<(String, Outcome)> {
    let (sender, ended) = mpsc::channel();
    let mut running = Vec::new();
    let mut outcomes = Vec::new();
    thread::scope(|scope| {
        while !waiting.is_empty() || !running.is_empty() {
            let loads: Vec<Load> = waiting.iter().map(|check| check.load).collect();
            if let Some(index) = turns::next(&loads, &running, processors) {
                let check = waiting.remove(index);
                let sender = sender.clone();
                println!("begins            {}", check.name);
                running.push(check.load);
                scope.spawn(move || {
                    let begun = Instant::now();
                    let outcome = perform(root, records, &check);
                    let sent = sender.send((check, begun.elapsed(), outcome));
                    sent.expect("the receiver outlives this scope");
                });
                continue;
            }
            let (check, time, outcome) = ended.recv().expect("this thread holds a sender");
            let place = running.iter().position(|load| *load == check.load);
            running.swap_remove(place.expect("the check was running"));
            println!("{}", line(&check.name, time, &outcome));
            outcomes.push((check.name, outcome));
        }
    });
    outcomes
}

/// Runs one check, writes its output to its log, and records whether it has passed.
fn perform(root: &Path, records: &Records, check: &Check) -> Outcome {
    if let Some(Tool { probe, remedy }) = &check.tool
        && !succeeds(command(root, probe).stdout(Stdio::null()).stderr(Stdio::null()))
    {
        return Outcome::Skipped {
            why: format!("`{}` fails; to get it: {remedy}", probe.join(" ")),
        };
    }
    let run = || -> io::Result<Outcome> {
        let state = git::clean_tree(root);
        let outcome = run_logged(root, records, check)?;
        // If the tree changed while the check ran, it is unclear which state has passed, so none is
        // recorded.
        let state = state.filter(|state| {
            outcome == Outcome::Holds && git::clean_tree(root).as_ref() == Some(state)
        });
        records.note(check, state.as_deref())?;
        Ok(outcome)
    };
    run().unwrap_or_else(|error| Outcome::Failed { why: format!("cannot run `{check}`: {error}") })
}

/// Runs the command of a check. It holds if it succeeds, each filter selects a test, and no test
/// lacks a tool.
fn run_logged(root: &Path, records: &Records, check: &Check) -> io::Result<Outcome> {
    let (log, skips_file) = (records.log(check), records.skips(check));
    Skips::clear(&skips_file)?;
    let mut output = File::create(&log)?;
    writeln!(output, "{check}\n")?;
    let mut command = command(root, &check.command);
    command.envs(check.variables.iter().copied()).env(skips::VARIABLE, &skips_file);
    let status = command.stdout(output.try_clone()?).stderr(output).status()?;
    let text = String::from_utf8_lossy(&fs::read(&log)?).into_owned();
    if !status.success() {
        return Ok(Outcome::Failed {
            why: format!("the end of {}:\n{}\n", log.display(), tail(&text)),
        });
    }
    if let Err(why) = filters::check(&filters::of_command(&check.command), &text) {
        return Ok(Outcome::Failed { why });
    }
    let skips = Skips::read(&skips_file)?;
    if skips.unexpected.is_empty() {
        print!("{}", skips.list());
        return Ok(Outcome::Holds);
    }
    Ok(Outcome::Skipped { why: format!("some of its tests\n{}", skips.list()) })
}

fn succeeds(command: &mut Command) -> bool {
    command.status().is_ok_and(|status| status.success())
}

fn command(root: &Path, words: &[String]) -> Command {
    let mut command = Command::new(&words[0]);
    command.args(&words[1..]).current_dir(root).stdin(Stdio::null());
    command
}

/// Formats the line that is printed when a check has ended.
fn line(name: &str, time: Duration, outcome: &Outcome) -> String {
    let (word, why) = match outcome {
        Outcome::Holds => ("holds", None),
        Outcome::Failed { why } => ("FAILED", Some(why)),
        Outcome::Skipped { why } => ("skipped", Some(why)),
    };
    let why: String = why.map(|why| format!(": {why}")).into_iter().collect();
    format!("{word:<7} {:>8}  {name}{why}", Seconds(time).to_string())
}

/// Formats the final summary line, with the names of the failed checks.
fn summary(held_before: usize, outcomes: &[(String, Outcome)]) -> String {
    let count = |is_wanted: fn(&Outcome) -> bool| {
        outcomes.iter().filter(|(_, outcome)| is_wanted(outcome)).count()
    };
    let holds = held_before + count(|outcome| matches!(outcome, Outcome::Holds));
    let skipped = count(|outcome| matches!(outcome, Outcome::Skipped { .. }));
    let failed = outcomes.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Failed { .. }));
    let failed: Vec<&str> = failed.map(|(name, _)| name.as_str()).collect();
    let names = if failed.is_empty() { String::new() } else { format!(" ({})", failed.join(", ")) };
    format!("verify: {holds} checks hold, {} failed{names}, {skipped} skipped", failed.len())
}

#[cfg(test)]
mod tests;
