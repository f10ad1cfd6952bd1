//! Finds the queues and schedules that need an operator's attention.
//!
//! The check uses only the stored tasks, so all members of a cluster agree, and a restart forgets
//! only [how long tasks take](super::lease_times). The first pass over the tasks finds the periods
//! to compare, and the second counts within them.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use super::Table;
use super::queue::Queue;
use super::record::Task;
use super::search::{Search, looks_of_error};
use super::summary::{Summarizer, label};
use crate::effect::Refusal;
use crate::task::{NewTask, TaskId, TaskState};
use crate::time::Timestamp;

/// A queue with fewer failed attempts than this never counts as failing.
const FAILURES_MIN: u32 = 3;

/// With this many failures since the last success, a queue counts as failing at once. With fewer,
/// it does so only once the failures have lasted for [`PERIOD`].
const STREAK_MIN: u32 = 20;

/// Failures are compared with the successes in a period of this length, which ends at the last
/// success.
const PERIOD: Duration = Duration::from_secs(60);

/// A queue has a backlog if a task has been due for this long.
const BACKLOG_AGE: Duration = Duration::from_secs(30);

/// If a queue keeps fewer ended tasks than this, its successes may be removed before they can be
/// counted.
const HISTORY_TASKS_MIN: u32 = 100;

/// For this long after ended tasks were removed early, that counts as a trouble.
const SHED_SHOWN_FOR: Duration = Duration::from_secs(3_600);

/// A problem with a queue, a schedule or the memory that will not resolve itself.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Trouble {
    /// All or most of the attempts of a queue fail, though its tasks have attempts left.
    Failing {
        /// The queue.
        queue: Arc<str>,
        /// The number of unfinished tasks that have failed.
        tasks: u32,
        /// When a task has last succeeded, if one is stored.
        succeeded_at: Option<Timestamp>,
        /// The most frequent error of the failing tasks, as in [`ErrorCount`](super::ErrorCount).
        error: Option<Arc<str>>,
    },
    /// Tasks wait long, and more of them become due than start.
    Growing {
        /// The queue.
        queue: Arc<str>,
        /// The number of tasks that are due.
        tasks: u32,
        /// Since when the oldest waiting task has been due.
        due_at: Timestamp,
    },
    /// A queue has reached its limit of unfinished tasks, and refuses more.
    QueueFull {
        /// The queue.
        queue: Arc<str>,
        /// The queue's limit of unfinished tasks.
        tasks_max: u32,
    },
    /// The memory for tasks is nearly used up, or has no room for tasks that it has refused.
    MemoryFull {
        /// The memory of all tasks.
        bytes: u64,
        /// The memory limit for tasks.
        bytes_max: u64,
    },
    /// In the last hour, ended tasks were removed before their time, with their results, because
    /// memory or disk space was short.
    DeletedEarly {
        /// When that last happened.
        at: Timestamp,
    },
    /// The task of a schedule would be refused.
    ScheduleRefused {
        /// The schedule.
        schedule: Arc<str>,
        /// Why the schedule's task would be refused.
        refusal: Refusal,
    },
    /// The most recent run of a schedule has failed: its task is dead, or has failed more than
    /// once.
    ScheduleFails {
        /// The schedule.
        schedule: Arc<str>,
        /// The task.
        task: TaskId,
        /// The task's error, as in [`ErrorCount`](super::ErrorCount).
        error: Option<Arc<str>>,
    },
    /// Workers hold tasks that have shown no progress for far longer than their kinds usually take,
    /// while other tasks wait.
    Hung {
        /// The queue.
        queue: Arc<str>,
        /// The task that has shown no progress for the longest time.
        task: TaskId,
        /// The worker that holds `task`.
        worker: Arc<str>,
        /// When `task` last showed progress: by its start, a new report of progress, or a step.
        progressed_at: Timestamp,
        /// The number of tasks without progress.
        tasks: u32,
        /// The number of all running tasks.
        running: u32,
        /// The number of tasks that are due.
        waiting: u32,
    },
}

/// A search for troubles, in portions that each lock the table only briefly.
#[derive(Debug)]
pub(crate) struct Survey {
    now: Timestamp,
    /// The tally of each queue, by its index; `None` for queues that are paused or idle.
    tallies: Vec<Option<Tally>>,
    /// The schedules whose last task was not seen yet, sorted by [`schedule_identity`].
    schedules: Vec<(Arc<str>, NewTask)>,
    troubles: Vec<Trouble>,
    is_second_round: bool,
    below: Option<TaskId>,
}

/// The counts that a survey gathers for one queue.
#[derive(Debug, Default)]
struct Tally {
    name: Arc<str>,
    /// Tasks that have ended before this time may have been removed.
    known_from: Timestamp,
    has_short_history: bool,

    // The following fields are filled in the first pass.
    succeeded_at: Option<Timestamp>,
    retrying: u32,
    due: u32,
    due_at: Option<Timestamp>,
    running: u32,
    hung: u32,
    /// The last progress, the ID and the worker of the task that has hung longest.
    first_hung: Option<(Timestamp, TaskId, Arc<str>)>,

