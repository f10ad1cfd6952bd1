//! A job: a command, from its argument to its final result.

use std::sync::Arc;

use tripod_runner::CommandNeed;

use super::freshness::Claim;
use super::work::{BatchWork, CommandOptions};
use crate::input::{Argument, Block};
use crate::log::journal::{AttemptId, JobHistory};
use crate::named_files::FileStamps;
use crate::output::{ComposedCommand, FinishedJob};
use crate::template::Values;

/// A job without a final result.
#[derive(Debug)]
pub struct Job {
    pub number: u64,
    /// The number of the job in the run log.
    pub entry: u64,
    pub values: Values,
    pub stdin: Option<Arc<Block>>,
    /// The complete command, if `tripod parallel` or `xargs` has composed it.
    pub composed: Option<Arc<dyn ComposedCommand>>,
    pub need: CommandNeed,
    pub attempts: u32,
    pub options: CommandOptions,
    /// The result in the resumed run, if the job has already ended there.
    pub finished: Option<Box<FinishedJob>>,
    /// The state of the command's files when the job ended in the resumed run.
    pub files: FileStamps,
    /// Whether the resumed run had this job, and none of its dependencies has run since.
    pub is_resumed: bool,
    /// Set for a task with files that has to run.
    pub(crate) claim: Option<Arc<Claim>>,
}

impl Job {
    /// Creates a job. `history` is the job's state in the log of the resumed run.
    pub fn new(number: u64, argument: Argument, mut history: JobHistory, work: &BatchWork) -> Self {
        let mut options = work.options(number);
        let kind = work.kind_of(&argument.values, number);
        options.retries = argument.composed.as_ref().map_or(options.retries, |it| it.retries());
        let flags = work.flags(number);
        if flags.service || flags.always {
            // Services and tasks with `always` have to run in every run, so their earlier result
            // does not count.
            let JobHistory { entry, is_resumed, .. } = history;
            history = JobHistory { entry, is_resumed, ..JobHistory::default() };
        }
        let values = argument.values.text();
        let text = argument.composed.as_ref().map_or(&*values, |composed| composed.text());
        // A command that reads a block of standard input is not identified by its text, because the
        // blocks differ although the commands look the same.
        let arguments =
            (argument.stdin.is_none() && !values.is_empty()).then_some(text.as_encoded_bytes());
        let size_bytes = work.task(number).map_or(argument.size_bytes, |task| task.input_bytes);
        let mut need = CommandNeed::new(kind, arguments, size_bytes, options.memory_bytes);
        need.memory_stops = history.memory_stops;
        need.is_service = flags.service;
        need.may_rerun = options.may_rerun();
        need.threads = options.threads;
        Self {
            number,
            entry: history.entry,
            values: argument.values,
            stdin: argument.stdin,
            composed: argument.composed,
            need,
            attempts: history.attempts,
            options,
            finished: history.finished.map(Box::new),
            files: history.files,
            is_resumed: history.is_resumed,
            claim: None,
        }
    }

    /// The current attempt, or the last one.
    pub fn attempt(&self) -> AttemptId {
        AttemptId { entry: self.entry, number: self.attempts }
    }

    /// Drops the result of the resumed run.
    pub(crate) fn discard_history(&mut self) {
        self.is_resumed = false;
        if self.finished.take().is_some() {
            (self.attempts, self.need.memory_stops) = (0, 0);
        }
    }

    /// Whether retries are left after a failure.
    pub(crate) fn has_retries(&self) -> bool {
        let failed_attempts = self.attempts - self.need.memory_stops;
        failed_attempts <= self.options.retries && self.options.may_rerun()
    }
}
