//! Registration of [spillers](Spill).

use std::sync::Arc;

use crate::api::budget::Budget;
use crate::api::manager::MemoryManager;
use crate::engine::housekeeping::spillers::{Spill, SpillRegistration};

impl MemoryManager {
    /// Registers a spiller that holds memory of the root. It is called to free memory while a
    /// request or a task waits, or the counted heap exceeds the budget.
    ///
    /// The spiller is called until the registration or the spiller itself is dropped. Memory of the
    /// root does not help a request that waits for room in a budget below it: register a spiller
    /// that holds memory of such a budget with [`Budget::register_spiller`].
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
        self.root().register_spiller(spiller)
    }
}

impl Budget {
    /// Registers a spiller that holds memory of this budget. It is called while this budget or one
    /// above is overdrawn, or lacks room for a waiting request or task.
    ///
    /// Works like [`MemoryManager::register_spiller`], which has an example.
    ///
    /// # Examples
    /// ```
    /// # use std::sync::{Arc, Mutex};
    /// # use std::time::{Duration, Instant};
    /// # use tripod_memory::{MemoryManager, Reservation, Spill};
    /// struct Rows(Mutex<Option<Reservation>>);
    ///
    /// impl Spill for Rows {
    ///     fn spillable_bytes(&self) -> u64 {
    ///         self.0.lock().unwrap().as_ref().map_or(0, Reservation::bytes)
    ///     }
    ///
    ///     fn spill(&self, _wanted_bytes: u64) -> u64 {
    ///         self.0.lock().unwrap().take().map_or(0, |rows| rows.bytes())
    ///     }
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().background_collection(false).build()?;
    /// let sort = memory.budget("sort").limit_bytes(1000).create()?;
    /// let rows = Arc::new(Rows(Mutex::new(Some(sort.try_reserve(900)?))));
    /// let _registration = sort.register_spiller(&rows);
    /// let (granted, collected) = tokio::join!(sort.reserve(500), async {
    ///     memory.collect(Instant::now(), Duration::from_millis(1))
    /// });
    /// assert_eq!((granted?.bytes(), collected.spilled_bytes), (500, 900));
    /// # Ok(())
    /// # }
    /// ```
    pub fn register_spiller<S: Spill + 'static>(&self, spiller: &Arc<S>) -> SpillRegistration {
        let registration = self
            .engine()
            .housekeeping
            .spillers
            .register((self.node(), Some(self.own_record())), spiller);
        // A request may already be waiting.
        self.engine().wake_for_waiters();
        registration
    }
}
