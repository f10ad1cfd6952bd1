//! Decides when a job may be queued, and when it is omitted instead.
//!
//! A job waits for its [dependencies](super::dependencies), is [checked](super::checks) for being
//! up to date, and then waits for its [services](super::services). This file connects the three
//! stages.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;
use tripod_os::process::reaper::{ExitStatus, Reaper};
use tripod_runner::command::CommandOutcome;
use tripod_runner::{CommandError, RunnerLimits};
use tripod_text::printable::one_line;

use super::checks::Checks;
use super::dependencies::Dependencies;
use super::freshness::{Freshness, TrackedTask};
use super::job::Job;
use super::readiness::{self, NotReady, Probe, Readiness};
use super::services::{ServicePhase, Services};
use super::step::{EffectOnDependents, JobStep, JobSteps};
use super::work::BatchWork;
use crate::log::journal::Journal;
use crate::output::{Capture, ConsoleWriter, OmissionCause, Skip, TextWatch};

/// A service without a `timeout` is terminated and fails if it is not ready within this time.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

pub struct TaskGraph<'a> {
    work: &'a BatchWork,
    dependencies: Dependencies,
    pub(crate) checks: Checks,
    services: Services,
    steps: JobSteps,
    /// A probe for each service that is starting. A probe yields `None` if the service's attempt
    /// ends first.
    probes: FuturesUnordered<BoxFuture<'static, Option<Probed>>>,
    journal: Journal,
    stderr: ConsoleWriter,
    is_quiet: bool,
}

/// What the engine has to do with a job.
#[derive(Debug)]
pub enum Decision {
    /// Put the job into the backlog.
    Queue(Job),
    Omit(Job, OmissionCause),
    /// Cancel the command with this number, if it was submitted.
    Cancel(u64),
}

/// The port of a service is in use, so that its readiness probe would succeed wrongly.
#[derive(Debug, Clone, Copy)]
pub enum PortConflict {
    /// A service of this run has the port, and is being stopped.
    Leaving,
    Taken(u16),
}

/// Connects the probe of a service to one attempt.
pub struct ProbeLink {
    /// Fired when the command has started.
    pub started: oneshot::Sender<()>,
    /// Dropped when the attempt has ended.
    pub(crate) alive: oneshot::Sender<()>,
}

/// The result of waiting for a service.
struct Probed {
    number: u64,
    /// The number of the service in the run log.
    entry: u64,
    label: String,
    result: Result<(), NotReady>,
}

impl<'a> TaskGraph<'a> {
    pub fn new(
        work: &'a BatchWork,
        limits: RunnerLimits,
        journal: Journal,
        stderr: ConsoleWriter,
        is_quiet: bool,
    ) -> Self {
        Self {
            work,
            dependencies: Dependencies::of(work.tasks()),
            checks: Checks::new(limits.usual_jobs(), stderr.clone()),
            services: Services::of(work.tasks()),
            steps: JobSteps::new(),
            probes: FuturesUnordered::new(),
            journal,
            stderr,
            is_quiet,
        }
    }

    /// Adds a job. All named tasks must be added before the first one ends.
    pub fn add(&mut self, job: Job) {
        self.dependencies.add(job, &mut self.steps);
    }

    /// Takes steps until a step needs the engine, and returns that step as a decision. If
    /// `may_start` is false, jobs are omitted instead of released.
    pub(crate) fn next_decision(&mut self, may_start: bool) -> Option<Decision> {
        loop {
            match self.steps.pop_front()? {
                JobStep::Release(job) | JobStep::Admit(job) if !may_start => {
                    return Some(Decision::Omit(job, OmissionCause::Stopped));
                }
                JobStep::Release(job) => self.release(job),
                JobStep::Admit(job) if job.finished.is_none() => {
                    self.services.admit(job, &mut self.steps);
                }
                JobStep::Admit(job) | JobStep::Queue(job) => return Some(Decision::Queue(job)),
                JobStep::Omit(job, cause) => return Some(Decision::Omit(job, cause)),
                JobStep::Cancel(number) => return Some(Decision::Cancel(number)),
            }
        }
    }

    /// Whether [`next_decision`](Self::next_decision) has steps to take.
    pub(crate) fn has_steps(&self) -> bool {
        !self.steps.is_empty()
    }

    fn release(&mut self, job: Job) {
        let has_failed = job.finished.as_ref().is_some_and(|past| !past.outcome.is_success());
        match self.tracked(job.number).filter(|_| !has_failed) {
            Some(task) => self.checks.add(job, task.clone(), false),
            None => self.proceed(job),
        }
    }

