//! Queries on the table.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use tripod_scheduler::{Recurrence, RecurrenceError};

use super::Table;
use super::queue::Queue;
use super::record::Task;
use super::search::Search;
use crate::command::{Action, Claim, LeaseFilter, QueueSettings, Schedule};
use crate::effect::Refusal;
use crate::policy::Policy;
use crate::step::Step;
use crate::task::{EndInfo, LeaseInfo, NewTask, TaskId, TaskInfo, TaskState};
use crate::task_flags::TaskFlags;
use crate::time::Timestamp;

/// Selects tasks that match all given criteria.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Filter {
    /// Only tasks in this queue.
    pub queue: Option<Arc<str>>,
    /// Only tasks in one of these states; empty for all states.
    pub states: Vec<TaskState>,
    /// Only tasks of this kind.
    pub kind: Option<Arc<str>>,
    /// Only tasks with all of these labels.
    pub labels: Vec<(Arc<str>, Arc<str>)>,
    /// Only tasks that were added at this time or later.
    pub added_from: Option<Timestamp>,
    /// Only tasks that were added before this time.
    pub added_before: Option<Timestamp>,
}

/// A page of tasks, newest first.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Page {
    /// The tasks.
    pub tasks: Vec<TaskInfo>,
    /// Where the next page begins; `None` after the last one.
    pub next: Option<TaskId>,
}

/// The state of a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct QueueInfo {
    /// The name of the queue.
    pub name: Arc<str>,
    /// The settings of the queue.
    pub settings: QueueSettings,
    /// The policy of the queue.
    pub policy: Policy,
    /// Whether it is paused, so workers get no tasks.
    pub paused: bool,
    /// Whether it refuses new tasks.
    pub closed: bool,
    /// The number of tasks in each state.
    pub counts: [(TaskState, u32); TaskState::ALL.len()],
    /// The time, past or future, from which the queue's next task can start; `None` if no task is
    /// queued, or if a pause or a concurrency limit holds all back.
    pub ready_at: Option<Timestamp>,
}

impl QueueInfo {
    /// Returns the number of tasks in `state`.
    #[must_use]
    pub const fn count(&self, state: TaskState) -> u32 {
        self.counts[state as usize].1
    }
}

/// A schedule that adds tasks repeatedly.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleInfo {
    /// The name of the schedule.
    pub name: Arc<str>,
    /// The cron expression.
    pub cron: Arc<str>,
    /// The time zone of the expression.
    pub zone: Arc<str>,
    /// The queue that the tasks are added to.
    pub queue: Arc<str>,
    /// When the schedule adds its next task.
    pub next: Timestamp,
    /// Whether the schedule is paused, so that it adds no tasks.
    pub paused: bool,
    /// How many times the schedule has skipped because its last task had not begun.
    pub skipped: u64,
}

impl ScheduleInfo {
    /// Returns its times from [`next`](Self::next) on.
    pub fn times(&self) -> impl Iterator<Item = Timestamp> + use<> {
        let recurrence = Recurrence::stored_cron(&self.cron, &self.zone).ok();
        let first = Some(self.next).filter(|next| *next < Timestamp::MAX);
        std::iter::successors(first, move |last| {
            recurrence.as_ref()?.next_after((*last).into()).map(Timestamp::from)
        })
    }
}

/// The first time of a cron expression after `now`.
pub(crate) fn next_time(
    cron: &str,
    zone: &str,
    now: Timestamp,
) -> Result<Timestamp, RecurrenceError> {
    let next = Recurrence::cron(cron, zone)?.next_after(now.into());
    Ok(next.map_or(Timestamp::MAX, Timestamp::from))
}

/// The first time after `now` at which a stored schedule is due; `Timestamp::MAX` if there is none,
/// or if its cron expression or time zone cannot be read.
fn next_time_of(schedule: &Schedule, now: Timestamp) -> Timestamp {
    let recurrence = Recurrence::stored_cron(&schedule.cron, &schedule.zone).ok();
    recurrence
        .and_then(|found| found.next_after(now.into()))
        .map_or(Timestamp::MAX, Timestamp::from)
}

impl Filter {
    pub(super) fn fits(&self, task: &Task, queue: Option<u32>) -> bool {
        let labels = task.cold.as_ref().map_or(&[][..], |cold| &cold.labels);
        queue.is_none_or(|queue| task.queue == queue)
            && (self.states.is_empty() || self.states.contains(&task.state))
            && self.kind.as_ref().is_none_or(|kind| task.kind == *kind)
            && self.labels.iter().all(|label| labels.contains(label))
            && self.added_before.is_none_or(|before| task.added_at < before)
            && self.added_from.is_none_or(|from| task.added_at >= from)
    }
}

