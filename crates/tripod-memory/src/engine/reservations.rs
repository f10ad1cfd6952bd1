//! Reservations: granting them at once, growing, shrinking and releasing them.

use super::{Engine, State};
use crate::accounting::ledger::{Charge, ChargeRefusal, NodeId};
use crate::accounting::queue::MemoryRequest;
use crate::api::reserve::ReserveError;
use crate::sync::{AtomicU64, MutexGuard, Ordering};

impl Engine {
    #[cold]
    pub(crate) fn try_reserve(
        &self,
        node: NodeId,
        bytes: u64,
        can_wait: bool,
    ) -> Result<(), ReserveError> {
        let request = |state: &mut State| {
            state.try_request(MemoryRequest::reservation(node, bytes), can_wait)
        };
        let insisted = self.retry_after_reclaim(self.lock(), bytes, request);
        self.conclude(insisted, node, bytes)
    }

    /// Adds `more` bytes to a reservation that holds `held`.
    pub(crate) fn try_grow(
        &self,
        node: NodeId,
        held: &AtomicU64,
        more: u64,
    ) -> Result<(), ReserveError> {
        let mut needed = more;
        let grow = |state: &mut State| {
            // Relaxed, here and wherever `held` is used: it is only written under the lock.
            let before = held.load(Ordering::Relaxed);
            let sum = before.saturating_add(more);
            if more > 0 && sum > state.ledger.limit(node) {
                needed = sum;
                return Err(ChargeRefusal::Unsatisfiable);
            }
            state.ledger.take(Charge::Reserved, node, more)?;
            state.set_held(node, held, before, sum);
            Ok(())
        };
        let insisted = self.retry_after_reclaim(self.lock(), more, grow);
        self.conclude(insisted, node, needed)
    }

    /// Adds `more` bytes to a reservation that holds `held`, as an overdraft if they are not free.
    pub(crate) fn grow(&self, node: NodeId, held: &AtomicU64, more: u64) {
        // Reclaim cached and idle memory first, so that it causes no overdraft and no new peak.
        let take = |state: &mut State| state.ledger.take(Charge::Reserved, node, more);
        let (mut state, taken) = self.retry_after_reclaim(self.lock(), more, take);
        let added = if taken.is_ok() { more } else { state.ledger.overdraw(node, more) };
        let before = held.load(Ordering::Relaxed);
        state.set_held(node, held, before, before + added);
        self.finish(state);
    }

    fn conclude(
        &self,
        (state, outcome): (MutexGuard<'_, State>, Result<(), ChargeRefusal>),
        node: NodeId,
        needed: u64,
    ) -> Result<(), ReserveError> {
        let outcome = outcome.map_err(|refusal| state.reserve_error(refusal, node, needed));
        self.finish(state);
        outcome
    }

    /// Removes up to `bytes` from a reservation; returns how many.
    pub(crate) fn shrink(&self, node: NodeId, held: &AtomicU64, bytes: u64) -> u64 {
        let mut state = self.lock();
        let before = held.load(Ordering::Relaxed);
        let given_back = bytes.min(before);
        state.set_held(node, held, before, before - given_back);
        state.ledger.release(Charge::Reserved, node, given_back);
        self.finish(state);
        given_back
    }

    /// Releases a whole reservation that the thread's cache did not take. The caller must keep the
    /// engine alive with [`hold`](Self::hold).
    #[cold]
    pub(crate) fn unreserve_slowly(&self, node: NodeId, bytes: u64) {
        if bytes == 0 {
            let mut state = self.lock();
            state.end_empty(node);
            return self.finish(state);
        }
        let cache = self.own_cache();
        self.discharge_and_open_credit(cache.as_deref(), Charge::Reserved, node, bytes);
    }

    /// Counts a new reservation without bytes.
    #[cfg(feature = "sealed")]
    pub(crate) fn begin_empty(&self, node: NodeId) {
        self.lock().begin_empty(node);
    }
}

impl State {
    /// Changes the bytes of a reservation, and updates the count of empty reservations. An empty
    /// reservation is not in the ledger, but it must keep the engine alive like any other.
    pub(super) fn set_held(&mut self, node: NodeId, held: &AtomicU64, before: u64, after: u64) {
        held.store(after, Ordering::Relaxed);
        if after == 0 {
            self.begin_empty(node);
        }
        if before == 0 {
            self.end_empty(node);
        }
    }

    pub(super) fn begin_empty(&mut self, node: NodeId) {
        self.empty_reservations += 1;
        self.records[node].empties.fetch_add(1, Ordering::Relaxed);
    }

    fn end_empty(&mut self, node: NodeId) {
        self.empty_reservations -= 1;
        self.records[node].empties.fetch_sub(1, Ordering::Relaxed);
    }

    fn reserve_error(
        &self,
        refusal: ChargeRefusal,
        node: NodeId,
        needed_bytes: u64,
    ) -> ReserveError {
        match refusal {
            ChargeRefusal::Unsatisfiable => ReserveError::Unsatisfiable {
                needed_bytes,
                budget_bytes: self.ledger.limit(node),
                budget: self.records[node].path.clone(),
            },
            ChargeRefusal::Short { node, free } => ReserveError::WouldWait {
                needed_bytes,
                free_bytes: free,
                waiting: self.waiting.queue.len(),
                budget: self.records[node].path.clone(),
            },
        }
    }
}
