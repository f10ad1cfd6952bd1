//! The requests and responses of workers.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[cfg(feature = "schema")]
use crate::limits;
pub use crate::worker::{Declared, Function, Functions, WorkerStatus};
use crate::{Child, Claim, Outcome, Priority, Retry, TaskAnswer, Time};

/// Requests tasks to work on: `POST /v1/leases`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct LeaseRequest {
    /// The queues to lease tasks from; default: only `default`.
    #[cfg_attr(
        feature = "schema",
        schemars(length(min = 1, max = limits::QUEUES_MAX), inner(length(max = limits::QUEUE_CHARS_MAX)))
    )]
    pub queues: Vec<String>,
    /// The name of the worker, shown to users.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::NAME_CHARS_MAX)))]
    pub worker: String,
    /// The maximum number of tasks; default: 1.
    #[cfg_attr(feature = "schema", schemars(range(min = 1, max = 1000)))]
    pub tasks_max: u32,
    /// How long the lease lasts, unless the worker renews it; default: 30 s.
    pub duration_ms: u64,
    /// How long to wait for the first task, up to 1 min; default: 0.
    #[cfg_attr(feature = "schema", schemars(range(max = 60_000)))]
    pub wait_ms: u64,
    /// Only tasks of these kinds; default: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(
        feature = "schema",
        schemars(length(min = 1, max = limits::KINDS_MAX), inner(length(max = limits::NAME_CHARS_MAX)))
    )]
    pub kinds: Option<Vec<String>>,
}

impl Default for LeaseRequest {
    fn default() -> Self {
        Self {
            queues: vec!["default".to_owned()],
            worker: String::new(),
            tasks_max: 1,
            duration_ms: 30_000,
            wait_ms: 0,
            kinds: None,
        }
    }
}

/// The leased tasks; empty if there were none within the waiting time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Leases {
    /// The leased tasks.
    pub leases: Vec<Lease>,
}

/// A task that a worker has leased.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Lease {
    /// The ID of the task.
    pub task: u64,
    /// Identifies the lease; higher than the token of every earlier lease.
    pub token: u64,
    /// When the lease expires, unless the worker renews it.
    pub until: Time,
    /// Identifies the task to other services. It is the same in every attempt, and no task of
    /// another server has it.
    pub idempotency_key: String,
    /// The queue of the task.
    pub queue: String,
    /// The kind of the task.
    pub kind: String,
    /// The input of the task.
    pub payload: Box<RawValue>,
    /// The priority.
    pub priority: Priority,
    /// The number of this attempt, from 1. The attempt that saves a step becomes the first.
    pub attempt: u32,
    /// The maximum number of attempts.
    pub attempts_max: u32,
    /// The time limit of the attempt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub timeout_ms: Option<u64>,
    /// The concurrency key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key: Option<String>,
    /// The labels of the task.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub labels: BTreeMap<String, String>,
    /// The task that has added this one as a child.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<u64>,
    /// The saved results, by the names of their steps.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub steps: BTreeMap<String, Box<RawValue>>,
    /// How its children have ended, by the names of their steps.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub children: BTreeMap<String, Vec<Outcome>>,
    /// The results of the tasks in `after`, then of those in `after_earlier`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub inputs: Vec<Outcome>,
    /// Whether `children` and `inputs` are left out for their length. `GET /v1/tasks/{id}/outcomes`
    /// has them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub omits_outcomes: bool,
}

impl Lease {
    /// Returns the claim, which is needed to renew or end the lease.
    #[must_use]
    pub const fn claim(&self) -> Claim {
        Claim { task: self.task, token: self.token }
    }
}

/// Renews leases: `POST /v1/leases/heartbeat`. If the state of a task in the response is
/// `stopping`, it was cancelled.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Heartbeats {
    /// The tasks.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub claims: Vec<Heartbeat>,
    /// How long the leases last from now on; default: 30 s.
    #[serde(default = "lease_ms")]
    pub duration_ms: u64,
}

fn lease_ms() -> u64 {
    LeaseRequest::default().duration_ms
}

