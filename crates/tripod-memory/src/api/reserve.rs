//! Reservations: bytes that the caller allocates elsewhere, and the wait for them.

use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use crate::accounting::queue::MemoryRequest;
use crate::api::budget::Budget;
use crate::api::buffer::{AcquireError, Buffer, Contents};
use crate::api::wait::{BudgetWait, WaitStage};
use crate::engine::local;
use crate::engine::pointers::RecordPtr;
use crate::engine::record::BudgetRecord;
use crate::engine::reserved_buffers::Payer;
use crate::engine::waiters::WaitFailure;
use crate::sync::{AtomicU64, Ordering};

/// A future that waits for a [`Reservation`]; comes from [`Budget::reserve`].
///
/// # Order
/// The waiting reservations of a manager are served by priority, then in the order of their first
/// poll. A request that does not fit blocks later ones that need the same full budget, however
/// small they are, so large requests are not starved. Requests that do not need that budget
/// continue: a full child does not block its siblings.
///
/// The [buffers](crate::AcquireWhenFree) of each budget wait in a line of their own. A request
/// passes the requests of another line if it leaves them room. Once the first request has waited
/// for a second, the other lines alternately pass freely and wait for it, so that neither side
/// waits for ever.
///
/// [`acquire`](Budget::acquire) and [`Reservation::try_grow`] do not queue. Their callers already
/// run, and waiting requests may depend on them to finish: if they had to queue too, neither would
/// ever continue.
///
/// While a request waits, [spillers](crate::Spill) are called to free memory.
///
/// # Cancel-safety
/// The future can be dropped at any time. A queued request is removed, and bytes that were granted
/// but not yet taken go to the next request.
///
/// # Output
/// [`ReserveError::Unsatisfiable`] if a budget on the path is smaller than the request: at once, or
/// when its [limit is lowered](Budget::set_limit_bytes). [`ReserveError::Deadlock`] if a task waits
/// for its own reservation, and [`ReserveError::Stalled`] if the manager has a timeout for that.
///
/// # Panics
/// If it is polled after completion.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
/// let held = memory.reserve(800).await?;
/// // The first request does not fit yet, and the second one does not overtake it.
/// let (large, small) = tokio::join!(memory.reserve(900), async {
///     let refused = memory.try_reserve(100).is_err();
///     drop(held);
///     refused
/// });
/// assert_eq!((large?.bytes(), small), (900, true));
/// # Ok(())
/// # }
/// ```
#[must_use = "a reservation is requested when the future is polled"]
pub struct Reserve {
    wait: BudgetWait,
    bytes: u64,
}

impl Reserve {
    pub(crate) fn new(budget: Budget, bytes: u64) -> Self {
        Self { wait: BudgetWait::new(budget), bytes }
    }

    /// Sets the priority. Requests with a higher one are served first. Default: 0, the lowest.
    ///
    /// A steady stream of a higher priority can starve lower ones.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let held = memory.reserve(1000).await?;
    /// let first = memory.reserve(600);
    /// let second = memory.reserve(600).priority(1);
    /// let served = std::sync::Mutex::new(Vec::new());
    /// let note = |name, reserve: tripod_memory::Reserve| {
    ///     let served = &served;
    ///     async move {
    ///         let _reservation = reserve.await;
    ///         served.lock().unwrap().push(name);
    ///     }
    /// };
    /// tokio::join!(note("ordinary", first), note("urgent", second), async { drop(held) });
    /// assert_eq!(*served.lock().unwrap(), ["urgent", "ordinary"]);
    /// # Ok(())
    /// # }
    /// ```
    pub fn priority(mut self, priority: u8) -> Self {
        self.wait.priority = priority;
        self
    }
}

impl Future for Reserve {
    type Output = Result<Reservation, ReserveError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        assert!(self.wait.stage != WaitStage::Done, "`Reserve` polled after it was ready");
        let request = MemoryRequest::reservation(self.wait.budget.node(), self.bytes);
        ready!(self.wait.poll(request, cx)).map_err(error_of)?;
        self.wait.stage = WaitStage::Done;
        Poll::Ready(Ok(Reservation::granted(self.wait.budget.record(), self.bytes)))
    }
}

fn error_of(failure: WaitFailure) -> ReserveError {
    match failure {
        WaitFailure::TooLarge { needed_bytes, budget_bytes, budget } => {
            ReserveError::Unsatisfiable { needed_bytes, budget_bytes, budget }
        }
        WaitFailure::Deadlock { needed_bytes, holders } => {
            ReserveError::Deadlock { needed_bytes, holders }
        }
        WaitFailure::Stalled { needed_bytes, holders } => {
            ReserveError::Stalled { needed_bytes, holders }
        }
    }
}

