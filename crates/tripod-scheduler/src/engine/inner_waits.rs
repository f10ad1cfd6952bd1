//! Ends the waits for buffers and reservations that running tasks would otherwise block for ever.
//!
//! A task keeps its reservation and its heap while it waits for more, and so do the tasks that await it or are paused.
//! If all of that leaves too little for the first request in the queue, the queue is *stuck*. The most urgent and oldest
//! wait of those tasks then goes first.
//!
//! Tasks also hold memory unseen, and wait unseen for code outside of any task. So while the [queue is open](Standstills)
//! by the scheduler's clock, every request that fits goes first, even before one of its own kind.
//!
//! A request must fit, except that heap and learned reservations are ignored for one task at a time: if the queue is stuck,
//! or on suspicion after the same patience, which doubles too. So counting the heap blocks no program that works without
//! it, and given reservations and buffers never exceed the budget.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tripod_memory::Budget;
use tripod_memory::heap::{
    Observer, QueuedRequest, Standstills, have_one_manager, observe_waits, served_waiters,
};
use tripod_model::Priority;

use crate::engine::current;
use crate::engine::shared::Shared;
use crate::queue::overdraft::{IDLE_NS, REVIEW_NS};
use crate::queue::{NEVER, TaskId};

/// How long a request keeps its place in a queue that does not move.
pub(crate) const PATIENCE_NS: u64 = 10 * IDLE_NS;
/// A favoured task gets this part of the budget at once, and beyond that one request in each [`IDLE_NS`].
const PARTS: u64 = 16;

/// Those with a budget.
static SCHEDULERS: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

