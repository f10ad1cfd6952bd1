//! Decides which saved results a resumed run uses, and tells the user.
//!
//! A command that has ended runs again only if its work is different, or if the user has said that
//! it is safe to repeat. Otherwise a changed file stops the run, and lost output makes it fail.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::mem::replace;
use std::path::{self, Path, PathBuf};
use std::time::SystemTime;

use tripod_runner::CommandError;
use tripod_runner::command::CommandOutcome;
use tripod_text::printable::{label, one_line};
use tripod_text::units::plural;

use super::plan::Reporting;
use crate::log::identity::Difference;
use crate::log::journal::{JobHistory, Journal, PreviousRun, RunProgress};
use crate::log::location::only_logs;
use crate::named_files::TreeScanner;
use crate::output::{ConsoleWriter, results_dir};
use crate::tasks::{BatchWork, NamedTask, TaskRole};
use crate::template::Values;

/// How many changed variables a warning lists by name.
const NAMED_MAX: usize = 5;
/// A position in the log that is later than all others. It stands for a result that is yet to come.
const NOT_YET_ENDED: u64 = u64::MAX;

pub(super) struct Resumption<'a> {
    work: &'a BatchWork,
    options: &'a Reporting,
    pub(super) previous_run: PreviousRun,
    journal: Journal,
    stderr: ConsoleWriter,
    counts: RunProgress,
    /// For each task so far, the position in the log at which the task ended. The saved results of
    /// the task's dependents are valid only if they come after that position.
    task_ends: Vec<u64>,
    /// For each task so far, the last time that another run started the task or one of its
    /// dependencies, and the number of that run.
    other_starts: Vec<Option<(SystemTime, u64)>>,
    superseding_runs: BTreeSet<u64>,
    /// Whether some task is counted as done although its files have not been checked for changes
    /// yet.
    has_unchecked: bool,
    differences: BTreeSet<Difference>,
    /// The variables that have changed since the commands ran whose saved results are used.
    changed_variables: BTreeSet<String>,
    scanner: TreeScanner,
    /// The absolute paths below which changes do not count.
    ignored: Vec<PathBuf>,
    /// The number of saved results whose output is gone.
    lacking_count: usize,
    has_noted_file: bool,
    has_noted_output: bool,
    /// Why the run must stop.
    pub(super) refusal: Option<ChangedFile>,
}

#[derive(Debug, Clone, thiserror::Error)]
#[error(
    "{path} has changed or is gone since this command ran: {command}; --rerun repeats such commands, and --ignore-file {path} keeps their results"
)]
pub(super) struct ChangedFile {
    path: String,
    command: String,
}

impl<'a> Resumption<'a> {
    pub(super) fn new(
        work: &'a BatchWork,
        options: &'a Reporting,
        previous_run: PreviousRun,
        journal: Journal,
        stderr: ConsoleWriter,
    ) -> Self {
        let ignored = previous_run.ignored_files.iter().flat_map(path::absolute);
        Self {
            work,
            options,
            scanner: TreeScanner::new(previous_run.periods()),
            ignored: ignored.chain(only_logs()).collect(),
            previous_run,
            journal,
            stderr,
            counts: RunProgress::default(),
            task_ends: Vec::new(),
            other_starts: Vec::new(),
            superseding_runs: BTreeSet::new(),
            has_unchecked: false,
            differences: BTreeSet::new(),
            changed_variables: BTreeSet::new(),
            lacking_count: 0,
            has_noted_file: false,
            has_noted_output: false,
            refusal: None,
        }
    }

    /// Checks whether the saved result of the next job is still valid, and counts the job. The
    /// result is dropped if the job's work has changed since, or if a later start has superseded
    /// the result.
    pub(super) fn review(
        &mut self,
        number: u64,
        values: &Values,
        command: &OsStr,
        history: &mut JobHistory,
    ) {
        let argument = &*values.text();
        let directory = &self.options.templates.directory(values, number).unwrap_or_default();
        let task = self.work.task(number);
        let dependencies = task.into_iter().flat_map(|task| task.after.iter());
        let ready_at = dependencies.map(|index| self.task_ends[index]).max().unwrap_or(0);
        let runs_each_time = task.is_some_and(|task| task.role != TaskRole::Ordinary);
        let is_tracked = task.is_some_and(|task| task.tracked.is_some());
        let has_succeeded = history.finished.as_ref().is_some_and(|it| it.outcome.is_success());
        let other_start = match task {
            Some(task) => self.note_other_start(task),
            None => self.previous_run.other_starts.get(argument).copied().filter(|_| has_succeeded),
        };
        if history.finished.is_some()
            && (self.is_other_work(number, command, directory, history.ended_at)
                || history.ended_at < ready_at
                || self.is_superseded(other_start, history)
                || (!runs_each_time && self.repeats(number, values, command, history)))
        {
            self.journal.retract(history.entry);
            *history = JobHistory { entry: history.entry, ..JobHistory::default() };
        }
        let options = self.work.options(number);
        if history.killed.is_some() && !options.may_rerun() {
            history.finished = history.killed.take();
            history.memory_stops -= 1;
        }
        let saved = history.finished.as_ref().filter(|_| !runs_each_time);
        self.counts.add(saved.map(|finished| finished.outcome.is_success()));
        self.has_unchecked |= is_tracked && saved.is_some();
        self.task_ends.extend(task.map(|_| match saved {
            Some(_) => history.ended_at,
            None if runs_each_time => ready_at,
            // The task may turn out to be up to date. If it does run, the task graph drops the
            // results of its dependents.
            None if is_tracked => 0,
            None => NOT_YET_ENDED,
        }));
    }

