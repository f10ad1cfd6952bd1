//! Tasks, in requests and responses.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[cfg(feature = "schema")]
use crate::limits;
use crate::named_enum::named_enum;
use crate::{Command, Problem, Time};

named_enum! {
    /// The urgency of a task. Within a queue, tasks with a higher priority start first.
    #[derive(Default)]
    Priority {
        /// Background work.
        Low = "low",
        /// Ordinary work; the default.
        #[default]
        Normal = "normal",
        /// Work that a person or a caller is waiting for.
        High = "high",
        /// Work that the service depends on.
        Critical = "critical",
        /// Work that must start before everything else.
        Emergency = "emergency",
    }
}

named_enum! {
    /// The state of a task.
    TaskState {
        /// It depends on tasks that have not succeeded yet, or waits for its children.
        Blocked = "blocked",
        /// It waits for its start time, for a limit of its queue, or for a worker.
        Queued = "queued",
        /// A worker has leased it.
        Running = "running",
        /// It was cancelled while it was running, and its worker has not confirmed that it stopped.
        Stopping = "stopping",
        /// A worker completed it.
        Succeeded = "succeeded",
        /// It failed, and has no attempts left.
        Dead = "dead",
        /// It was cancelled, or a task that it depends on was.
        Cancelled = "cancelled",
    }
}

impl TaskState {
    /// Returns whether the task has ended. Dead and cancelled tasks can be retried.
    #[must_use]
    pub const fn is_final(self) -> bool {
        matches!(self, Self::Succeeded | Self::Dead | Self::Cancelled)
    }
}

named_enum! {
    /// What a change survives once the server has acknowledged it.
    #[derive(Default)]
    Durability {
        /// Nothing: changes of the last moment may be lost when the server stops.
        None = "none",
        /// A stop or crash of the server, but not a power failure.
        Written = "written",
        /// A power failure; the default.
        #[default]
        Fsync = "fsync",
    }
}

/// The delay after a failed attempt: random, up to a limit that doubles with each failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Backoff {
    /// The limit after the first failure; default: 1 s.
    pub initial_ms: u32,
    /// The highest limit; default: 1 h.
    pub max_ms: u32,
}

impl Default for Backoff {
    fn default() -> Self {
        Self { initial_ms: 1_000, max_ms: 3_600_000 }
    }
}

/// Prevents a task from being added twice.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Unique {
    /// A key that only one unfinished task of the queue can have.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::NAME_CHARS_MAX)))]
    pub key: String,
    /// How long the key stays in use after the task was added, even if it has ended; default: 0.
    #[serde(default)]
    pub window_ms: u64,
}

/// A task to add. All fields are optional.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct NewTask {
    /// The queue to add the task to; default: `default`.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::QUEUE_CHARS_MAX)))]
    pub queue: String,
    /// Groups similar tasks, for filters and estimates; default: the name of the queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::NAME_CHARS_MAX)))]
    pub kind: Option<String>,
    /// The input for the worker: any JSON, returned exactly as written; default: `null`.
    #[cfg_attr(feature = "schema", schemars(transform = limits::json))]
    pub payload: Box<RawValue>,
    /// A command for the server to run, instead of a payload. The task is added to the queue
    /// `commands`. Its default `kind` is the name of the program.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(extend("x-maxBytes" = limits::JSON_BYTES_MAX)))]
    pub command: Option<Command>,
    /// The priority; default: `normal`.
    #[serde(skip_serializing_if = "is_default")]
    pub priority: Priority,
    /// The earliest start; default: now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_at: Option<Time>,
    /// The minimum time between adding and starting the task; default: 0.
    #[serde(skip_serializing_if = "is_default")]
    pub delay_ms: u64,
    /// The maximum number of attempts, including the first; default: 10. 0 counts as 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// The delay after a failed attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<Backoff>,
    /// The time limit of an attempt; default, and if 0: none, as long as the worker renews the
    /// lease.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The concurrency key, such as a customer ID. A queue can limit the tasks with the same key.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::NAME_CHARS_MAX)))]
    pub key: Option<String>,
    /// Prevents the task from being added twice.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique: Option<Unique>,
    /// The IDs of the tasks that must succeed first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::AFTER_MAX)))]
    pub after: Vec<u64>,
    /// The tasks of the same request that must succeed first, by their index from 0.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::TASKS_MAX)))]
    pub after_earlier: Vec<u32>,
    /// Labels, for filters.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::labels))]
    pub labels: BTreeMap<String, String>,
    /// What the task survives once the server has responded; default: `fsync`. In a request with
    /// several tasks, the strictest value applies to all.
    #[serde(skip_serializing_if = "is_default")]
    pub durability: Durability,
}