/// Renews a lease.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Heartbeat {
    /// The ID of the task.
    pub task: u64,
    /// The token of the lease.
    pub token: u64,
    /// The progress, as any JSON; default: unchanged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::json))]
    pub progress: Option<Box<RawValue>>,
    /// Results to save, by the names of their steps. Later leases of the task have them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::steps))]
    pub steps: BTreeMap<String, Box<RawValue>>,
}

/// Stores what tasks have printed: `POST /v1/leases/output`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OutputPieces {
    /// The pieces.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub claims: Vec<OutputPiece>,
}

/// A piece of what a task has printed under one lease.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct OutputPiece {
    /// The ID of the task.
    pub task: u64,
    /// The token of the lease.
    pub token: u64,
    /// How many bytes the task has printed before these. Bytes that are sent twice are stored once.
    pub from: u64,
    /// The bytes in base64, with padding.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::BODY_BYTES_MAX)))]
    pub base64: String,
}

/// Completes tasks: `POST /v1/leases/complete`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Completions {
    /// The tasks.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub claims: Vec<Completion>,
}

/// Completes a task.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Completion {
    /// The ID of the task.
    pub task: u64,
    /// The token of the lease.
    pub token: u64,
    /// The result, for clients that read the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::json))]
    pub result: Option<Box<RawValue>>,
    /// The most memory that the task has used under this lease. It goes into its history, and the
    /// metrics of its kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_peak_bytes: Option<u64>,
}

/// Completes tasks and requests the next ones: `POST /v1/leases/next`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct NextRequest {
    /// The tasks that have succeeded; default: none.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub complete: Vec<Completion>,
    /// The tasks to lease.
    pub lease: LeaseRequest,
}

/// What became of the completed tasks, and the next ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct NextLeases {
    /// The result for each task of `complete`, in its order. A refusal does not prevent the leases.
    pub answers: Vec<TaskAnswer>,
    /// The leased tasks; empty if there were none within the waiting time.
    pub leases: Vec<Lease>,
}

/// Reports failed attempts: `POST /v1/leases/fail`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Failures {
    /// The tasks.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub claims: Vec<Failure>,
}

/// Reports a failed attempt.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// The ID of the task.
    pub task: u64,
    /// The token of the lease.
    pub token: u64,
    /// Why the attempt failed. A text longer than 64 KiB loses its middle, and gets a note at its
    /// end.
    #[serde(default)]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::BODY_BYTES_MAX)))]
    pub error: String,
    /// Whether and when to retry the task.
    #[serde(default)]
    pub retry: Retry,
    /// Results to save, by the names of their steps. Later leases of the task have them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::steps))]
    pub steps: BTreeMap<String, Box<RawValue>>,
    /// The most memory that the task has used under this lease. It goes into its history, and the
    /// metrics of its kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_peak_bytes: Option<u64>,
}

/// Returns tasks to their queues without using up an attempt: `POST /v1/leases/release`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Releases {
    /// The tasks.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub claims: Vec<Release>,
}

/// Returns a task to its queue. It starts again once the delay is over and all its children have
/// ended.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
// Generated clients know it by this name.
#[cfg_attr(feature = "schema", schemars(rename = "Claim"))]
#[serde(deny_unknown_fields)]
pub struct Release {
    /// The ID of the task.
    pub task: u64,
    /// The token of the lease.
    pub token: u64,
    /// Results to save, by the names of their steps. Later leases of the task have them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::steps))]
    pub steps: BTreeMap<String, Box<RawValue>>,
    /// No code of the task has run under this lease. Its key keeps its turn, and rate limits get
    /// the start back, less the time that has passed. It has no effect beside steps, a delay or
    /// children.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unstarted: bool,
    /// How long the task sleeps; default: 0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Tasks to add and wait for, by the names of their steps.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[cfg_attr(feature = "schema", schemars(transform = limits::children))]
    pub children: BTreeMap<String, Vec<Child>>,
    /// The most memory that the task has used under this lease. It goes into its history, and the
    /// metrics of its kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_peak_bytes: Option<u64>,
}
