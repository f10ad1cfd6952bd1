//! Queues and schedules.

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use crate::limits;
use crate::{NewTask, TaskState, Time};

/// A limit on the number of starts per period. After a pause, that many tasks can start at once. 0
/// counts as 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Rate {
    /// The number of starts.
    pub tasks: u32,
    /// The period.
    pub period_ms: u64,
}

/// How long ended tasks are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Retention {
    /// The maximum number of tasks; the oldest are removed first.
    pub tasks_max: u32,
    /// The maximum time since the end of a task.
    pub age_ms: u64,
}

/// The settings of a queue: `PUT /v1/queues/{name}`. Omitted fields are reset to their defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct QueueSettings {
    /// The maximum number of running tasks; default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency: Option<u32>,
    /// The maximum rate of starts; default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<Rate>,
    /// The maximum number of running tasks with the same key; default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_concurrency: Option<u32>,
    /// The maximum rate of starts of tasks with the same key; default: unlimited.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_rate: Option<Rate>,
    /// The maximum number of unfinished tasks; more are refused. Default: 10,000,000.
    pub tasks_max: u32,
    /// How long succeeded and cancelled tasks are stored; default: any number, for 7 days.
    pub history: Retention,
    /// How long dead tasks are stored; default: any number, for 90 days.
    pub dead: Retention,
}

const DAY_MS: u64 = 24 * 60 * 60 * 1_000;

impl Default for QueueSettings {
    fn default() -> Self {
        Self {
            concurrency: None,
            rate: None,
            key_concurrency: None,
            key_rate: None,
            tasks_max: 10_000_000,
            history: Retention { tasks_max: u32::MAX, age_ms: 7 * DAY_MS },
            dead: Retention { tasks_max: u32::MAX, age_ms: 90 * DAY_MS },
        }
    }
}

impl QueueSettings {
    /// Returns the limits on starts as phrases, such as "4 at once" and "100/min for each key".
    #[must_use]
    pub fn limits(&self) -> Vec<String> {
        let mut limits = Vec::new();
        let all = [
            (self.concurrency, self.rate, ""),
            (self.key_concurrency, self.key_rate, " for each key"),
        ];
        for (concurrency, rate, whose) in all {
            limits.extend(concurrency.map(|tasks| format!("{tasks} at once{whose}")));
            limits.extend(rate.map(|rate| format!("{rate}{whose}")));
        }
        limits
    }
}

/// The number of tasks in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[expect(missing_docs, reason = "the fields are named like the states")]
pub struct StateCounts {
    pub blocked: u32,
    pub queued: u32,
    pub running: u32,
    pub stopping: u32,
    pub succeeded: u32,
    pub dead: u32,
    pub cancelled: u32,
}

impl StateCounts {
    /// Returns the number of tasks in `state`.
    #[must_use]
    pub const fn of(&self, state: TaskState) -> u32 {
        match state {
            TaskState::Blocked => self.blocked,
            TaskState::Queued => self.queued,
            TaskState::Running => self.running,
            TaskState::Stopping => self.stopping,
            TaskState::Succeeded => self.succeeded,
            TaskState::Dead => self.dead,
            TaskState::Cancelled => self.cancelled,
        }
    }

    /// Creates the counts by calling `count` for each state.
    pub fn new(count: impl Fn(TaskState) -> u32) -> Self {
        let mut counts = Self::default();
        for state in TaskState::ALL {
            let field = match state {
                TaskState::Blocked => &mut counts.blocked,
                TaskState::Queued => &mut counts.queued,
                TaskState::Running => &mut counts.running,
                TaskState::Stopping => &mut counts.stopping,
                TaskState::Succeeded => &mut counts.succeeded,
                TaskState::Dead => &mut counts.dead,
                TaskState::Cancelled => &mut counts.cancelled,
            };
            *field = count(state);
        }
        counts
    }
}

/// A queue and its state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Queue {
    /// The name of the queue.
    pub name: String,
    /// The settings of the queue.
    pub settings: QueueSettings,
    /// Whether its tasks are not leased to workers.
    pub is_paused: bool,
    /// Whether it refuses new tasks.
    pub is_closed: bool,
    /// The number of tasks in each state.
    pub counts: StateCounts,
    /// When its next task can start, or could have started; omitted if no task waits for a worker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_at: Option<Time>,
}

/// The part of [`QueueStates`](crate::QueueStates) that servers of every version send.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Queues {
    /// The queues.
    pub queues: Vec<Queue>,
}

/// A schedule, which adds a task repeatedly: `PUT /v1/schedules/{name}`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewSchedule {
    /// When to add the task, as a cron expression: `30 9 * * mon-fri`.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CRON_CHARS_MAX)))]
    pub cron: String,
    /// The time zone of the cron expression, such as `Europe/Berlin`; default: `UTC`.
    #[serde(default = "utc")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::ZONE_CHARS_MAX)))]
    pub zone: String,
    /// The task to add.
    pub task: NewTask,
}

pub(crate) fn utc() -> String {
    "UTC".to_owned()
}

/// The part of a [`ScheduleState`] that servers of every version send.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Schedule {
    /// The name of the schedule.
    pub name: String,
    /// When the task is added, as a cron expression.
    pub cron: String,
    /// The time zone of the cron expression.
    pub zone: String,
    /// The queue to which the task is added.
    pub queue: String,
    /// When the task is added next.
    pub next: Time,
}

/// The part of [`ScheduleStates`] that servers of every version send.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Schedules {
    /// The schedules.
    pub schedules: Vec<Schedule>,
}

/// A schedule, with its state and its next times.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Schedule"))]
pub struct ScheduleState {
    /// The name of the schedule.
    pub name: String,
    /// When the task is added, as a cron expression.
    pub cron: String,
    /// The time zone of the cron expression.
    pub zone: String,
    /// The queue to which the task is added.
    pub queue: String,
    /// When the task is added next, unless the schedule is paused.
    pub next: Time,
    /// The four times after that.
    #[serde(default)]
    pub later: Vec<Time>,
    /// How many minutes the zone is ahead of UTC, at `next` and at each later time.
    #[serde(default)]
    pub utc_offsets_min: Vec<i32>,
    /// Whether it skips its times.
    #[serde(default)]
    pub is_paused: bool,
    /// How many times it has skipped because its last task had not begun.
    #[serde(default)]
    pub skipped: u64,
}

/// All schedules, by name: `GET /v1/schedules`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Schedules"))]
pub struct ScheduleStates {
    /// The schedules.
    pub schedules: Vec<ScheduleState>,
}
