//! Answers questions about tasks without changing anything.

use std::fmt;
use std::sync::Arc;

use tripod_model::Priority;

use super::Queue;
use super::cold_fields::ThrottleCause;
use super::limiter::{BlockedBy, Limit, LimiterIds};
use super::slots::{Executor, TaskId};
use crate::queue::lifecycle::LifecycleState;

/// What a task waits for.
///
/// # Examples
/// ```
/// use tripod_scheduler::{TaskStatus, WaitReason};
///
/// fn lacks_memory(status: &TaskStatus) -> bool {
///     *status == TaskStatus::WaitingFor(WaitReason::Memory)
/// }
/// # assert!(!lacks_memory(&TaskStatus::Succeeded));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum WaitReason {
    /// The memory that the task needs is not free.
    Memory,
    /// The task's kind is at its limit of running tasks.
    Kind,
    /// The task's key is at its limit of running tasks.
    Key,
    /// The task's kind or key has reached its rate limit.
    Rate,
    /// A task that this task depends on has not ended.
    Dependency,
    /// The task's first run or its next attempt is not due yet.
    Delay,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Memory => "memory",
            Self::Kind => "other tasks of its kind",
            Self::Key => "other tasks with its key",
            Self::Rate => "the rate limit of its kind or key",
            Self::Dependency => "the tasks it comes after",
            Self::Delay => "its time",
        })
    }
}

/// A task as it is now, or was when it ended.
#[derive(Clone, Debug)]
pub(crate) struct TaskSnapshot<P> {
    pub(crate) id: TaskId,
    /// The caller's data for the task; `None` once the task has ended.
    pub(crate) payload: Option<P>,
    pub(crate) state: LifecycleState,
    pub(crate) waits_for: Option<WaitReason>,
    pub(crate) priority: Priority,
    pub(crate) attempt: u16,
    pub(crate) queued_ns: u64,
    /// When the task entered its current state.
    pub(crate) changed_ns: u64,
    pub(crate) kind: Option<Arc<str>>,
    pub(crate) labels: Vec<Arc<str>>,
    pub(crate) error: Option<Arc<str>>,
}

/// The position of a task in the queue.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TaskPosition {
    /// Queued tasks with a higher priority.
    pub(crate) above: u64,
    /// Tasks of the same priority and tenant that go before this task.
    pub(crate) before: u64,
    /// Tasks of the same or a higher priority that have started since this task was queued.
    pub(crate) started_since: u32,
    /// Tasks of the same priority and without a tenant that arrived before this task but go after
    /// it.
    pub(crate) passed: u64,
    /// All queued tasks of the task's executor.
    pub(crate) queued: u64,
    /// When the task would have started in order of arrival, if that time has passed and is known.
    pub(crate) fifo_start_ns: Option<u64>,
    /// The tighter of the task's limits, the concurrency or the threads, and how many running tasks
    /// count against it.
    pub(crate) running: u32,
    pub(crate) permits: u32,
}

/// Criteria of a search. Without any, all tasks match.
#[derive(Clone, Debug, Default)]
pub(crate) struct Search {
    pub(crate) kind: Option<Arc<str>>,
    pub(crate) label: Option<Arc<str>>,
    pub(crate) is_live: Option<bool>,
}

impl<P: Copy> Queue<P> {
    /// Returns a task that has not ended, or is remembered.
    pub(crate) fn see(&self, now: u64, id: TaskId) -> Option<TaskSnapshot<P>> {
        let slot = self.slots.find(id)?;
        let entry = &self.slots[slot];
        let age = now.saturating_sub(entry.changed_at);
        let is_forgotten = entry.payload.is_none() && age > self.rules.history_ns;
        (!is_forgotten).then(|| self.seen(slot))
    }