std::thread_local! {
    /// Whether this thread requests memory for a task that has not started.
    static IS_FOR_START: Cell<bool> = const { Cell::new(false) };
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct InnerWait {
    /// `None` outside of tasks.
    task: Option<(Priority, TaskId)>,
    request: QueuedRequest,
    since_ns: u64,
}

/// The task that has last gone first on suspicion or beyond the budget. It may do so again for [`PATIENCE_NS`].
#[derive(Clone, Copy, Debug)]
struct Favoured {
    task: Option<TaskId>,
    since_ns: u64,
    granted_ns: u64,
    /// What was used of the budget, and how many requests waited, before its first grant.
    used_bytes: u64,
    waits: usize,
    /// How long the next suspicion takes, unless the task ends or the queue moves by itself.
    patience_ns: u64,
}

/// The waits that the memory requester has taken over.
#[derive(Debug, Default)]
pub(crate) struct InnerWaits {
    waits: Vec<InnerWait>,
    favoured: Option<Favoured>,
    /// The requests that others have waited behind.
    firsts: Standstills<QueuedRequest>,
    /// Whether the last review has ended a wait. The next one of that task is then not delayed.
    has_ended_one: bool,
    /// How many waiters the ledger had served, and since when. A request that is repeated after a timeout counts from then.
    served: (u64, u64),
    /// When a wait has last begun, or was ended here.
    changed_ns: u64,
    /// When to review the waits. It is in the past while there are none, so a single wait is not delayed.
    review_ns: u64,
}

/// Has the waits for the memory of a new scheduler noted.
pub(crate) fn observe(shared: &Arc<Shared>) {
    let mut schedulers = SCHEDULERS.lock().unwrap_or_else(PoisonError::into_inner);
    schedulers.retain(|shared| shared.strong_count() > 0);
    schedulers.push(Arc::downgrade(shared));
    observe_waits(Observer { on_wait: note, on_refusal: super::heap::spend_unused });
}

/// Keeps the requests that `poll` queues from being noted.
pub(super) fn for_start<R>(poll: impl FnOnce() -> R) -> R {
    IS_FOR_START.set(true);
    let result = poll();
    IS_FOR_START.set(false);
    result
}

fn note(budget: &Budget, request: QueuedRequest) {
    let add = |shared: &Shared, task| {
        let is_own = shared.memory.as_ref().is_some_and(|own| have_one_manager(own, budget))
            && !shared.termination.is_over();
        is_own.then(|| {
            shared.memory_requester.add(InnerWait {
                task,
                request,
                since_ns: shared.clock.now_ns(),
            })
        })
    };
    let added =
        current::task().and_then(|task| add(task.shared(), Some((task.priority(), task.id()))));
    if added.is_none() && !IS_FOR_START.get() {
        let schedulers = SCHEDULERS.lock().unwrap_or_else(PoisonError::into_inner).clone();
        schedulers.iter().filter_map(Weak::upgrade).for_each(|shared| _ = add(&shared, None));
    }
}

impl InnerWaits {
    /// Ends the waits that are due, and returns when to call it again.
    pub(crate) fn review(&mut self, shared: &Shared) -> u64 {
        let has_new = shared.memory_requester.has_inner_waits();
        let Some(budget) = shared.memory.as_ref().filter(|_| has_new || !self.waits.is_empty())
        else {
            return NEVER;
        };
        let now = shared.clock.now_ns();
        if has_new {
            let due_ns = if self.has_ended_one { now } else { now + REVIEW_NS };
            (self.changed_ns, self.review_ns) = (now, self.review_ns.min(due_ns));
        }
        if now < self.review_ns {
            return self.review_ns;
        }
        let (served, is_fresh) =
            (served_waiters(budget), self.review_ns == 0 || now > self.review_ns + PATIENCE_NS);
        let has_moved = served != self.served.0;
        if is_fresh || has_moved {
            self.served = (served, now);
        }
        let has_ended = |task: TaskId| shared.live_task(task).is_none();
        let is_over = |it: &Favoured| has_moved && now >= it.since_ns + PATIENCE_NS;
        self.favoured.take_if(|it| is_over(it) || it.task.is_some_and(has_ended));
        self.waits.extend(shared.memory_requester.take_inner_waits());
        self.has_ended_one = false;
        while self.end_one(now, shared, budget) {
            self.has_ended_one = true;
            (self.changed_ns, self.served) = (now, (served_waiters(budget), now));
        }
        let waiting = self.waits.iter().filter_map(|wait| Some(wait.task?.1)).collect();
        shared.state().heap.waiting_for_memory = waiting;
        let pause_ns = ((now - self.changed_ns) / 8).max(REVIEW_NS);
        self.review_ns = if self.waits.is_empty() { now } else { now + pause_ns };
        if self.waits.is_empty() { NEVER } else { self.review_ns }
    }

    fn end_one(&mut self, now: u64, shared: &Shared, budget: &Budget) -> bool {
        self.waits.retain(|wait| wait.request.tolerated_bytes(budget).is_some());
        self.waits
            .sort_by_key(|wait| (Reverse(wait.task.map(|(priority, _)| priority)), wait.since_ns));
        if self.pass_while_open(now, budget) {
            return true;
        }
        let family = |wait: &InnerWait| {
            wait.task.map(|(_, id)| shared.state().queue.with_awaiters(id)).unwrap_or_default()
        };
        let families = Vec::from_iter(self.waits.iter().map(family));
        let blocked = families.iter().flatten().copied().chain(shared.paused_ids());
        let held = BTreeMap::from_iter(blocked.map(|id| (id, held_bytes(shared, id))));
        let stuck_bytes = held.values().copied().fold(0, u64::saturating_add);
        let bytes = std::cell::LazyCell::new(|| (budget.used_bytes(), shared.bytes_for_heap()));
        for (wait, family) in self.waits.iter().zip(families) {
            let is_stuck = family.iter().any(|id| held[id] > 0)
                && wait.request.tolerated_bytes(budget).is_some_and(|bytes| stuck_bytes > bytes);
            if is_stuck && wait.request.overtake(budget, 0) {
                return true;
            }
            // The favoured task has returned what it got, and may be waiting for the others.
            let is_done = |it: &Favoured| {
                now >= it.granted_ns + IDLE_NS
                    && bytes.0 > budget.limit_bytes()
                    && bytes.0 <= it.used_bytes
            };
            let next = self.favoured.filter(is_done).map(|it| Favoured {
                task: wait.task.map(|(_, id)| id),
                since_ns: now,
                ..it
            });
            let favoured = self.turn(now, wait, &family, is_stuck, || bytes.0).or(next);
            let is_modest = |it: &Favoured| {
                bytes.0 <= it.used_bytes.saturating_add(budget.limit_bytes() / PARTS)
                    || now >= it.granted_ns + IDLE_NS
            };
            if let Some(favoured) = favoured.filter(is_modest)
                && bytes.1 > 0
                && wait.request.overtake(budget, bytes.1)
            {
                self.favoured = Some(Favoured { granted_ns: now, ..favoured });
                return true;
            }
        }
        false
    }

    /// Grants the requests that fit and whose queue is open. Returns whether there were any.
    fn pass_while_open(&mut self, now: u64, budget: &Budget) -> bool {
        self.firsts.retain(|request| request.first(budget).is_some());
        let (mut has_passed, used_bytes) = (false, budget.used_bytes());
        for InnerWait { request, .. } in &self.waits {
            let Some(first) = request.first(budget) else { continue };
            has_passed |= self.firsts.is_open(first, now, PATIENCE_NS, used_bytes)
                && request.overtake(budget, 0);
        }
        has_passed
    }

    /// As whom `wait` may go first now. Its `family` is its task with those that await it.
    fn turn(
        &self,
        now: u64,
        wait: &InnerWait,
        family: &[TaskId],
        is_stuck: bool,
        used_bytes: impl Fn() -> u64,
    ) -> Option<Favoured> {
        let (waits, mut patience_ns) = (self.waits.len(), PATIENCE_NS);
        match self.favoured {
            Some(last) if now < last.since_ns + PATIENCE_NS => {
                return family.contains(&last.task?).then_some(last);
            }
            Some(last) if !is_stuck && now < last.since_ns.saturating_add(last.patience_ns) => {
                return None;
            }
            Some(last) if !is_stuck => {
                patience_ns =
                    last.patience_ns.saturating_mul(if waits < last.waits { 1 } else { 2 })
            }
            _ => {}
        }
        let is_due = is_stuck || now >= wait.since_ns.min(self.served.1) + PATIENCE_NS;
        let task = wait.task.map(|(_, id)| id);
        is_due.then(|| Favoured {
            task,
            since_ns: now,
            granted_ns: now,
            used_bytes: used_bytes(),
            waits,
            patience_ns,
        })
    }
}

/// The reservation of a task, or its heap if that is more.
fn held_bytes(shared: &Shared, id: TaskId) -> u64 {
    let task = shared.live_task(id);
    task.as_ref().and_then(|task| task.extra()).map_or(0, |extra| {
        let reserved_bytes = extra.memory().map(|memory| memory.bytes());
        reserved_bytes.max(extra.heap.as_ref().and_then(|heap| heap.bytes())).unwrap_or(0)
    })
}
