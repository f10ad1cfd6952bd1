//! Whether workers ask for tasks.

use serde::{Deserialize, Serialize};

use crate::Time;

/// The queues that workers have asked for tasks: `GET /v1/workers`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Workers {
    /// When the server started. It does not know of earlier requests.
    pub since: Time,
    /// By name. No worker has asked for the queues that are missing.
    pub queues: Vec<Demand>,
}

/// The requests of workers for the tasks of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Demand {
    /// The name of the queue.
    pub queue: String,
    /// The number of requests that wait for a task now.
    pub waiting: u32,
    /// When a request last began or ended; the start of the server if there are only leases from
    /// before.
    pub asked_at: Time,
    /// The names of up to 10 workers: those that have asked in the last minute, the latest first,
    /// and then those that hold a lease.
    pub workers: Vec<String>,
}

impl Workers {
    /// Returns the workers' demand for the tasks of a queue; `None` if no worker has asked for
    /// them.
    #[must_use]
    pub fn of(&self, queue: &str) -> Option<&Demand> {
        self.queues.iter().find(|demand| demand.queue == queue)
    }

    /// Returns the time since which no worker has asked for the tasks of a queue; `None` if a
    /// worker is waiting for them now.
    #[must_use]
    pub fn silent_since(&self, queue: &str) -> Option<Time> {
        self.of(queue)
            .map_or(Some(self.since), |demand| (demand.waiting == 0).then_some(demand.asked_at))
    }
}
