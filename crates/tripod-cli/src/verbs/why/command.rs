//! Explains the result and the duration of one command.

use std::collections::HashMap;
use std::fmt;

use serde::Serialize;
use tripod_text::printable::one_line;
use tripod_text::units::{Size, plural};

use super::time;
use crate::verbs::limits::{HANDOVER_MS, LimitTimes};
use tripod_batch::log::change::Change;
use tripod_batch::log::{AttemptEnd, LoggedAttempt, LoggedCommand, RunLog, RunStatus};
use tripod_batch::output::Skip;

/// How many of the last lines of standard error the text shows.
const STDERR_LINES_MAX: usize = 20;

/// A command of a run. Times are in milliseconds from the start of the run, without the time
/// between the end of a run and its `--resume`.
#[derive(Debug, Serialize)]
pub(super) struct CommandExplanation<'a> {
    number: u64,
    #[serde(skip)]
    title: String,
    command: &'a str,
    state: CommandState,
    /// The dependency whose failure has kept the command from running.
    failed_dependency: Option<&'a str>,
    /// Why the command did not have to run.
    skipped: Option<Skip>,
    /// The first reasons why the task was not up to date; `change_count` counts all of them.
    changes: &'a [Change],
    change_count: usize,
    queued_ms: u64,
    /// The names of the dependencies.
    after: &'a [String],
    /// When the command was ready to run.
    ready_ms: Option<u64>,
    started_ms: Option<u64>,
    ended_ms: Option<u64>,
    /// The position in the order of first starts, from 1.
    start_rank: Option<u64>,
    /// How many commands were read before this command, but started after it.
    passed_older: u64,
    /// How many commands were read after this command, but started before it.
    passed_by_younger: u64,
    /// The reasons why the first start was delayed.
    waited: LimitTimes,
    attempts: Vec<&'a LoggedAttempt>,
    /// The maximum number of commands that run at once.
    jobs: u64,
    /// The end of the standard error of the last attempt.
    #[serde(skip_serializing_if = "String::is_empty")]
    stderr_tail: String,
    #[serde(skip)]
    is_stderr_cut: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum CommandState {
    Waiting,
    Running,
    Succeeded,
    Failed,
    /// The run ended during the command, or before its next attempt.
    Interrupted,
    NotRun,
    Skipped,
}

impl<'a> CommandExplanation<'a> {
    /// Explains command `number`; `None` if the run has no such command. `stderr` is the end of its
    /// standard error, and the number of bytes before that.
    pub(super) fn of(log: &'a RunLog, number: u64, stderr: Option<(String, u64)>) -> Option<Self> {
        let (stderr_tail, cut_bytes) = stderr.unwrap_or_default();
        let command = log.commands.get(&number)?;
        let attempts: Vec<&LoggedAttempt> = log.attempts_of(number).collect();
        let state = command.skip.map_or_else(|| state(log, &attempts), |_| CommandState::Skipped);
        let started_ms = attempts.first().map(|attempt| attempt.start_ms);
        let is_over = matches!(state, CommandState::Succeeded | CommandState::Failed);
        let order = || log.timeline.attempts.iter().filter(|it| it.is_first).map(|it| it.number);
        let rank = order().position(|started| started == number);
        let before = || order().take_while(|started| *started != number);
        let older_started = before().filter(|started| *started < number).count() as u64;
        let older = log.timeline.commands.iter().filter(|it| it.number < number && !it.is_skipped);
        let older = older.count() as u64;
        Some(Self {
            number,
            title: log.title(number),
            command: &command.text,
            state,
            failed_dependency: failed_dependency(log, command),
            skipped: command.skip,
            changes: &command.outdated.changes,
            change_count: command.outdated.change_count,
            queued_ms: command.queued_ms,
            after: &command.after,
            ready_ms: command.ready_ms,
            started_ms,
            ended_ms: is_over.then_some(command.end_ms),
            start_rank: rank.map(|rank| rank as u64 + 1),
            passed_older: if rank.is_some() { older.saturating_sub(older_started) } else { 0 },
            passed_by_younger: before().count() as u64 - older_started,
            waited: LimitTimes::between(
                log,
                command.ready_ms.unwrap_or(log.end_ms),
                started_ms.unwrap_or(log.end_ms),
            ),
            attempts,
            jobs: log.jobs,
            stderr_tail,
            is_stderr_cut: cut_bytes > 0,
        })
    }
}

