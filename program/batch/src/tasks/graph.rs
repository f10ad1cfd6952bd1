//! Decides when a job may be queued, and when it is omitted instead.
//!
//! A job waits for its [dependencies](super::dependencies), is [checked](super::checks) for being
//! up to date, and then waits for its [temporary inputs](super::temporary) and its
//! [services](super::services). This file connects these stages.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::oneshot;
use tripod_os::process::reaper::{ExitStatus, Reaper};
use tripod_runner::command::{CommandOutcome, Preparation};
use tripod_runner::{CommandError, RunnerLimits};
use tripod_text::printable::one_line;

use super::checks::Checks;
use super::dependencies::Dependencies;
use super::freshness::{Freshness, TrackedTask};
use super::job::Job;
use super::preparation::TaskPreparation;
use super::readiness::{self, NotReady, Probe, Readiness};
use super::services::{ServicePhase, Services};
use super::step::{EffectOnDependents, JobStep, JobSteps};
use super::temporary::TemporaryOutputs;
use super::work::{BatchWork, index_of};
use crate::log::change::{Change, ChangeKind};
use crate::log::journal::Journal;
use crate::output::{Capture, ConsoleWriter, OmissionCause, Skip, TextWatch};

/// A service without a `timeout` is terminated and fails if it is not ready within this time.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

