//! Submits attempts of jobs to the runner, and waits for their ends.

use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use tripod_fleet::frame::{Bytes, CommandFrame, ProgramCall};
use tripod_os::process::terminal::Terminal;
use tripod_runner::command::{Program, Spec};
use tripod_runner::{NoResult, StartFacts};
use tripod_text::printable::argument_label;

use super::executor::Executor;
use crate::log::journal::Journal;
use crate::output::{Capture, FinishedJob, OptionTemplates, RemoteSetup, results_dir};
use crate::read_variables::read_variables;
use crate::tasks::{BatchWork, Job, TaskGraph};
use crate::template::NameTemplate;

/// The time between SIGTERM and SIGKILL for a service.
const SERVICE_STOP_GRACE: Duration = Duration::from_secs(5);

pub(super) struct Attempts<'a> {
    work: &'a BatchWork,
    templates: &'a OptionTemplates,
    journal: Journal,
    /// The terminal, if commands get it.
    pub(super) terminal: Option<Arc<Terminal>>,
    niceness: Option<u8>,
    ends: FuturesUnordered<BoxFuture<'static, EndedAttempt>>,
}

/// The parts of an attempt that the engine prepares.
pub(super) struct AttemptInputs {
    pub(super) stdin: Option<File>,
    pub(super) output: Capture,
    /// The width that the progress display has for the label of a command.
    pub(super) label_width_max: usize,
}

/// A job whose command has ended, or was never started.
pub(super) struct EndedAttempt {
    pub(super) job: Job,
    pub(super) result: Result<FinishedJob, NoResult>,
}