impl Table {
    /// Returns the time of the newest command.
    #[must_use]
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns the number of tasks, including ended ones that are kept.
    #[must_use]
    pub fn len(&self) -> usize {
        self.tasks.len()
    }

    /// Returns whether there is no task.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a task, if it exists.
    #[must_use]
    pub fn task(&self, id: TaskId) -> Option<TaskInfo> {
        self.tasks.get(id).map(|task| self.info(id, task))
    }

    /// Whether the task has a [tentative](crate::LeaseRequest::tentative) lease, and its worker has
    /// not begun it.
    #[must_use]
    pub fn is_tentative(&self, id: TaskId) -> bool {
        self.tasks.get(id).is_some_and(|task| task.marks.has(TaskFlags::TENTATIVE))
    }

    pub(crate) fn task_with_steps(&self, id: TaskId) -> Option<(TaskInfo, Vec<Step>)> {
        self.tasks.get(id).map(|task| (self.info(id, task), task.steps().to_vec()))
    }

    /// Returns the queue of a task, and its state.
    #[must_use]
    pub fn state_of(&self, id: TaskId) -> Option<(&Arc<str>, TaskState)> {
        let task = self.tasks.get(id)?;
        Some((&self.queues[task.queue as usize].name, task.state))
    }

    /// Returns the state of a task, and its result or error if it has ended; `None` if these are no
    /// longer kept.
    #[must_use]
    pub fn outcome(&self, id: TaskId) -> Option<(TaskState, Option<EndInfo>)> {
        let task = self.tasks.get(id).filter(|task| !task.is_stub())?;
        Some((task.state, task.end.as_deref().filter(|_| task.state.is_final()).cloned()))
    }

    /// Returns the first `tasks_max` tasks that wait for task `id`, in the order of their IDs.
    #[must_use]
    pub fn needed_by(&self, id: TaskId, tasks_max: usize) -> Vec<TaskId> {
        let cold = self.tasks.get(id).and_then(|task| task.cold.as_ref());
        cold.into_iter().flat_map(|cold| &cold.needed_by).take(tasks_max).copied().collect()
    }

    /// Returns the lease of `claim`; `None` if it has ended or does not exist.
    #[must_use]
    pub fn lease_of(&self, claim: Claim) -> Option<&LeaseInfo> {
        self.tasks.get(claim.task)?.lease.as_deref().filter(|lease| lease.token == claim.token)
    }

    /// Returns whether `claim` belongs to the last ended attempt. Its worker may repeat the result,
    /// which has no effect.
    #[must_use]
    pub fn has_ended(&self, claim: Claim) -> bool {
        self.tasks.get(claim.task).is_some_and(|task| task.was_held_by(claim.token))
    }

    /// Returns up to `tasks_max` matching tasks with an ID lower than `below`, checking at most
    /// `looks_max`.
    ///
    /// # Errors
    /// [`Refusal::UnknownQueue`] if the filter names a queue that does not exist.
    #[cfg(test)]
    pub(crate) fn tasks(
        &self,
        filter: &Filter,
        below: Option<TaskId>,
        tasks_max: usize,
        looks_max: usize,
    ) -> Result<Page, Refusal> {
        self.search(&filter.clone().into(), below, tasks_max, looks_max)
    }

    /// Returns a page of up to `tasks_max` tasks that match `search` and have an ID lower than
    /// `below`, the newest first. The page ends early once `looks_max` tasks were checked.
    pub(crate) fn search(
        &self,
        search: &Search,
        below: Option<TaskId>,
        tasks_max: usize,
        looks_max: usize,
    ) -> Result<Page, Refusal> {
        let mut tasks = Vec::new();
        let looks_max = if tasks_max == 0 { 0 } else { looks_max };
        let next = self.visit(search, below, looks_max, |id, task| {
            tasks.push(self.info(id, task));
            if tasks.len() < tasks_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        })?;
        Ok(Page { tasks, next })
    }

    /// Returns all queues, the oldest first.
    pub fn queues(&self) -> impl Iterator<Item = QueueInfo> {
        self.queues.iter().map(queue_info)
    }

    /// Returns a queue, if it exists.
    #[must_use]
    pub fn queue(&self, name: &str) -> Option<QueueInfo> {
        self.names.get(name).map(|place| queue_info(&self.queues[*place as usize]))
    }

    /// Returns all schedules, by name.
    pub fn schedules(&self) -> impl Iterator<Item = ScheduleInfo> {
        self.schedules.iter().map(|(name, schedule)| ScheduleInfo {
            name: Arc::clone(name),
            cron: Arc::clone(&schedule.cron),
            zone: Arc::clone(&schedule.zone),
            queue: Arc::clone(&schedule.task.queue),
            next: schedule.next,
            paused: self.paused_schedules.contains(name),
            skipped: self.skipped(name),
        })
    }