    fn seen(&self, slot: u32) -> TaskSnapshot<P> {
        let entry = &self.slots[slot];
        let cold = entry.cold.as_deref();
        TaskSnapshot {
            id: self.slots.id(slot),
            payload: entry.payload,
            state: entry.state,
            waits_for: self.waits_for(slot),
            priority: entry.priority,
            attempt: entry.attempt,
            queued_ns: entry.queued_at,
            changed_ns: match (entry.state, cold) {
                (LifecycleState::Stopping(_), Some(cold)) => cold.stop_requested_ns,
                _ => entry.changed_at,
            },
            kind: cold.and_then(|cold| cold.kind_name.clone()),
            labels: cold.map_or_else(Vec::new, |cold| cold.labels.clone()),
            error: cold.and_then(|cold| cold.error.clone()),
        }
    }

    fn waits_for(&self, slot: u32) -> Option<WaitReason> {
        let entry = &self.slots[slot];
        match entry.state {
            LifecycleState::Blocked => Some(WaitReason::Dependency),
            LifecycleState::Delayed => Some(WaitReason::Delay),
            LifecycleState::Throttled => match entry.cold.as_deref()?.hold? {
                ThrottleCause::Memory | ThrottleCause::Heap => Some(WaitReason::Memory),
                ThrottleCause::Limiter(blocked_by) => {
                    Some(self.blocking_limit(entry.limiter_ids(), blocked_by))
                }
            },
            _ => None,
        }
    }

    /// Returns which limit blocks a task. A task may wait at the limiter of its key although the
    /// limit of its kind is the real cause.
    fn blocking_limit(&self, limiter_ids: LimiterIds, blocked_by: BlockedBy) -> WaitReason {
        let key = limiter_ids.key.map(|key| self.limiters.limit(key));
        let is_kind_full = limiter_ids.kind.is_some_and(|kind| self.limiters.limit(kind).is_full());
        if blocked_by == BlockedBy::Key && key.is_some_and(Limit::is_rate_limited) && !is_kind_full
        {
            return WaitReason::Rate;
        }
        let is_key_full = key.is_some_and(Limit::is_full);
        match limiter_ids.kind.map(|kind| self.limiters.limit(kind)) {
            Some(limit) if blocked_by == BlockedBy::Kind || !is_key_full => {
                if limit.is_rate_limited() { WaitReason::Rate } else { WaitReason::Kind }
            }
            _ => WaitReason::Key,
        }
    }

    /// Returns the position of a task. The counts of tasks before it are 0 unless it is queued.
    pub(crate) fn position(&self, id: TaskId) -> TaskPosition {
        let Some(slot) = self.slots.find(id) else { return TaskPosition::default() };
        let entry = &self.slots[slot];
        let executor_queue = &self.executors[entry.executor as usize];
        let level = entry.priority.index();
        let threads = executor_queue.threads;
        let has_pool = entry.executor != Executor::Driver;
        let permits =
            if has_pool && threads.free() < self.places.free() { threads } else { self.places };
        let mut position = TaskPosition {
            started_since: self.started[level].wrapping_sub(entry.started_before),
            running: permits.running,
            permits: permits.limit,
            queued: executor_queue.ready.len() as u64,
            ..TaskPosition::default()
        };
        if let (Some(adaptive), Some(cold)) =
            (executor_queue.ready.learned(), entry.cold.as_deref())
            && entry.payload.is_some()
        {
            position.fifo_start_ns = adaptive.fifo_start_ns(cold.record);
            let level = executor_queue.ready.level(entry.priority);
            position.passed = level.map_or(0, |level| level.passed(&self.slots, slot));
        }
        if entry.state == LifecycleState::Queued {
            let levels = Priority::ALL[level + 1..].iter();
            let above = levels.filter_map(|priority| executor_queue.ready.level(*priority));
            position.above = above.map(|level| level.len() as u64).sum();
            let level = executor_queue.ready.level(entry.priority);
            position.before = level.map_or(0, |level| level.before(&self.slots, slot));
        }
        position
    }

