//! Resolves deadlocks among waits for buffers and reservations. This requires knowing which task
//! waits, which the memory manager does not know.
//!
//! A task keeps its reservation while it waits for more, and so do the tasks that await it. If
//! those reservations leave too little for the first request of the queue, the request of a task
//! that holds a reservation goes ahead. If they leave too little for every such request, the
//! youngest of these requests fails.
//!
//! Code can also hold memory that the scheduler does not see. So while the queue stands still, a
//! request that fits may at times also overtake requests of its own priority. It never overtakes a
//! request of the same task, since the task may depend on their order.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tripod_memory::heap::uncounted;
use tripod_memory::watch::{QueueOf, REVIEW_EVERY, Stopwatch, Ticket, WaitingRequest};

use super::{Admission, AdmissionHost, Applicant};
use crate::queue::{NEVER, TaskId, nanos};

/// A message names at most this many tasks that hold memory, and only counts the rest.
const NAMED_TASKS: usize = 5;

/// The task that has polled a request for memory: a task of this scheduler, or any other tokio
/// task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum PollingTask {
    Task(TaskId),
    Tokio(Option<tokio::task::Id>),
}

/// The requests that have begun to wait. A review forgets the requests that no longer wait.
#[derive(Debug, Default)]
pub(super) struct WaitingRequests(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    owners: BTreeMap<Ticket, PollingTask>,
    stopwatch: Stopwatch,
    /// When the most recent wait began.
    changed_ns: u64,
    /// When the next review is due; `None` while no request waits.
    review_ns: Option<u64>,
    /// Whether the last review let a request overtake others. If so, the next request that waits is
    /// reviewed at once.
    is_passing: bool,
}

fn end_deadlock(
    engine: &impl AdmissionHost,
    queue: QueueOf<'_>,
    waits: &[(WaitingRequest, PollingTask)],
) {
    let mut stuck = BTreeSet::new();
    let mut requests = Vec::new();
    for (request, owner) in waits {
        let PollingTask::Task(id) = owner else { continue };
        let held = reservations_behind(engine, *id);
        if !held.is_empty() {
            requests.push(request);
        }
        stuck.extend(held);
    }
    let stuck_bytes = stuck.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
    for request in requests.iter().filter(|it| stuck_bytes > it.first_leaves_bytes) {
        queue.let_pass(request.ticket);
    }
    // A task may wait under a timeout, or shrink its reservation in another branch. So a request
    // fails only after the task has had a second to do so.
    if requests.iter().all(|it| stuck_bytes > it.leaves_bytes && it.has_had_a_turn)
        && let Some(youngest) = requests.last()
    {
        queue.end_deadlock(youngest.ticket, &describe(Vec::from_iter(stuck)));
    }
}

/// Names the running tasks that have reservations.
pub(crate) fn describe_holders(engine: &impl AdmissionHost) -> Option<String> {
    let held = with_reservations(engine.running());
    (!held.is_empty()).then(|| describe(held))
}

/// The reservations that stay held while a task waits: the task's own, and the reservations of all
/// tasks that await it.
fn reservations_behind(engine: &impl AdmissionHost, id: TaskId) -> Vec<(TaskId, u64)> {
    let family = engine.read_queue(|queue| queue.with_awaiters(id));
    with_reservations(family.into_iter().filter_map(|id| engine.task(id)))
}

fn with_reservations(tasks: impl IntoIterator<Item = impl Applicant>) -> Vec<(TaskId, u64)> {
    let held = tasks.into_iter().filter_map(|it| Some((it.id(), it.holdings()?.reserved_bytes())));
    held.filter(|(_, bytes)| *bytes > 0).collect()
}

fn describe(mut held: Vec<(TaskId, u64)>) -> String {
    held.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    let mut parts = Vec::from_iter(
        held.iter().take(NAMED_TASKS).map(|(id, bytes)| format!("task {id} holds {bytes} bytes")),
    );
    if held.len() > NAMED_TASKS {
        parts.push(format!("{} more tasks hold less", held.len() - NAMED_TASKS));
    }
    parts.join(", ")
}

