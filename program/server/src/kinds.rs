//! Records which kinds of tasks the workers of each queue ask for, how much memory they have, and
//! which of their schedules were refused, in memory only.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use tripod::queue::DurableQueue;
use tripod_api::Time;
use tripod_api::work::{Function, LeaseRequest};

use crate::demand::{GONE_AFTER, LEASES_MAX};
use crate::members::transport::Topic;
use crate::server::Server;

/// Once the workers of a queue have named more kinds than this, the kinds that no request is
/// waiting for are forgotten.
const KINDS_MAX: usize = 10_000;
/// Once the workers of a kind have named more memory sizes than this, the sizes that no waiting
/// request has are forgotten.
const SIZES_MAX: usize = 100;

/// The requests of workers, by queue.
#[derive(Debug, Default)]
pub(crate) struct AskedKinds(Mutex<BTreeMap<String, QueueRequests>>);

#[derive(Debug, Default)]
struct QueueRequests {
    for_all_kinds: Requests,
    /// The requests that name kinds: by kind, and then by the memory of the worker in bytes.
    by_kind: BTreeMap<String, BTreeMap<u64, Requests>>,
    /// By the kind of their function.
    refused_schedules: BTreeMap<Option<String>, RefusedSchedules>,
}

/// The schedules in the code of a function, if they could not be set up. A worker repeats them
/// every 15 s.
#[derive(Debug)]
struct RefusedSchedules {
    names: Vec<String>,
    reason: String,
    /// When that code was written.
    changed_at: Option<Time>,
    heard_at: Instant,
}

#[derive(Debug, Default)]
struct Requests {
    waiting: u32,
    /// When the last request began or ended. `last_worker` is the worker that sent it.
    last_at: Option<Instant>,
    last_worker: String,
}

/// A lease request, which counts as waiting until it is dropped.
#[derive(Debug)]
pub(crate) struct Asking<'a> {
    kinds: &'a AskedKinds,
    request: &'a LeaseRequest,
    memory_bytes: u64,
}

/// For each queue, the kinds that its present workers accept. Queues without present workers are
/// left out.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct KnownKinds(BTreeMap<String, Known>);

#[derive(Debug, Default, Serialize, Deserialize)]
struct Known {
    has_all: bool,
    /// The kinds that workers have named, each with the memory of the largest such worker in bytes.
    kinds: BTreeMap<String, u64>,
    /// The reason for each schedule that could not be set up, by its name.
    #[serde(default)]
    refused_schedules: BTreeMap<String, String>,
}

