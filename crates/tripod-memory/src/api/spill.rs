//! Registration of [spillers](Spill).

use std::sync::Arc;

use crate::api::budget::Budget;
use crate::engine::housekeeping::spillers::{Spill, SpillRegistration};

impl Budget {
    /// Registers a spiller that holds memory of this budget. It is called while this budget or one
    /// above is overdrawn, or lacks room for a waiting request or task.
    ///
    /// The spiller is called until the registration or the spiller itself is dropped. Register it
    /// with the budget whose memory it holds: memory of the root does not help a request that waits
    /// for room in a budget below.
    ///
    /// # Examples
    /// ```
    /// # use std::sync::{Arc, Mutex};
    /// # use tripod_memory::{MemoryManager, Reservation, Spill};
    /// /// Rows that can be written to a file.
    /// struct Rows(Mutex<Option<Reservation>>);
    ///
    /// impl Spill for Rows {
    ///     fn spillable_bytes(&self) -> u64 {
    ///         self.0.lock().unwrap().as_ref().map_or(0, Reservation::bytes)
    ///     }
    ///
    ///     fn spill(&self, _wanted_bytes: u64) -> u64 {
    ///         // A real cache would write them to a file before releasing their bytes.
    ///         let bytes = self.spillable_bytes();
    ///         *self.0.lock().unwrap() = None;
    ///         bytes
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let rows = Arc::new(Rows(Mutex::new(Some(memory.try_reserve(800)?))));
    /// let _registration = memory.register_spiller(&rows);
    ///
    /// let reservation = memory.reserve(600).await?;
    /// assert_eq!((reservation.bytes(), rows.spillable_bytes()), (600, 0));
    /// # Ok(())
    /// # }
    /// ```
    pub fn register_spiller<S: Spill + 'static>(&self, spiller: &Arc<S>) -> SpillRegistration {
        let budget = (self.node(), Some(self.own_record()));
        let registration = self.engine().housekeeping.spillers.register(budget, spiller);
        // A request may already be waiting.
        self.engine().wake_for_waiters();
        registration
    }
}
