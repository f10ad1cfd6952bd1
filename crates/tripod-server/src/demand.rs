//! Records which workers ask for the tasks of each queue, in memory only.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use tripod::queue::DurableQueue;
use tripod_api::work::LeaseRequest;
use tripod_api::{Demand, Time, Workers};

/// How many names of workers to keep for each queue.
pub(crate) const WORKERS_MAX: usize = 10;

/// The demand for each queue, since the server has started.
#[derive(Debug)]
pub(crate) struct Demands {
    since: Time,
    queues: Mutex<BTreeMap<String, Demand>>,
}

/// A lease request, which counts as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct WaitingRequest<'a> {
    demands: &'a Demands,
    queues: Vec<&'a str>,
}

impl Demands {
    /// The demand at this server alone.
    pub(crate) fn list(&self) -> Workers {
        Workers { since: self.since, queues: self.lock().values().cloned().collect() }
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
                demands.insert(name.clone(), Demand { queue: name.clone(), ..Demand::default() });
            }
            let Some(demand) = demands.get_mut(name) else { continue };
            (demand.waiting, demand.asked_at) = (demand.waiting + 1, now());
            match demand.workers.iter().position(|worker| *worker == request.worker) {
                Some(index) => demand.workers[..=index].rotate_right(1),
                None => demand.workers.insert(0, request.worker.clone()),
            }
            demand.workers.truncate(WORKERS_MAX);
            queues.push(name.as_str());
        }
        WaitingRequest { demands: self, queues }
    }

    /// Forgets a queue that was removed.
    pub(crate) fn forget(&self, queue: &str) {
        self.lock().remove(queue);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Demand>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for WaitingRequest<'_> {
    fn drop(&mut self) {
        let mut demands = self.demands.lock();
        for name in &self.queues {
            if let Some(demand) = demands.get_mut(*name) {
                (demand.waiting, demand.asked_at) = (demand.waiting.saturating_sub(1), now());
            }
        }
    }
}

fn now() -> Time {
    SystemTime::now().into()
}
