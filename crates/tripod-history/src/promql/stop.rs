//! Stopping queries.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};

use super::error::QueryError;

const GO: u8 = 0;
const TIMED_OUT: u8 = 1;
const CANCELED: u8 = 2;

/// A flag that stops queries, from any thread.
///
/// Clones share the flag. It is checked for each operation, series and window, so a query stops
/// soon, but not immediately. It is not checked while a source is reading. If a query is both timed
/// out and cancelled, the first of the two decides its error.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stop(Arc<AtomicU8>);

impl Stop {
    /// Stops the queries with [`QueryError::TimedOut`].
    pub(crate) fn time_out(&self) {
        self.set(TIMED_OUT);
    }

    /// Stops the queries with [`QueryError::Canceled`].
    pub(crate) fn cancel(&self) {
        self.set(CANCELED);
    }

    fn set(&self, reason: u8) {
        // Relaxed: the flag protects no other memory. If the exchange fails, there is already a
        // reason.
        let _ = self.0.compare_exchange(GO, reason, Ordering::Relaxed, Ordering::Relaxed);
    }

    pub(super) fn check(&self) -> Result<(), QueryError> {
        match self.0.load(Ordering::Relaxed) {
            TIMED_OUT => Err(QueryError::TimedOut),
            CANCELED => Err(QueryError::Canceled),
            _ => Ok(()),
        }
    }
}