impl AskedKinds {
    /// Records a lease request for each of its queues that exists. A worker that names no memory
    /// has no limit.
    pub(crate) fn begin<'a>(
        &'a self,
        queue: &DurableQueue,
        request: &'a LeaseRequest,
        memory_bytes: Option<u64>,
    ) -> Asking<'a> {
        let memory_bytes = memory_bytes.unwrap_or(u64::MAX);
        let mut all = self.lock();
        for name in &request.queues {
            if !all.contains_key(name) && queue.look(|table| table.queue(name).is_some()) {
                all.insert(name.clone(), QueueRequests::default());
            }
            if let Some(requests) = all.get_mut(name) {
                requests.record(request, memory_bytes, 1);
            }
        }
        Asking { kinds: self, request, memory_bytes }
    }

    /// Records why the schedules of `function` were refused, or that they were not.
    pub(crate) fn note_schedules(
        &self,
        queue: &DurableQueue,
        function: &Function,
        reason: Option<&str>,
    ) {
        let (name, kind) = (&function.options.queue, &function.options.kind);
        if queue.look(|table| table.queue(name).is_none()) {
            return;
        }
        let mut all = self.lock();
        let refused = &mut all.entry(name.clone()).or_default().refused_schedules;
        // During a deploy, the older code still declares its own schedules.
        refused.retain(|own, it| {
            it.heard_at.elapsed() < GONE_AFTER
                && (own != kind || it.changed_at > function.changed_at)
        });
        if let Some(reason) = reason.filter(|_| refused.len() < KINDS_MAX) {
            refused.entry(kind.clone()).or_insert(RefusedSchedules {
                names: function.schedules.keys().cloned().collect(),
                reason: reason.to_owned(),
                changed_at: function.changed_at,
                heard_at: Instant::now(),
            });
        }
    }

    /// Forgets a queue that was removed.
    pub(crate) fn forget(&self, queue: &str) {
        self.lock().remove(queue);
    }

    /// The kinds that the present workers of this server accept. A worker is present while it waits
    /// for tasks or holds a lease, and for a minute after its last request.
    pub(crate) fn known(&self, queue: &DurableQueue) -> KnownKinds {
        let busy: BTreeSet<_> = queue.look(|table| {
            table.leases().take(LEASES_MAX).map(|(_, lease)| lease.worker.clone()).collect()
        });
        let is_present = |requests: &Requests| {
            let is_busy = busy.contains(&*requests.last_worker);
            requests.waiting > 0
                || requests.last_at.is_some_and(|at| is_busy || at.elapsed() < GONE_AFTER)
        };
        let mut known = KnownKinds::default();
        for (name, requests) in &*self.lock() {
            let largest = requests.by_kind.iter().filter_map(|(kind, by_memory)| {
                let (bytes, _) = by_memory.iter().rfind(|(_, requests)| is_present(requests))?;
                Some((kind.clone(), *bytes))
            });
            let kinds: BTreeMap<_, _> = largest.collect();
            let has_all = is_present(&requests.for_all_kinds);
            let refused =
                requests.refused_schedules.values().filter(|it| it.heard_at.elapsed() < GONE_AFTER);
            let refused_schedules = refused
                .flat_map(|it| it.names.iter().map(|name| (name.clone(), it.reason.clone())))
                .collect();
            if has_all || !kinds.is_empty() {
                known.0.insert(name.clone(), Known { has_all, kinds, refused_schedules });
            }
        }
        known
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, QueueRequests>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Asking<'_> {
    fn drop(&mut self) {
        let mut all = self.kinds.lock();
        for name in &self.request.queues {
            if let Some(requests) = all.get_mut(name) {
                requests.record(self.request, self.memory_bytes, -1);
            }
        }
    }
}

impl QueueRequests {
    /// Records that a request begins (`change` is 1) or ends (`change` is -1).
    fn record(&mut self, request: &LeaseRequest, memory_bytes: u64, change: i32) {
        let now = Instant::now();
        let record = |requests: &mut Requests| {
            requests.waiting = requests.waiting.saturating_add_signed(change);
            requests.last_at = Some(now);
            requests.last_worker.clone_from(&request.worker);
        };
        let Some(kinds) = &request.kinds else { return record(&mut self.for_all_kinds) };
        if self.by_kind.len() > KINDS_MAX {
            self.by_kind.retain(|_, by_memory| by_memory.values().any(|it| it.waiting > 0));
        }
        for kind in kinds {
            let by_memory = match self.by_kind.get_mut(kind) {
                Some(by_memory) => by_memory,
                None => self.by_kind.entry(kind.clone()).or_default(),
            };
            if by_memory.len() > SIZES_MAX {
                by_memory.retain(|_, requests| requests.waiting > 0);
            }
            record(by_memory.entry(memory_bytes).or_default());
        }
    }
}