    /// Returns the earliest time at which a worker could get a task from one of `queues`. Returns
    /// `None` if waiting alone would not make any task available.
    ///
    /// # Errors
    /// [`Refusal::UnknownQueue`] if a queue does not exist.
    #[cfg(test)]
    pub(crate) fn ready_at(&self, queues: &[Arc<str>]) -> Result<Option<Timestamp>, Refusal> {
        self.ready_for(&LeaseFilter { queues: queues.to_vec(), kinds: None })
    }

    /// The earliest time at which a worker could get one of the `wanted` tasks. If the worker names
    /// kinds, the time may be too early until its first lease request has built the index of kinds.
    pub(crate) fn ready_for(&self, wanted: &LeaseFilter) -> Result<Option<Timestamp>, Refusal> {
        let mut earliest = None;
        for name in &wanted.queues {
            let ready_at =
                self.queues[self.queue_id(name)? as usize].ready_at(wanted.kinds.as_deref());
            earliest = [earliest, ready_at].into_iter().flatten().min();
        }
        Ok(earliest)
    }

    /// The number of wanted tasks that could be leased now, up to `most`. Limits per key can make
    /// the real number differ.
    pub(crate) fn count_ready(&self, wanted: &LeaseFilter, now: Timestamp, most: usize) -> usize {
        let kinds = wanted.kinds.as_deref();
        let places = wanted.queues.iter().filter_map(|name| self.names.get(name));
        let counts = places.map(|place| self.queues[*place as usize].count_ready(now, kinds, most));
        counts.sum::<usize>().min(most)
    }

    pub(crate) fn has_leases(&self) -> bool {
        !self.leases.is_empty()
    }

    /// If task `id` or its attempt ended at the table's current time, returns the task's queue and
    /// whether an attempt ended.
    pub(crate) fn ended_now(&self, id: TaskId) -> Option<(&Arc<str>, bool)> {
        let (queue, is_attempt) = match self.tasks.get(id) {
            Some(task) => task.ended_at(self.now)?,
            None => *self.unkept.get(&id)?,
        };
        Some((&self.queues[queue as usize].name, is_attempt))
    }

    /// When the next schedule adds a task.
    pub(crate) fn next_fire(&self) -> Option<Timestamp> {
        self.schedules.values().map(|schedule| schedule.next).min()
    }

    /// The schedules that are due at `now`.
    pub(crate) fn fires(&self, now: Timestamp) -> Vec<Action> {
        let due = self.schedules.iter().filter(|(_, schedule)| schedule.next <= now);
        due.map(|(name, schedule)| {
            let next = next_time_of(schedule, now);
            Action::Fire { name: Arc::clone(name), at: schedule.next, next }
        })
        .collect()
    }

    /// Recomputes schedules whose next time was computed while the clock was ahead.
    pub(crate) fn recomputed_schedules(&self, now: Timestamp) -> Vec<Action> {
        let anew = self.schedules.iter().filter_map(|(name, schedule)| {
            let next = next_time_of(schedule, now);
            let anew = || Box::new(Schedule { next, ..schedule.clone() });
            (next < schedule.next)
                .then(|| Action::Schedule { name: Arc::clone(name), schedule: anew() })
        });
        anew.collect()
    }

    /// The task that a schedule adds.
    pub(crate) fn scheduled_task(&self, name: &str) -> Option<&NewTask> {
        self.schedules.get(name).map(|schedule| &schedule.task)
    }

    fn info(&self, id: TaskId, task: &Task) -> TaskInfo {
        let cold = task.cold.as_deref();
        TaskInfo {
            id,
            queue: Arc::clone(&self.queues[task.queue as usize].name),
            kind: Arc::clone(&task.kind),
            state: task.state,
            priority: task.priority,
            payload: Arc::clone(&task.payload),
            added_at: task.added_at,
            run_at: task.due,
            attempts: task.attempts,
            attempts_max: task.rule.max,
            timeout: (task.timeout_ms > 0).then(|| Duration::from_millis(task.timeout_ms)),
            lease: task.lease.as_deref().cloned(),
            end: task.end.as_deref().cloned(),
            key: task.key().cloned(),
            unique_key: task.unique().map(|unique| Arc::clone(&unique.key)),
            after: cold.map(|cold| cold.after.clone()).unwrap_or_default(),
            labels: cold.map(|cold| cold.labels.clone()).unwrap_or_default(),
            parent: task.parent(),
        }
    }
}

fn queue_info(queue: &Queue) -> QueueInfo {
    QueueInfo {
        name: Arc::clone(&queue.name),
        settings: queue.settings,
        policy: queue.policy.clone(),
        paused: queue.paused,
        closed: queue.closed,
        counts: TaskState::ALL.map(|state| (state, queue.count(state))),
        ready_at: queue.ready_at(None),
    }
}
