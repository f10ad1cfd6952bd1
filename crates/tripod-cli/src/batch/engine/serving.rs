//! What a run does for services: it waits until they are ready, and judges their end.

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use tripod_os::process::reaper::ExitStatus;
use tripod_runner::command::Outcome;

use super::{Run, Stop};
use crate::batch::output::capture::Capture;
use crate::batch::output::omission::Cause;
use crate::batch::tasks::job::Job;
use crate::batch::tasks::readiness::{self, Lookout, Probe, Readiness};
use crate::batch::tasks::services::Phase;

/// How long a service without a `timeout` may take to get ready.
const READY_PATIENCE: Duration = Duration::from_secs(60);
/// The time between SIGTERM and SIGKILL for a service.
pub(super) const STOP_GRACE: Duration = Duration::from_secs(5);
/// How long to wait before looking again whether an earlier service has left a port.
const PORT_PAUSE: Duration = Duration::from_millis(20);

/// Whether a service has got ready; `None` if its attempt has ended first.
pub(super) type Probing = BoxFuture<'static, Option<(u64, Result<(), String>)>>;

/// Ties the probe of a service to one attempt.
pub(super) struct Tie {
    pub(super) started: oneshot::Sender<()>,
    /// To be dropped when the attempt has ended.
    pub(super) alive: oneshot::Sender<()>,
}

impl Run {
    /// Gives `job` back unless it is a service whose port is not free: the program that has the port
    /// would pass for the service. It waits only for a service of this run that is being stopped.
    pub(super) fn with_free_port(&mut self, mut job: Job) -> Option<Job> {
        let Some(port) = self.port_of(job.number) else { return Some(job) };
        let is_leaving = |other: u64| {
            self.port_of(other) == Some(port)
                && self.services.phase(other) == Some(&Phase::Retiring)
        };
        if self.services.numbers().any(is_leaving) {
            job.attempts -= 1;
            self.pending.add_later(job, PORT_PAUSE, Instant::now());
        } else if readiness::is_taken(port) {
            let remedy = "stop the program that has it, or choose another port";
            self.fail(job, format!("port {port} answers before the service has started; {remedy}"));
        } else {
            return Some(job);
        }
        None
    }

    fn port_of(&self, number: u64) -> Option<u16> {
        match self.work.task(number)?.service()?.readiness {
            Readiness::Port(port) => Some(port),
            _ => None,
        }
    }

    /// Begins to wait until `job` is ready, if it is a service.
    pub(super) fn probe(&mut self, job: &Job, output: &mut Capture) -> Option<Tie> {
        let number = job.number;
        let probe = match &self.work.task(number)?.service()?.readiness {
            Readiness::Started => Probe::None,
            Readiness::Port(port) => Probe::Port(*port),
            Readiness::Command(script) => Probe::Command {
                program: self.work.shell_program(script)?,
                variables: self.work.variables(number).to_vec(),
                reaper: self.runner.environment().reaper.clone(),
            },
            Readiness::Output(text) => {
                let (lookout, probe) = Lookout::new(text);
                output.lookout = Some(Box::new(lookout));
                probe
            }
        };
        let patience = job.options.timeout.unwrap_or(READY_PATIENCE);
        let ((started, has_started), (alive, has_ended)) = (oneshot::channel(), oneshot::channel());
        let ready = async move {
            has_started.await.ok()?;
            Some((number, probe.wait(patience).await))
        };
        self.probes.push(Box::pin(async move {
            tokio::select! {
                biased;
                _ = has_ended => None,
                ready = ready => ready,
            }
        }));
        Some(Tie { started, alive })
    }

    pub(super) fn on_probed(&mut self, probed: Option<(u64, Result<(), String>)>) {
        let is_awaited =
            |(number, _): &(u64, _)| self.services.phase(*number) == Some(&Phase::Starting);
        let Some((number, result)) = probed.filter(is_awaited) else { return };
        if let (Ok(()), Some(service)) = (&result, self.submitted.get(&number)) {
            self.journal.ready(service.entry);
            if self.services.stays(number) && !self.options.quiet {
                let name = self.runner.label(number);
                self.stderr.line(format!("tripod: {name} is ready; Ctrl-C ends it"));
            }
        }
        self.services.probed(number, result, &mut self.steps);
    }

    /// The outcome of a command in view of services: one that the run has stopped as planned has
    /// succeeded, and one that has ended too early has failed.
    pub(super) fn judge(&self, number: u64, outcome: Outcome) -> Outcome {
        let was_stopped = outcome == Outcome::Killed || outcome.is_shortage();
        let reason = match (self.services.phase(number), self.services.obstacle(number)) {
            (Some(Phase::Retiring), _) if was_stopped => {
                return Outcome::Exited(ExitStatus::Code(0));
            }
            (Some(Phase::Unready(reason)), _) => reason.clone(),
            _ if self.stop == Some(Stop::Everything) => return outcome,
            (_, Some(Cause::Failed(service))) if was_stopped => {
                let name = self.work.task(service).map_or("", |task| &task.name);
                format!("stopped because the service {name} has failed")
            }
            (Some(Phase::Starting), _) if outcome.is_success() => {
                "it ended before it was ready; a service has to stay in the foreground".to_owned()
            }
            (Some(Phase::Ready), _) if outcome.is_success() && !self.services.stays(number) => {
                "it ended while tasks needed it; a service has to stay in the foreground".to_owned()
            }
            (Some(Phase::Ready), _) if outcome == Outcome::OutOfMemory => {
                "it outgrew its reservation, and the budget had no room; raise `memory`".to_owned()
            }
            _ => return outcome,
        };
        Outcome::Error(reason)
    }
}
