//! Tells a scheduler of requests that begin to wait, so that it can end those that wait for their own task.

use std::sync::OnceLock;

use crate::accounting::ledger::{Ledger, NodeId, Ticket};
use crate::api::budget::Budget;
use crate::api::reserve::{Reservation, ReserveError};
use crate::engine::ReclaimMode;

static OBSERVER: OnceLock<Observer> = OnceLock::new();

/// What a scheduler does for the requests of its tasks. No lock is held during a call.
#[derive(Debug)]
pub struct Observer {
    /// Called within each poll that queues a request.
    pub on_wait: fn(&Budget, QueuedRequest),
    /// Called before a buffer is refused. If the current task has reserved bytes that it can spare, it passes them on.
    pub on_refusal: fn(&Budget, &mut Spend<'_>),
}

/// Gets the budget of a reservation and its spare bytes, and returns how many of those it has taken.
pub type Spend<'a> = dyn FnMut(&Budget, u64) -> u64 + 'a;

/// A request for a buffer or a reservation. The `holder` of its methods must be a budget of the same manager.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueuedRequest {
    node: NodeId,
    ticket: Ticket,
}

/// Only the first observer counts.
pub fn observe_waits(observer: Observer) {
    OBSERVER.get_or_init(|| observer);
}

pub(crate) fn report_wait(budget: &Budget, ticket: Ticket) {
    if let Some(observer) = OBSERVER.get() {
        super::uncounted(|| {
            (observer.on_wait)(budget, QueuedRequest { node: budget.node(), ticket })
        });
    }
}

pub(crate) fn report_refusal(budget: &Budget, spend: &mut Spend<'_>) {
    if let Some(observer) = OBSERVER.get() {
        (observer.on_refusal)(budget, spend);
    }
}

/// As [`Budget::try_reserve`], for a task that can wait: it takes nothing that is offered to a buffer.
///
/// # Errors
/// As there.
#[cfg_attr(debug_assertions, track_caller)]
#[inline]
pub fn reserve_in_turn(budget: &Budget, bytes: u64) -> Result<Reservation, ReserveError> {
    budget.try_reserve_with(bytes, ReclaimMode::Unused)
}

/// Whether two budgets belong to one manager.
pub fn have_one_manager(one: &Budget, other: &Budget) -> bool {
    std::ptr::eq(one.engine(), other.engine())
}

/// How many requests the manager of `budget` has granted after a wait.
pub fn served_waiters(budget: &Budget) -> u64 {
    budget.engine().read_ledger(Ledger::served)
}

impl QueuedRequest {
    /// The most that may stay charged to `holder` if the queue is to move; `None` if the request waits no more.
    pub fn tolerated_bytes(self, holder: &Budget) -> Option<u64> {
        self.read(holder, |ledger| ledger.tolerated(self.node, holder.node()))
    }

    /// The first request of its queue, which may be this one; `None` if it waits no more.
    pub fn first(self, holder: &Budget) -> Option<Self> {
        let (ticket, node) = self.read(holder, |ledger| ledger.first_before(self.node))??;
        Some(Self { node, ticket })
    }

    fn read<R>(self, holder: &Budget, read: impl FnOnce(&Ledger) -> R) -> Option<R> {
        holder
            .engine()
            .read_ledger(|ledger| ledger.is_waiting(self.node, self.ticket).then(|| read(ledger)))
    }

    /// Grants it ahead of all others, if it would fit without `ignored_bytes` of `holder`.
    pub fn overtake(self, holder: &Budget, ignored_bytes: u64) -> bool {
        holder.engine().overtake(self.node, self.ticket, holder.node(), ignored_bytes)
    }
}