    fn tracked(&self, number: u64) -> Option<&'a TrackedTask> {
        self.work.task(number)?.tracked.as_ref()
    }

    /// Passes a job that is not skipped to the next stage. An ordinary job then waits for its
    /// services. A service releases its dependents, and starts when the first of them needs it.
    fn proceed(&mut self, job: Job) {
        if job.need.is_service {
            self.dependencies.offer(job.number, !job.is_resumed, &mut self.steps);
            self.services.offer(job, &mut self.steps);
        } else {
            self.steps.push_back(JobStep::Admit(job));
        }
    }

    pub(crate) fn is_ready_service(&self, number: u64) -> bool {
        self.services.phase(number) == Some(&ServicePhase::Ready)
    }

    /// Whether a check or a probe is under way.
    pub fn is_waiting(&self) -> bool {
        !self.checks.is_empty() || !self.probes.is_empty()
    }

    /// Waits until a check or a probe has ended, and applies its result. Cancel-safe.
    pub async fn wait(&mut self) {
        tokio::select! {
            biased;
            Some(probed) = self.probes.next() => {
                if let Some(probed) = probed {
                    self.on_probed(probed);
                }
            }
            Some((job, freshness)) = self.checks.next() => self.on_checked(job, freshness),
            else => std::future::pending().await,
        }
    }

    fn on_checked(&mut self, mut job: Job, freshness: Freshness) {
        let name = one_line(job.values.text());
        let task = self.tracked(job.number).expect("only tracked tasks are checked");
        match freshness {
            Freshness::Locked => {
                self.stderr.line(format!("tripod: {name} waits for another run in this directory"));
                return self.checks.add(job, task.clone(), true);
            }
            Freshness::UpToDate if job.finished.is_none() => {
                let cause = OmissionCause::Skipped(Skip::UpToDate);
                return self.steps.push_back(JobStep::Omit(job, cause));
            }
            // The job continues. If it is up to date and has a saved result, the resumed run prints
            // that result.
            Freshness::UpToDate | Freshness::Passed => {}
            Freshness::NoFingerprint(obstacle) => {
                self.stderr.line(format!("tripod: the tasks behind {name} always run: {obstacle}"));
            }
            Freshness::Outdated { changes, record } => {
                self.journal.outdated(job.entry, changes);
                job.discard_history();
                let reason = match &record {
                    Err(obstacle) => Some(obstacle.to_string()),
                    Ok(_) if self.is_quiet => None,
                    Ok(_) => task.opaque_dependency().map(one_line).map(|other| {
                        format!(
                            "it is unknown what {other} reads; give that `inputs`, or inputs = []"
                        )
                    }),
                };
                if let Some(reason) = reason {
                    self.stderr.line(format!("tripod: {name} will run again next time: {reason}"));
                }
                job.record = record.ok();
            }
        }
        self.proceed(job);
    }

    fn on_probed(&mut self, probed: Probed) {
        let Probed { number, entry, label, result } = probed;
        if self.services.phase(number) != Some(&ServicePhase::Starting) {
            return;
        }
        if result.is_ok() {
            self.journal.ready(entry);
            if self.services.is_persistent(number) && !self.is_quiet {
                self.stderr.line(format!("tripod: {label} is ready; Ctrl-C ends it"));
            }
        }
        self.services.probed(number, result, &mut self.steps);
    }

    /// Begins to wait until `job` is ready, if it is a service. `label` names it in messages.
    pub fn probe(
        &mut self,
        job: &Job,
        label: &str,
        output: &mut Capture,
        reaper: &Reaper,
    ) -> Option<ProbeLink> {
        let number = job.number;
        let entry = job.entry;
        let probe = match &self.work.task(number)?.service()?.readiness {
            Readiness::Started => Probe::None,
            Readiness::Port(port) => Probe::Port(*port),
            Readiness::Command(script) => Probe::Command {
                program: self.work.shell_program(script)?,
                variables: self.work.variables(number).to_vec(),
                reaper: reaper.clone(),
            },
            Readiness::Output(text) => {
                let (watch, seen) = TextWatch::new(text);
                output.text_watch = Some(Box::new(watch));
                Probe::Output { text: text.clone(), seen }
            }
        };
        let timeout = job.options.timeout.unwrap_or(READY_TIMEOUT);
        let label = label.to_owned();
        let ((started, has_started), (alive, has_ended)) = (oneshot::channel(), oneshot::channel());
        let ready = async move {
            has_started.await.ok()?;
            Some(Probed { number, entry, label, result: probe.wait(timeout).await })
        };
        self.probes.push(Box::pin(async move {
            tokio::select! {
                biased;
                _ = has_ended => None,
                ready = ready => ready,
            }
        }));
        Some(ProbeLink { started, alive })
    }

    /// The conflict, if the job is a service whose port is already in use.
    pub(crate) fn port_conflict(&self, number: u64) -> Option<PortConflict> {
        let port_of = |number| match self.work.task(number)?.service()?.readiness {
            Readiness::Port(port) => Some(port),
            _ => None,
        };
        let port = port_of(number)?;
        let is_leaving = |other: u64| {
            port_of(other) == Some(port)
                && self.services.phase(other) == Some(&ServicePhase::Stopping)
        };
        if self.services.numbers().any(is_leaving) {
            return Some(PortConflict::Leaving);
        }
        readiness::is_taken(port).then_some(PortConflict::Taken(port))
    }

    /// Why a queued job must not start after all.
    pub fn obstacle(&self, number: u64) -> Option<OmissionCause> {
        self.services.obstacle(number)
    }

    /// Corrects the outcome of a service, or of a task whose service has failed. A service that was
    /// stopped as planned has succeeded, and a service that has ended too early has failed.
    /// `is_aborted` says that the run has killed all commands.
    pub(crate) fn correct_outcome(
        &self,
        number: u64,
        outcome: CommandOutcome,
        is_aborted: bool,
    ) -> CommandOutcome {
        let was_stopped = outcome == CommandOutcome::Killed || outcome.is_shortage();
        let reason = match (self.services.phase(number), self.services.obstacle(number)) {
            (Some(ServicePhase::Stopping), _) if was_stopped => {
                return CommandOutcome::Exited(ExitStatus::Code(0));
            }
            (Some(ServicePhase::Unready(reason)), _) => reason.clone(),
            _ if is_aborted => return outcome,
            (_, Some(OmissionCause::Failed(service))) if was_stopped => {
                let name = self.work.task(service).map_or("", |task| &task.name);
                format!("stopped because the service {name} has failed")
            }
            (Some(ServicePhase::Starting), _) if outcome.is_success() => {
                "it ended before it was ready; a service has to stay in the foreground".to_owned()
            }
            (Some(ServicePhase::Ready), _)
                if outcome.is_success() && !self.services.is_persistent(number) =>
            {
                "it ended while tasks needed it; a service has to stay in the foreground".to_owned()
            }
            (Some(ServicePhase::Ready), _) if outcome == CommandOutcome::OutOfMemory => {
                "it outgrew its reservation, and the budget had no room; raise `memory`".to_owned()
            }
            _ => return outcome,
        };
        CommandOutcome::Error(CommandError::Given(reason))
    }

    /// Prepares for another attempt of a job. Returns false if one of its services has failed, or
    /// if the job is itself a service that was ready or is no longer needed.
    pub fn restart(&mut self, number: u64) -> bool {
        self.services.restart(number)
    }

    /// Notes that a job has failed. Call this before [`ended`](Self::ended): with `may_fail`, the
    /// dependents of a service then run without it, and their results must not count as up to date.
    pub(crate) fn note_failure(&self, number: u64) {
        let is_service = self.work.task(number).is_some_and(|task| task.service().is_some());
        if let Some(service) = self.tracked(number).filter(|_| is_service) {
            service.note_service_failure();
        }
    }

    /// Handles the end of a job: releases or omits the jobs that depend on it, and stops the
    /// services that no other task needs.
    pub fn ended(&mut self, number: u64, effect: EffectOnDependents) {
        self.dependencies.ended(number, effect, &mut self.steps);
        self.services.ended(number, effect, &mut self.steps);
    }

    /// Omits the `queued` jobs and all jobs that wait in the graph, because the run was stopped.
    pub(crate) fn omit_waiting(&mut self, queued: impl Iterator<Item = Job>, spares_cleanup: bool) {
        let held = self.dependencies.drain(spares_cleanup);
        let waiting = queued.chain(self.checks.drain()).chain(held);
        self.steps.extend(waiting.map(|job| JobStep::Omit(job, OmissionCause::Stopped)));
        self.services.omit_waiting(&mut self.steps);
    }

    /// Releases the tasks with `always`, if all other tasks have ended. Returns whether this call
    /// has released them.
    pub(crate) fn begin_cleanup_if_due(&mut self) -> bool {
        let is_due = self.dependencies.is_cleanup_due() && self.services.are_all_needed();
        if is_due {
            self.dependencies.begin_cleanup(&mut self.steps);
        }
        is_due
    }

    /// Whether the tasks that always run have been released.
    pub(crate) fn is_in_cleanup(&self) -> bool {
        self.dependencies.is_in_cleanup()
    }

    /// Whether a task is about to be queued: its files are being compared, or its service is
    /// getting ready.
    pub(crate) fn expects_job(&self) -> bool {
        self.checks.is_comparing() || !self.probes.is_empty()
    }

    /// The jobs that wait for dependencies.
    pub fn held(&self) -> impl Iterator<Item = &Job> {
        self.dependencies.held()
    }
}
