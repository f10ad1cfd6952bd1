//! Decides when services start and stop, and holds back their users until they are ready.
//!
//! The users of a service are the tasks that name it in `after`. It starts when the first of them
//! has to run, and is stopped when the last one has ended. This is a plain state machine: its
//! decisions are [`JobStep`]s.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::job::Job;
use super::readiness::NotReady;
use super::step::{EffectOnDependents, JobStep, JobSteps};
use super::work::{NamedTask, TaskRole};
use crate::output::{OmissionCause, Skip};

const NOT_NEEDED: OmissionCause = OmissionCause::Skipped(Skip::NotNeeded);

#[derive(Debug, Default)]
pub(crate) struct Services {
    /// The services that have not ended.
    nodes: BTreeMap<u64, ServiceNode>,
    /// The tasks that need a service and have not ended.
    users: HashMap<u64, ServiceUser>,
    /// The jobs that wait until a service is ready.
    parked: BTreeMap<u64, Job>,
}

#[derive(Debug)]
struct ServiceNode {
    phase: ServicePhase,
    /// The job of the service, while it could start but no task needs it yet.
    dormant: Option<Job>,
    /// The users that have not ended.
    users: BTreeSet<u64>,
    /// Whether no task of the run needs the service, which then starts without a user.
    is_standalone: bool,
    /// Whether the command line names the service and no task uses it. The service then keeps
    /// running until the run is stopped.
    is_persistent: bool,
}

#[derive(Debug)]
struct ServiceUser {
    services: Vec<u64>,
    /// Whether the task runs even if its services have failed.
    is_always: bool,
    /// Why the task must not run, if one of its services has ended.
    obstacle: Option<OmissionCause>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ServicePhase {
    /// No task has needed the service yet.
    Idle,
    Starting,
    Ready,
    /// The service is being stopped because it did not get ready, with the reason.
    Unready(String),
    /// The service is being stopped because nothing needs it any more.
    Stopping,
}

impl Services {
    pub(crate) fn of(tasks: &[NamedTask]) -> Self {
        let mut all = Self::default();
        for (task, number) in tasks.iter().zip(1..) {
            let mut services = Vec::new();
            for needed in task.after.numbers() {
                let Some(node) = all.nodes.get_mut(&needed) else { continue };
                node.users.insert(number);
                (node.is_standalone, node.is_persistent) = (false, false);
                services.push(needed);
            }
            if !services.is_empty() {
                let is_always = task.role == TaskRole::Always;
                all.users.insert(number, ServiceUser { services, is_always, obstacle: None });
            }
            if let Some(service) = task.service() {
                let phase = ServicePhase::Idle;
                let users = BTreeSet::new();
                let is_persistent = service.is_asked_for;
                all.nodes.insert(
                    number,
                    ServiceNode { phase, dormant: None, users, is_standalone: true, is_persistent },
                );
            }
        }
        all
    }

    /// The services that have not ended.
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.nodes.keys().copied()
    }

    /// The phase of a service; `None` if the job is not a service, or has ended.
    pub(crate) fn phase(&self, number: u64) -> Option<&ServicePhase> {
        self.nodes.get(&number).map(|node| &node.phase)
    }

    /// Whether a service runs until the run is stopped.
    pub(crate) fn is_persistent(&self, number: u64) -> bool {
        self.nodes.get(&number).is_some_and(|node| node.is_persistent)
    }

    /// Whether every remaining service still has a remaining user.
    pub(crate) fn are_all_needed(&self) -> bool {
        self.nodes.values().all(|node| !node.users.is_empty())
    }

    /// Why a job must not start or continue, if there is a reason.
    pub(crate) fn obstacle(&self, number: u64) -> Option<OmissionCause> {
        match self.phase(number) {
            Some(ServicePhase::Stopping) => Some(NOT_NEEDED),
            _ => self.users.get(&number)?.obstacle,
        }
    }

    /// Handles a service whose dependencies are done. If no task depends on it, it starts now. If
    /// all its users have already ended, it is omitted. Otherwise it waits until a user has to run.
    pub(crate) fn offer(&mut self, job: Job, steps: &mut JobSteps) {
        let Some(node) = self.nodes.get_mut(&job.number) else { return };
        if node.is_standalone {
            node.phase = ServicePhase::Starting;
            steps.push_back(JobStep::Admit(job));
        } else if node.users.is_empty() {
            steps.push_back(JobStep::Omit(job, NOT_NEEDED));
        } else {
            node.dormant = Some(job);
        }
    }