    /// Searches `count` slots from `first` on, and returns where to continue.
    pub(crate) fn search(
        &self,
        now: u64,
        first: u32,
        count: u32,
        search: &Search,
        found: &mut Vec<TaskSnapshot<P>>,
    ) -> Option<u32> {
        let end = first.saturating_add(count).min(self.slots.len());
        for slot in first..end {
            if self.matches(now, slot, search) {
                found.push(self.seen(slot));
            }
        }
        (end < self.slots.len()).then_some(end)
    }

    fn matches(&self, now: u64, slot: u32, search: &Search) -> bool {
        let Some(entry) = self.slots.get(slot) else { return false };
        let is_live = entry.payload.is_some();
        let age = now.saturating_sub(entry.changed_at);
        let is_known = self.slots.is_known(entry) && (is_live || age <= self.rules.history_ns);
        let cold = entry.cold.as_deref();
        let has_kind = |kind| cold.is_some_and(|cold| cold.kind_name.as_ref() == Some(kind));
        let has_label = |label| cold.is_some_and(|cold| cold.labels.contains(label));
        is_known
            && search.is_live.is_none_or(|wanted| wanted == is_live)
            && search.kind.as_ref().is_none_or(has_kind)
            && search.label.as_ref().is_none_or(has_label)
    }

    /// Returns how many tasks of this priority have not started, or wait for their next attempt.
    pub(crate) fn waiting_at(&self, priority: Priority) -> usize {
        self.waiting[priority.index()] as usize
    }

    pub(crate) fn waiting(&self) -> usize {
        self.waiting.iter().map(|waiting| *waiting as usize).sum()
    }

    pub(crate) fn running(&self) -> usize {
        (self.places.running + self.places.lent) as usize
    }

    /// Returns how many running tasks were told to stop.
    pub(crate) fn stopping(&self) -> usize {
        self.stopping as usize
    }

    /// Returns how many tasks may run.
    pub(crate) fn concurrency(&self) -> u32 {
        self.places.limit
    }

    /// If tasks wait for a place, returns a number that changes whenever their line moves.
    #[inline]
    pub(crate) fn permit_line(&self) -> Option<u32> {
        let is_any_queued = || self.executors.iter().any(|queue| queue.ready.occupied() != 0);
        (self.places.free() == 0 && is_any_queued()).then_some(self.places.taken)
    }

    /// Returns the tasks that have not ended.
    pub(crate) fn live(&self) -> impl Iterator<Item = (TaskId, P)> {
        let live = |slot| self.slots.get(slot)?.payload.map(|it| (self.slots.id(slot), it));
        (0..self.slots.len()).filter_map(live)
    }

    /// Returns the tasks that run, and have not lent their place.
    pub(crate) fn permit_holders(&self) -> impl Iterator<Item = TaskId> {
        let ids = self.live().map(|(id, _)| id);
        ids.filter(|id| self.is_running(*id) && !self.loans.has_lent_permit(*id))
    }

    /// Returns the share of the concurrency that is in use, from 0 to 1; 0 if there is no limit.
    pub(crate) fn saturation(&self) -> f64 {
        match self.places.limit {
            super::UNLIMITED => 0.0,
            limit => (f64::from(self.places.running) / f64::from(limit.max(1))).min(1.0),
        }
    }

    /// When the first-due task of a priority was queued; the earliest such time over all executors.
    pub(crate) fn oldest_ns(&self, priority: Priority) -> Option<u64> {
        let levels =
            self.executors.iter().filter_map(|executor_queue| executor_queue.ready.level(priority));
        let first = levels.filter_map(|level| level.first_due(&self.slots));
        first.map(|(_, slot)| self.slots[slot].queued_at).min()
    }

    /// Returns the tasks that run on an executor.
    pub(crate) fn running_payloads(&self, executor: Executor) -> impl Iterator<Item = P> {
        let entries = (0..self.slots.len()).filter_map(|slot| self.slots.get(slot));
        let running =
            entries.filter(move |entry| !entry.state.is_waiting() && entry.executor == executor);
        running.filter_map(|entry| entry.payload)
    }
}