/// A task whose failure has kept `task` from running, directly or through other tasks that were not
/// run.
fn failed_dependency<'a>(log: &'a RunLog, task: &'a LoggedCommand) -> Option<&'a str> {
    let mut unseen: HashMap<&str, &LoggedCommand> =
        log.commands.values().map(|command| (command.argument.as_str(), command)).collect();
    let mut not_run = vec![task];
    while let Some(task) = not_run.pop() {
        if task.flags.always {
            continue;
        }
        for dependency in task.after.iter().filter_map(|name| unseen.remove(name.as_str())) {
            match dependency.end {
                Some(AttemptEnd::Failed) if !dependency.flags.may_fail => {
                    return Some(&dependency.argument);
                }
                Some(_) => {}
                None => not_run.push(dependency),
            }
        }
    }
    None
}

fn state(log: &RunLog, attempts: &[&LoggedAttempt]) -> CommandState {
    let is_live = log.state() == RunStatus::Running;
    match attempts.last() {
        Some(LoggedAttempt { end: AttemptEnd::Succeeded, .. }) => CommandState::Succeeded,
        Some(LoggedAttempt { end: AttemptEnd::Failed, .. }) => CommandState::Failed,
        Some(attempt) if log.is_running(attempt) => CommandState::Running,
        _ if is_live => CommandState::Waiting,
        Some(_) => CommandState::Interrupted,
        None => CommandState::NotRun,
    }
}

impl fmt::Display for CommandExplanation<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [title, command] = [&self.title, self.command].map(one_line);
        writeln!(f, "{title} {}: {command}", self.state_in_words())?;
        if let Some(skip) = self.skipped {
            return writeln!(f, "{}", explain_skip(skip));
        }
        self.write_changes(f)?;
        self.write_times(f)?;
        self.write_waits(f)?;
        self.write_order(f)?;
        self.attempts
            .iter()
            .enumerate()
            .try_for_each(|(index, a)| self.write_attempt(f, index, a))?;
        self.write_stderr(f)
    }
}

fn explain_skip(skip: Skip) -> &'static str {
    match skip {
        Skip::UpToDate => {
            "It is up to date: nothing has changed since it succeeded. `--force` runs it."
        }
        Skip::NotNeeded => "It is a service, and no task that needs it had to run.",
    }
}