impl<'a> Attempts<'a> {
    pub(super) fn new(
        work: &'a BatchWork,
        templates: &'a OptionTemplates,
        journal: Journal,
        terminal: Option<Arc<Terminal>>,
        niceness: Option<u8>,
    ) -> Self {
        Self { work, templates, journal, terminal, niceness, ends: FuturesUnordered::new() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.ends.len()
    }

    /// Waits for the end of an attempt; `None` if none is submitted. Cancel-safe.
    pub(super) fn next(&mut self) -> impl Future<Output = Option<EndedAttempt>> {
        self.ends.next()
    }

    /// Submits the command of `job`, which starts when there is room for it.
    pub(super) fn submit(
        &mut self,
        job: Job,
        inputs: AttemptInputs,
        executor: &mut Executor,
        graph: &mut TaskGraph<'_>,
    ) {
        let AttemptInputs { stdin, mut output, label_width_max } = inputs;
        let spec = self.spec(&job, stdin, label_width_max);
        let runner = &mut executor.runner;
        if let Some(fleet) = &executor.fleet {
            let journal = self.journal.clone();
            let attempt = job.attempt();
            let expected = job.need.expected;
            let claim_bytes = job
                .need
                .prior
                .known()
                .filter(|_| job.need.memory_stops == 0)
                .map(|it| it.claim_bytes);
            let on_start = move |worker: &str, reserved_bytes, waited_for_others| {
                let start = StartFacts {
                    reserved_bytes,
                    claim_bytes,
                    waited_for_others,
                    ..StartFacts::default()
                };
                journal.started(attempt, start, expected, Some(worker));
            };
            let end = match self.for_worker(&job, spec) {
                Ok(remote) => {
                    fleet.submit(remote, &job.need, output, Box::new(on_start)).left_future()
                }
                Err(error) => {
                    std::future::ready(Err(NoResult::Lost(error.to_string()))).right_future()
                }
            };
            self.ends.push(self.follow(job, end, graph));
            return;
        }
        let spec = Spec {
            preparation: graph.preparation(&job),
            program: self.niceness.into_iter().fold(spec.program, Program::with_niceness),
            ..spec
        };
        let probe = graph.probe(&job, &spec.label, &mut output, &runner.environment().reaper);
        let (started, alive) = probe.map(|link| (link.started, link.alive)).unzip();
        let journal = self.journal.clone();
        let attempt = job.attempt();
        let expected = job.need.expected;
        let on_start = move |start| {
            journal.started(attempt, start, expected, None);
            if let Some(started) = started {
                // The readiness probe outlives the attempt, so the probe is still listening.
                let _ = started.send(());
            }
        };
        let end = runner.submit(spec, &job.need, output, on_start);
        self.ends.push(self.follow(job, end.inspect(|_| drop(alive)), graph));
    }

    fn spec(&self, job: &Job, stdin: Option<File>, label_width_max: usize) -> Spec {
        let composed = job.composed.as_ref().map(|composed| composed.program());
        let program = composed.unwrap_or_else(|| self.work.program(&job.values, job.number));
        let is_service = job.need.is_service;
        Spec {
            number: job.number,
            shown_number: None,
            attempt: job.attempts,
            label: argument_label(
                job.values.text(),
                job.need.size_bytes.is_some() && !self.work.is_task_file(),
                label_width_max,
            ),
            program,
            stdin: stdin.map(Arc::new),
            terminal: self.terminal.clone().filter(|_| !is_service),
            directory: self.templates.marked_directory(&job.values, job.number),
            variables: self.work.variables(job.number).to_vec(),
            withheld: &[],
            joins_streams: false,
            priority: job.options.priority,
            uses: job.options.uses,
            // The timeout of a service only limits the time to get ready.
            timeout: job.options.timeout.filter(|_| !is_service),
            cancel_grace: match &job.composed {
                Some(composed) => Some(composed.stop_signals().iter().map(|(_, time)| *time).sum()),
                None => is_service.then_some(SERVICE_STOP_GRACE),
            },
            ends_whole: is_service,
            preparation: None,
            starter: job.composed.clone().map(|composed| composed as _),
        }
    }

    fn for_worker(&self, job: &Job, spec: Spec) -> io::Result<tripod_fleet::client::RemoteJob> {
        let paths = |texts: &[NameTemplate]| {
            texts
                .iter()
                .flat_map(|it| it.fill_each(&job.values, job.number))
                .map(PathBuf::from)
                .collect()
        };
        let remote_setup = match &job.composed {
            Some(composed) => composed.remote_setup()?,
            None => RemoteSetup {
                variables: spec.variables,
                directory: spec.directory,
                sent: paths(&self.templates.sent),
                returned: paths(&self.templates.returned),
                input: job.stdin.clone().map(|block| Arc::new(move || block.reader()) as _),
            },
        };
        let (for_sh, line) = if let BatchWork::Map { template, .. } = self.work {
            (template.start_for_sh(&spec.program), template.line_of(&spec.program))
        } else {
            (None, None)
        };
        // The variables of a COMMAND are checked once, when a worker starts.
        let read_variables = line.map(read_variables).unwrap_or_default();
        let command = CommandFrame {
            number: spec.number,
            attempt: spec.attempt,
            call: ProgramCall::new(spec.program, for_sh),
            niceness: self.niceness,
            directory: remote_setup.directory.map(Bytes::from),
            creates_directory: job.composed.is_some(),
            variables: remote_setup
                .variables
                .into_iter()
                .map(|(name, value)| (Bytes(name), Bytes(value)))
                .collect(),
            read_variables,
            timeout: spec.timeout,
            cancel_grace: spec.cancel_grace,
            priority: spec.priority as usize,
            demand: job.need.demand(),
            returns: remote_setup.returned.into_iter().map(Bytes::from).collect(),
        };
        Ok(tripod_fleet::client::RemoteJob {
            number: spec.number,
            label: spec.label,
            command,
            files: remote_setup.sent,
            input: remote_setup.input,
        })
    }

    /// Waits for the `end` of an attempt, and then writes its output files. For a task, also keeps
    /// or undoes its outputs, and writes the record for its up-to-date check.
    fn follow(
        &self,
        job: Job,
        end: impl Future<Output = Result<FinishedJob, NoResult>> + Send + 'static,
        graph: &TaskGraph<'_>,
    ) -> BoxFuture<'static, EndedAttempt> {
        let results = self.templates.results.clone();
        let claimed = job.claim.clone().map(|claim| (claim, graph.checks.recorder.clone()));
        let journal = self.journal.clone();
        let store = move |mut result: Result<FinishedJob, NoResult>| async move {
            let created = match &claimed {
                Some((claim, recorder)) => recorder.end(claim, result.as_mut().ok()).await,
                None => None,
            };
            let mut finished = match result {
                Ok(finished) => finished,
                Err(no_result) => return EndedAttempt { job, result: Err(no_result) },
            };
            if let Some(composed) = &job.composed {
                composed.collect(&mut finished);
            }
            let files = results.map(|it| it.files(&job.values, job.number, finished.output.slot));
            finished = journal.keep_output(job.attempt(), finished).await;
            if let Some(files) = files {
                let write = move || results_dir::write(&files, job.number, finished);
                let written = tokio::task::spawn_blocking(write).await;
                finished = written.expect("writing does not panic, and the runtime ends after it");
            }
            let created = created.filter(|_| finished.outcome.is_success());
            if let Some(((claim, recorder), created)) = claimed.zip(created) {
                recorder.save(claim, created).await;
            }
            EndedAttempt { job, result: Ok(finished) }
        };
        // The future of `store` is created only when the attempt has ended. It takes kilobytes, and
        // a fleet has tens of thousands of commands under way.
        end.then(|result| store(result).boxed()).boxed()
    }
}
