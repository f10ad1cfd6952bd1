//! Ends the waits for buffers and reservations that depend on who waits, which the memory manager does not know.
//!
//! A task keeps its reservation while it waits for more, and so do the tasks that await it. If those reservations leave too
//! little for the first request of the queue, a request of such a task goes ahead. If they leave too little for each of
//! those requests, the youngest fails.
//!
//! Code also holds memory unseen. So in the open turns of a standstill, a request that fits may pass its own line too. It
//! never passes a request of the same task, which may need their order.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use tripod_memory::heap::uncounted;
use tripod_memory::watch::{QueueOf, REVIEW_EVERY, Stopwatch, Ticket, WaitingRequest, Watcher};

use crate::engine::current;
use crate::engine::extra::Extra;
use crate::engine::shared::Shared;
use crate::queue::{Executor, NEVER, TaskId, nanos};

/// How many tasks a message names.
const NAMED_TASKS: usize = 5;

/// Who has polled a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Owner {
    Task(TaskId),
    Tokio(Option<tokio::task::Id>),
}

/// The requests that have begun to wait. A review forgets those that wait no more.
#[derive(Debug, Default)]
pub(crate) struct Waits(Mutex<Known>);

#[derive(Debug, Default)]
struct Known {
    owners: BTreeMap<Ticket, Owner>,
    stopwatch: Stopwatch,
    /// When a wait has last begun.
    changed_ns: u64,
    /// `None` while nothing waits.
    review_ns: Option<u64>,
    /// Whether the last review has let a request pass its line. The next request of that owner is then not delayed.
    is_passing: bool,
}

impl Watcher for Shared {
    fn note_wait(&self, ticket: Ticket) {
        if self.termination.is_over() {
            return;
        }
        let task = current::task()
            .filter(|task| std::ptr::eq::<Self>(&**task.shared(), self))
            .map(|task| task.id());
        let holds = task.is_some_and(|id| !self.reservations_behind(id).is_empty());
        let (now, mut known) = (self.clock.now_ns(), self.waits.lock());
        uncounted(|| {
            known.owners.insert(
                ticket,
                task.map_or_else(|| Owner::Tokio(tokio::task::try_id()), Owner::Task),
            )
        });
        known.changed_ns = now;
        if holds
            || known.is_passing
            || known.review_ns.is_none_or(|due| due > now + nanos(REVIEW_EVERY))
        {
            known.review_ns = Some(now);
            drop(known);
            self.memory_requester.refresh_soon();
        }
    }

    fn holders(&self) -> Option<String> {
        let executors = [Executor::Driver, Executor::Blocking, Executor::Compute].into_iter();
        let held = executors
            .flat_map(|executor| self.running_tasks(executor))
            .filter_map(|task| Some((task.id(), task.extra()?.memory_bytes())));
        Some(describe(held.filter(|(_, bytes)| *bytes > 0).collect()))
            .filter(|text| !text.is_empty())
    }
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

impl Waits {
    fn lock(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// Drives the timer of the memory's queue, and ends the waits that are due. Returns when to call it again.
    pub(super) fn review_waits(&self) -> u64 {
        let (now, mut known) = (self.clock.now_ns(), self.waits.lock());
        let (Some(budget), Some(_)) = (&self.memory, known.review_ns.take_if(|due| *due <= now))
        else {
            return known.review_ns.unwrap_or(NEVER);
        };
        let (queue, owners, mut stopwatch) =
            (QueueOf(budget), known.owners.clone(), known.stopwatch);
        drop(known);
        let is_active = queue.review(&mut stopwatch, self.clock.instant(now));
        let (mut waits, mut ended) = (Vec::new(), Vec::new());
        for (ticket, owner) in owners {
            match queue.request(ticket) {
                Some(request) => waits.push((request, owner)),
                None => ended.push(ticket),
            }
        }
        self.end_deadlock(queue, &waits);
        let mut seen = HashSet::new();
        let firsts = waits
            .iter()
            .filter(|(request, owner)| request.is_in_open_standstill && seen.insert(*owner));
        let passed = firsts.filter(|(request, _)| queue.let_pass(request.ticket)).count();

        let mut known = self.waits.lock();
        ended.iter().for_each(|ticket| _ = known.owners.remove(ticket));
        (known.stopwatch, known.is_passing) = (stopwatch, passed > 0);
        // The turns grow with the wait, so the reviews can too.
        let next = now + nanos(REVIEW_EVERY).max(now.saturating_sub(known.changed_ns) / 8);
        known.review_ns = known.review_ns.or(is_active.then_some(next));
        known.review_ns.unwrap_or(NEVER)
    }

    fn end_deadlock(&self, queue: QueueOf<'_>, waits: &[(WaitingRequest, Owner)]) {
        let (mut stuck, mut requests) = (BTreeSet::new(), Vec::new());
        for (request, owner) in waits {
            let Owner::Task(id) = owner else { continue };
            let held = self.reservations_behind(*id);
            if !held.is_empty() {
                requests.push(request);
            }
            stuck.extend(held);
        }
        let stuck_bytes = stuck.iter().map(|(_, bytes)| *bytes).fold(0, u64::saturating_add);
        for request in requests.iter().filter(|it| stuck_bytes > it.first_leaves_bytes) {
            queue.let_pass(request.ticket);
        }
        // A task may wait under a timeout, or shrink its reservation in another branch. It gets a second for that.
        if requests.iter().all(|it| stuck_bytes > it.leaves_bytes && it.has_had_a_turn)
            && let Some(youngest) = requests.last()
        {
            queue.end_deadlock(youngest.ticket, &describe(Vec::from_iter(stuck)));
        }
    }

    /// The reservations that stay while a task waits: its own, and those of the tasks that await it.
    fn reservations_behind(&self, id: TaskId) -> Vec<(TaskId, u64)> {
        let family = self.state().queue.with_awaiters(id);
        let held = family
            .into_iter()
            .filter_map(|id| Some((id, self.live_task(id)?.extra().map(Extra::memory_bytes)?)));
        held.filter(|(_, bytes)| *bytes > 0).collect()
    }

    /// The running tasks that wait for a buffer or a reservation.
    pub(super) fn tasks_in_queue(&self) -> Vec<TaskId> {
        let owners = self.waits.lock().owners.clone();
        let waiting = owners.into_iter().filter_map(|(ticket, owner)| match owner {
            Owner::Task(id) => QueueOf(self.memory.as_ref()?).request(ticket).map(|_| id),
            Owner::Tokio(_) => None,
        });
        waiting.collect()
    }

    /// Says who holds the memory, if a task waits in a queue that stands still: for its start, or within a poll.
    pub(crate) fn standstill_for(&self, id: TaskId, waits_to_start: bool) -> Option<String> {
        let queue = QueueOf(self.memory.as_ref()?);
        let own = |(ticket, owner): (&Ticket, &Owner)| {
            (*owner == Owner::Task(id)).then_some(Some(*ticket))
        };
        let tickets = Vec::from_iter(self.waits.lock().owners.iter().filter_map(own));
        tickets
            .into_iter()
            .chain(waits_to_start.then_some(None))
            .find_map(|ticket| queue.standstill(ticket))
    }
}
