//! Records which workers are there, and what they have told of themselves, in memory only.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use tripod::queue::Table;
use tripod_api::work::{LeaseRequest, WorkerStatus};
use tripod_api::{RunningTask, Time, WorkerState};
use tripod_text::units::whole_ms;

use crate::convert;
use crate::demand::{GONE_AFTER, LEASES_MAX};

/// Further workers are not listed.
const WORKERS_MAX: usize = 1_000;
/// How many tasks of a worker are listed.
const TASKS_MAX: usize = 20;

pub(crate) type WorkersByName = BTreeMap<String, WorkerState>;

#[derive(Debug, Default)]
pub(crate) struct Roster(Mutex<WorkersByName>);

impl Roster {
    pub(crate) fn record_request(&self, request: &LeaseRequest) {
        self.record(&request.worker, |worker| {
            for queue in &request.queues {
                if !worker.queues.contains(queue)
                    && worker.queues.len() < tripod_api::limits::QUEUES_MAX
                {
                    worker.queues.push(queue.clone());
                }
            }
        });
    }

    pub(crate) fn record_status(&self, status: &WorkerStatus) {
        self.record(&status.name, |worker| worker.status.clone_from(status));
    }

    fn record(&self, name: &str, change: impl FnOnce(&mut WorkerState)) {
        let now = Time::from(SystemTime::now());
        let mut all = self.lock();
        if !all.contains_key(name) {
            forget_gone(&mut all, now);
        }
        if let Some(worker) = entry(&mut all, name) {
            worker.heard_at = Some(now);
            change(worker);
        }
    }

    /// The workers that this server alone has heard of in the last minute.
    pub(crate) fn list(&self) -> WorkersByName {
        let mut all = self.lock();
        forget_gone(&mut all, SystemTime::now().into());
        all.clone()
    }

    fn lock(&self) -> MutexGuard<'_, WorkersByName> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn forget_gone(all: &mut WorkersByName, now: Time) {
    all.retain(|_, it| {
        it.heard_at.is_some_and(|at| now.as_ms() <= at.as_ms() + whole_ms(GONE_AFTER))
    });
}

/// The worker with this name, which is added if there is room.
fn entry<'a>(all: &'a mut WorkersByName, name: &str) -> Option<&'a mut WorkerState> {
    if !all.contains_key(name) && all.len() < WORKERS_MAX {
        name.clone_into(&mut all.entry(name.to_owned()).or_default().status.name);
    }
    all.get_mut(name)
}

/// Adds what another member has heard. The member that has heard of a worker last is right.
pub(crate) fn merge(all: &mut WorkersByName, others: WorkersByName) {
    for (name, other) in others {
        if let Some(own) = entry(all, &name).filter(|own| own.heard_at < other.heard_at) {
            *own = other;
        }
    }
}

pub(crate) fn add_tasks(all: &mut WorkersByName, table: &Table) {
    for (id, queue, kind, lease) in table.leased_tasks().take(LEASES_MAX) {
        let Some(worker) = entry(all, &lease.worker) else { continue };
        worker.running += 1;
        if worker.queues.iter().all(|own| own != queue) {
            worker.queues.push(queue.to_owned());
        }
        if worker.tasks.len() < TASKS_MAX {
            let mut task = RunningTask::default();
            (task.id, task.kind, task.started_at) =
                (id.get(), kind.to_owned(), convert::time(lease.started_at));
            worker.tasks.push(task);
        }
    }
    all.values_mut().for_each(|worker| worker.tasks.sort_by_key(|task| task.id));
}
