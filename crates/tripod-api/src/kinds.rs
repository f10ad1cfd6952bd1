//! What the tasks of each kind have done lately.

use serde::{Deserialize, Serialize};

use crate::Time;

/// The leases that have ended in a range of time, by kind: `GET /v1/kinds`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KindHistory {
    /// The beginning of the range, or that of the server's history if that is later.
    pub since: Time,
    /// The ends of periods of about a sixtieth of the range. The first begins at `since`, and the
    /// last ends now.
    pub period_ends: Vec<Time>,
    /// The kinds of which a lease has ended, by name. Beyond 100 kinds, the rest are `(others)`.
    pub kinds: Vec<KindWork>,
}

/// The leases of one kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct KindWork {
    /// The kind.
    pub name: String,
    /// Those of the whole range.
    pub total: EndedLeases,
    /// Those of each period.
    pub periods: Vec<EndedLeases>,
}

/// The leases that have ended in some time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct EndedLeases {
    /// How many have succeeded.
    pub succeeded: u64,
    /// How many have failed or expired.
    pub failed: u64,
    /// How many have ended for a sleep, a wait for children or a cancellation.
    pub released: u64,
    /// The sum of their durations.
    pub duration_ms: u64,
    /// The most memory that a task has reported then, or up to six minutes before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_peak_bytes: Option<u64>,
}

impl EndedLeases {
    /// Returns how many have ended in any way.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.succeeded + self.failed + self.released
    }
}
