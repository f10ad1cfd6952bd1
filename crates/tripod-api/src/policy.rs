//! The policy of a queue: whether keys take turns, and who is notified of dead and late tasks.

use serde::{Deserialize, Serialize};

#[cfg(feature = "schema")]
use crate::limits;
use crate::{Command, Queue};

/// The rules of a queue beyond its limits: `PUT /v1/queues/{name}/policy`. Omitted fields are reset
/// to their defaults.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Policy {
    /// Whether keys take turns; default: the oldest task starts first.
    pub fair: bool,
    /// Who gets a task of the kind `on_dead` when tasks die; default: nobody.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_dead: Option<Recipient>,
    /// Who gets a task of the kind `on_late` while tasks are late; default: nobody.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on_late: Option<Recipient>,
    /// How long a task can wait for a worker or a limit before it is late; default: 5 minutes.
    pub late_after_ms: u64,
}

impl Default for Policy {
    fn default() -> Self {
        Self { fair: false, on_dead: None, on_late: None, late_after_ms: 300_000 }
    }
}

impl Policy {
    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

/// Who gets a notice: a JSON object with `queue`, `count`, `tasks`, `errors` and `text`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Recipient {
    /// The workers of this queue, as the payload of a task.
    Queue(#[cfg_attr(feature = "schema", schemars(length(max = limits::QUEUE_CHARS_MAX)))] String),
    /// A command that the server runs, in the variable `TRIPOD_NOTICE`.
    Command(Command),
}

/// A queue with its state and its policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Queue"))]
pub struct QueueState {
    /// The part that servers of every version send.
    #[serde(flatten)]
    pub queue: Queue,
    /// Its policy; omitted if that is the default.
    #[serde(default, skip_serializing_if = "Policy::is_default")]
    pub policy: Policy,
}

/// All queues, the oldest first: `GET /v1/queues`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(rename = "Queues"))]
pub struct QueueStates {
    /// The queues.
    pub queues: Vec<QueueState>,
}
