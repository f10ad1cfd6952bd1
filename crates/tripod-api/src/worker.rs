//! What workers say about themselves and their code.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use crate::limits;
use crate::{NewSchedule, NewTask, Time};

/// The functions that a worker runs: `POST /v1/functions`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Functions {
    /// One for each queue and kind.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::TASKS_MAX)))]
    pub functions: Vec<Function>,
}

/// What the code of a worker says about a kind of task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Function {
    /// The queue and the kind. Each task of that kind gets the other options of this one, unless
    /// its caller gives them.
    pub options: NewTask,
    /// A text that changes with the code, such as a hash.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::NAME_CHARS_MAX)))]
    pub code: String,
    /// When the code was written.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub changed_at: Option<Time>,
    /// The schedules that add tasks of this kind, by name. They need the role `submit` too.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::schedules))]
    pub schedules: BTreeMap<String, NewSchedule>,
}

/// What became of the functions of a worker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Declared {
    /// A phrase for each function whose options or schedules do not apply. The worker should log
    /// them.
    pub warnings: Vec<String>,
}

/// The state of a worker, as it tells it: `POST /v1/workers/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct WorkerStatus {
    /// The name in its requests for leases.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::NAME_CHARS_MAX)))]
    pub name: String,
    /// How many tasks it may run at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jobs: Option<u32>,
    /// The memory that its processes use.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_used_bytes: Option<u64>,
    /// Its memory budget.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub memory_budget_bytes: Option<u64>,
}

/// The workers that were heard of in the last minute, or that hold a lease:
/// `GET /v1/workers/status`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct WorkerStates {
    /// Up to 1,000 workers, by name.
    pub workers: Vec<WorkerState>,
}

/// A worker and its tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct WorkerState {
    /// Its name, and what it has last told of itself.
    pub status: WorkerStatus,
    /// The queues whose tasks it takes.
    pub queues: Vec<String>,
    /// When it last asked for tasks or told its state; omitted if it is known only by its leases.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub heard_at: Option<Time>,
    /// The number of its leases.
    pub running: u32,
    /// Up to 20 of its tasks.
    pub tasks: Vec<RunningTask>,
}

/// A task that a worker has leased.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct RunningTask {
    /// Its ID.
    pub id: u64,
    /// Its kind.
    pub kind: String,
    /// When its lease began.
    pub started_at: Time,
}
