//! Which workers ask for the tasks of which queue. It is kept in memory only.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::SystemTime;

use axum::http::Method;
use futures_util::future::join_all;
use tripod::queue::DurableQueue;
use tripod_api::{Demand, LeaseRequest, Problem, Time, Workers};
use tripod_text::units::unix_ms;

use super::route::{AuthorizedRequest, Route};
use super::server::Server;
use super::tokens::Role;
use crate::cluster::link::Topic;

/// How many names to keep for each queue.
const WORKERS_MAX: usize = 10;

#[derive(Debug)]
pub(super) struct Demands {
    since: Time,
    queues: Mutex<BTreeMap<String, Demand>>,
}

/// A request that counts as waiting until it is dropped.
#[derive(Debug)]
pub(super) struct Asking<'a> {
    demands: &'a Demands,
    queues: Vec<&'a str>,
}

pub(super) fn route() -> Route {
    Route::json(Method::GET, "/v1/workers", Role::Read, list)
        .about("List the queues that workers have asked for tasks.")
}

async fn list(call: AuthorizedRequest) -> Result<Workers, Problem> {
    Ok(all(&call.server).await)
}

/// The requests to this server and to the other members of its cluster.
pub(super) async fn all(server: &Server) -> Workers {
    let mut all = server.demands.list();
    let Some(membership) = &server.membership else { return all };
    let mut others = membership.cluster.status().members;
    others.retain(|other| other.trouble.is_none() && other.member != *membership.cluster.own());
    let answers =
        join_all(others.iter().map(|other| membership.ask(&other.member, Topic::Workers, b"")))
            .await;
    for other in
        answers.iter().flatten().filter_map(|answer| serde_json::from_slice::<Workers>(answer).ok())
    {
        all.since = all.since.max(other.since);
        all.queues.extend(other.queues);
    }
    all.queues
        .sort_by(|one, other| one.queue.cmp(&other.queue).then(other.asked_at.cmp(&one.asked_at)));
    all.queues.dedup_by(|earlier, latest| {
        let is_same = earlier.queue == latest.queue;
        if is_same {
            latest.waiting += earlier.waiting;
            earlier.workers.retain(|worker| !latest.workers.contains(worker));
            latest.workers.append(&mut earlier.workers);
            latest.workers.truncate(WORKERS_MAX);
        }
        is_same
    });
    all
}

impl Demands {
    /// The requests to this server.
    pub(super) fn list(&self) -> Workers {
        Workers { since: self.since, queues: self.lock().values().cloned().collect() }
    }

    pub(super) fn new() -> Self {
        Self { since: now(), queues: Mutex::default() }
    }

    /// Notes a request, for those of its queues that exist.
    pub(super) fn begin<'a>(
        &'a self,
        queue: &DurableQueue,
        request: &'a LeaseRequest,
    ) -> Asking<'a> {
        let (mut demands, mut queues) = (self.lock(), Vec::new());
        for name in &request.queues {
            if !demands.contains_key(name) && queue.look(|table| table.queue(name).is_some()) {
                demands.insert(name.clone(), Demand { queue: name.clone(), ..Demand::default() });
            }
            let Some(demand) = demands.get_mut(name) else { continue };
            (demand.waiting, demand.asked_at) = (demand.waiting + 1, now());
            match demand.workers.iter().position(|worker| *worker == request.worker) {
                Some(place) => demand.workers[..=place].rotate_right(1),
                None => demand.workers.insert(0, request.worker.clone()),
            }
            demand.workers.truncate(WORKERS_MAX);
            queues.push(name.as_str());
        }
        Asking { demands: self, queues }
    }

    /// Forgets a queue that was removed.
    pub(super) fn forget(&self, queue: &str) {
        self.lock().remove(queue);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Demand>> {
        self.queues.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Asking<'_> {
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
    Time::from_ms(unix_ms(SystemTime::now()))
}
