//! Closing an engine: its last handle is gone, but buffers may still be in use.
//!
//! First all pressure subscriptions end. All caches are revoked for good, so everything that is
//! released later takes the lock. While something is still charged, the engine holds an `Arc` of
//! itself, which the last release drops.

use std::sync::Arc;

use super::{Engine, State, mapping};
use crate::accounting::ledger::ROOT;

impl Engine {
    pub(crate) fn is_closed(&self) -> bool {
        self.lock().is_closed
    }

    /// Closes the engine after its last handle was dropped.
    pub(crate) fn close(&self) {
        let Some(own) = self.hold() else { return };
        self.close_housekeeping();
        let mut state = self.lock();
        state.is_closed = true;
        state.kept = Some(own);
        self.finish(state);
    }
}

impl State {
    /// Takes the `Arc` with which a closed engine keeps itself alive, once nothing is charged to it
    /// any more.
    pub(super) fn take_self_reference_if_unused(&mut self) -> Option<Arc<Engine>> {
        if self.kept.is_none() || self.is_counted() {
            return None;
        }
        self.kept.take()
    }

    fn is_counted(&self) -> bool {
        self.ledger.reserved(ROOT) > 0
            || self.empty_reservations > 0
            || self.large.count > 0
            || self.leaving_bytes > 0
            || self.arenas.iter().any(|arena| arena.sums().taken_slots > 0)
    }
}

impl Drop for Engine {
    /// Unmaps every region, including those without committed memory and those that the collector
    /// was working on. No buffer in any of them is in use.
    fn drop(&mut self) {
        for arena in &mut self.lock().arenas {
            arena.drain_regions().for_each(|(base, len)| mapping::unmap(base, len));
        }
    }
}
