//! The steps and children of a task.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[cfg(feature = "schema")]
use crate::limits;
use crate::{Backoff, Priority, TaskState, Time};

/// A task that another adds and waits for. All fields are optional.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct Child {
    /// Its queue; default: that of its parent. Another one needs the role `submit`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::QUEUE_CHARS_MAX)))]
    pub queue: Option<String>,
    /// Its kind; default: the name of its queue.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::NAME_CHARS_MAX)))]
    pub kind: Option<String>,
    /// The input for its worker; default: `null`.
    #[cfg_attr(feature = "schema", schemars(transform = limits::json))]
    pub payload: Box<RawValue>,
    /// Its priority; default: that of its parent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<Priority>,
    /// The minimum time until it starts; default: 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// The maximum number of attempts, including the first; default: 10. 0 counts as 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// The delay after a failed attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backoff: Option<Backoff>,
    /// The time limit of an attempt; default, and if 0: none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// Its concurrency key; default: that of its parent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::NAME_CHARS_MAX)))]
    pub key: Option<String>,
    /// Labels that add to those of its parent, or replace them.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::labels))]
    pub labels: BTreeMap<String, String>,
}

/// What has become of a child or a dependency.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Outcome {
    /// The ID of the task.
    pub task: u64,
    /// Its state; omitted if it is no longer kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<TaskState>,
    /// Its result, if it has succeeded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// Why it has no result, if it has ended without one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub error: Option<String>,
}

/// A page of the outcomes that a task can read: `GET /v1/tasks/{id}/outcomes`. Its lists continue
/// those of the page before.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Outcomes {
    /// Those of its dependencies.
    pub inputs: Vec<Outcome>,
    /// Those of its children, by the names of their steps.
    pub children: BTreeMap<String, Vec<Outcome>>,
    /// The `cursor` of the next page; omitted on the last page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next: Option<u64>,
}

/// The parent and the steps of a task: `GET /v1/tasks/{id}/steps`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Steps {
    /// The task that has added this one as a child.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<u64>,
    /// Its steps, in the order in which they were saved.
    pub steps: Vec<Step>,
}

/// A saved step, which has either a result or children.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Step {
    /// Its name.
    pub name: String,
    /// When it was saved.
    pub saved_at: Time,
    /// Its result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub result: Option<Box<RawValue>>,
    /// The IDs of its children.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub children: Option<Vec<u64>>,
}