    // Filled in the second pass, from the period before the last success and the time since.
    successes: u32,
    failures: u32,
    streak: u32,
    failed_at: Timestamp,
    failures_of_one: u32,
    errors: Summarizer,
    // Filled in the second pass, from the later half of the time that the oldest task has waited.
    arrived: u64,
    departed: u64,
}

/// The queue, kind and payload of a task. Tasks do not record their schedule, so these fields are
/// used to match them to it.
pub(super) fn schedule_identity(task: &NewTask) -> (&str, &str, &[u8]) {
    (&task.queue, &task.kind, &task.payload)
}

/// The number of attempts that an unfinished task has failed since it was added, saved a step or
/// was retried by hand.
fn failed_attempts(task: &Task) -> u32 {
    match task.state {
        TaskState::Queued => task.attempts,
        TaskState::Running => task.attempts.saturating_sub(1),
        _ => 0,
    }
}

impl Survey {
    pub(crate) fn new(now: Timestamp, table: &Table) -> Self {
        let now = now.max(table.now);
        let full = table
            .queues
            .iter()
            .filter(|queue| !queue.closed && queue.unfinished() >= queue.settings.tasks_max.max(1));
        let full = full.map(|queue| Trouble::QueueFull {
            queue: Arc::clone(&queue.name),
            tasks_max: queue.settings.tasks_max,
        });
        let (mut troubles, mut schedules): (Vec<_>, _) = (full.collect(), Vec::new());
        let shed_at = table.shed_at.filter(|at| now.since(*at) < SHED_SHOWN_FOR);
        troubles.extend(shed_at.map(|at| Trouble::DeletedEarly { at }));
        let active =
            table.schedules.iter().filter(|(name, _)| !table.paused_schedules.contains(*name));
        for (name, schedule) in active {
            let name = Arc::clone(name);
            match table.may_enqueue(std::slice::from_ref(&schedule.task)) {
                Ok(()) => schedules.push((name, schedule.task.clone())),
                Err(refusal) => troubles.push(Trouble::ScheduleRefused { schedule: name, refusal }),
            }
        }
        schedules.sort_by(|one, other| schedule_identity(&one.1).cmp(&schedule_identity(&other.1)));
        let tallies = table.queues.iter().map(|queue| Tally::new(now, queue)).collect();
        Self { now, tallies, schedules, troubles, is_second_round: false, below: None }
    }

