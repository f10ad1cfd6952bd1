//! Prepares the capture of each command's output, and prints results, the job log and the summary.

use std::io;
use std::sync::Arc;

use tripod_memory::MemoryManager;
use tripod_runner::CommandError;
use tripod_runner::RunnerLimits;
use tripod_runner::command::{CommandOutcome, Output, Stream};

use super::StartError;
use super::plan::{OutputTiming, Reporting};
use crate::output::joblog::JoblogWriter;
use crate::output::{
    Capture, CommandReport, ConsoleWriter, FinishedJob, JobResult, LiveOutput, Omission,
    OmissionCause, PrintStyle, Printer, ReorderBuffer, Summary, results_dir,
};
use crate::tasks::{BatchWork, Job};

/// The maximum number of failures that the summary repeats.
const FAILURES_LISTED_MAX: usize = 20;

pub(super) struct Reporter<'a> {
    work: &'a BatchWork,
    pub(super) options: &'a Reporting,
    pub(super) pending: ReorderBuffer,
    pub(super) printer: Printer,
    pub(super) joblog: Option<JoblogWriter>,
    /// A line for each of the first failures.
    failures: Vec<String>,
    memory: MemoryManager,
    limits: RunnerLimits,
}

impl<'a> Reporter<'a> {
    /// Starts the threads that write the results and the job log.
    pub(super) fn start(
        work: &'a BatchWork,
        options: &'a Reporting,
        limits: RunnerLimits,
        memory: MemoryManager,
        stderr: &ConsoleWriter,
    ) -> Result<Self, StartError> {
        let printer = Printer::start(PrintStyle {
            json: options.is_json,
            verbose: options.is_verbose,
            quiet: options.is_quiet,
            hides_output: options.templates.results.is_some(),
            console: stderr.clone(),
        })?;
        let joblog = options.joblog.as_ref().map(|joblog| {
            let started = JoblogWriter::start(joblog, options.is_resumed, stderr.clone());
            started.map_err(|error| StartError::Joblog { name: joblog.name(), error })
        });
        let keeps_order = options.timing == OutputTiming::InOrder;
        Ok(Self {
            work,
            options,
            pending: ReorderBuffer::new(
                keeps_order,
                work.late_tasks().collect(),
                limits.budget_bytes,
            ),
            printer,
            failures: Vec::new(),
            joblog: joblog.transpose()?,
            memory,
            limits,
        })
    }

    /// Whether [`Printer::written`] may complete.
    pub(super) fn is_printing(&self) -> bool {
        self.printer.backlog() > 0 || self.options.timing.is_live()
    }

    /// Whether the output of `job` is printed live, by the rules of `tripod parallel` or `xargs`.
    pub(super) fn is_passed_through(&self, job: &Job) -> bool {
        job.composed.is_some() && self.options.timing.is_live()
    }

    /// An empty capture for the next attempt of `job`.
    pub(super) fn capture(&self, job: &Job) -> Capture {
        let mut capture = Capture::new(self.memory.clone());
        capture.is_for_json = self.options.is_json;
        if !self.options.timing.is_live() {
            return capture;
        }
        let (tag, first_line) = match &job.composed {
            Some(composed) => composed.live_texts(),
            None => (self.options.templates.tag(&job.values, job.number), Vec::new()),
        };
        let by_line = self.options.timing == OutputTiming::ByLine;
        let heading = self.heading(job.number);
        capture.live = Some(LiveOutput::new(self.printer.queue(), by_line, heading, tag));
        if job.composed.is_some() && !self.options.keeps_live_output {
            capture.discarded_bytes = Some([0; 2]);
        }
        let Reporting { keeps_live_output, is_json, templates, .. } = &self.options;
        capture.is_expendable = !(*keeps_live_output || *is_json || templates.results.is_some());
        // An error is ignored: the line is printed even if it cannot be stored.
        let _ = capture.append(Stream::Out, &first_line);
        capture
    }

    /// A failure without output, for a job whose command could not be started or was lost.
    pub(super) fn failure(&self, reason: String) -> FinishedJob {
        let outcome = CommandOutcome::Error(CommandError::Given(reason));
        FinishedJob::without_a_run(Capture::new(self.memory.clone()), outcome)
    }