    /// Starts the services of a job that has to run, and queues the job once they are all ready.
    /// The job is omitted if one of its services has failed.
    pub(crate) fn admit(&mut self, job: Job, steps: &mut JobSteps) {
        if let Some(cause) = self.obstacle(job.number) {
            return steps.push_back(JobStep::Omit(job, cause));
        }
        let mut has_to_wait = false;
        for service in self.users.get(&job.number).iter().flat_map(|user| &user.services) {
            let Some(node) = self.nodes.get_mut(service) else { continue };
            if let Some(service) = node.dormant.take() {
                node.phase = ServicePhase::Starting;
                steps.push_back(JobStep::Admit(service));
            }
            has_to_wait |= node.phase != ServicePhase::Ready;
        }
        if has_to_wait {
            self.parked.insert(job.number, job);
        } else {
            steps.push_back(JobStep::Queue(job));
        }
    }

    /// Handles the result of waiting for a starting service. A ready service releases the jobs that
    /// wait for it. The service is stopped if it did not get ready, or if nothing needs it.
    pub(crate) fn probed(
        &mut self,
        number: u64,
        result: Result<(), NotReady>,
        steps: &mut JobSteps,
    ) {
        let Some(node) = self.nodes.get_mut(&number) else { return };
        match result {
            Ok(()) if node.is_standalone && !node.is_persistent => self.stop(number, steps),
            Ok(()) => {
                node.phase = ServicePhase::Ready;
                steps.extend(
                    node.users
                        .iter()
                        .filter_map(|user| self.parked.remove(user))
                        .map(JobStep::Admit),
                );
            }
            Err(reason) => {
                node.phase = ServicePhase::Unready(reason.to_string());
                steps.push_back(JobStep::Cancel(number));
            }
        }
    }

    /// Returns whether a job that has ended may be started again, and prepares for that. A service
    /// that was ready may not restart, because its users would not notice that it has lost its
    /// state.
    pub(crate) fn restart(&mut self, number: u64) -> bool {
        if self.obstacle(number).is_some() || self.phase(number) == Some(&ServicePhase::Ready) {
            return false;
        }
        self.nodes.entry(number).and_modify(|node| node.phase = ServicePhase::Starting);
        true
    }

    /// Handles the end of a service or a task. A service that has failed cancels its users. A task
    /// that was the last user of a service stops that service.
    pub(crate) fn ended(&mut self, number: u64, effect: EffectOnDependents, steps: &mut JobSteps) {
        for number in self.nodes.remove(&number).into_iter().flat_map(|node| node.users) {
            let user = self.users.get_mut(&number).filter(|user| !user.is_always);
            if let (Some(user), EffectOnDependents::Blocks(cause)) = (user, effect) {
                user.obstacle.get_or_insert(cause);
                steps.push_back(JobStep::Cancel(number));
            }
            steps.extend(self.parked.remove(&number).map(JobStep::Admit));
        }
        for service in self.users.remove(&number).into_iter().flat_map(|user| user.services) {
            let Some(node) = self.nodes.get_mut(&service) else { continue };
            node.users.remove(&number);
            if node.users.is_empty() {
                self.stop(service, steps);
            }
        }
    }

    /// Omits the jobs that have not started, and stops services without users, because the run was
    /// stopped.
    pub(crate) fn omit_waiting(&mut self, steps: &mut JobSteps) {
        let dormant = self.nodes.values_mut().filter_map(|node| node.dormant.take());
        let waiting = dormant.chain(std::mem::take(&mut self.parked).into_values());
        steps.extend(waiting.map(|job| JobStep::Omit(job, OmissionCause::Stopped)));
        let alone = self.nodes.iter().filter(|(_, node)| node.is_standalone);
        for number in alone.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.stop(number, steps);
        }
    }

    fn stop(&mut self, number: u64, steps: &mut JobSteps) {
        let Some(node) = self.nodes.get_mut(&number) else { return };
        if let Some(job) = node.dormant.take().or_else(|| self.parked.remove(&number)) {
            steps.push_back(JobStep::Omit(job, NOT_NEEDED));
        } else if matches!(node.phase, ServicePhase::Starting | ServicePhase::Ready) {
            node.phase = ServicePhase::Stopping;
            steps.push_back(JobStep::Cancel(number));
        }
    }
}