    /// Whether a command runs again because it was killed, its files have changed, or its output is
    /// gone. If it must not run twice, notes why the run cannot succeed.
    fn repeats(
        &mut self,
        number: u64,
        values: &Values,
        command: &OsStr,
        history: &JobHistory,
    ) -> bool {
        let Some(finished) = history.finished.as_ref().filter(|_| self.refusal.is_none()) else {
            return false;
        };
        let may_rerun = self.work.options(number).rerun == Some(true);
        let has_succeeded = finished.outcome.is_success();
        if may_rerun && is_kill(&finished.outcome) {
            return true;
        }
        let results = self.options.templates.results.as_ref();
        let results = results.map(|results| results.files(values, number, None));
        // The files of `--results` are written again from the log.
        let counts = |path: &Path| {
            let is_ignored = |path: PathBuf| self.ignored.iter().any(|it| path.starts_with(it));
            !results.iter().flatten().any(|result| result == path)
                && !path::absolute(path).is_ok_and(is_ignored)
        };
        if has_succeeded && let Some(path) = history.files.first_change(counts, &mut self.scanner) {
            let path = one_line(path);
            if !may_rerun {
                self.refusal = Some(ChangedFile { path, command: label(command, 200) });
            } else if !replace(&mut self.has_noted_file, true) {
                self.stderr.line(format!(
                    "tripod: commands run again whose files have changed, such as {path}"
                ));
            }
            return may_rerun;
        }
        let is_in_results = !self.options.is_json
            && results.is_some_and(|files| results_dir::are_intact(&files, &history.files));
        if !finished.output.is_lost() || is_in_results {
            return false;
        }
        // Without its saved result, a task with a record is skipped if it is up to date.
        if has_succeeded && self.work.task(number).is_some_and(|task| task.tracked.is_some()) {
            return true;
        }
        if !may_rerun {
            self.lacking_count += 1;
        } else if !replace(&mut self.has_noted_output, true) {
            self.stderr.line("tripod: commands run again whose output is not in the log");
        }
        may_rerun
    }

    /// A message about the saved output that the run could not print, if there is any.
    pub(super) fn lack(&self) -> Option<String> {
        (self.lacking_count > 0).then(|| {
            format!(
                "tripod: the output of {} is missing: a run that succeeds keeps none without --resume or --log, or else the log is damaged; --rerun repeats such commands",
                plural(self.lacking_count, "finished command")
            )
        })
    }

    fn note_other_start(&mut self, task: &NamedTask) -> Option<(SystemTime, u64)> {
        let own = self.previous_run.other_starts.get(OsStr::new(&task.name)).copied();
        let latest = task.after.iter().map(|index| self.other_starts[index]).fold(own, Option::max);
        self.other_starts.push(latest);
        latest
    }

    fn is_superseded(
        &mut self,
        other_start: Option<(SystemTime, u64)>,
        history: &JobHistory,
    ) -> bool {
        let Some(((time, run), finished)) = other_start.zip(history.finished.as_ref()) else {
            return false;
        };
        let is_superseded = time > finished.started + finished.wall_time;
        if is_superseded && self.superseding_runs.insert(run) {
            let has_tasks = self.work.task(1).is_some();
            self.stderr.line(if has_tasks {
                format!("tripod: run {run} has repeated some tasks since, so their saved results and those of their dependents do not count")
            } else {
                format!("tripod: run {run} has since started some commands again without success, so their saved results do not count")
            });
        }
        is_superseded
    }

    fn is_other_work(
        &mut self,
        number: u64,
        command: &OsStr,
        directory: &Path,
        ended_at: u64,
    ) -> bool {
        let changes = self.previous_run.changes_since(ended_at);
        let difference = changes.for_command(command, directory, self.work.variables(number));
        let Some(difference) = difference else {
            self.changed_variables.extend(changes.variables.iter().cloned());
            return false;
        };
        if !self.differences.contains(&difference) {
            self.stderr.line(format!("tripod: commands run again that had {difference}"));
            self.differences.insert(difference);
        }
        true
    }

    /// Says which run is resumed, and how far that run has got. If the input has not ended yet, its
    /// rest is assumed to match the log.
    pub(super) fn announce(&self, has_ended: bool) {
        let Some(name) = &self.previous_run.name else { return };
        let mut counts = self.counts;
        if !has_ended {
            self.previous_run.count_rest(&mut counts);
        }
        let RunProgress { done, failed, left } = counts;
        let at_least = if has_ended { "" } else { "at least " };
        let unless =
            if self.has_unchecked { ", unless the files of a done task have changed" } else { "" };
        let hint = if failed > 0 { "; --resume-failed runs failed commands again" } else { "" };
        self.stderr.line(format!(
            "tripod: resuming {name}: {done} done, {failed} failed, {at_least}{left} left{unless}{hint}"
        ));
        let is_new =
            |name: &&String| !self.differences.contains(&Difference::Variable((*name).clone()));
        let names = Vec::from_iter(self.changed_variables.iter().filter(is_new).cloned());
        if !names.is_empty() {
            let others = if names.len() > NAMED_MAX { " and others" } else { "" };
            self.stderr.line(format!(
                "tripod: changed variables: {}{others}; commands that do not name them keep their results, unless you leave out --resume",
                names[..names.len().min(NAMED_MAX)].join(", ")
            ));
        }
    }
}

/// Whether a saved failure is a kill for memory or the loss of a worker. The log has only a text
/// for the latter.
fn is_kill(outcome: &CommandOutcome) -> bool {
    match outcome {
        CommandOutcome::Error(CommandError::Given(reason)) => reason.contains("worker went away"),
        outcome => *outcome == CommandOutcome::OutOfMemory,
    }
}
