//! The records of workers in the run log, and the earlier workers that a resumed run has to wait
//! for.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tripod_runner::command::Output;
use tripod_text::units::Elapsed;

use super::{Client, FleetEvent};
use crate::frame::WorkerIdentity;
use crate::lease;

/// After waiting this long for earlier workers, the client tells the user.
const TOLD_AFTER: Duration = Duration::from_secs(3);

/// The event `worker` of `docs/formats/runs.md`.
#[derive(Debug, Default, Clone, Serialize, Deserialize)]
#[serde(default)]
pub struct WorkerRecord {
    pub state: WorkerState,
    pub worker: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub processes: Option<WorkerIdentity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobs: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_budget_bytes: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub silence_ms: Option<u64>,
    /// The random tag that marks this run's jobs in Slurm or Kubernetes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum WorkerState {
    #[default]
    Requested,
    Arrived,
    /// The connection is lost, but the worker's commands may still run.
    Lost,
    /// The worker's commands have surely ended, or the worker never came.
    Ended,
}

/// The workers of earlier runs whose end the log does not confirm. No command starts while such a
/// worker may still run commands.
#[derive(Debug, Default)]
pub struct EarlierWorkers {
    /// The name of each worker, and how long it may outlive its client.
    unconfirmed: BTreeMap<WorkerIdentity, (String, Duration)>,
    /// The tags of earlier runs whose jobs may still exist in the engine.
    tags: BTreeSet<String>,
    /// A lower bound for the time since the earlier client ended.
    pub passed: Duration,
    is_told: bool,
}

impl EarlierWorkers {
    pub fn add(&mut self, record: WorkerRecord) {
        self.tags.extend(record.tag.filter(|tag| tag.bytes().all(|byte| byte.is_ascii_hexdigit())));
        match (record.state, record.processes) {
            (WorkerState::Arrived, Some(identity)) => {
                let wait =
                    lease::longest_wait(Duration::from_millis(record.silence_ms.unwrap_or(0)));
                self.unconfirmed.insert(identity, (record.worker, wait));
            }
            (WorkerState::Ended, Some(identity)) => drop(self.unconfirmed.remove(&identity)),
            _ => {}
        }
    }

    /// Forgets the tags, because the earlier run has ended normally and has removed its jobs.
    pub fn forget_jobs(&mut self) {
        self.tags.clear();
    }

    /// How much longer commands of these workers may run.
    pub fn longest_wait(&self) -> Duration {
        self.unconfirmed
            .values()
            .map(|(_, wait)| wait.saturating_sub(self.passed))
            .max()
            .unwrap_or_default()
    }

    pub(super) fn may_run(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    pub(super) fn tags(&self) -> impl Iterator<Item = &str> {
        self.tags.iter().map(String::as_str)
    }

    pub(super) fn identities(&self) -> impl Iterator<Item = &WorkerIdentity> {
        self.unconfirmed.keys()
    }

    /// Removes the workers for which `is_gone` returns true, given their identity and how long they
    /// may outlive their client. Returns a record of each worker's end.
    pub(super) fn remove(
        &mut self,
        is_gone: impl Fn(&WorkerIdentity, Duration) -> bool,
    ) -> Vec<WorkerRecord> {
        let gone = self.unconfirmed.extract_if(.., |identity, (_, wait)| is_gone(identity, *wait));
        let record = |(identity, (worker, _))| WorkerRecord {
            state: WorkerState::Ended,
            worker,
            processes: Some(identity),
            ..Default::default()
        };
        gone.map(record).collect()
    }
}

impl<O: Output> Client<O> {
    pub(super) fn review_earlier_workers(&mut self, now: Duration) {
        let earlier = &mut self.surroundings.earlier;
        let passed = earlier.passed + now;
        let ended = earlier.remove(|_, wait| passed >= wait);
        if let Some((name, _)) =
            earlier.unconfirmed.values().next().filter(|_| now >= TOLD_AFTER && !earlier.is_told)
        {
            let left = Elapsed(earlier.longest_wait().saturating_sub(now));
            let message = format!(
                "commands of the earlier run may still run on {name}; waiting up to {left} for their end"
            );
            earlier.is_told = true;
            self.say(message);
        }
        ended.into_iter().for_each(|record| self.add_event(FleetEvent::Worker(record)));
    }
}
