//! Limits the memory of large requests and responses.
//!
//! There are three budgets: for requests of workers, so that they can report results under any
//! load; for other requests; and for responses that clients have not read yet. Small requests and
//! responses are not counted, since each connection has at most one.

use std::time::Duration;

use tripod::memory::ReserveError;
use tripod::memory::{Budget, MemoryManager, Reservation};
use tripod_api::limits::BODY_BYTES_MAX;
use tripod_api::{Problem, ProblemKind};

use crate::access::tokens::Role;
use crate::problems::unavailable;

/// Requests and responses of up to this size need no reservation in the memory budgets.
pub(crate) const SMALL_BYTES: usize = 64 << 10;

/// How many copies of a body are in memory until the response: the text, the parsed values, and the
/// log entry.
pub(crate) const COPIES: usize = 3;

/// How long a request waits for memory before it is refused with a 503.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// The budgets of a server.
#[derive(Debug)]
pub(crate) struct BodyBudgets {
    workers: Budget,
    others: Budget,
    pub(crate) answers: Budget,
}

impl BodyBudgets {
    /// Divides `bytes` among the budgets. Each has room for at least the largest body.
    pub(crate) fn new(bytes: u64) -> Self {
        let share = (bytes / 4).max((COPIES * BODY_BYTES_MAX) as u64);
        // These budgets only hold reservations, so there are no idle buffers to reclaim.
        let all = MemoryManager::builder().budget_bytes(4 * share).background_collection(false);
        let all = all.build().expect("the budget is not empty");
        let budget = |name, bytes| {
            all.budget(name).limit_bytes(bytes).create().expect("it is a part of the whole")
        };
        Self {
            workers: budget("workers", share),
            others: budget("others", share),
            answers: budget("answers", 2 * share),
        }
    }

    /// The budget for requests that need `role`.
    pub(crate) fn requests(&self, role: Option<Role>) -> &Budget {
        if role == Some(Role::Work) { &self.workers } else { &self.others }
    }

    /// Whether there is room for a response of `bytes`.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        bytes <= SMALL_BYTES || self.answers.try_reserve(bytes as u64).is_ok()
    }
}

/// Reserves memory for a request, and waits for it if necessary.
pub(crate) async fn reserve(bytes: usize, budget: &Budget) -> Result<Reservation, Problem> {
    match Box::pin(tokio::time::timeout(WAIT_MAX, budget.reserve(bytes as u64))).await {
        Ok(Ok(memory)) => Ok(memory),
        Ok(Err(error)) => Err(too_costly(&error)),
        Err(_) => Err(busy()),
    }
}

/// Changes the memory that is reserved for a request to `bytes`.
pub(crate) async fn adjust(
    memory: Option<Reservation>,
    bytes: usize,
    budget: &Budget,
) -> Result<Option<Reservation>, Problem> {
    let Some(memory) = memory else {
        return if bytes > SMALL_BYTES { reserve(bytes, budget).await.map(Some) } else { Ok(None) };
    };
    let bytes = bytes as u64;
    memory.shrink(memory.bytes().saturating_sub(bytes));
    // Waiting could deadlock: two requests that hold memory would wait for each other.
    memory.try_grow(bytes - memory.bytes()).map_err(|error| match error {
        ReserveError::WouldWait { .. } => busy(),
        _ => too_costly(&error),
    })?;
    Ok(Some(memory))
}

/// The refusal when a budget is used up.
pub(crate) fn busy() -> Problem {
    unavailable("the memory for large requests and responses is in use; retry later")
}

fn too_costly(error: &ReserveError) -> Problem {
    let detail = format!("the body has too many values: {error}; split it into several requests");
    Problem::new(ProblemKind::TooLarge, detail)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_reservation_is_adjusted_without_waiting() {
        let memory = BodyBudgets::new(0);
        let budget = memory.requests(None);
        assert!(adjust(None, SMALL_BYTES, budget).await.unwrap().is_none());
        let held = adjust(None, 2 * SMALL_BYTES, budget).await.unwrap();
        let held = adjust(held, SMALL_BYTES, budget).await.unwrap().unwrap();
        assert_eq!(held.bytes(), SMALL_BYTES as u64);
        let refused = adjust(Some(held), usize::MAX, budget).await.unwrap_err();
        assert_eq!(refused.kind, ProblemKind::TooLarge);

        let held = budget.try_reserve(1).unwrap();
        let _rest = budget.try_reserve(budget.limit_bytes() - 1).unwrap();
        let refused = adjust(Some(held), SMALL_BYTES, budget).await.unwrap_err();
        assert_eq!(refused.kind, ProblemKind::Unavailable);
        assert!(memory.requests(Some(Role::Work)).try_reserve(SMALL_BYTES as u64).is_ok());
        assert!(memory.has_room(SMALL_BYTES + 1));
    }
}
