//! The deprecated request and response types for workers. Their fields never change, because a new
//! field would break programs that construct these types.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[cfg(feature = "schema")]
use crate::limits;
use crate::{Claim, Priority, Retry, Time};

/// Requests tasks to work on: `POST /v1/leases`.
#[deprecated(note = "use `work::LeaseRequest`, which knows steps, children and kinds")]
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
}

impl Default for LeaseRequest {
    fn default() -> Self {
        Self {
            queues: vec!["default".to_owned()],
            worker: String::new(),
            tasks_max: 1,
            duration_ms: 30_000,
            wait_ms: 0,
        }
    }
}

/// The leased tasks; empty if there were none within the waiting time.
#[deprecated(note = "use `work::Leases`, which knows steps, children and kinds")]
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Leases {
    /// The leased tasks.
    pub leases: Vec<Lease>,
}

/// A task that a worker has leased.
#[deprecated(note = "use `work::Lease`, which knows steps, children and kinds")]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Lease {
    /// The ID of the task.
    pub task: u64,
    /// Identifies the lease; higher than the token of every earlier lease.
    pub token: u64,
    /// When the lease expires, unless the worker renews it.
    pub until: Time,
    /// The queue of the task.
    pub queue: String,
    /// The kind of the task.
    pub kind: String,
    /// The input of the task.
    pub payload: Box<RawValue>,
    /// The priority.
    pub priority: Priority,
    /// The number of this attempt, from 1.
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
#[deprecated(note = "use `work::Heartbeats`, which knows steps, children and kinds")]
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
#[deprecated(note = "use `work::Heartbeat`, which knows steps, children and kinds")]
#[derive(Clone, Debug, Serialize, Deserialize)]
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
}

/// Completes tasks: `POST /v1/leases/complete`.
#[deprecated(note = "use `work::Completions`, which can report memory")]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Completions {
    /// The tasks.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub claims: Vec<Completion>,
}

/// Completes a task.
#[deprecated(note = "use `work::Completion`, which can report memory")]
#[derive(Clone, Debug, Serialize, Deserialize)]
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
}

/// Reports failed attempts: `POST /v1/leases/fail`.
#[deprecated(note = "use `work::Failures`, which knows steps, children and kinds")]
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Failures {
    /// The tasks.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub claims: Vec<Failure>,
}

/// Reports a failed attempt.
#[deprecated(note = "use `work::Failure`, which knows steps, children and kinds")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
}

/// Returns tasks to their queues without using up an attempt: `POST /v1/leases/release`.
#[deprecated(note = "use `work::Releases`, which knows steps, children and kinds")]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Releases {
    /// The tasks.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub claims: Vec<Claim>,
}
