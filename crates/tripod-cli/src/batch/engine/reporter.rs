//! Prepares the capture of each command's output, and prints results, the job log and the summary.

use std::io;
use std::sync::Arc;

use tripod::MemoryManager;
use tripod_runner::CommandError;
use tripod_runner::Limits;
use tripod_runner::command::{Outcome, Output, Stream};

use super::StartError;
use super::plan::{OutputTiming, Reporting};
use crate::batch::output::joblog::JoblogWriter;
use crate::batch::output::{
    Capture, CommandReport, ConsoleWriter, Finished, JobResult, LiveOutput, LiveWriter, Omission,
    OmissionCause, PrintStyle, Printer, ResultQueue, Summary,
};
use crate::batch::tasks::{Job, Work};

pub(super) struct Reporter<'a> {
    work: &'a Work,
    options: &'a Reporting,
    pub(super) results: ResultQueue,
    /// Prints output while its command runs, if that is wanted.
    live: Option<LiveWriter>,
    pub(super) joblog: Option<JoblogWriter>,
    memory: MemoryManager,
    budget_bytes: u64,
}

impl<'a> Reporter<'a> {
    /// Starts the threads that write the results and the job log.
    pub(super) fn start(
        work: &'a Work,
        options: &'a Reporting,
        limits: Limits,
        memory: MemoryManager,
        stderr: &ConsoleWriter,
    ) -> Result<Self, StartError> {
        let printer = Printer::start(PrintStyle {
            json: options.is_json,
            verbose: options.is_verbose,
            quiet: options.is_quiet,
            hides_output: options.templates.results.is_some(),
            stderr: stderr.clone(),
        })?;
        let timing = options.timing;
        let live = timing.is_live().then(|| printer.live(timing == OutputTiming::ByLine));
        let joblog = options.joblog.as_ref().map(|joblog| {
            let started = JoblogWriter::start(joblog, options.is_resumed, stderr.clone());
            started.map_err(|error| StartError::Joblog { name: joblog.name(), error })
        });
        let is_in_order = timing == OutputTiming::InOrder;
        Ok(Self {
            work,
            options,
            results: ResultQueue::new(printer, is_in_order, work.services().collect(), limits),
            live,
            joblog: joblog.transpose()?,
            memory,
            budget_bytes: limits.budget_bytes,
        })
    }

    /// The number of results that are not yet written.
    pub(super) fn unwritten(&self) -> usize {
        self.results.printer.backlog()
    }

    /// Waits until another result is written, or until live output could not be written. Cancel-safe.
    pub(super) async fn written(&mut self) -> io::Result<()> {
        self.results.printer.written().await
    }

    pub(super) fn finish(&self, summary: &Summary) -> io::Result<()> {
        self.results.printer.finish(summary)
    }

    /// Whether [`written`](Self::written) may complete.
    pub(super) fn is_printing(&self) -> bool {
        self.unwritten() > 0 || self.live.is_some()
    }

    /// Whether the output of `job` is printed live, by the rules of its front end.
    pub(super) fn is_passed_through(&self, job: &Job) -> bool {
        job.composed.is_some() && self.live.is_some()
    }

    /// An empty capture for the next attempt of `job`.
    pub(super) fn capture(&self, job: &Job) -> Capture {
        let capture = Capture::new(self.memory.clone());
        let Some(writer) = self.live.clone() else { return capture };
        let Some(composed) = &job.composed else {
            let tag = self.options.templates.tag(&job.values, job.number);
            return capture
                .printed_by(LiveOutput::new(writer.under(self.heading(job.number)), tag));
        };
        let (tag, first_line) = composed.live_texts();
        let capture = capture.printed_by(LiveOutput::new(writer, tag));
        let mut capture =
            if self.options.keeps_live_output { capture } else { capture.passed_on() };
        // The line is printed even if it cannot be kept.
        let _ = capture.append(Stream::Out, &first_line);
        capture
    }

    /// The result of a job that has failed before its command could start.
    pub(super) fn failure(&self, reason: String) -> Finished {
        Finished::without_a_run(
            Capture::new(self.memory.clone()),
            Outcome::Error(CommandError::Given(reason)),
        )
    }

    /// The name above the output of a task, unless each line has a tag.
    fn heading(&self, number: u64) -> Option<Arc<str>> {
        let is_wanted = !self.options.is_quiet && !self.options.templates.has_tag();
        self.work.task(number).filter(|_| is_wanted).map(|task| task.name.as_str().into())
    }

    pub(super) fn report(&self, job: Job, finished: Finished) -> CommandReport {
        let has_failed = !finished.outcome.is_success() && finished.outcome != Outcome::Killed;
        CommandReport {
            tag: self.options.templates.tag(&job.values, job.number),
            heading: self.heading(job.number),
            is_failure_allowed: has_failed && self.work.traits(job.number).may_fail,
            number: job.number,
            command: match &job.composed {
                Some(composed) => composed.text().to_owned(),
                None => self.work.display(&job.values, job.number),
            },
            composed: job.composed,
            is_named: self.work.has_names(),
            values: job.values,
            attempts: job.attempts,
            memory_stops: job.need.memory_stops,
            budget_bytes: self.budget_bytes,
            finished,
        }
    }

    /// Reports a task that has no result. Commands without a name are only counted.
    pub(super) fn show_omission(&mut self, number: u64, cause: OmissionCause) -> io::Result<()> {
        let name_of = |number| self.work.task(number).map(|task| task.name.clone());
        let Some(name) = name_of(number) else { return Ok(()) };
        let failed_dependency =
            if let OmissionCause::Failed(number) = cause { name_of(number) } else { None };
        self.results.show(JobResult::Omitted(Omission { number, name, cause, failed_dependency }))
    }

    /// The summary for people, with the failures and any advice; `None` if it is not wanted. The run had `count`
    /// arguments.
    pub(super) fn conclusion(&self, summary: &Summary, count: u64) -> Option<String> {
        if self.options.is_json || self.options.is_quiet {
            return None;
        }
        let (text, advice) = (self.results.conclusion(summary), &self.options.advice);
        Some(match (&advice.if_failed, &advice.if_empty) {
            (Some(advice), _) if summary.failed > 0 => format!("{text}\ntripod: {advice}"),
            (_, Some(advice)) if count == 0 => {
                format!("{text}\ntripod: there were no arguments; {advice}")
            }
            _ => text,
        })
    }
}
