//! Counts of the tasks that match a filter.

use serde::{Deserialize, Serialize};

use crate::{ReasonKind, StateCounts, Time};

/// How many tasks match a filter: `GET /v1/tasks/summary`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Summary {
    /// The number of tasks in each state.
    pub counts: StateCounts,
    /// The errors of their last attempts, the most frequent first; at most 20.
    pub errors: Vec<ErrorCount>,
    /// Whether there are further errors.
    #[serde(default)]
    pub has_more_errors: bool,
    /// What the waiting ones wait for. Each counts once, for its first reason.
    pub reasons: Vec<ReasonCount>,
}

/// How many tasks wait for the same reason.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ReasonCount {
    /// The reason.
    pub reason: ReasonKind,
    /// The number of tasks.
    pub tasks: u32,
}

/// How many tasks have failed with the same error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct ErrorCount {
    /// The line that tells the error, such as the exception of a traceback, in at most 200
    /// characters. `…` stands for numbers and IDs that differ. As the parameter `error`, it selects
    /// these tasks.
    pub error: String,
    /// The number of tasks.
    pub tasks: u32,
    /// The ID of the task that failed last.
    pub latest: u64,
    /// When it failed.
    pub latest_at: Time,
}
