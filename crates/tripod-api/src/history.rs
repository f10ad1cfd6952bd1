//! Every start of a task.

use serde::{Deserialize, Serialize};

use crate::{TaskState, Time};

/// The state of a task, even of one that was recently removed: `GET /v1/tasks/{id}/state`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct LastState {
    /// Its state, or the one in which it has ended.
    pub state: TaskState,
}

impl From<TaskState> for LastState {
    fn from(state: TaskState) -> Self {
        Self { state }
    }
}

/// The starts of a task: `GET /v1/tasks/{id}/history`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct History {
    /// The starts in their order.
    pub starts: Vec<Start>,
    /// How many starts are no longer kept. A task keeps at least its first one, and its last 99.
    pub omitted: u32,
    /// When the task is cancelled unless it has started.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires_at: Option<Time>,
    /// Whether the retention of the task is over. Its payload, result and starts are gone, and only
    /// its unique key is left.
    pub is_forgotten: bool,
}

/// One time that a worker has run a task.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct Start {
    /// The number of the attempt, from 1. Only a failure uses up an attempt.
    pub attempt: u32,
    /// The name of the worker.
    pub worker: String,
    /// When it began.
    pub started_at: Time,
    /// How long it took; omitted while it runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub duration_ms: Option<u64>,
    /// How it has ended.
    pub outcome: StartOutcome,
    /// Its error, shortened to 1 KiB, or else why it has ended.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
    /// The most memory that it has used, if its worker has told.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_peak_bytes: Option<u64>,
}

/// How a start has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum StartOutcome {
    /// It has not ended.
    #[default]
    Running,
    /// The task has succeeded.
    Succeeded,
    /// The attempt has failed.
    Failed,
    /// The task went to sleep, or began to wait for its children.
    Waited,
    /// The worker gave the task back unfinished, without using up an attempt.
    Returned,
    /// The task was cancelled.
    Cancelled,
    /// An outcome that this version does not know.
    #[serde(other)]
    Other,
}

impl StartOutcome {
    /// Returns the name in lower case.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Waited => "waited",
            Self::Returned => "returned",
            Self::Cancelled => "cancelled",
            Self::Other => "other",
        }
    }
}
