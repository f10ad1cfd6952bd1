//! Submits a command to the runner, with everything that belongs to it: program, standard input,
//! directory and output.

use std::fs::File;
use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use tripod_runner::NoResult;
use tripod_runner::command::{Outcome, Output, Spec, Stream};
use tripod_text::printable::argument_label;

use super::halt::Halt;
use super::room::NO_ROOM;
use super::serving::STOP_GRACE;
use super::{Ended, Run, Stop};
use crate::batch::output::capture::{Capture, Closing, Finished};
use crate::batch::output::live::Live;
use crate::batch::output::omission::Cause;
use crate::batch::output::results_dir::ResultFiles;
use crate::batch::tasks::job::Job;

/// What a run keeps of a submitted job, which itself goes with its command.
#[derive(Debug)]
pub(super) struct Submission {
    /// Its number in the run log.
    pub(super) entry: u64,
    pub(super) reservation_bytes: u64,
}

impl Run {
    /// Submits a command, which starts when there is room for it.
    pub(super) fn submit(&mut self, mut job: Job) {
        job.attempts += 1;
        let Some(mut job) = self.with_free_port(job) else { return };
        let stdin = match job.stdin.as_ref().map(|block| block.reader()).transpose() {
            Ok(stdin) => stdin,
            Err(error) => {
                return self.fail(job, format!("cannot open its standard input: {error}"));
            }
        };
        self.runner.reserve(&mut job.need);
        let Some(reservation_bytes) = self.reservation_for(&job) else {
            return self.fail(job, NO_ROOM.to_owned());
        };
        if let Err(error) = self.results.make_room(&job.need) {
            // It would wait for ever for the memory that the output holds.
            self.results.ended(&job.need);
            self.on_held(Err(error));
            return self.omit(job, Cause::Stopped);
        }
        let (spec, mut output) = (self.spec(&job, stdin), self.output(&job));
        let (started, alive) =
            self.probe(&job, &mut output).map(|tie| (tie.started, tie.alive)).unzip();
        let (journal, attempt, expected) = (self.journal.clone(), job.attempt(), job.need.expected);
        let on_start = move |bytes, waited| {
            journal.started(attempt, bytes, waited, expected);
            // The probe ends only after the attempt.
            let _ = started.map(|started| started.send(()));
        };
        // The job keeps its whole need, so that it reaches the budget if it is doubled often.
        let mut need = job.need.clone();
        need.reservation_bytes = reservation_bytes;
        match self.runner.submit(spec, &need, output, on_start) {
            Ok(end) => {
                self.submitted
                    .insert(job.number, Submission { entry: job.entry, reservation_bytes });
                let end = async move {
                    let _alive = alive;
                    end.await
                };
                self.in_flight.push(self.follow(job, end));
            }
            Err(error) => {
                self.error = Some(io::Error::other(error));
                self.pending.add_again(job);
                self.stop(Stop::Everything);
            }
        }
    }

    /// Ends a job that has no result of its own.
    pub(super) fn fail(&mut self, job: Job, reason: String) {
        self.conclude_job(job, Finished::without_a_run(self.new_output(), Outcome::Error(reason)));
    }

    fn spec(&self, job: &Job, stdin: Option<File>) -> Spec {
        let composed = job.composed.as_ref().map(|composed| composed.program());
        let program = composed.unwrap_or_else(|| self.work.program(&job.values, job.number));
        let is_service = job.need.is_service;
        Spec {
            number: job.number,
            attempt: job.attempts,
            label: argument_label(
                job.values.text(),
                job.need.size_bytes.is_some(),
                self.progress.label_width_max(),
            ),
            program: match self.options.nice {
                Some(niceness) => program.with_niceness(niceness),
                None => program,
            },
            stdin,
            terminal: self.terminal.clone().filter(|_| !is_service),
            directory: self.texts.directory(&job.values, job.number),
            variables: self.work.variables(job.number).to_vec(),
            withheld: &[],
            joins_streams: false,
            priority: job.options.priority,
            uses: job.options.uses,
            // That of a service is for getting ready.
            timeout: job.options.timeout.filter(|_| !is_service),
            cancel_grace: match &job.composed {
                Some(composed) => Some(composed.stop_signals().iter().map(|(_, time)| *time).sum()),
                None => is_service.then_some(STOP_GRACE),
            },
            starter: job.composed.clone().map(|composed| composed as _),
        }
    }

    /// Waits for the `end` of an attempt, and writes the files that belong to it.
    fn follow(
        &self,
        mut job: Job,
        end: impl Future<Output = Result<Finished, NoResult>> + Send + 'static,
    ) -> BoxFuture<'static, Ended> {
        let files = self.texts.results.as_ref();
        let files = files.map(|results| results.files(&job.values, job.number));
        let recorder = job.claim.is_some().then(|| self.checks.recorder());
        let journal = self.journal.clone();
        Box::pin(async move {
            let finished = match end.await {
                Ok(mut finished) => {
                    job.composed.iter().for_each(|composed| composed.collect(&mut finished));
                    journal.keep_output(job.attempt(), finished).await
                }
                Err(vanished) => return Ended { job, result: Err(vanished) },
            };
            let finished = write_results(files, finished).await;
            let claim =
                job.claim.take_if(|_| finished.outcome.is_success() && !finished.has_cut_work);
            if let Some((recorder, claim)) = recorder.zip(claim) {
                recorder.remember(*claim).await;
            }
            Ended { job, result: Ok(finished) }
        })
    }

    /// Where its output goes.
    fn output(&self, job: &Job) -> Capture {
        if let Some((composed, live)) = job.composed.as_ref().zip(self.live.clone()) {
            let (tag, first_line) = composed.live_texts();
            let output = self.new_output().printed_by(Some(Live::new(live, tag)));
            let mut output = if self.options.no_log { output.passed_on() } else { output };
            // It is printed even if it cannot be kept.
            let _ = output.append(Stream::Out, &first_line);
            return output;
        }
        let live = self.live.clone().map(|live| live.under(self.heading(job.number)));
        let live = live.map(|live| Live::new(live, self.texts.tag(&job.values, job.number)));
        self.new_output().printed_by(live).closing(self.closing(job))
    }

    /// The name above the output of a task, unless each line has a tag.
    pub(super) fn heading(&self, number: u64) -> Option<Arc<str>> {
        let is_wanted = !self.options.quiet && !self.texts.has_tag();
        self.work.task(number).filter(|_| is_wanted).map(|task| task.name.as_str().into())
    }

    /// The ends of this attempt that end the run.
    fn closing(&self, job: &Job) -> Option<Closing> {
        if job.need.is_service || self.dependencies.is_in_finale() {
            return None;
        }
        let is_awaited = |halt: Halt| halt.is_one_failure_away(&self.ended) && !job.has_retries();
        let at_failure =
            self.options.halt().is_some_and(is_awaited) && !self.work.traits(job.number).may_fail;
        let gate = || Arc::clone(&self.runner.environment().gate);
        (at_failure || self.terminal.is_some()).then(|| Closing { gate: gate(), at_failure })
    }

    fn new_output(&self) -> Capture {
        Capture::new(self.runner.tripod().memory().clone())
    }
}

async fn write_results(files: Option<ResultFiles>, finished: Finished) -> Finished {
    let Some(files) = files else { return finished };
    let written = tokio::task::spawn_blocking(move || files.write(finished));
    written.await.expect("writing does not panic, and the runtime ends after it")
}