impl CommandExplanation<'_> {
    /// The state of the command, and the first reason for it.
    pub(super) fn in_one_line(&self) -> String {
        let reason = match (self.skipped, self.state, self.attempts.last()) {
            (Some(skip), ..) => Some(format!("it is {}", skip.in_words())),
            (_, CommandState::Failed, Some(last)) => Some(last.reason.clone()),
            _ => self.changes.first().map(|change| format!("it had to run, as {change}")),
        };
        let reason = reason.map(|reason| format!(": {reason}")).unwrap_or_default();
        format!("{} {}{reason}", self.title, self.state_in_words())
    }

    fn state_in_words(&self) -> String {
        match self.failed_dependency.filter(|_| self.state == CommandState::NotRun) {
            Some(name) => {
                format!(
                    "was not run, because {} failed; `--resume-failed` runs both",
                    one_line(name)
                )
            }
            None => self.state.in_words().to_owned(),
        }
    }

    fn write_stderr(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let lines = Vec::from_iter(self.stderr_tail.trim_end().lines());
        if lines.is_empty() {
            return Ok(());
        }
        let first = lines.len().saturating_sub(STDERR_LINES_MAX);
        let part = if first > 0 || self.is_stderr_cut { "The end of its" } else { "Its" };
        writeln!(f, "{part} standard error:")?;
        lines[first..].iter().try_for_each(|line| writeln!(f, "  {}", one_line(line)))
    }

    fn write_changes(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.changes.is_empty() {
            writeln!(f, "It had to run:")?;
        }
        self.changes.iter().try_for_each(|change| writeln!(f, "  {change}"))?;
        match self.change_count.saturating_sub(self.changes.len()) {
            0 => Ok(()),
            more => writeln!(f, "  and {more} more"),
        }
    }

    fn write_times(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "It was read at {} of the run", time(self.queued_ms))?;
        if let (Some(started_ms), Some(rank)) = (self.started_ms, self.start_rank) {
            write!(f, ", started at {} as number {rank}", time(started_ms))?;
        }
        if let Some(ended_ms) = self.ended_ms {
            write!(f, ", and ended at {}", time(ended_ms))?;
        }
        writeln!(f, ".")?;
        let after = one_line(self.after.join(", "));
        match self.ready_ms {
            _ if self.after.is_empty() => Ok(()),
            Some(ready_ms) => writeln!(f, "It needed {after}, done at {}.", time(ready_ms)),
            None => writeln!(f, "It needs {after}."),
        }
    }

    fn write_waits(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let LimitTimes {
            jobs_ms,
            processors_ms,
            memory_ms,
            others_ms,
            delay_ms,
            output_ms,
            workers_ms,
            ..
        } = self.waited;
        let waits = [
            (
                jobs_ms,
                if self.jobs == 1 {
                    "for the only job".to_owned()
                } else {
                    format!("for one of the {} jobs", self.jobs)
                },
            ),
            (processors_ms, "for processors".to_owned()),
            (workers_ms, "for workers".to_owned()),
            (memory_ms, "for memory".to_owned()),
            (others_ms, "for other commands of the machine, or a resource".to_owned()),
            (delay_ms, "for --delay or --retry-delay".to_owned()),
            (output_ms, "for results to be written".to_owned()),
        ];
        let waits: Vec<String> = waits
            .into_iter()
            // A shorter delay is the time that starting a command takes.
            .filter(|(waited_ms, _)| *waited_ms >= HANDOVER_MS)
            .map(|(waited_ms, what)| format!("{} {what}", time(waited_ms)))
            .collect();
        let verb = if self.started_ms.is_some() { "waited" } else { "has waited" };
        if waits.is_empty() { Ok(()) } else { writeln!(f, "It {verb} {}.", waits.join(", ")) }
    }

    fn write_order(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let earlier = plural(self.passed_older as usize, "earlier command");
        let later = plural(self.passed_by_younger as usize, "later command");
        match (self.passed_older, self.passed_by_younger) {
            (0, 0) => Ok(()),
            (_, 0) => writeln!(f, "It overtook {earlier}."),
            (0, _) => writeln!(f, "It was overtaken by {later}."),
            _ => writeln!(f, "It overtook {earlier}, and was overtaken by {later}."),
        }
    }

    fn write_attempt(
        &self,
        f: &mut fmt::Formatter<'_>,
        index: usize,
        attempt: &LoggedAttempt,
    ) -> fmt::Result {
        match self.attempts.len() {
            1 => write!(f, "It ")?,
            _ => write!(f, "Attempt {} ", index + 1)?,
        }
        if let Some(worker) = &attempt.worker {
            write!(f, "ran on {}, and ", one_line(worker))?;
        }
        let wall = time(attempt.wall_ms);
        let reserved = Size(attempt.memory_reserved_bytes);
        match (attempt.end, attempt.memory_peak_bytes) {
            (AttemptEnd::Succeeded, Some(peak_bytes)) => {
                write!(f, "took {wall} and {}", Size(peak_bytes))
            }
            (AttemptEnd::Succeeded, None) => write!(f, "took {wall}"),
            (AttemptEnd::Failed | AttemptEnd::Retried, _) => {
                write!(f, "failed after {wall}: {}", one_line(&attempt.reason))
            }
            (AttemptEnd::StoppedForMemory, _) => {
                write!(f, "ended after {wall}: {}", one_line(&attempt.reason))
            }
            (AttemptEnd::Unfinished, _)
                if attempt.worker.is_some() && !attempt.reason.is_empty() =>
            {
                write!(f, "did not count after {wall}: {}", one_line(&attempt.reason))
            }
            (AttemptEnd::Unfinished, _) => {
                write!(f, "has run for {wall}, with {reserved} reserved")
            }
        }?;
        writeln!(f, ".")?;
        if let Some((paused_ms, bound)) = attempt.paused_ms.zip(attempt.paused_for) {
            let is_paused = attempt.is_paused && self.state == CommandState::Running;
            let verb = if is_paused { "is paused now, and has been" } else { "was paused" };
            writeln!(f, "It {verb} for {} of that time: {}.", time(paused_ms), bound.reason())?;
        }
        write_prediction(f, attempt)
    }
}

fn write_prediction(f: &mut fmt::Formatter<'_>, attempt: &LoggedAttempt) -> fmt::Result {
    let Some(predicted_ms) = attempt.predicted_ms else { return Ok(()) };
    write!(f, "Expected: {}", time(predicted_ms))?;
    if let Some(predicted_bytes) = attempt.predicted_memory_bytes.filter(|bytes| *bytes > 0) {
        write!(f, " and less than {}", Size(predicted_bytes))?;
    }
    match &attempt.predicted_from {
        Some(source) => writeln!(f, ", from {}.", one_line(source)),
        None => writeln!(f, "."),
    }
}

impl CommandState {
    fn in_words(self) -> &'static str {
        match self {
            Self::Waiting => "is waiting",
            Self::Running => "is running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Interrupted => "was interrupted; `--resume` runs it again",
            Self::NotRun => "was not run; `--resume` runs it",
            Self::Skipped => "was skipped",
        }
    }
}