impl KnownKinds {
    /// The kinds that the workers of all members accept. The result is empty if any healthy member
    /// fails to answer.
    pub(crate) async fn of(server: &Server) -> Self {
        let mut all = server.kinds.known(&server.queue);
        let Some(membership) = &server.membership else { return all };
        let others = membership.working_others();
        for answer in join_all(others.iter().map(|it| membership.ask(it, Topic::Kinds, b""))).await
        {
            let Some(Self(other)) = answer.ok().and_then(|it| serde_json::from_slice(&it).ok())
            else {
                return Self::default();
            };
            for (queue, known) in other {
                let own = all.0.entry(queue).or_default();
                own.has_all |= known.has_all;
                own.refused_schedules.extend(known.refused_schedules);
                for (kind, bytes) in known.kinds {
                    let largest_bytes = own.kinds.entry(kind).or_default();
                    *largest_bytes = bytes.max(*largest_bytes);
                }
            }
        }
        all
    }

    /// The name of each schedule in the code of a present worker that could not be set up, with the
    /// reason.
    pub(crate) fn refused_schedules(&self) -> impl Iterator<Item = (&String, &String)> {
        self.0.values().flat_map(|known| &known.refused_schedules)
    }

    /// Whether the queue has workers, and none of them asks for this kind.
    pub(crate) fn lacks(&self, queue: &str, kind: &str) -> bool {
        self.0.get(queue).is_some_and(|known| !known.has_all && !known.kinds.contains_key(kind))
    }

    /// The memory of the largest worker that takes this kind; `None` if no worker does.
    pub(crate) fn largest_bytes(&self, queue: &str, kind: &str) -> Option<u64> {
        let known = self.0.get(queue)?;
        if known.has_all { Some(u64::MAX) } else { known.kinds.get(kind).copied() }
    }

    /// The queues that have workers.
    pub(crate) fn queues(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(String::as_str)
    }

    /// Returns a phrase that names the kinds that the workers of a queue ask for.
    pub(crate) fn describe(&self, queue: &str) -> String {
        let kinds = self.0.get(queue).into_iter().flat_map(|known| known.kinds.keys());
        format!("its workers ask for {}", some_of(kinds.map(String::as_str)))
    }
}

/// Quotes the first few kinds and counts the others, for a message.
pub(crate) fn some_of<'a>(mut kinds: impl Iterator<Item = &'a str>) -> String {
    const NAMED_MAX: usize = 5;
    let named = Vec::from_iter(kinds.by_ref().take(NAMED_MAX).map(|kind| format!("{kind:?}")));
    match kinds.count() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use tripod::queue::{self, NewTask};

    use super::*;

    fn request(worker: &str, kinds: Option<&[&str]>) -> LeaseRequest {
        let kinds = kinds.map(|kinds| kinds.iter().map(|kind| (*kind).to_owned()).collect());
        LeaseRequest { worker: worker.to_owned(), kinds, ..LeaseRequest::default() }
    }

    #[tokio::test]
    async fn a_kind_is_known_while_a_worker_that_has_named_it_asks_or_is_busy() {
        let directory = tempfile::tempdir().unwrap();
        let queue = DurableQueue::open(directory.path()).unwrap();
        let asked = AskedKinds::default();
        let lacks = |kind| asked.known(&queue).lacks("default", kind);
        assert!(!lacks("mail"), "a queue without workers is another incident");

        queue.enqueue(NewTask::new("default", "")).await.unwrap();
        let lease = queue::LeaseRequest::new(["default"], "busy", 100 * GONE_AFTER);
        queue.lease(&lease).await.unwrap();
        tokio::time::pause();
        drop(asked.begin(&queue, &request("busy", Some(&["mail"])), None));
        drop(asked.begin(&queue, &request("gone", Some(&["fax"])), None));
        let waiting = request("waiting", Some(&["print"]));
        let _waiting = asked.begin(&queue, &waiting, None);
        assert_eq!(["mail", "fax", "print", "scan"].map(lacks), [false, false, false, true]);
        tokio::time::advance(GONE_AFTER).await;
        assert_eq!(["mail", "fax", "print", "scan"].map(lacks), [false, true, false, true]);
        drop(asked.begin(&queue, &request("any", None), None));
        assert!(!lacks("scan"));
    }
}
