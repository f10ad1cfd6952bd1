//! Short summaries for display: the family of a task, and the last runs of schedules.

use serde::{Deserialize, Serialize};

use crate::{StateCounts, TaskState, Time};

/// A task in one line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct TaskOutline {
    /// Its ID.
    pub id: u64,
    /// Its kind.
    pub kind: String,
    /// Its state.
    pub state: TaskState,
    /// When it was added.
    pub added_at: Time,
    /// The main line of its last error, cut to 200 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// The part of a family around one task: `GET /v1/tasks/{id}/family`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Family {
    /// The task, its three nearest ancestors, and the children that their steps list, down to two
    /// generations below the task. By ID, so the first is the top of the tree.
    pub relatives: Vec<Relative>,
}

/// A task in a family.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Relative {
    /// The task.
    pub task: TaskOutline,
    /// The task that has added it as a child.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<u64>,
    /// Up to 20 of its latest steps and the one that leads to the requested task, in their order.
    pub steps: Vec<StepOutline>,
    /// The number of its other steps.
    pub steps_omitted: u32,
}

/// A saved step, which has either a result or children.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct StepOutline {
    /// Its name.
    pub name: String,
    /// When it was saved.
    pub saved_at: Time,
    /// The text of its result, cut to 200 bytes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    /// The number of its children, including those that are no longer kept.
    pub children: u32,
    /// The number of its children in each state.
    pub counts: StateCounts,
    /// The IDs of up to 10 of them. Dead ones are preferred, then those that have not ended.
    pub listed: Vec<u64>,
}

/// The newest task of each schedule: `GET /v1/last-runs`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LastRuns {
    /// By the name of the schedule. One that has no kept task is missing.
    pub runs: Vec<LastRun>,
}

/// The newest task with the queue, kind and payload of a schedule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct LastRun {
    /// The name of the schedule.
    pub schedule: String,
    /// The task.
    pub task: TaskOutline,
}
