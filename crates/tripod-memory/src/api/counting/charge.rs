//! Charges the bytes of an allocation account to a budget.
//!
//! An allocator cannot wait, so the memory of an account is charged afterwards: each collection
//! adjusts a reservation to the bytes of the account. Bytes that do not fit are not reserved, so
//! the budget is never exceeded, but they are reported.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::AllocationAccount;
use crate::api::budget::Budget;
use crate::api::reserve::{Reservation, ReserveError};
use crate::engine::collector;
use crate::engine::housekeeping::ChargedAccount;
use crate::sync::try_lock::TryLock;

/// How many times to try growing the reservation; bytes that still do not fit stay uncharged until
/// the next collection. One attempt is not enough, because the free room may change between two
/// attempts.
const ATTEMPTS: usize = 4;

/// Keeps the bytes of an [`AllocationAccount`] reserved until it is dropped; comes from
/// [`Budget::follow`].
///
/// # Examples
/// ```
/// # use tripod_memory::{AllocationAccount, MemoryManager};
/// static PARSER: AllocationAccount = AllocationAccount::new("parser");
/// let memory = MemoryManager::builder().build()?;
/// let charge = memory.budget("ingest").create()?.follow(&PARSER);
/// assert_eq!((charge.account().name(), charge.budget_path()), ("parser", "ingest"));
/// // Nothing is counted without a `CountingAllocator`.
/// assert_eq!((charge.bytes(), charge.uncharged_bytes()), (0, 0));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct AccountCharge {
    followed: Arc<Followed>,
}

/// The state of an `AccountCharge` that the collector updates.
pub(crate) struct Followed {
    account: &'static AllocationAccount,
    reservation: Reservation,
    /// Bytes without room in the budget. Statistics only, so Relaxed.
    uncharged: AtomicU64,
    lock: TryLock,
}

impl Budget {
    /// Reserves the bytes that are allocated under `account`, as far as this budget and those above
    /// have room, and adjusts the reservation at every collection.
    ///
    /// So memory that a [`CountingAllocator`](crate::CountingAllocator) counts shares a budget with
    /// buffers and reservations. It is charged with a delay: the account may exceed the reservation
    /// until the next collection, which is about a second later with background collection.
    /// [`AccountCharge::uncharged_bytes`] and
    /// [`MemoryStats::uncharged_bytes`](crate::MemoryStats::uncharged_bytes) report bytes that did
    /// not fit. An account that is followed twice is reserved twice.
    ///
    /// # Examples
    /// ```standalone_crate
    /// use std::time::{Duration, Instant};
    /// use tripod_memory::{AllocationAccount, CountingAllocator, MemoryManager};
    ///
    /// #[global_allocator]
    /// static ALLOCATOR: CountingAllocator = CountingAllocator::new();
    ///
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    ///
    /// fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let memory = MemoryManager::builder().budget_bytes(10_000).build()?;
    ///     let charge = memory.root().follow(&PARSER);
    ///     let tree = {
    ///         let _scope = PARSER.enter();
    ///         vec![0_u8; 8000]
    ///     };
    ///     memory.collect(Instant::now(), Duration::from_millis(1));
    ///     assert_eq!((charge.bytes(), memory.stats().reserved_bytes), (8000, 8000));
    ///     assert!(memory.try_reserve(3000).is_err());
    ///     # drop(tree);
    ///     Ok(())
    /// }
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn follow(&self, account: &'static AllocationAccount) -> AccountCharge {
        let followed = Arc::new(Followed {
            account,
            reservation: Reservation::empty(self),
            uncharged: AtomicU64::new(0),
            lock: TryLock::default(),
        });
        followed.catch_up();
        self.engine().housekeeping.accounts.add(&followed);
        collector::wake();
        AccountCharge { followed }
    }
}

impl AccountCharge {
    /// Returns the account.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{AllocationAccount, MemoryManager};
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    /// let memory = MemoryManager::builder().build()?;
    /// assert!(std::ptr::eq(memory.root().follow(&PARSER).account(), &PARSER));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn account(&self) -> &'static AllocationAccount {
        self.followed.account
    }

    /// Returns how many bytes are reserved for the account.
    ///
    /// # Examples
    /// ```standalone_crate
    /// # use tripod_memory::{AllocationAccount, CountingAllocator, MemoryManager};
    /// #[global_allocator]
    /// static ALLOCATOR: CountingAllocator = CountingAllocator::new();
    ///
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    ///
    /// fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let scope = PARSER.enter();
    ///     let words = vec![0_u64; 1000];
    ///     drop(scope);
    ///     let memory = MemoryManager::builder().build()?;
    ///     assert_eq!(memory.root().follow(&PARSER).bytes(), 8000);
    ///     # drop(words);
    ///     Ok(())
    /// }
    /// ```
    pub fn bytes(&self) -> u64 {
        self.followed.reservation.bytes()
    }

    /// Returns how many of the account's bytes did not fit into the budget at the last collection.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{AllocationAccount, MemoryManager};
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let charge = memory.root().follow(&PARSER);
    /// // Nothing is counted without a `CountingAllocator`.
    /// assert_eq!((charge.bytes(), charge.uncharged_bytes()), (0, 0));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn uncharged_bytes(&self) -> u64 {
        self.followed.uncharged_bytes()
    }

    /// Returns the path of the budget to which the account is charged.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{AllocationAccount, MemoryManager};
    /// static PARSER: AllocationAccount = AllocationAccount::new("parser");
    /// let memory = MemoryManager::builder().build()?;
    /// let ingest = memory.budget("ingest").create()?;
    /// assert_eq!(ingest.follow(&PARSER).budget_path(), "ingest");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn budget_path(&self) -> &str {
        self.followed.reservation.budget_path()
    }
}

impl fmt::Debug for AccountCharge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AccountCharge")
            .field("account", &self.account().name())
            .field("budget", &self.budget_path())
            .field("bytes", &self.bytes())
            .field("uncharged_bytes", &self.uncharged_bytes())
            .finish()
    }
}

impl Followed {
    fn grow_by(&self, bytes: u64) {
        let mut more = bytes;
        for _ in 0..ATTEMPTS {
            if more == 0 {
                return;
            }
            more = match self.reservation.try_grow(more) {
                Ok(()) => return,
                Err(ReserveError::WouldWait { free_bytes, .. }) => more.min(free_bytes),
                Err(ReserveError::Unsatisfiable { budget_bytes, .. }) => {
                    budget_bytes.saturating_sub(self.reservation.bytes())
                }
                Err(ReserveError::Deadlock { .. } | ReserveError::Stalled { .. }) => {
                    unreachable!("growing does not wait")
                }
            };
        }
    }
}

impl ChargedAccount for Followed {
    fn catch_up(&self) {
        // Without this lock, two threads at once would each add the missing bytes.
        let Some(_guard) = self.lock.try_lock() else { return };
        let wanted = self.account.bytes();
        let held = self.reservation.bytes();
        if wanted < held {
            self.reservation.shrink(held - wanted);
        } else {
            self.grow_by(wanted - held);
        }
        let uncharged = wanted.saturating_sub(self.reservation.bytes());
        self.uncharged.store(uncharged, Ordering::Relaxed);
    }

    fn uncharged_bytes(&self) -> u64 {
        self.uncharged.load(Ordering::Relaxed)
    }
}

impl fmt::Debug for Followed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Followed")
            .field("account", &self.account.name())
            .field("reservation", &self.reservation)
            .finish_non_exhaustive()
    }
}