    /// Looks at about `looks_max` more tasks; returns whether there are more.
    pub(crate) fn advance(&mut self, table: &Table, looks_max: usize) -> bool {
        if self.schedules.is_empty() && self.tallies.iter().all(Option::is_none) {
            return false;
        }
        let mut looks = 0;
        let below = table.visit(&Search::default(), self.below, looks_max, |id, task| {
            looks += self.look(table, id, task);
            if looks < looks_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        self.below = below.expect("the search names no queue");
        if self.below.is_some() {
            return true;
        }
        self.schedules.clear();
        for tally in &mut self.tallies {
            tally.take_if(|tally| tally.retrying == 0 && tally.backlog_at(self.now).is_none());
        }
        !std::mem::replace(&mut self.is_second_round, true)
    }

    /// Counts one task. Returns the extra cost of that, as a number of tasks checked.
    fn look(&mut self, table: &Table, id: TaskId, task: &Task) -> usize {
        let queue = &*table.queues[task.queue as usize].name;
        self.note_schedule(queue, id, task);
        // Compare the name too, since the index of a queue changes if another queue is removed
        // during the survey.
        let tally = self.tallies.get_mut(task.queue as usize).and_then(Option::as_mut);
        let Some(tally) = tally.filter(|tally| *tally.name == *queue) else { return 0 };
        if !self.is_second_round {
            tally.note_times(self.now, task);
            tally.note_lease(self.now, table, id, task);
            return 0;
        }
        tally.count_flow(self.now, task);
        tally.count_attempts(id, task)
    }

    /// Reports a schedule as failing if its newest task with an outcome has failed. Tasks are
    /// visited newest first.
    fn note_schedule(&mut self, queue: &str, id: TaskId, task: &Task) {
        let has_failed = task.state == TaskState::Dead || failed_attempts(task) > 1;
        if !has_failed && task.state != TaskState::Succeeded {
            return;
        }
        let own = (queue, &*task.kind, &*task.payload);
        let found = |all: &[(_, NewTask)]| {
            all.binary_search_by(|(_, new)| schedule_identity(new).cmp(&own))
        };
        while let Ok(place) = found(&self.schedules) {
            let (schedule, _) = self.schedules.remove(place);
            if has_failed {
                let error = task.error().map(|error| label(error).into());
                self.troubles.push(Trouble::ScheduleFails { schedule, task: id, error });
            }
        }
    }

    pub(crate) fn finish(mut self) -> Vec<Trouble> {
        for tally in self.tallies.into_iter().flatten() {
            let queue = || Arc::clone(&tally.name);
            if let Some(due_at) = tally.backlog_at(self.now).filter(|_| tally.is_growing()) {
                self.troubles.push(Trouble::Growing { queue: queue(), tasks: tally.due, due_at });
            }
            if let Some((progressed_at, task, worker)) = tally.first_hung.clone()
                && tally.backlog_at(self.now).is_some()
            {
                self.troubles.push(Trouble::Hung {
                    queue: queue(),
                    task,
                    worker,
                    progressed_at,
                    tasks: tally.hung,
                    running: tally.running,
                    waiting: tally.due,
                });
            }
            if tally.is_failing() {
                let queue = queue();
                let tasks = tally.retrying;
                let succeeded_at = tally.succeeded_at;
                let error = tally.errors.finish(1).errors.pop().map(|count| count.error);
                self.troubles.push(Trouble::Failing { queue, tasks, succeeded_at, error });
            }
        }
        self.troubles
    }
}

impl Tally {
    fn new(now: Timestamp, queue: &Queue) -> Option<Self> {
        if queue.paused || queue.unfinished() == 0 {
            return None;
        }
        let history = queue.settings.history;
        let oldest = queue.history.spare().first().map_or(now, |(at, _)| *at);
        let is_full = queue.history.spare().len() >= history.tasks_max as usize;
        let by_age = now.minus_ms(history.age_ms);
        Some(Self {
            name: Arc::clone(&queue.name),
            known_from: if is_full { oldest.max(by_age) } else { by_age },
            has_short_history: history.tasks_max < HISTORY_TASKS_MIN
                || Duration::from_millis(history.age_ms) < PERIOD,
            ..Self::default()
        })
    }

    fn note_times(&mut self, now: Timestamp, task: &Task) {
        self.retrying += u32::from(failed_attempts(task) > 0);
        if task.state == TaskState::Succeeded {
            self.succeeded_at = self.succeeded_at.max(task.end.as_ref().map(|end| end.at));
        } else if task.state == TaskState::Queued && task.due <= now {
            self.due += 1;
            self.due_at = Some(self.due_at.map_or(task.due, |at| at.min(task.due)));
        }
    }

    fn note_lease(&mut self, now: Timestamp, table: &Table, id: TaskId, task: &Task) {
        let (Some(lease), Some(at)) = (&task.lease, table.progressed_at(id, task)) else { return };
        self.running += 1;
        if now.since(at) >= table.queues[task.queue as usize].lease_times.patience(&task.kind) {
            self.hung += 1;
            let own = (at, id, Arc::clone(&lease.worker));
            self.first_hung = self.first_hung.take().into_iter().chain([own]).min();
        }
    }

    /// Since when the oldest task is due, if that is long ago.
    fn backlog_at(&self, now: Timestamp) -> Option<Timestamp> {
        self.due_at.filter(|at| now.since(*at) >= BACKLOG_AGE)
    }

    /// Counts the tasks that have recently joined the backlog, and the tasks that have recently
    /// left it.
    fn count_flow(&mut self, now: Timestamp, task: &Task) {
        let Some(due_at) = self.backlog_at(now) else { return };
        let from = (due_at + now.since(due_at) / 2).max(self.known_from);
        let started_at = task.lease.as_ref().map(|lease| lease.started_at);
        let left_at = started_at.or(task.end.as_ref().map(|end| end.at));
        if task.state == TaskState::Queued {
            // A task that is queued again after a failure is not a new arrival.
            self.arrived += u64::from(task.attempts == 0 && from < task.due && task.due <= now);
        } else {
            self.departed += u64::from(task.due <= from && left_at.is_some_and(|at| at > from));
        }
    }

    /// Whether arrivals exceed departures by more than chance explains: three standard deviations
    /// of the difference of two Poisson processes.
    fn is_growing(&self) -> bool {
        self.arrived.saturating_sub(self.departed).pow(2) > 9 * (self.arrived + self.departed)
    }

    /// Counts the recent successes and failures of one task. Returns the extra cost of that, as a
    /// number of tasks checked.
    fn count_attempts(&mut self, id: TaskId, task: &Task) -> usize {
        let succeeded_at = self.succeeded_at.unwrap_or_default();
        let is_recent = |at: Timestamp| succeeded_at.since(at) <= PERIOD;
        let Some(end) = &task.end else { return 0 };
        self.successes += u32::from(task.state == TaskState::Succeeded && is_recent(end.at));
        let failed = failed_attempts(task);
        for failure in task.failures().iter().rev().take(failed as usize) {
            self.failures += u32::from(is_recent(failure.at));
            self.streak += u32::from(failure.at > succeeded_at);
            self.failed_at = self.failed_at.max(failure.at);
        }
        self.failures_of_one = self.failures_of_one.max(failed);
        let Some(error) = task.error().filter(|_| failed > 0) else { return 0 };
        self.errors.add_error(error, id, end.at);
        looks_of_error(error)
    }

    fn is_failing(&self) -> bool {
        let has_lasted = self.failed_at.since(self.succeeded_at.unwrap_or_default()) > PERIOD;
        let fail_all = self.streak >= if has_lasted { FAILURES_MIN } else { STREAK_MIN };
        let fail_most = self.failures >= FAILURES_MIN.max(2 * self.successes);
        (fail_all || fail_most) && (!self.has_short_history || self.failures_of_one >= FAILURES_MIN)
    }
}