pub struct TaskGraph<'a> {
    work: &'a BatchWork,
    dependencies: Dependencies,
    pub(crate) checks: Checks,
    temporary: TemporaryOutputs<'a>,
    /// The removals of temporary outputs that are under way.
    removals: FuturesUnordered<BoxFuture<'static, ()>>,
    services: Services,
    /// The positions of the tasks that have failed.
    failed: HashSet<usize>,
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
            temporary: TemporaryOutputs::of(work.tasks()),
            removals: FuturesUnordered::new(),
            services: Services::of(work.tasks()),
            failed: HashSet::new(),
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
                JobStep::RemoveOutputs(number) => self.remove_outputs(number),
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

    fn release(&mut self, mut job: Job) {
        if self.work.task(job.number).is_some_and(|task| task.refusal.is_some()) {
            job.discard_history();
            return self.steps.push_back(JobStep::Queue(job));
        }
        let has_failed = job.finished.as_ref().is_some_and(|past| !past.outcome.is_success());
        match self.tracked(job.number).filter(|_| !has_failed) {
            Some(task) => self.check(job, task, false),
            None => self.with_inputs(job).into_iter().for_each(|job| self.proceed(job)),
        }
    }

    fn check(&mut self, job: Job, task: &TrackedTask, was_locked: bool) {
        let needs_outputs = !self.temporary.may_be_absent(job.number);
        self.checks.add(job, task.clone(), needs_outputs, was_locked);
    }

    /// Returns `job`, unless it has to wait for temporary files.
    fn with_inputs(&mut self, job: Job) -> Option<Job> {
        if job.finished.is_some() { Some(job) } else { self.temporary.admit(job, &mut self.steps) }
    }

    fn remove_outputs(&mut self, number: u64) {
        let Some((task, tracked)) = self.work.task(number).zip(self.tracked(number)) else {
            return;
        };
        let recorder = self.checks.recorder.clone();
        self.removals
            .push(Box::pin(recorder.remove_outputs(tracked.clone(), one_line(&task.name))));
    }

    /// What has to happen just before the command of `job` starts.
    pub(crate) fn preparation(&self, job: &Job) -> Option<Arc<dyn Preparation>> {
        let gathering = self.work.task(job.number)?.gathering.as_ref();
        let sources = gathering.into_iter().flat_map(|gathering| &gathering.sources);
        let sources = sources.filter(|position| !self.failed.contains(position));
        let preparation = TaskPreparation {
            claim: job.claim.clone(),
            sources: sources.filter_map(|it| self.work.tasks()[*it].tracked.clone()).collect(),
            has_directory: gathering.is_some_and(|gathering| gathering.has_directory),
        };
        (job.claim.is_some() || gathering.is_some()).then(|| Arc::new(preparation) as _)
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

    /// Whether a check, a removal or a probe is under way.
    pub fn is_waiting(&self) -> bool {
        self.is_busy() || !self.probes.is_empty()
    }

    /// Whether files are being checked or removed.
    pub(crate) fn is_busy(&self) -> bool {
        !self.checks.is_empty() || !self.removals.is_empty()
    }

    /// Waits until one of them has ended, and applies its result. Cancel-safe.
    pub async fn wait(&mut self) {
        tokio::select! {
            biased;
            Some(probed) = self.probes.next() => {
                if let Some(probed) = probed {
                    self.on_probed(probed);
                }
            }
            Some((job, freshness)) = self.checks.next() => self.on_checked(job, freshness),
            Some(()) = self.removals.next() => {}
            else => std::future::pending().await,
        }
    }

    fn on_checked(&mut self, mut job: Job, freshness: Freshness) {
        let name = one_line(job.values.text());
        let task = self.tracked(job.number).expect("only tracked tasks are checked");
        match freshness {
            Freshness::Locked => {
                self.stderr.line(format!("tripod: {name} waits for another run in this directory"));
                return self.check(job, task, true);
            }
            Freshness::UpToDate if job.finished.is_none() => {
                let cause = OmissionCause::Skipped(Skip::UpToDate);
                return self.steps.push_back(JobStep::Omit(job, cause));
            }
            Freshness::Absent => {
                self.dependencies.pass(job.number, &mut self.steps);
                return self.temporary.note_absent(job, &mut self.steps);
            }
            // The job continues. If it is up to date and has a saved result, the resumed run prints
            // that result.
            Freshness::UpToDate | Freshness::Passed => {}
            Freshness::NoFingerprint(obstacle) => {
                self.stderr.line(format!("tripod: the tasks behind {name} always run: {obstacle}"));
            }
            Freshness::Outdated { changes, claim, obstacle } => {
                job.discard_history();
                job.need.set_size(claim.input_bytes());
                job.claim = Some(claim);
                let Some(job) = self.with_inputs(job) else { return };
                self.journal.outdated(job.entry, changes);
                if let Some(reason) = self.reason_for_no_record(task, obstacle) {
                    self.stderr.line(format!("tripod: {name} will run again next time: {reason}"));
                }
                return self.proceed(job);
            }
        }
        self.with_inputs(job).into_iter().for_each(|job| self.proceed(job));
    }

    fn reason_for_no_record(&self, task: &TrackedTask, obstacle: Option<Change>) -> Option<String> {
        match obstacle {
            // The task is about to fail for that.
            Some(Change { kind: ChangeKind::InputMissing, .. }) => None,
            Some(obstacle) => Some(obstacle.to_string()),
            None => {
                task.opaque_dependency().filter(|_| !self.is_quiet).map(one_line).map(|other| {
                    format!("it is unknown what {other} reads; give that `inputs`, or inputs = []")
                })
            }
        }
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
    /// dependents of a task then run without it, and their results must not count as up to date.
    pub(crate) fn note_failure(&mut self, number: u64) {
        self.failed.extend(self.work.task(number).map(|_| index_of(number)));
        self.tracked(number).into_iter().for_each(TrackedTask::note_failure);
    }

    /// Handles the end of a job: releases or omits the jobs that depend on it, and stops the
    /// services that no other task needs.
    pub fn ended(&mut self, number: u64, effect: EffectOnDependents) {
        self.dependencies.ended(number, effect, &mut self.steps);
        self.temporary.ended(number, effect, &mut self.steps);
        self.services.ended(number, effect, &mut self.steps);
    }

    /// Omits the `queued` jobs and all jobs that wait in the graph, because the run was stopped.
    pub(crate) fn omit_waiting(&mut self, queued: impl Iterator<Item = Job>, spares_cleanup: bool) {
        let held = self.dependencies.drain(spares_cleanup);
        let waiting = queued.chain(self.checks.drain()).chain(self.temporary.drain()).chain(held);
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
