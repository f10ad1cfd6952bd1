//! The reasons why a task is not running.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::{TaskState, Time};

/// The reasons why a task is not running: `GET /v1/tasks/{id}/why`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Why {
    /// The ID of the task.
    pub task: u64,
    /// The state of the task.
    pub state: TaskState,
    /// The reasons; empty if the task is running or has ended.
    pub reasons: Vec<Reason>,
}

/// A reason why a task is not running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Reason {
    /// The type, for programs.
    #[serde(rename = "type")]
    pub kind: ReasonKind,
    /// A description, for people.
    pub detail: String,
    /// When the reason no longer applies, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<Time>,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)
    }
}

/// The type of a [`Reason`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ReasonKind {
    /// It depends on a task that has not succeeded, or waits for its children.
    After,
    /// Its start time, or that of its next attempt, has not come.
    NotDue,
    /// Its queue is paused.
    Paused,
    /// Its queue or key is at its limit of running tasks.
    Full,
    /// Its queue or key is at its rate limit.
    Rate,
    /// It waits for a worker, and other tasks may start first.
    InLine,
    /// A type that this version does not know.
    #[serde(other)]
    Other,
}

impl ReasonKind {
    /// Returns what tasks wait for, as a phrase that follows "waiting for".
    #[must_use]
    pub const fn awaited(self) -> &'static str {
        match self {
            Self::After => "other tasks",
            Self::NotDue => "a start time or the next attempt",
            Self::Paused => "the queue to be resumed",
            Self::Full => "a limit of running tasks",
            Self::Rate => "a rate limit",
            Self::InLine => "a worker",
            Self::Other => "something else",
        }
    }
}
