//! Permits that a task lends to the task that it awaits.
//!
//! A task that awaits another task does nothing itself. If the awaited task waits to start, it
//! starts at once with the permits of the awaiting task: its place, and its thread and the permits
//! of its kind and key if both tasks need them. Without this, tasks that await their children could
//! hold all permits, and no child would ever start. A lender gets its permits back when the
//! borrower stops running, so the number of tasks that do something stays within all limits.
//! Freeing the permits for any task would be simpler, but parents that wake up together would then
//! exceed the limits.
//!
//! A compute task never lends its thread, because the pool is not ours and cannot grow. A borrower
//! never counts for an emergency slot, because that would free the permit of its lender for others.

use std::collections::{BTreeSet, HashMap, VecDeque};
use std::ops::Bound::{Excluded, Unbounded};

use tripod_model::Priority;

use super::cold_fields::{CancelScope, ThrottleCause};
use super::limiter::{Limit, LimiterIds};
use super::permits::Permits;
use super::slots::{Executor, TaskId};
use super::{Cause, Queue, TaskEffect};
use crate::queue::lifecycle::{LifecycleEvent, LifecycleState};

/// The search for a task that can start with lent permits follows a chain of awaited tasks to this
/// depth, and then gives up. That is harmless: every task on the way has started, so it looks for a
/// permit itself when it awaits another task.
const DEPTH_MAX: u32 = 32;

/// The priority with which every borrower is counted.
const OF_BORROWER: Priority = Priority::Normal;

/// A permit that a task needs to run, and that no other task can use meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Permit {
    Place,
    Thread,
    Kind,
    Key,
}

impl Permit {
    const ALL: [Self; 4] = [Self::Place, Self::Thread, Self::Kind, Self::Key];
    /// Those that [`Permits`] counts.
    pub(super) const COUNTED: [Self; 2] = [Self::Place, Self::Thread];
}

/// Which tasks await which, and which tasks have lent permits to which.
#[derive(Debug, Default)]
pub(super) struct Loans {
    /// For each awaited task, the task that awaits it.
    awaiters: HashMap<TaskId, TaskId>,
    /// For each task that awaits others, the tasks that it awaits.
    awaited: HashMap<TaskId, BTreeSet<TaskId>>,
    /// The task that awaits all members of a family.
    families: HashMap<CancelScope, TaskId>,
    /// The borrower of each lent permit, by lender. It is `TaskId::NONE` if a request has given its
    /// permit up.
    borrowers: HashMap<(TaskId, Permit), TaskId>,
    /// The permits that each task has borrowed, each with its lender.
    borrowed: HashMap<TaskId, Vec<(TaskId, Permit)>>,
    /// Tasks that may be able to start with a loan, and lenders that can lend again.
    due: Vec<TaskId>,
    /// For each executor, the queued tasks that could borrow a place but no thread. They borrow
    /// once a thread is free and no place is. Some may have started since.
    threadless: [VecDeque<TaskId>; Executor::COUNT],
}

impl Loans {
    /// Whether no task awaits another one, and none runs with a borrowed permit.
    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        self.awaiters.is_empty() && self.borrowers.is_empty() && self.families.is_empty()
    }

    /// Whether a task has lent its place, or has given it up.
    pub(super) fn has_lent_permit(&self, id: TaskId) -> bool {
        self.borrowers.contains_key(&(id, Permit::Place))
    }

    pub(super) fn is_awaited(&self, id: TaskId) -> bool {
        self.awaiters.contains_key(&id)
    }

    pub(super) fn has_borrowed(&self, id: TaskId, permit: Permit) -> bool {
        self.borrowed.get(&id).is_some_and(|loans| loans.iter().any(|loan| loan.1 == permit))
    }

    fn add_await(&mut self, awaiter: TaskId, awaited: TaskId) {
        if let Some(earlier) = self.awaiters.insert(awaited, awaiter) {
            self.remove_awaited(earlier, awaited);
        }
        self.awaited.entry(awaiter).or_default().insert(awaited);
        self.due.push(awaited);
    }

    fn remove_await(&mut self, awaited: TaskId) {
        if let Some(awaiter) = self.awaiters.remove(&awaited) {
            self.remove_awaited(awaiter, awaited);
        }
    }

    fn remove_awaited(&mut self, awaiter: TaskId, awaited: TaskId) {
        if let Some(others) = self.awaited.get_mut(&awaiter) {
            others.remove(&awaited);
            if others.is_empty() {
                self.awaited.remove(&awaiter);
            }
        }
    }

    /// Forgets a task that has ended.
    fn forget(&mut self, id: TaskId) {
        self.remove_await(id);
        for awaited in self.awaited.remove(&id).unwrap_or_default() {
            self.awaiters.remove(&awaited);
        }
        self.families.retain(|_, awaiter| *awaiter != id);
    }

    /// The chain of tasks that wait for the task `id`: its awaiter, the awaiter of that task, and
    /// so on.
    fn ancestors(&self, id: TaskId) -> impl Iterator<Item = TaskId> {
        let next = |id: &TaskId| self.awaiters.get(id).copied();
        // Limit the length of the chain, because two tasks can await each other's handles.
        std::iter::successors(next(&id), next).take(self.awaiters.len())
    }
}

