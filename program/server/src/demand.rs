//! Records which workers ask for the tasks of each queue, in memory only.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use tripod::queue::{DurableQueue, Table};
use tripod_api::work::LeaseRequest;
use tripod_api::{Demand, Time, Workers, is_command_queue};

/// How many names of workers to keep and list for each queue. The workers that were heard from
/// least recently are dropped.
pub(crate) const WORKERS_MAX: usize = 10;

/// A worker without a lease counts as gone if it has sent no request for this long. No lease
/// request waits longer than this.
pub(crate) const GONE_AFTER: Duration = Duration::from_secs(60);

/// The search for busy workers stops after this many leases, since it keeps the table locked.
pub(crate) const LEASES_MAX: usize = 50_000;

/// The demand for each queue, since the server has started.
#[derive(Debug)]
pub(crate) struct Demands {
    since: Time,
    queues: Mutex<BTreeMap<String, Requests>>,
}

/// The requests for the tasks of one queue.
#[derive(Debug, Default)]
struct Requests {
    waiting: u32,
    /// When a request of each worker last began or ended, the latest first.
    workers: Vec<(String, Time)>,
}

/// A lease request, which counts as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingRequest<'a> {
    demands: &'a Demands,
    worker: &'a str,
    queues: Vec<&'a str>,
}

impl Demands {
    /// The demand at this server alone.
    pub(crate) fn list(&self) -> Workers {
        self.list_at(now())
    }

    fn list_at(&self, now: Time) -> Workers {
        let queues =
            self.lock().iter().map(|(queue, requests)| requests.demand(now, queue)).collect();
        Workers { since: self.since, queues }
    }

    pub(crate) fn new() -> Self {
        Self { since: now(), queues: Mutex::default() }
    }

    /// Records a lease request for each of its queues that exists.
    pub(crate) fn begin<'a>(
        &'a self,
        queue: &DurableQueue,
        request: &'a LeaseRequest,
    ) -> WaitingRequest<'a> {
        let mut demands = self.lock();
        let mut queues = Vec::new();
        for name in &request.queues {
            if !demands.contains_key(name) && queue.look(|table| table.queue(name).is_some()) {
                demands.insert(name.clone(), Requests::default());
            }
            let Some(demand) = demands.get_mut(name) else { continue };
            demand.waiting += 1;
            demand.record(now(), &request.worker);
            queues.push(name.as_str());
        }
        WaitingRequest { demands: self, worker: &request.worker, queues }
    }

    /// Forgets a queue that was removed.
    pub(crate) fn forget(&self, queue: &str) {
        self.lock().remove(queue);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Requests>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WaitingRequest<'_> {
    fn drop(&mut self) {
        let mut demands = self.demands.lock();
        for name in &self.queues {
            if let Some(demand) = demands.get_mut(*name) {
                demand.waiting = demand.waiting.saturating_sub(1);
                demand.record(now(), self.worker);
            }
        }
    }
}

impl Requests {
    fn record(&mut self, now: Time, worker: &str) {
        match self.workers.iter().position(|(name, _)| name == worker) {
            Some(index) => {
                self.workers[index].1 = now;
                self.workers[..=index].rotate_right(1);
            }
            None => self.workers.insert(0, (worker.to_owned(), now)),
        }
        self.workers.truncate(WORKERS_MAX);
    }

    fn demand(&self, now: Time, queue: &str) -> Demand {
        let silence = |at: &Time| Duration::from_millis(now.as_ms().saturating_sub(at.as_ms()));
        let present = self.workers.iter().filter(|(_, at)| silence(at) <= GONE_AFTER);
        Demand {
            queue: queue.to_owned(),
            waiting: self.waiting,
            asked_at: self.workers.first().map_or(now, |(_, at)| *at),
            workers: present.map(|(name, _)| name.clone()).collect(),
        }
    }
}

/// Adds the workers that hold a lease to `all`. A busy worker may send no lease requests, so it
/// could otherwise be missing.
pub(crate) fn add_busy(all: &mut Workers, table: &Table) {
    for (queue, lease) in
        table.leases().take(LEASES_MAX).filter(|(queue, _)| !is_command_queue(queue))
    {
        let place = all.queues.binary_search_by(|demand| demand.queue.as_str().cmp(queue));
        let place = place.unwrap_or_else(|place| {
            let demand =
                Demand { queue: queue.to_owned(), asked_at: all.since, ..Demand::default() };
            all.queues.insert(place, demand);
            place
        });
        let workers = &mut all.queues[place].workers;
        if workers.len() < WORKERS_MAX && workers.iter().all(|name| **name != *lease.worker) {
            workers.push(lease.worker.to_string());
        }
    }
}

fn now() -> Time {
    SystemTime::now().into()
}

#[cfg(test)]
mod tests {
    use tripod::queue::{self, NewTask};

    use super::*;

    #[tokio::test]
    async fn a_silent_worker_leaves_the_list_unless_it_holds_a_lease() {
        let directory = tempfile::tempdir().unwrap();
        let queue = DurableQueue::open(directory.path()).unwrap();
        let demands = Demands::new();
        let start = now();
        for worker in ["busy", "gone"] {
            let request = LeaseRequest { worker: worker.to_owned(), ..LeaseRequest::default() };
            drop(demands.begin(&queue, &request));
        }
        queue.enqueue(NewTask::new("default", "")).await.unwrap();
        let request = queue::LeaseRequest::new(["default"], "busy", Duration::from_secs(600));
        let claim = queue.lease(&request).await.unwrap().remove(0).claim;
        let listed = |from: Time, after_ms| {
            let mut all = demands.list_at(Time::from_ms(from.as_ms() + after_ms));
            queue.look(|table| add_busy(&mut all, table));
            all.queues[0].workers.join(" ")
        };
        assert_eq!(listed(start, 60_000), "gone busy");
        assert_eq!(listed(now(), 60_001), "busy");
        queue.complete(claim, "").await.unwrap();
        assert_eq!(listed(now(), 60_001), "");
    }
}
