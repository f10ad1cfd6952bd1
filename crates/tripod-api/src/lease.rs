//! The ends of leases. [`work`](crate::work) has the other requests of workers.

#[expect(deprecated, reason = "the types stay for released programs")]
pub(crate) mod replaced;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

#[cfg(feature = "schema")]
use crate::limits;

/// A task and the token of its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Claim {
    /// The ID of the task.
    pub task: u64,
    /// The token of the lease.
    pub token: u64,
}

/// Completes tasks: `POST /v1/leases/complete`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct Completions {
    /// The tasks.
    #[cfg_attr(feature = "schema", schemars(length(max = limits::CLAIMS_MAX)))]
    pub claims: Vec<Completion>,
}

/// Completes a task.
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

/// Whether and when to retry a task: `"backoff"`, `"never"` or `{"after_ms": 5000}`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "schema", schemars(inline))]
#[serde(rename_all = "snake_case")]
pub enum Retry {
    /// Retry after its backoff, if it has attempts left; the default.
    #[default]
    Backoff,
    /// Do not retry: the task becomes `dead`.
    Never,
    /// Retry after this time, if it has attempts left.
    AfterMs(u64),
}