impl<P: Copy> Queue<P> {
    /// Notes that one task awaits another, and will lend it permits.
    pub(crate) fn add_await(&mut self, awaiter: TaskId, awaited: TaskId) {
        let is_live =
            |id| self.slots.find(id).is_some_and(|slot| self.slots[slot].payload.is_some());
        if awaiter != awaited && is_live(awaiter) && is_live(awaited) {
            self.loans.add_await(awaiter, awaited);
        }
    }

    /// Notes that a task is not awaited any more. A loan lasts until the borrower stops running.
    pub(crate) fn remove_await(&mut self, awaited: TaskId) {
        self.loans.remove_await(awaited);
    }

    /// Notes that a task awaits all members of a family, including members that are added later.
    pub(crate) fn add_await_of_all(&mut self, awaiter: TaskId, family: CancelScope) {
        self.loans.families.insert(family, awaiter);
        for member in self.families.get(&family).cloned().unwrap_or_default() {
            self.add_await(awaiter, member);
        }
    }

    /// Notes that the members of a family are not awaited any more.
    pub(crate) fn remove_await_of_all(&mut self, family: CancelScope) {
        self.loans.families.remove(&family);
        for member in self.families.get(&family).into_iter().flatten() {
            self.loans.remove_await(*member);
        }
    }

    /// Called when a task joins a family (a group, or the children of a task). If a task awaits the
    /// whole family, it now awaits the new member too.
    pub(super) fn note_member(&mut self, family: CancelScope, member: TaskId) {
        if let Some(awaiter) = self.loans.families.get(&family) {
            self.add_await(*awaiter, member);
        }
    }

    /// Marks a task that waits to start, so that [`lend`](Self::lend) checks it if the task is
    /// awaited.
    #[inline]
    pub(super) fn note_waiting(&mut self, slot: u32) {
        if !self.loans.is_empty() {
            let id = self.slots.id(slot);
            if self.loans.is_awaited(id) {
                self.loans.due.push(id);
            }
        }
    }

    /// Starts awaited tasks with the permits of the tasks that await them. Called after every other
    /// change.
    #[inline]
    pub(crate) fn lend(&mut self, now: u64, effects: &mut Vec<TaskEffect<P>>) {
        while let Some(id) = self.loans.due.pop().or_else(|| self.take_threadless()) {
            self.lend_to(now, id, DEPTH_MAX, effects);
        }
    }

    /// Takes a task that has waited for a thread, and now lacks only a place.
    #[inline]
    fn take_threadless(&mut self) -> Option<TaskId> {
        [Executor::Blocking, Executor::Compute].into_iter().find_map(|executor| {
            let id = *self.loans.threadless[executor as usize].front()?;
            let waits = self.slots.find(id).is_some_and(|it| self.slots[it].state.is_waiting());
            let is_due = !waits || self.lacks_only_place(executor);
            self.loans.threadless[executor as usize].pop_front_if(|_| is_due)
        })
    }

    fn lacks_only_place(&self, executor: Executor) -> bool {
        self.places.free() == 0 && self.executors[executor as usize].threads.free() > 0
    }

    /// Whether a task can borrow a place, and needs no thread or can get one. A task that could
    /// have a place of its own takes no free thread, because that is for the first in the queue.
    fn may_borrow(&mut self, slot: u32) -> bool {
        if self.find_lender(slot, Permit::Place).is_none() {
            return false;
        }
        let executor = self.slots[slot].executor;
        let has_thread = executor == Executor::Driver
            || self.lacks_only_place(executor)
            || self.find_lender(slot, Permit::Thread).is_some();
        if !has_thread {
            self.loans.threadless[executor as usize].push_back(self.slots.id(slot));
        }
        has_thread
    }

