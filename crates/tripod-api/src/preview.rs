//! The preview of a change to many tasks, so that a user can confirm the change before it is made.

use serde::{Deserialize, Serialize};

use crate::BulkAction;
#[cfg(feature = "schema")]
use crate::limits;

/// The body of `POST /v1/tasks/preview`, whose query is a [`TaskQuery`](crate::TaskQuery).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default, deny_unknown_fields)]
pub struct PreviewRequest {
    /// Only tasks with these IDs, at most 10,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "schema", schemars(length(max = limits::TASKS_MAX)))]
    pub tasks: Option<Vec<u64>>,
}

/// The tasks that match now, and what else it would change to cancel or delete them:
/// `POST /v1/tasks/preview`.
///
/// A change with these IDs and the same query touches no task that has come or stopped matching
/// since.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Preview {
    /// Their IDs, the newest first; at most 1,000,000.
    pub tasks: Vec<u64>,
    /// Whether more tasks match.
    pub has_more: bool,
    /// The number of other tasks that wait for them, and would be cancelled.
    pub dependents: u32,
    /// The queues whose history has no room for all that would be cancelled.
    pub overflows: Vec<Overflow>,
    /// The number of other tasks that wait for them as their children.
    #[serde(default)]
    pub waiting_parents: u32,
    /// The other tasks to retry so that their families continue: the highest dead ancestors.
    #[serde(default)]
    pub dead_parents: Vec<u64>,
}

/// What the retention of a queue removes at once if tasks are cancelled, at most.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct Overflow {
    /// The name of the queue.
    pub queue: String,
    /// How many succeeded and cancelled tasks it keeps.
    pub tasks_max: u32,
    /// The number of tasks that have ended earlier, and are removed.
    pub earlier: u32,
    /// The number of the cancelled tasks themselves that are removed.
    pub cancelled: u32,
}

impl Preview {
    /// Returns sentences that describe the effects of `action`, including effects that cannot be
    /// undone. `count` formats a number of tasks, such as "3 tasks".
    #[must_use]
    pub fn warnings(&self, action: BulkAction, count: fn(u32) -> String) -> Vec<String> {
        let effect = match action {
            BulkAction::Cancel => {
                "Workers that run them are asked to stop. A cancelled task can be retried only until the retention of its queue removes it, and the results that it depends on are no longer kept for it."
            }
            BulkAction::Retry => {
                "Each runs again, with a fresh set of attempts. That cannot be undone."
            }
            BulkAction::Reschedule(_) => {
                "Their start times and their places in line are replaced. That cannot be undone."
            }
            BulkAction::Prune => {
                "Their payloads, results and errors are deleted. That cannot be undone."
            }
        };
        let mut lines = vec![effect.to_owned()];
        if self.dependents > 0 && matches!(action, BulkAction::Cancel | BulkAction::Prune) {
            lines.push(format!("This also cancels {} waiting for them.", count(self.dependents)));
        }
        if action == BulkAction::Cancel {
            if self.waiting_parents > 0 {
                lines.push(format!(
                    "They are children of {}. A parent dies of a cancelled child, unless its code handles that.",
                    count(self.waiting_parents)
                ));
            }
            lines.extend(self.overflows.iter().map(|overflow| overflow.warning(count)));
        }
        lines
    }
}

impl Overflow {
    fn warning(&self, count: fn(u32) -> String) -> String {
        let removed = match (self.earlier, self.cancelled) {
            (0, own) => format!("{} that you cancel now", count(own)),
            (earlier, 0) => format!("{} that ended earlier, results included", count(earlier)),
            (earlier, own) => {
                format!(
                    "{} that ended earlier, results included, and {} that you cancel now",
                    count(earlier),
                    count(own)
                )
            }
        };
        let queue = &self.queue;
        let kept = count(self.tasks_max);
        format!(
            "The history of {queue} keeps {kept}, so retention then removes up to {removed}. That cannot be undone."
        )
    }
}
