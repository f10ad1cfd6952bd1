//! Explains why a task does not run.

use std::fmt;
use std::sync::Arc;

use super::Table;
use super::record::Task;
use crate::task::{TaskId, TaskState};
use crate::time::Timestamp;

/// Counting stops at this number: for the tasks and keys ahead of a waiting task, for the late
/// tasks in a notice, and for the tasks that [`Table::awaited`] visits.
pub(super) const COUNTED_MAX: usize = 100_000;

/// A reason why a task does not run.
///
/// Its `Display` output is a phrase for users.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reason {
    /// The task depends on a task that has not succeeded.
    After {
        /// The dependency.
        task: TaskId,
        /// The state of the dependency.
        state: TaskState,
    },
    /// The task, or its next attempt, is not due yet.
    NotDue {
        /// When the task is due.
        at: Timestamp,
        /// The time until the task is due, in milliseconds.
        in_ms: u64,
        /// The number of failed attempts.
        failures: u32,
    },
    /// The task's queue is paused.
    Paused {
        /// The queue.
        queue: Arc<str>,
    },
    /// The queue or key has reached its limit of running tasks.
    Full {
        /// The queue.
        queue: Arc<str>,
        /// The key, if the limit that was reached is the limit per key.
        key: Option<Arc<str>>,
        /// The limit.
        running_max: u32,
    },
    /// The queue or key has reached its rate limit.
    Rate {
        /// The queue.
        queue: Arc<str>,
        /// The key, if the limit that was reached is the limit per key.
        key: Option<Arc<str>>,
        /// When the next task can start.
        open_at: Timestamp,
        /// The time until `open_at`, in milliseconds.
        in_ms: u64,
    },
    /// The task waits for a worker, behind other tasks.
    InLine {
        /// The number of due tasks ahead of this task, counted up to 100,000. In a fair queue, only
        /// tasks with the same key count.
        ahead: usize,
    },
    /// The task waits for its children to end.
    Children {
        /// The number of children that have not ended.
        unfinished: u32,
        /// The number of all its children.
        all: usize,
    },
    /// The task's queue is [fair](crate::Policy::fair()), and other keys go first.
    Turn {
        /// The task's key, if it has one.
        key: Option<Arc<str>>,
        /// The number of running tasks with that key.
        running: u32,
        /// How much more worker time this key has used than the keys that go first, in
        /// milliseconds. It is compared with the key that has used least.
        lead_ms: u64,
        /// The number of keys that go first. At most 100,000 keys are checked.
        keys_ahead: usize,
        /// The number of due tasks with the same key that are ahead of this task, counted up to
        /// 100,000.
        ahead: usize,
    },
    /// The attempt has timed out, and its worker has not yet confirmed that it has stopped.
    TimedOut,
}

/// The first [`Reason`] of a waiting task, without its details.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Obstacle {
    /// See [`Reason::After`] and [`Reason::Children`].
    After,
    /// See [`Reason::NotDue`] and [`Reason::TimedOut`].
    NotDue,
    /// See [`Reason::Paused`].
    Paused,
    /// See [`Reason::Full`].
    Full,
    /// See [`Reason::Rate`].
    Rate,
    /// See [`Reason::InLine`] and [`Reason::Turn`].
    InLine,
}

impl Obstacle {
    pub(super) const ALL: [Self; 6] =
        [Self::After, Self::NotDue, Self::Paused, Self::Full, Self::Rate, Self::InLine];
}