    /// Starts the task `id` with a loan, or else a task that it awaits. Returns false if no such
    /// task can start.
    fn lend_to(
        &mut self,
        now: u64,
        id: TaskId,
        depth: u32,
        effects: &mut Vec<TaskEffect<P>>,
    ) -> bool {
        let Some(slot) = self.slots.find(id).filter(|_| depth > 0) else { return false };
        let hold = self.slots[slot].cold.as_deref().and_then(|cold| cold.hold);
        match (self.slots[slot].state, hold) {
            (LifecycleState::Queued, _) => self.start_with_loan(now, slot, effects),
            (LifecycleState::Throttled, Some(ThrottleCause::Limiter(_))) => {
                self.would_start_with_loan(now, slot) && {
                    self.requeue(now, slot);
                    self.start_with_loan(now, slot, effects)
                }
            }
            (LifecycleState::Throttled, Some(ThrottleCause::Memory | ThrottleCause::Heap)) => {
                // The caller has to check whether the tasks that await this task leave it enough
                // memory.
                self.have_memory_waiters_changed = true;
                false
            }
            (LifecycleState::Blocked, _) => {
                let cold = self.slots[slot].cold.as_deref();
                for earlier in cold.map_or_else(Vec::new, |cold| cold.after.clone()) {
                    if !self.loans.is_awaited(earlier) {
                        self.add_await(id, earlier);
                    }
                }
                false
            }
            (LifecycleState::Running | LifecycleState::Stopping(_), _) => {
                let mut last = TaskId::NONE;
                while let Some(next) = self.next_awaited(id, last) {
                    if self.lend_to(now, next, depth - 1, effects) {
                        return true;
                    }
                    last = next;
                }
                false
            }
            _ => false,
        }
    }

    fn next_awaited(&self, id: TaskId, last: TaskId) -> Option<TaskId> {
        self.loans.awaited.get(&id)?.range((Excluded(last), Unbounded)).next().copied()
    }

    /// Returns the nearest awaiting task that can lend `permit` to the task in `slot`.
    fn find_lender(&self, slot: u32, permit: Permit) -> Option<TaskId> {
        let entry = &self.slots[slot];
        let own = entry.limiter_ids();
        let has_it = |lender: &TaskId| {
            let Some(other) = self.slots.find(*lender) else { return false };
            let other = &self.slots[other];
            let runs = matches!(other.state, LifecycleState::Running | LifecycleState::Stopping(_));
            runs && !self.loans.borrowers.contains_key(&(*lender, permit))
                && match permit {
                    Permit::Place => true,
                    Permit::Thread => [other.executor, entry.executor] == [Executor::Blocking; 2],
                    Permit::Kind => own.kind.is_some() && other.limiter_ids().kind == own.kind,
                    Permit::Key => own.key.is_some() && other.limiter_ids().key == own.key,
                }
        };
        self.loans.ancestors(self.slots.id(slot)).find(has_it)
    }

    /// Whether a throttled task could start if others lent it their permits.
    fn would_start_with_loan(&mut self, now: u64, slot: u32) -> bool {
        if !self.may_borrow(slot) {
            return false;
        }
        let own = self.slots[slot].limiter_ids();
        let lent = LimiterIds {
            kind: own.kind.filter(|_| self.find_lender(slot, Permit::Kind).is_some()),
            key: own.key.filter(|_| self.find_lender(slot, Permit::Key).is_some()),
        };
        self.limiters.for_each(lent, Limit::leave);
        let hold = self.find_hold(now, slot);
        self.limiters.for_each(lent, Limit::resume);
        hold.is_none()
    }

    /// Puts a throttled task back into the queue.
    fn requeue(&mut self, now: u64, slot: u32) {
        self.unhold(slot);
        self.step(now, slot, LifecycleEvent::Admitted);
        self.enqueue_as(slot, self.slots[slot].priority);
    }

    /// Starts a queued task with the permits of tasks that await it; false if it has to wait.
    fn start_with_loan(&mut self, now: u64, slot: u32, effects: &mut Vec<TaskEffect<P>>) -> bool {
        if !self.may_borrow(slot) {
            return false;
        }
        let id = self.slots.id(slot);
        for permit in Permit::ALL {
            if let Some(lender) = self.find_lender(slot, permit) {
                self.give(lender, permit);
                self.loans.borrowers.insert((lender, permit), id);
                self.loans.borrowed.entry(id).or_default().push((lender, permit));
            }
        }
        self.executors[self.slots[slot].executor as usize].ready.take_out(&mut self.slots, slot);
        if self.slots[slot].cold.is_none() || self.may_start(now, slot, effects) {
            let start = self.start(now, slot, false);
            self.recount_borrowed(slot, start.priority, OF_BORROWER);
            effects.push(TaskEffect::Start { start, executor: self.slots[slot].executor });
            return true;
        }
        self.give_back(id);
        false
    }