impl Default for NewTask {
    fn default() -> Self {
        Self {
            queue: "default".to_owned(),
            kind: None,
            payload: RawValue::NULL.to_owned(),
            command: None,
            priority: Priority::default(),
            run_at: None,
            delay_ms: 0,
            attempts: None,
            backoff: None,
            timeout_ms: None,
            key: None,
            unique: None,
            after: Vec::new(),
            after_earlier: Vec::new(),
            labels: BTreeMap::new(),
            durability: Durability::default(),
        }
    }
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// A task and its state.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Task {
    /// The ID: 1 for the first task of the server; IDs are never reused.
    pub id: u64,
    /// The queue of the task.
    pub queue: String,
    /// The kind of the task.
    pub kind: String,
    /// The state of the task.
    pub state: TaskState,
    /// The reasons why the task is not running, as phrases. Omitted in lists, and if there are
    /// none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub why: Vec<String>,
    /// The priority.
    pub priority: Priority,
    /// The input for the worker; omitted in lists. Text that is not JSON is returned as a string,
    /// and bytes that are not UTF-8 as `{"base64": "..."}`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub payload: Option<Box<RawValue>>,
    /// The command that the server runs, instead of a payload; omitted in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub command: Option<Command>,
    /// When it was added.
    pub added_at: Time,
    /// The earliest start.
    pub run_at: Time,
    /// The number of attempts so far.
    pub attempts: u32,
    /// The maximum number of attempts.
    pub attempts_max: u32,
    /// The time limit of an attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The worker that has leased the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<Holder>,
    /// How its last attempt ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub end: Option<End>,
    /// The concurrency key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The key that prevents the task from being added twice.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unique_key: Option<String>,
    /// The IDs of the tasks that must succeed first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub after: Vec<u64>,
    /// Labels, for filters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
}

/// The tasks that wait for another: `GET /v1/tasks/{id}/dependents`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Dependents {
    /// The IDs of the first 100, ascending.
    pub tasks: Vec<u64>,
}

/// The worker that has leased a task.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Holder {
    /// The name that the worker gave.
    pub worker: String,
    /// When the worker leased the task.
    pub started_at: Time,
    /// When the lease expires, unless the worker renews it.
    pub until: Time,
    /// The progress that the worker last reported; omitted in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub progress: Option<Box<RawValue>>,
}

/// The end of an attempt.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct End {
    /// When the attempt ended.
    pub at: Time,
    /// The result that the worker returned; omitted in lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// Why the attempt failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A page of tasks, the newest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskPage {
    /// The tasks, without payloads, results and progress.
    pub tasks: Vec<Task>,
    /// The `cursor` of the next page; omitted on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// A page of tasks, the newest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
// Generated clients know it by this name.
#[cfg_attr(feature = "schema", schemars(rename = "TaskPage"))]
#[non_exhaustive]
pub struct TaskList {
    /// The tasks, without payloads, results and progress.
    pub tasks: Vec<Task>,
    /// The `cursor` of the next page; omitted on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
    /// The beginning of each task's payload or command line, by the ID of the task. It has up to
    /// 200 bytes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub arguments: BTreeMap<String, String>,
}

/// The result for one task of a request: its new state, or why it was not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskAnswer {
    /// The ID of the task.
    pub task: u64,
    /// The new state of the task, if the request succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<TaskState>,
    /// Why the request failed for this task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub problem: Option<Problem>,
}

/// The result for each task, in the order of the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskAnswers {
    /// The results.
    pub answers: Vec<TaskAnswer>,
    /// The `cursor` for the next request with the same filter; omitted if no more tasks match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}