impl fmt::Debug for Reserve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reserve")
            .field("bytes", &self.bytes)
            .field("budget", &self.wait.budget.path())
            .field("stage", &self.wait.stage)
            .finish()
    }
}

/// Reserved bytes, released when this is dropped.
///
/// A reservation represents memory that its holder allocates elsewhere. [`acquire`](Self::acquire)
/// turns a part of it into a buffer. Buffers from a budget are charged separately.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
/// let reservation = memory.try_reserve(600)?;
/// reservation.try_grow(300)?;
/// assert!(reservation.try_grow(200).is_err());
/// assert_eq!(reservation.shrink(700), 700);
/// assert_eq!(reservation.bytes(), 200);
/// drop(reservation);
/// assert_eq!(memory.stats().reserved_bytes, 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "a reservation is released when it is dropped"]
pub struct Reservation {
    record: RecordPtr,
    /// The reserved bytes. They are written only under the engine's lock.
    bytes: AtomicU64,
}

impl Reservation {
    /// Wraps `bytes` that are already charged to the budget.
    #[inline]
    pub(crate) fn granted(record: &BudgetRecord, bytes: u64) -> Self {
        Self { record: RecordPtr::new(record), bytes: AtomicU64::new(bytes) }
    }

    /// Creates a reservation without bytes.
    #[cfg(feature = "sealed")]
    pub(crate) fn empty(budget: &Budget) -> Self {
        budget.engine().begin_empty(budget.node());
        Self::granted(budget.record(), 0)
    }

    /// Returns the number of reserved bytes.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let reservation = memory.try_reserve(600)?;
    /// reservation.shrink(100);
    /// assert_eq!(reservation.bytes(), 500);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Adds `bytes` if they are free, even while other requests wait.
    ///
    /// This never waits, because waiting requests may depend on the reservation's holder to finish.
    ///
    /// # Errors
    /// [`ReserveError::WouldWait`] if they are not free, [`ReserveError::Unsatisfiable`] if the
    /// larger reservation would exceed a budget on its path. The reservation is unchanged then.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, ReserveError};
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let reservation = memory.try_reserve(600)?;
    /// let other = memory.try_reserve(200)?;
    /// reservation.try_grow(200)?;
    /// let refused = reservation.try_grow(100).unwrap_err();
    /// assert!(matches!(refused, ReserveError::WouldWait { free_bytes: 0, .. }));
    /// assert_eq!(reservation.bytes(), 800);
    /// # drop(other);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn try_grow(&self, bytes: u64) -> Result<(), ReserveError> {
        self.record.engine.try_grow(self.record.node, &self.bytes, bytes)
    }

    /// Adds `bytes` even if they are not free, for memory that is already allocated.
    ///
    /// This never fails, and never waits for room. Sums stop at `u64::MAX`.
    ///
    /// Bytes beyond a limit are an *overdraft*. Until it ends, all requests that need the overdrawn
    /// budget wait or are refused, idle memory is returned, [spillers](crate::Spill) are called,
    /// and the [pressure](crate::Pressure) shows it.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let reservation = memory.try_reserve(600)?;
    /// reservation.grow(700);
    /// assert_eq!((reservation.bytes(), memory.pressure().overdraft_bytes), (1300, 300));
    /// assert!(memory.try_reserve(1).is_err());
    /// reservation.shrink(400);
    /// assert!(memory.try_reserve(100).is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn grow(&self, bytes: u64) {
        self.record.engine.grow(self.record.node, &self.bytes, bytes);
    }

    /// Hands out a buffer of `len` zeroes, whose capacity is taken out of the reservation.
    ///
    /// So a task that has reserved its memory is not charged twice. If the reservation is too
    /// small, the missing bytes are taken from the budget, provided that they are free. When the
    /// buffer is dropped, its bytes return to the budget and not to the reservation.
    ///
    /// # Errors
    /// See [`AcquireError`]. Small buffers share pages, so the budget may need a little room of its
    /// own for the first of them.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
    /// let reservation = memory.try_reserve(1 << 20)?;
    /// assert!(memory.acquire(512 << 10).is_err());
    /// let buffer = reservation.acquire(512 << 10)?;
    /// assert_eq!((buffer.len(), reservation.bytes()), (512 << 10, 512 << 10));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn acquire(&self, len: usize) -> Result<Buffer, AcquireError> {
        if len == 0 {
            return Ok(Buffer::empty());
        }
        let record = &*self.record;
        let size = record.engine.buffer_size(len)?;
        let payer = Payer { node: record.node, held: &self.bytes };
        let found = record.engine.acquire_reserved(payer, size, len).map_err(|denied| {
            record.engine.meter.refused();
            record.acquire_error(denied)
        })?;
        Ok(Buffer::of_found(found, len, size.class, record.tag, Contents::Zeroes))
    }

    /// Releases up to `bytes`; returns how many were released.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let reservation = memory.try_reserve(600)?;
    /// assert_eq!(reservation.shrink(400), 400);
    /// assert_eq!(reservation.shrink(400), 200);
    /// assert_eq!((reservation.bytes(), memory.stats().reserved_bytes), (0, 0));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn shrink(&self, bytes: u64) -> u64 {
        self.record.engine.shrink(self.record.node, &self.bytes, bytes)
    }
}