    /// The count of the places, or of the threads of a task's executor.
    fn permits_mut(&mut self, slot: u32, permit: Permit) -> &mut Permits {
        match permit {
            Permit::Thread => &mut self.executors[self.slots[slot].executor as usize].threads,
            _ => &mut self.places,
        }
    }

    /// Counts the place or the thread of a running task for another priority, unless it is lent.
    pub(super) fn recount(&mut self, slot: u32, permit: Permit, from: Priority, to: Priority) {
        if Permit::COUNTED.contains(&permit) && self.borrower(slot, permit).is_none() {
            let permits = self.permits_mut(slot, permit);
            permits.leave(from);
            permits.enter(to);
        }
    }

    fn recount_borrowed(&mut self, slot: u32, from: Priority, to: Priority) {
        for permit in Permit::COUNTED {
            if self.loans.has_borrowed(self.slots.id(slot), permit) {
                self.recount(slot, permit, from, to);
            }
        }
    }

    fn counted_priority(&self, slot: u32, permit: Permit) -> Priority {
        let has_borrowed = self.loans.has_borrowed(self.slots.id(slot), permit);
        if has_borrowed { OF_BORROWER } else { self.slots[slot].priority }
    }

    /// Takes a permit from a running task.
    fn give(&mut self, lender: TaskId, permit: Permit) {
        let Some(slot) = self.slots.find(lender) else { return };
        let priority = self.counted_priority(slot, permit);
        let LimiterIds { kind, key } = self.slots[slot].limiter_ids();
        match permit {
            Permit::Place | Permit::Thread => self.permits_mut(slot, permit).lend(priority),
            Permit::Kind => self.limiters.for_each(LimiterIds { kind, key: None }, Limit::leave),
            Permit::Key => self.limiters.for_each(LimiterIds { kind: None, key }, Limit::leave),
        }
    }

    /// Returns a permit to a running task.
    fn take_back(&mut self, lender: TaskId, permit: Permit) {
        let Some(slot) = self.slots.find(lender) else { return };
        let priority = self.counted_priority(slot, permit);
        let LimiterIds { kind, key } = self.slots[slot].limiter_ids();
        match permit {
            Permit::Place | Permit::Thread => self.permits_mut(slot, permit).take_back(priority),
            Permit::Kind => self.limiters.for_each(LimiterIds { kind, key: None }, Limit::resume),
            Permit::Key => self.limiters.for_each(LimiterIds { kind: None, key }, Limit::resume),
        }
    }

    /// The task to which the task in `slot` has lent `permit`.
    pub(super) fn borrower(&self, slot: u32, permit: Permit) -> Option<TaskId> {
        self.loans.borrowers.get(&(self.slots.id(slot), permit)).copied()
    }

    /// Gives the permits that a task has borrowed back to their lenders, which may then lend them
    /// to other tasks.
    fn give_back(&mut self, borrower: TaskId) {
        for (lender, permit) in self.loans.borrowed.remove(&borrower).unwrap_or_default() {
            self.loans.borrowers.remove(&(lender, permit));
            self.take_back(lender, permit);
            self.loans.due.push(lender);
        }
    }

    /// Settles the loans of a task that is about to stop running: the task returns the permits that
    /// it has borrowed, and takes back the permits that it has lent. Its borrowers then run with
    /// permits of their own.
    #[inline]
    pub(super) fn settle_loans(&mut self, slot: u32) {
        if !self.loans.is_empty() {
            self.settle_loans_of(slot);
        }
    }

    #[cold]
    fn settle_loans_of(&mut self, slot: u32) {
        let id = self.slots.id(slot);
        self.recount_borrowed(slot, OF_BORROWER, self.slots[slot].priority);
        self.give_back(id);
        for permit in Permit::ALL {
            if let Some(borrower) = self.loans.borrowers.remove(&(id, permit)) {
                if let Some(borrowed) = self.loans.borrowed.get_mut(&borrower) {
                    borrowed.retain(|loan| *loan != (id, permit));
                }
                if let Some(other) = self.slots.find(borrower) {
                    self.recount(other, permit, OF_BORROWER, self.slots[other].priority);
                }
                self.take_back(id, permit);
            }
        }
    }

