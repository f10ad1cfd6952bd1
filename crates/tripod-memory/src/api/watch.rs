//! The queue of a manager, for `tripod-scheduler`. It is not a stable interface.

use std::sync::Weak;
use std::time::Instant;

pub use crate::accounting::queue::Ticket;
use crate::api::budget::Budget;
use crate::api::reserve::{Reservation, ReserveError};
pub use crate::engine::reviews::{REVIEW_EVERY, Stopwatch, WaitingRequest, Watcher};
use crate::engine::waiters::WaitFailure;

/// The queue, as seen from the budget in which a scheduler's tasks reserve.
#[derive(Clone, Copy, Debug)]
pub struct QueueOf<'a>(pub &'a Budget);

impl QueueOf<'_> {
    /// Notifies `watcher` of each wait from now on.
    pub fn watch(self, watcher: Weak<dyn Watcher>) {
        self.0.engine().add_watcher(watcher);
    }

    /// Keeps the background thread away from the queue, for a test that collects by its own clock
    /// and counts wake-ups. It must be called before the first wait.
    pub fn leave_to_collections(self) {
        self.0.engine().leave_reviews_to_collections();
    }

    /// Like [`Budget::try_reserve`], but for a task that can wait: it leaves room for waiting
    /// buffers.
    ///
    /// # Errors
    /// The same as for [`Budget::try_reserve`].
    #[inline]
    pub fn reserve_in_turn(self, bytes: u64) -> Result<Reservation, ReserveError> {
        self.0.try_reserve_with(bytes, true)
    }

    /// Advances the queue's timer, and returns whether further reviews are needed.
    pub fn review(self, stopwatch: &mut Stopwatch, now: Instant) -> bool {
        self.0.engine().review_queue(stopwatch, now)
    }

    /// Describes the waiting request with this ticket; `None` if it is no longer waiting.
    pub fn request(self, ticket: Ticket) -> Option<WaitingRequest> {
        self.0.engine().waiting_request(ticket, self.0.node())
    }

    /// Lets a request go before all others if it fits, and returns whether it fits.
    pub fn let_pass(self, ticket: Ticket) -> bool {
        self.0.engine().urge(ticket)
    }

    /// Ends a waiting request with a deadlock error. `holders` describes the tasks whose
    /// reservations it waits for.
    pub fn end_deadlock(self, ticket: Ticket, holders: &str) {
        let failure =
            |needed_bytes| WaitFailure::Deadlock { needed_bytes, holders: holders.into() };
        self.0.engine().fail_request(ticket, failure);
    }

    /// Describes the holders of the memory, if the queue is stuck at the budget of the request
    /// `ticket`. Without a ticket, it looks at the scheduler's own budget, where tasks wait to
    /// start.
    pub fn standstill(self, ticket: Option<Ticket>) -> Option<String> {
        let engine = self.0.engine();
        engine.standstill(ticket.map_or(Some(self.0.node()), |ticket| engine.node_of(ticket))?)
    }
}