impl WaitingRequests {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Admission {
    /// Records which task has begun to wait in the budget's queue with `ticket`. Requests an
    /// immediate check for deadlocks if that task or a task that awaits it holds a reservation, if
    /// the last check let a request overtake, or if no check is due soon.
    pub(crate) fn note_wait(&self, engine: &impl AdmissionHost, ticket: Ticket) {
        if engine.is_over() {
            return;
        }
        let task = engine.polled();
        let holds = task.is_some_and(|id| !reservations_behind(engine, id).is_empty());
        let now = engine.now_ns();
        let mut known = self.waits.lock();
        uncounted(|| {
            known.owners.insert(
                ticket,
                task.map_or_else(|| PollingTask::Tokio(tokio::task::try_id()), PollingTask::Task),
            )
        });
        known.changed_ns = now;
        if holds
            || known.is_passing
            || known.review_ns.is_none_or(|due| due > now + nanos(REVIEW_EVERY))
        {
            known.review_ns = Some(now);
            drop(known);
            self.review_soon();
        }
    }

    /// Advances the timer of the memory manager's queue, and resolves deadlocks among its requests.
    /// Returns when to call this again.
    pub(super) fn review_waits(&self, engine: &impl AdmissionHost) -> u64 {
        let now = engine.now_ns();
        let mut known = self.waits.lock();
        let (Some(budget), Some(_)) = (&self.budget, known.review_ns.take_if(|due| *due <= now))
        else {
            return known.review_ns.unwrap_or(NEVER);
        };
        let queue = QueueOf(budget);
        let owners = known.owners.clone();
        let mut stopwatch = known.stopwatch;
        drop(known);
        let is_active = queue.review(&mut stopwatch, engine.instant(now));
        let mut waits = Vec::new();
        let mut ended = Vec::new();
        for (ticket, owner) in owners {
            match queue.request(ticket) {
                Some(request) => waits.push((request, owner)),
                None => ended.push(ticket),
            }
        }
        end_deadlock(engine, queue, &waits);
        let mut seen = HashSet::new();
        let firsts = waits
            .iter()
            .filter(|(request, owner)| request.is_in_open_standstill && seen.insert(*owner));
        let passed = firsts.filter(|(request, _)| queue.let_pass(request.ticket)).count();

        let mut known = self.waits.lock();
        ended.iter().for_each(|ticket| _ = known.owners.remove(ticket));
        (known.stopwatch, known.is_passing) = (stopwatch, passed > 0);
        // The memory queue changes its order at ever longer intervals while it is stuck, so the
        // reviews can become less frequent too.
        let next = now + nanos(REVIEW_EVERY).max(now.saturating_sub(known.changed_ns) / 8);
        known.review_ns = known.review_ns.or(is_active.then_some(next));
        known.review_ns.unwrap_or(NEVER)
    }

    /// The running tasks that wait for a buffer or a reservation.
    pub(super) fn tasks_in_queue(&self) -> Vec<TaskId> {
        let owners = self.waits.lock().owners.clone();
        let waiting = owners.into_iter().filter_map(|(ticket, owner)| match owner {
            PollingTask::Task(id) => QueueOf(self.budget.as_ref()?).request(ticket).map(|_| id),
            PollingTask::Tokio(_) => None,
        });
        waiting.collect()
    }

    /// Describes who holds the memory, if the task waits in a memory queue that is not moving. The
    /// task may be waiting for its start, or within a poll.
    pub(crate) fn standstill_for(&self, id: TaskId, waits_to_start: bool) -> Option<String> {
        let queue = QueueOf(self.budget.as_ref()?);
        let own = |(ticket, owner): (&Ticket, &PollingTask)| {
            (*owner == PollingTask::Task(id)).then_some(Some(*ticket))
        };
        let tickets = Vec::from_iter(self.waits.lock().owners.iter().filter_map(own));
        tickets
            .into_iter()
            .chain(waits_to_start.then_some(None))
            .find_map(|ticket| queue.standstill(ticket))
    }
}