    /// Removes an ended task from the records of which tasks await which.
    #[inline]
    pub(super) fn forget_awaits(&mut self, slot: u32) {
        if !self.loans.is_empty() {
            let id = self.slots.id(slot);
            self.loans.forget(id);
        }
    }

    /// Returns two lists. The first has the awaited tasks that wait for memory, in order of
    /// arrival, each with the bytes that it needs. The second has the running tasks that await
    /// them, which may hold memory.
    pub(crate) fn awaited_memory(&self) -> (Vec<(TaskId, u64)>, Vec<P>) {
        let lacks_memory = |id: &TaskId| {
            let slot = self.slots.find(*id)?;
            let cold = self.slots[slot].cold.as_deref()?;
            (cold.hold == Some(ThrottleCause::Memory)).then_some((
                self.slots[slot].queued(),
                *id,
                cold.memory_bytes,
            ))
        };
        let mut waiting: Vec<_> = self.loans.awaiters.keys().filter_map(lacks_memory).collect();
        waiting.sort_unstable();
        let holders: BTreeSet<TaskId> =
            waiting.iter().flat_map(|(_, id, _)| self.loans.ancestors(*id)).collect();
        let payload = |id: TaskId| {
            let entry = &self.slots[self.slots.find(id)?];
            entry.payload.filter(|_| !entry.state.is_waiting())
        };
        let waiting = waiting.into_iter().map(|(_, id, bytes)| (id, bytes)).collect();
        (waiting, holders.into_iter().filter_map(payload).collect())
    }

    /// Resolves a deadlock over memory. `free_bytes` is the most memory that can be free before one
    /// of the awaited `waiting` tasks has ended. If the task that gets memory next needs more, a
    /// `waiting` task that fits goes first. If none fits, the last one is ended.
    pub(crate) fn resolve_memory_waits(
        &mut self,
        now: u64,
        free_bytes: u64,
        waiting: &[(TaskId, u64)],
        effects: &mut Vec<TaskEffect<P>>,
    ) {
        let Some(next) = self.first_memory_waiter() else { return };
        let needed_bytes = self.slots[next].cold.as_deref().map_or(0, |cold| cold.memory_bytes);
        let Some((last, last_bytes)) = waiting.last().filter(|_| needed_bytes > free_bytes) else {
            return;
        };
        let Some((fits, _)) = waiting.iter().find(|(_, bytes)| *bytes <= free_bytes) else {
            if let Some(slot) = self.slots.find(*last) {
                let cause = Some(Cause::Memory(*last_bytes));
                self.end_waiting(now, slot, LifecycleEvent::Expired, cause, effects);
                self.stop_children(now, *last, effects);
            }
            return;
        };
        // The task that gets memory next has to wait for the task that fits, so that task inherits
        // its priority.
        self.raise(now, *fits, self.slots[next].priority, effects);
        if let Some(slot) = self.slots.find(*fits) {
            self.serve_first(slot);
        }
    }

    /// A task, and all tasks that await it directly or through others.
    pub(crate) fn with_awaiters(&self, id: TaskId) -> Vec<TaskId> {
        self.loans.ancestors(id).chain([id]).collect()
    }

    /// Returns the tasks that await others, and a list of awaited tasks. For each awaiter, that
    /// list has all awaited tasks that run, and the first awaited task that waits for room for its
    /// heap.
    pub(crate) fn awaits(&self) -> (Vec<TaskId>, Vec<TaskId>) {
        let runs = |id: &&TaskId| {
            self.slots.find(**id).is_some_and(|slot| !self.slots[slot].state.is_waiting())
        };
        let awaited = self.loans.awaited.values().flat_map(|ids| {
            ids.iter()
                .filter(runs)
                .chain(ids.iter().find(|id| self.find_held(**id, ThrottleCause::Heap).is_some()))
        });
        (self.loans.awaited.keys().copied().collect(), awaited.copied().collect())
    }

    /// Frees the place of a running async task, so that a queued task can start. The running task
    /// continues without a place for the rest of its attempt.
    pub(crate) fn free_permit(&mut self, id: TaskId) {
        let entry = self.slots.find(id).map(|slot| &self.slots[slot]);
        let runs = entry.is_some_and(|it| {
            it.state == LifecycleState::Running && it.executor == Executor::Driver
        });
        if runs && !self.loans.borrowers.contains_key(&(id, Permit::Place)) {
            self.loans.borrowers.insert((id, Permit::Place), TaskId::NONE);
            self.give(id, Permit::Place);
        }
    }
}
