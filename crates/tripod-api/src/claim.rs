//! Claims and retries. [`work`](crate::work) has the requests of workers.

use serde::{Deserialize, Serialize};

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
