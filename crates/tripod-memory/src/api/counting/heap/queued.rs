//! Tells a scheduler of requests that begin to wait, so that it can end those that wait for their own task.

use std::sync::OnceLock;

use crate::accounting::ledger::{NodeId, Ticket};
use crate::api::budget::Budget;

static OBSERVER: OnceLock<fn(&Budget, QueuedRequest)> = OnceLock::new();

/// A request for a buffer or a reservation. The `holder` of its methods must be a budget of the same manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueuedRequest {
    node: NodeId,
    ticket: Ticket,
}

/// Has `observer` called within each poll that queues a request, without a lock. Only the first observer counts.
pub fn observe_waits(observer: fn(&Budget, QueuedRequest)) {
    OBSERVER.get_or_init(|| observer);
}

pub(crate) fn report_wait(budget: &Budget, ticket: Ticket) {
    if let Some(observer) = OBSERVER.get() {
        super::uncounted(|| observer(budget, QueuedRequest { node: budget.node(), ticket }));
    }
}

/// Whether two budgets belong to one manager.
pub fn have_one_manager(one: &Budget, other: &Budget) -> bool {
    std::ptr::eq(one.engine(), other.engine())
}

/// How many requests the manager of `budget` has granted after a wait.
pub fn served_waiters(budget: &Budget) -> u64 {
    budget.engine().served_waiters()
}

impl QueuedRequest {
    /// The most that may stay charged to `holder` if the queue is to move; `None` if the request waits no more.
    pub fn tolerated_bytes(self, holder: &Budget) -> Option<u64> {
        holder.engine().tolerated(self.node, self.ticket, holder.node())
    }

    /// Grants it ahead of all others, if it would fit without `ignored_bytes` of `holder`.
    pub fn overtake(self, holder: &Budget, ignored_bytes: u64) -> bool {
        holder.engine().overtake(self.node, self.ticket, holder.node(), ignored_bytes)
    }
}
