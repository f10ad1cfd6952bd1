//! The activity of workers: the leases that they hold, and the leases that the last command has
//! ended.

use std::sync::Arc;
use std::time::Duration;

use super::Table;
use super::kind_index::KindIndex;
use super::record::Task;
use crate::command::Claim;
use crate::task::{LeaseInfo, TaskId, TaskState};
use crate::time::Timestamp;

/// A lease that has ended, for the metrics.
#[derive(Debug)]
pub(crate) struct EndedLease {
    pub(crate) kind: Arc<str>,
    pub(crate) held_for: Duration,
    pub(crate) outcome: LeaseOutcome,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum LeaseOutcome {
    Succeeded,
    /// The attempt failed, exceeded its timeout, or lost its lease by expiry.
    Failed,
    /// The task sleeps or waits for its children, or was returned or cancelled.
    Released,
}

impl Table {
    /// Returns all leases, each with the name of its queue. The leases that expire last come first.
    pub fn leases(&self) -> impl Iterator<Item = (&str, &LeaseInfo)> {
        self.leased_tasks().map(|(_, queue, _, lease)| (queue, lease))
    }

    /// Returns all leases, each with the ID, the queue and the kind of its task.
    pub fn leased_tasks(&self) -> impl Iterator<Item = (TaskId, &str, &str, &LeaseInfo)> {
        self.leases.iter().rev().filter_map(|(_, id)| {
            let task = self.tasks.get(*id)?;
            Some((
                *id,
                &*self.queues[task.queue as usize].name,
                &*task.kind,
                task.lease.as_deref()?,
            ))
        })
    }

    /// Returns the kind of the task that `claim` holds; `None` if the lease has ended or does not
    /// exist.
    #[must_use]
    pub fn kind_of(&self, claim: Claim) -> Option<&Arc<str>> {
        self.tasks
            .get(claim.task)
            .filter(|task| task.is_held_by(claim.token))
            .map(|task| &task.kind)
    }

    /// Returns the kinds of a queue whose tasks could start at `now`, each with the time since
    /// which its oldest task has been due.
    ///
    /// The result is empty for a paused queue. It is also empty until a worker has leased from the
    /// queue by kind, which builds the index of kinds.
    pub fn due_kinds(
        &self,
        queue: &str,
        now: Timestamp,
    ) -> impl Iterator<Item = (&str, Timestamp)> {
        let queue = self.names.get(queue).map(|place| &self.queues[*place as usize]);
        let index = queue.filter(|queue| !queue.paused).and_then(|queue| queue.by_kind.as_ref());
        index.into_iter().flat_map(KindIndex::next_due).filter(move |(_, due_at)| *due_at <= now)
    }

    /// When a leased task has last shown progress: by its start, a new report of progress, or a
    /// step.
    pub(super) fn progressed_at(&self, id: TaskId, task: &Task) -> Option<Timestamp> {
        let reported_after = self.progressed_after.get(&id).copied().unwrap_or_default();
        let reported_at = task.lease.as_ref()?.started_at + reported_after;
        Some(task.steps().last().map_or(reported_at, |step| step.saved_at.max(reported_at)))
    }

    pub(crate) fn ended_leases(&self) -> &[EndedLease] {
        &self.ended_leases
    }

    /// Records the duration and outcome of a task's lease for the metrics, just before the lease
    /// ends. A success also updates how long tasks of this kind usually take, which is used to
    /// detect hung tasks.
    pub(super) fn note_lease_end(&mut self, id: TaskId, outcome: LeaseOutcome) {
        let Some(task) = self.tasks.get(id) else { return };
        let Some(lease) = &task.lease else { return };
        let outcome = match (outcome, task.state) {
            (LeaseOutcome::Failed, TaskState::Stopping) => LeaseOutcome::Released,
            _ => outcome,
        };
        let kind = Arc::clone(&task.kind);
        let held_for = self.now.since(lease.started_at);
        if matches!(outcome, LeaseOutcome::Succeeded) {
            self.queues[task.queue as usize].lease_times.note(&kind, held_for);
        }
        self.ended_leases.push(EndedLease { kind, held_for, outcome });
    }
}