impl Drop for Reservation {
    #[inline]
    fn drop(&mut self) {
        let (BudgetRecord { entry, node, .. }, bytes) = (&*self.record, self.bytes());
        // Copy these fields first, because the budget may be removed as soon as its bytes are
        // released.
        let entry = *entry;
        let node = *node;
        let is_left = local::with_cache(entry, |cache| cache.unreserve_last(node, bytes));
        if is_left != Some(true) {
            release_to_engine(self.record, bytes);
        }
    }
}

/// Releases bytes without the fast path. The record is passed by value, because it may be freed at
/// the end.
#[cold]
#[inline(never)]
fn release_to_engine(record: RecordPtr, bytes: u64) {
    let BudgetRecord { engine, entry, node, .. } = *record;
    let attempt = local::with_cache(entry, |cache| cache.unreserve(node, bytes));
    if attempt.is_some_and(|attempt| attempt.must_yield) {
        local::yield_revoked(entry);
    }
    if !attempt.is_some_and(|attempt| attempt.outcome) {
        // This release may be the last one of a closed engine. Keep the engine alive until its
        // method has returned.
        let _held = engine.hold();
        engine.unreserve_slowly(node, bytes);
    }
}

impl fmt::Debug for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reservation")
            .field("bytes", &self.bytes())
            .field("budget", &self.record.path)
            .finish()
    }
}

/// Why bytes could not be reserved.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, ReserveError};
/// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
/// let refused = memory.try_reserve(2000).unwrap_err();
/// assert!(matches!(refused, ReserveError::Unsatisfiable { budget_bytes: 1000, .. }));
/// let reservation = memory.try_reserve(800)?;
/// assert_eq!(
///     memory.try_reserve(300).unwrap_err().to_string(),
///     "300 bytes are not free: budget `root` has 200, and 0 requests wait"
/// );
/// # drop(reservation);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReserveError {
    /// Waiting would not help: the budget is smaller than the request.
    #[error(
        "the reservation needs {needed_bytes} bytes, more than the whole budget `{budget}` of {budget_bytes}"
    )]
    Unsatisfiable {
        /// The total bytes of the reservation after the request.
        needed_bytes: u64,
        /// The budget's limit in bytes.
        budget_bytes: u64,
        /// The budget's path.
        budget: Arc<str>,
    },
    /// The bytes are not free, or other requests come first.
    #[error(
        "{needed_bytes} bytes are not free: budget `{budget}` has {free_bytes}, \
         and {waiting} requests wait"
    )]
    WouldWait {
        /// The requested bytes.
        needed_bytes: u64,
        /// How many bytes the budget has left; may be enough if other requests come first.
        free_bytes: u64,
        /// How many requests of the manager wait.
        waiting: usize,
        /// The path of the lowest budget that lacks room, or at which other requests come first.
        budget: Arc<str>,
    },
    /// The tasks that hold the memory all wait for more, so none of them would ever release it.
    #[error("the wait for {needed_bytes} bytes is a deadlock: {holders}")]
    Deadlock {
        /// The requested bytes.
        needed_bytes: u64,
        /// A human-readable list of the tasks that hold memory, and how much each holds.
        holders: Arc<str>,
    },
    /// The queue has not moved for the
    /// [`stall_timeout`](crate::MemoryManagerBuilder::stall_timeout).
    #[error("the wait for {needed_bytes} bytes has stalled: {holders}")]
    Stalled {
        /// The requested bytes.
        needed_bytes: u64,
        /// A human-readable list of the holders of memory, and how much each holds.
        holders: Arc<str>,
    },
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests;