    /// The heading to print above the output of a task; `None` in a quiet run, or if each line has
    /// a tag.
    fn heading(&self, number: u64) -> Option<Arc<str>> {
        let is_wanted = !self.options.is_quiet && !self.options.templates.has_tag();
        self.work.task(number).filter(|_| is_wanted).map(|task| task.name.as_str().into())
    }

    /// Makes the report for a result that was saved in the log. Its files of `--results` are
    /// written again if they are gone or were replaced.
    pub(super) fn saved_report(&self, job: &Job, mut finished: FinishedJob) -> CommandReport {
        if let Some(results) =
            self.options.templates.results.as_ref().filter(|it| !it.has_job_slot())
        {
            let files = results.files(&job.values, job.number, None);
            if !finished.output.is_lost() && !results_dir::are_intact(&files, &job.files) {
                finished = results_dir::write(&files, job.number, finished);
            }
        }
        CommandReport { is_saved: true, ..self.report(job, finished) }
    }

    pub(super) fn report(&self, job: &Job, finished: FinishedJob) -> CommandReport {
        let has_failed =
            !finished.outcome.is_success() && finished.outcome != CommandOutcome::Killed;
        let tag = self.options.templates.tag(&job.values, job.number);
        CommandReport {
            tag: tag.map(|tag| tag.in_slot(finished.output.slot)),
            heading: self.heading(job.number),
            is_failure_allowed: has_failed && self.work.flags(job.number).may_fail,
            is_saved: false,
            number: job.number,
            command: self.work.command_text(job.composed.as_deref(), &job.values, job.number),
            composed: job.composed.clone(),
            is_named: self.work.is_task_file(),
            values: job.values.clone(),
            attempts: job.attempts,
            memory_stops: job.need.memory_stops,
            budget_bytes: self.limits.budget_bytes,
            finished,
        }
    }

    /// Prints a result, or buffers it until all earlier results are printed.
    ///
    /// # Errors
    /// If its output needs a file that cannot be created. The result is still buffered.
    pub(super) fn show(&mut self, result: JobResult) -> io::Result<()> {
        if let JobResult::Command(report) = &result
            && !report.is_success()
            && self.failures.len() < FAILURES_LISTED_MAX
        {
            self.failures.push(report.failure_line());
        }
        if !self.pending.orders(result.number()) {
            self.printer.print(result);
            return Ok(());
        }
        let buffered = self.pending.add(result);
        while let Some(result) = self.pending.take_next() {
            self.printer.print(result);
        }
        buffered
    }

    /// Prints the buffered results, although earlier ones are missing.
    pub(super) fn show_rest(&mut self) {
        self.pending.take_rest().for_each(|result| self.printer.print(result));
    }

    /// Reports a task that has no result. Commands without a name are only counted.
    pub(super) fn show_omission(&mut self, number: u64, cause: OmissionCause) -> io::Result<()> {
        let name_of = |number| self.work.task(number).map(|task| task.name.clone());
        let Some(name) = name_of(number) else { return Ok(()) };
        let failed_dependency =
            if let OmissionCause::Failed(number) = cause { name_of(number) } else { None };
        self.show(JobResult::Omitted(Omission { number, name, cause, failed_dependency }))
    }

    /// The summary for people, with the failures and any advice; `None` if it is not wanted. The
    /// run had `count` arguments.
    pub(super) fn conclusion(&self, summary: &Summary, count: u64) -> Option<String> {
        if self.options.is_json || self.options.is_quiet {
            return None;
        }
        let mut lines = vec![format!("tripod: {summary}")];
        lines.extend(self.failures.iter().map(|failure| format!("  {failure}")));
        if let more @ 1.. = summary.failed - self.failures.len() as u64 {
            lines.push(format!("  and {more} more"));
        }
        let advice = summary.processor_advice().filter(|_| !self.limits.processors.is_auto());
        lines.extend(advice.map(|advice| format!("tripod: {advice}")));
        lines.extend(match (&self.options.advice.if_failed, &self.options.advice.if_empty) {
            (Some(advice), _) if summary.failed > 0 => Some(format!("tripod: {advice}")),
            (_, Some(advice)) if count == 0 => {
                Some(format!("tripod: there were no arguments; {advice}"))
            }
            _ => None,
        });
        Some(lines.join("\n"))
    }
}