impl Reason {
    /// Returns the reason without its details.
    #[must_use]
    pub const fn obstacle(&self) -> Obstacle {
        match self {
            Self::After { .. } | Self::Children { .. } => Obstacle::After,
            Self::NotDue { .. } | Self::TimedOut => Obstacle::NotDue,
            Self::Paused { .. } => Obstacle::Paused,
            Self::Full { .. } => Obstacle::Full,
            Self::Rate { .. } => Obstacle::Rate,
            Self::InLine { .. } | Self::Turn { .. } => Obstacle::InLine,
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let of = |key: &Option<Arc<str>>| match key {
            Some(key) => format!(" with the key {key:?}"),
            None => String::new(),
        };
        match self {
            Self::After { task, state } => write!(f, "depends on task {task}, which is {state}"),
            Self::NotDue { in_ms, failures: 0, .. } => write!(f, "starts in {}", Seconds(*in_ms)),
            Self::NotDue { in_ms, failures, .. } => {
                let times = Count((*failures).into(), "time");
                write!(f, "has failed {times}; the next attempt starts in {}", Seconds(*in_ms))
            }
            Self::Children { all: 1, .. } => f.write_str("waits for its child"),
            Self::Children { unfinished, all } => {
                write!(f, "waits for {unfinished} of its {all} children")
            }
            Self::TimedOut => f.write_str("has timed out, and its worker is stopping it"),
            Self::Paused { queue } => write!(f, "queue {queue:?} is paused"),
            Self::Full { queue, key, running_max } => {
                let limit = Count((*running_max).into(), "running task");
                write!(f, "queue {queue:?}{} is at its limit of {limit}", of(key))
            }
            Self::Rate { queue, key, in_ms, .. } => write!(
                f,
                "queue {queue:?}{} has reached its rate limit; the next task can start in {}",
                of(key),
                Seconds(*in_ms)
            ),
            Self::Turn { key, running, lead_ms, keys_ahead, ahead } => {
                write!(f, "waits for its turn behind {}", Count(*keys_ahead as u64, "key"))?;
                if *ahead > 0 {
                    write!(f, " and {} of its own", Count(*ahead as u64, "task"))?;
                }
                let whose = if key.is_some() { of(key) } else { " without a key".to_owned() };
                let workers = Count((*running).into(), "worker");
                let lead = Seconds(*lead_ms);
                write!(f, "; tasks{whose} hold {workers} and have had {lead} more")
            }
            Self::InLine { ahead: 0 } => write!(f, "is next and waits for a worker"),
            Self::InLine { ahead } => {
                write!(f, "waits for a worker, with {} ahead of it", Count(*ahead as u64, "task"))
            }
        }
    }
}

/// A number, displayed with a noun in the singular or plural.
pub(super) struct Count(pub(super) u64, pub(super) &'static str);

impl fmt::Display for Count {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}{}", self.0, self.1, if self.0 == 1 { "" } else { "s" })
    }
}

/// A duration in milliseconds, displayed in seconds to a tenth.
pub(super) struct Seconds(pub(super) u64);

impl fmt::Display for Seconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{} s", self.0 / 1_000, self.0 % 1_000 / 100)
    }
}

impl Table {
    /// What a task waits for; `None` if it runs or has ended. `reasons` is reused for its capacity.
    pub(super) fn obstacle(
        &self,
        now: Timestamp,
        task: &Task,
        reasons: &mut Vec<Reason>,
    ) -> Option<Obstacle> {
        match task.state {
            TaskState::Blocked => Some(Obstacle::After),
            TaskState::Queued if task.due > now => Some(Obstacle::NotDue),
            TaskState::Queued => {
                reasons.clear();
                self.queues[task.queue as usize].why_held(now, task.key(), reasons);
                Some(reasons.first().map_or(Obstacle::InLine, Reason::obstacle))
            }
            _ => None,
        }
    }

    /// Returns the tasks that a task waits for, directly or through others, and that wait for no
    /// task themselves: the first `tasks_max` of them. A task that is not blocked gives only
    /// itself. The search ends after 100,000 tasks.
    #[must_use]
    pub fn awaited(&self, id: TaskId, tasks_max: usize) -> Vec<TaskId> {
        let (mut open, mut seen, mut found) =
            (vec![id], std::collections::BTreeSet::new(), Vec::new());
        while let Some(id) =
            open.pop().filter(|_| found.len() < tasks_max && seen.len() < COUNTED_MAX)
        {
            match self.tasks.get(id).filter(|_| seen.insert(id)) {
                Some(task) if task.state == TaskState::Blocked => {
                    open.extend(task.cold.iter().flat_map(|cold| &cold.waits_for));
                    open.extend(task.children().filter(|child| self.is_unfinished(*child)));
                }
                Some(_) => found.push(id),
                None => {}
            }
        }
        found
    }

    /// Returns all reasons why a task does not run at `now`; empty if it has ended, or runs and has
    /// not timed out. Returns `None` if the task does not exist.
    #[must_use]
    pub fn why(&self, id: TaskId, now: Timestamp) -> Option<Vec<Reason>> {
        let task = self.tasks.get(id)?;
        let queue = &self.queues[task.queue as usize];
        let mut reasons = Vec::new();
        match task.state {
            TaskState::Blocked => {
                let needed = task.cold.iter().flat_map(|cold| &cold.waits_for);
                reasons.extend(needed.filter_map(|needed| {
                    let state = self.tasks.get(*needed)?.state;
                    Some(Reason::After { task: *needed, state })
                }));
                if let unfinished @ 1.. = task.unfinished_children() {
                    reasons.push(Reason::Children { unfinished, all: task.child_count() });
                }
            }
            TaskState::Queued if task.due > now => {
                let in_ms = task.due.since(now).as_millis() as u64;
                let failures = if task.end.is_some() { task.attempts } else { 0 };
                reasons.push(Reason::NotDue { at: task.due, in_ms, failures });
            }
            TaskState::Queued => {}
            _ if self.is_overtime(id, now) => return Some(vec![Reason::TimedOut]),
            _ => return Some(reasons),
        }
        queue.why_held(now, task.key(), &mut reasons);
        if reasons.is_empty() {
            reasons.push(queue.why_in_line(now, id, task));
        }
        Some(reasons)
    }
}
