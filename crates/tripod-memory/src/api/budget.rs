//! Budgets: the nodes of the tree of limits.

use std::fmt;
use std::ptr::NonNull;
use std::sync::Arc;

use crate::accounting::handle::{self, LEN_MAX, NO_CLASS};
use crate::accounting::ledger::{NodeId, ROOT};
use crate::api::acquire_when_free::AcquireWhenFree;
use crate::api::buffer::{AcquireError, Buffer, Contents};
use crate::api::reserve::{Reservation, Reserve, ReserveError};
use crate::engine::local;
use crate::engine::record::{BudgetRecord, ROOT_NAME};
use crate::engine::{Engine, large};

/// A hard limit in bytes on the memory that is reserved and handed out through it and the budgets
/// below.
///
/// A request succeeds only if this budget and all above it have room. A limit is not a guarantee:
/// the limits of children may add up to more than their parent's. Only an
/// [overdraft](Reservation::grow) exceeds a limit.
///
/// Handles are cheap to clone, and all clones refer to the same budget. A budget exists as long as
/// its manager's memory, even without handles, unless it is [removed](Self::remove).
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
/// let uploads = memory.budget("uploads").limit_bytes(64 << 10).create()?;
///
/// let upload = uploads.try_reserve(48 << 10)?;
/// assert!(uploads.try_reserve(48 << 10).is_err());
/// assert!(memory.try_reserve(48 << 10).is_ok());
/// drop(upload);
/// assert_eq!((uploads.used_bytes(), uploads.peak_bytes()), (0, 48 << 10));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Budget {
    handle: Arc<Handle>,
    record: Arc<BudgetRecord>,
    /// A copy of the record's tag, to save an indirection.
    tag: u64,
}

impl fmt::Debug for Budget {
    /// Prints only properties for which no lock is needed.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Budget")
            .field("path", &self.path())
            .field("limit_bytes", &self.limit_bytes())
            .finish_non_exhaustive()
    }
}

/// Shared by all `Budget` handles of a manager. When the last of them is dropped, this closes the
/// engine.
#[derive(Debug)]
struct Handle {
    engine: Arc<Engine>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.engine.close();
    }
}

impl Budget {
    pub(crate) fn root(engine: Arc<Engine>) -> Self {
        let record = engine.root();
        Self::of(Arc::new(Handle { engine }), record)
    }

    fn of(handle: Arc<Handle>, record: Arc<BudgetRecord>) -> Self {
        Self { handle, tag: record.tag, record }
    }

    /// Returns the names on the path from below the root to this budget, joined by `/`.
    ///
    /// Errors use this path, as does the label `budget` of metrics. The root's path is `root`.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let parse = memory.budget("ingest").create()?.budget("parse").create()?;
    /// assert_eq!((parse.path(), memory.root().path()), ("ingest/parse", "root"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn path(&self) -> &str {
        &self.record.path
    }

    /// Returns the metrics of the budget's manager, for Tripod's other crates.
    #[doc(hidden)]
    #[must_use]
    pub fn part_metrics(&self) -> &tripod_metrics::PartMetrics {
        &self.engine().meter.part
    }

    /// Returns the limit in bytes, which is the lowest on the budget's path; `u64::MAX` means
    /// unlimited.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let ingest = memory.budget("ingest").limit_bytes(1 << 20).create()?;
    /// assert_eq!((ingest.limit_bytes(), memory.root().limit_bytes()), (1 << 20, u64::MAX));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn limit_bytes(&self) -> u64 {
        self.record.limit_bytes()
    }

    /// Changes the limit in bytes, while the budget is in use; `u64::MAX` means unlimited, and 0
    /// refuses everything.
    ///
    /// A lower limit of a budget above still applies, and budgets below that have no limit of their
    /// own follow this one. No memory is taken from its holder: use beyond the new limit is an
    /// [overdraft](Reservation::grow). Waiting requests that now fit are served, and requests above
    /// the new limit end with `Unsatisfiable`.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let tenant = memory.budget("tenant").limit_bytes(400).create()?;
    /// tenant.set_limit_bytes(800);
    /// let reservation = tenant.try_reserve(700)?;
    /// memory.root().set_limit_bytes(500);
    /// assert_eq!((tenant.limit_bytes(), tenant.used_bytes()), (500, 700));
    /// # drop(reservation);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn set_limit_bytes(&self, bytes: u64) {
        self.engine().set_limit(self.node(), bytes);
    }

    /// Returns the bytes that are currently reserved and handed out through this budget and those
    /// below.
    ///
    /// Idle pooled buffers do not count. The heap that a scheduler counts against this budget does.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let ingest = memory.budget("ingest").create()?;
    /// let parse = ingest.budget("parse").create()?;
    /// let buffer = ingest.acquire(4096)?;
    /// let reservation = parse.try_reserve(1000)?;
    /// assert_eq!((ingest.used_bytes(), parse.used_bytes()), (5096, 1000));
    /// drop((buffer, reservation));
    /// assert_eq!(ingest.used_bytes(), 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn used_bytes(&self) -> u64 {
        self.engine().node_bytes(self.record.node).0
    }

    /// Returns the highest value of [`used_bytes`](Self::used_bytes) so far. The root's peak
    /// includes idle memory too.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let ingest = memory.budget("ingest").create()?;
    /// drop(ingest.try_reserve(1000)?);
    /// assert_eq!((ingest.used_bytes(), ingest.peak_bytes()), (0, 1000));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn peak_bytes(&self) -> u64 {
        self.engine().node_bytes(self.record.node).1
    }

    /// Starts the configuration of a budget below this one.
    ///
    /// The name must not be empty or contain `/`, and a budget directly below the root must not be
    /// called `root`.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
    /// let ingest = memory.budget("ingest").limit_bytes(1 << 19).create()?;
    /// let parse = ingest.budget("parse").create()?;
    /// assert_eq!((parse.path(), parse.limit_bytes()), ("ingest/parse", 1 << 19));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn budget(&self, name: &str) -> BudgetBuilder {
        BudgetBuilder {
            parent: self.clone(),
            name: name.to_owned(),
            limit_bytes: None,
            wipes: false,
        }
    }

    /// Removes the budget, so that another can take its place. A manager has room for 4,095
    /// budgets.
    ///
    /// The budget is removed only if this is its last handle, all its memory is released, its
    /// spillers are unregistered, and the budgets below it are removed. The background collector
    /// must not be looking at the budget at that moment either. After a refusal,
    /// [`create`](BudgetBuilder::create) returns a new handle with which to try again.
    ///
    /// # Errors
    /// [`BudgetError::InUse`] otherwise, and for the root.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{BudgetError, MemoryManager};
    /// let memory = MemoryManager::builder().build()?;
    /// let customer = memory.budget("customer-17").limit_bytes(1 << 20).create()?;
    /// let buffer = customer.acquire(4096)?;
    /// assert!(matches!(customer.remove(), Err(BudgetError::InUse { .. })));
    /// drop(buffer);
    /// memory.budget("customer-17").limit_bytes(1 << 20).create()?.remove()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn remove(self) -> Result<(), BudgetError> {
        if self.engine().remove_child(&self.record) {
            Ok(())
        } else {
            Err(BudgetError::InUse { budget: self.record.path.clone() })
        }
    }

    /// Reserves `bytes`, and waits until they are free.
    ///
    /// See [`Reserve`] for the order of requests, cancellation and errors.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let first = memory.reserve(800).await?;
    /// let (second, ()) = tokio::join!(memory.reserve(600), async { drop(first) });
    /// assert_eq!(second?.bytes(), 600);
    /// # Ok(())
    /// # }
    /// ```
    pub fn reserve(&self, bytes: u64) -> Reserve {
        Reserve::new(self.clone(), bytes)
    }

    /// Reserves `bytes`, and blocks the thread until they are free. It needs no async runtime.
    ///
    /// The request waits in the same line as those of [`reserve`](Self::reserve).
    ///
    /// # Deadlocks
    /// Do not call this in async code: the task that holds the memory may need the blocked thread.
    ///
    /// In a rayon job, do not start parallel work (`par_iter`, `join`, `scope`, or a library that
    /// uses them) while you hold a reservation. A thread that waits for such work runs other jobs
    /// meanwhile. If one of them blocks here, it may wait for memory that its own thread holds.
    /// Instead, reserve on a thread outside the pool, and move the reservation into the job. A
    /// [`stall_timeout`](crate::MemoryManagerBuilder::stall_timeout) turns such a deadlock into an
    /// error.
    ///
    /// # Errors
    /// The same as for [`Reserve`](Reserve#output).
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let images = memory.budget("images").create()?;
    /// std::thread::scope(|scope| {
    ///     for bytes in [600, 700, 200] {
    ///         // A thread starts only when there is room for its work.
    ///         let reservation = images.reserve_blocking(bytes)?;
    ///         scope.spawn(move || vec![0_u8; reservation.bytes() as usize].len());
    ///     }
    ///     Ok::<(), tripod_memory::ReserveError>(())
    /// })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn reserve_blocking(&self, bytes: u64) -> Result<Reservation, ReserveError> {
        pollster::block_on(self.reserve(bytes))
    }

    /// Reserves `bytes` if [`reserve`](Self::reserve) would not have to wait.
    ///
    /// It fails while an earlier request waits for room in a budget that this one needs too, even
    /// if there is enough room for `bytes`. The exception is an earlier request that this one [may
    /// pass](crate::Reserve#order). Zero bytes are always granted. This method does not call
    /// [spillers](crate::Spill).
    ///
    /// # Errors
    /// [`ReserveError::Unsatisfiable`] if a budget on the path is smaller than `bytes`,
    /// [`ReserveError::WouldWait`] if there is no room or other requests come first.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, ReserveError};
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let ingest = memory.budget("ingest").limit_bytes(600).create()?;
    /// let reservation = ingest.try_reserve(400)?;
    /// let refused = ingest.try_reserve(300).unwrap_err();
    /// assert!(matches!(refused, ReserveError::WouldWait { free_bytes: 200, .. }));
    /// drop(reservation);
    /// assert_eq!(ingest.try_reserve(300)?.bytes(), 300);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[inline]
    pub fn try_reserve(&self, bytes: u64) -> Result<Reservation, ReserveError> {
        self.try_reserve_with(bytes, false)
    }

    #[inline]
    pub(super) fn try_reserve_with(
        &self,
        bytes: u64,
        can_wait: bool,
    ) -> Result<Reservation, ReserveError> {
        let record = &*self.record;
        let last = local::with_cache(record.entry, |cache| {
            let is_taken = |place| record.engine.is_taken(cache, place);
            cache.reserve_last(record.node, bytes, is_taken)
        });
        if last != Some(true) {
            self.reserve_older(bytes, can_wait)?;
        }
        Ok(Reservation::granted(&self.record, bytes))
    }

    #[cold]
    #[inline(never)]
    fn reserve_older(&self, bytes: u64, can_wait: bool) -> Result<(), ReserveError> {
        let BudgetRecord { entry, node, .. } = *self.record;
        let attempt = local::with_cache(entry, |cache| {
            let attempt = cache.reserve(node, bytes);
            self.engine().yield_revoked(cache, attempt.must_yield);
            attempt.outcome
        });
        if attempt == Some(true) {
            Ok(())
        } else {
            self.engine().try_reserve(node, bytes, can_wait)
        }
    }

    /// Hands out a buffer of `len` zeroes, charged to this budget and those above.
    ///
    /// The buffer comes from the manager's pool of the smallest size class that holds `len`; from
    /// 64 bytes on, the default classes leave at most a fifth unused. A length above the largest
    /// class is mapped and unmapped individually. A length of 0 gives an empty buffer, which has no
    /// memory and is not counted.
    ///
    /// Zeroing reused memory costs far more than the buffer itself, so prefer
    /// [`acquire_empty`](Self::acquire_empty) if you append. A buffer whose pages are fresh from
    /// the system is not touched.
    ///
    /// This method never waits for room: it uses free memory even while reservations wait (see
    /// [`Reserve`]), and returns idle buffers of other classes to the system before it fails. It
    /// does not call [spillers](crate::Spill).
    ///
    /// # Errors
    /// See [`AcquireError`]. Nothing is charged then.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{AcquireError, MemoryManager};
    /// let memory = MemoryManager::builder().budget_bytes(5000).build()?;
    /// let page = memory.acquire(4096)?;
    /// let refused = memory.acquire(1024).unwrap_err();
    /// assert!(matches!(refused, AcquireError::OverBudget { free_bytes: 904, .. }));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[inline]
    pub fn acquire(&self, len: usize) -> Result<Buffer, AcquireError> {
        match self.acquire_newest(len) {
            Some(buffer) => Ok(buffer.zeroed()),
            None => self.acquire_older(len, Contents::Zeroes),
        }
    }

    /// Hands out a buffer with room for `capacity` bytes, none of which are visible yet.
    ///
    /// Write, read or extend into it. Only what you append becomes visible, so nothing has to be
    /// zeroed: this is the fastest way to get a buffer. Otherwise it works like
    /// [`acquire`](Self::acquire).
    ///
    /// # Errors
    /// See [`AcquireError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// use std::io::Write;
    ///
    /// let memory = MemoryManager::builder().build()?;
    /// let ingest = memory.budget("ingest").create()?;
    /// let mut answer = ingest.acquire_empty(4096)?;
    /// write!(answer, "{} bytes are free", answer.capacity())?;
    /// assert_eq!(&answer[..], b"4096 bytes are free");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[inline]
    pub fn acquire_empty(&self, capacity: usize) -> Result<Buffer, AcquireError> {
        let mut buffer = self.acquire_unwiped(capacity)?;
        buffer.clear();
        Ok(buffer)
    }

    /// Like [`acquire`](Self::acquire), but waits until there is room.
    ///
    /// [`AcquireWhenFree`] describes the order in which waiting requests are served.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let memory = MemoryManager::builder().build()?;
    /// let ingest = memory.budget("ingest").limit_bytes(4096).create()?;
    /// let first = ingest.acquire(4096)?;
    /// let (second, ()) = tokio::join!(ingest.acquire_when_free(100), async { drop(first) });
    /// assert_eq!(second?.len(), 100);
    /// # Ok(())
    /// # }
    /// ```
    pub fn acquire_when_free(&self, len: usize) -> AcquireWhenFree {
        AcquireWhenFree::new(self.clone(), len)
    }

    /// Like [`acquire`](Self::acquire), but the bytes are not zeroed: **they may be data of an
    /// earlier user,** from any budget of the manager that does not
    /// [wipe](BudgetBuilder::wipe_on_release).
    ///
    /// This is for code that needs a slice to fill, and overwrites or cuts off every byte.
    ///
    /// # Errors
    /// See [`AcquireError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// use std::io::Read;
    ///
    /// let memory = MemoryManager::builder().build()?;
    /// let mut buffer = memory.acquire_unwiped(64 << 10)?;
    /// let len = std::fs::File::open("Cargo.toml")?.read(&mut buffer)?;
    /// buffer.truncate(len);
    /// assert!(buffer.starts_with(b"[package]"));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[inline]
    pub fn acquire_unwiped(&self, len: usize) -> Result<Buffer, AcquireError> {
        match self.acquire_newest(len) {
            Some(buffer) => Ok(buffer),
            None => self.acquire_older(len, Contents::Any),
        }
    }

    /// The capacity that is charged for a buffer of `len` bytes.
    pub(crate) fn capacity_of(&self, len: usize) -> Result<usize, AcquireError> {
        self.engine().buffer_size(len).map(|size| size.capacity_bytes as usize)
    }

    /// The fast path: takes a buffer of the root budget from the thread's cache.
    #[inline(always)]
    fn acquire_newest(&self, len: usize) -> Option<Buffer> {
        let newest = local::with_cache(handle::entry(self.tag), |cache| {
            cache.acquire_newest(len, |place| self.engine().is_taken(cache, place))
        });
        let (slot, class) = newest?.or_else(|| self.acquire_in_burst(len))?;
        Some(Buffer::new(slot, len, class, self.tag))
    }

    /// Takes a buffer of the root budget, with its class, from the thread's cache when the newest
    /// one is gone.
    ///
    /// A thread that takes many buffers in a row gets all but the first here. The root needs no
    /// credit, and the result fits into registers, so this takes half the instructions of
    /// [`acquire_older`](Self::acquire_older). Like all code after the fast path, it is marked
    /// cold, so that the fast path has no taken jump.
    #[cold]
    #[inline(never)]
    fn acquire_in_burst(&self, len: usize) -> Option<(NonNull<u8>, usize)> {
        local::with_cache(handle::entry(self.tag), |cache| {
            let class = cache.sure_class(len);
            let attempt = cache.acquire(class, len, ROOT);
            self.engine().yield_revoked(cache, attempt.must_yield);
            Some((attempt.outcome?, class))
        })?
    }

    /// Acquires a buffer of any budget and length: first from the thread's cache, then from the
    /// engine.
    #[cold]
    #[inline(never)]
    fn acquire_older(&self, len: usize, contents: Contents) -> Result<Buffer, AcquireError> {
        let record = &*self.record;
        let class = record.engine.classes.class_of(len).unwrap_or(NO_CLASS);
        let older = local::with_cache(record.entry, |cache| {
            let attempt = cache.acquire(class, len, record.node);
            record.engine.yield_revoked(cache, attempt.must_yield);
            attempt.outcome
        });
        match older {
            Some(Some(slot)) => Ok(Buffer::new(slot, len, class, self.tag).with(contents)),
            _ => self.acquire_slowly(len, contents),
        }
    }

    #[cold]
    fn acquire_slowly(&self, len: usize, contents: Contents) -> Result<Buffer, AcquireError> {
        if len == 0 {
            return Ok(Buffer::empty());
        }
        self.find(len, contents).inspect_err(|_| self.engine().meter.refused())
    }

    fn find(&self, len: usize, contents: Contents) -> Result<Buffer, AcquireError> {
        let class = self.engine().classes.class_of(len);
        let found = match class {
            Some(class) => self.engine().acquire_slowly(self.node(), class, len),
            None => {
                let capacity = large::capacity(len);
                let capacity = capacity.ok_or(AcquireError::TooLong { len, max_bytes: LEN_MAX })?;
                self.engine().acquire_large(self.node(), capacity, len)
            }
        };
        let found = found.map_err(|denied| self.record.acquire_error(denied))?;
        Ok(Buffer::of_found(found, len, class.unwrap_or(NO_CLASS), self.tag, contents))
    }

    pub(crate) fn engine(&self) -> &Engine {
        &self.handle.engine
    }

    pub(crate) fn own_record(&self) -> Arc<BudgetRecord> {
        Arc::clone(&self.record)
    }

    pub(crate) fn record(&self) -> &BudgetRecord {
        &self.record
    }

    pub(crate) fn node(&self) -> NodeId {
        self.record.node
    }
}

/// Configures a budget before it is created; comes from [`Budget::budget`].
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().build()?;
/// let ingest = memory.budget("ingest").limit_bytes(1 << 20).create()?;
/// assert_eq!((ingest.path(), ingest.limit_bytes()), ("ingest", 1 << 20));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a budget exists only once it is created"]
pub struct BudgetBuilder {
    parent: Budget,
    name: String,
    limit_bytes: Option<u64>,
    wipes: bool,
}

impl BudgetBuilder {
    /// Sets the limit in bytes. Default: the parent's limit, even if that limit changes later.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// let all = memory.budget("all");
    /// let some = memory.budget("some").limit_bytes(400);
    /// assert_eq!((all.create()?.limit_bytes(), some.create()?.limit_bytes()), (1000, 400));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn limit_bytes(mut self, bytes: u64) -> Self {
        self.limit_bytes = Some(bytes);
        self
    }

    /// Sets whether buffers are zeroed when they are released, so that their bytes neither stay in
    /// idle memory nor reach a caller of [`acquire_unwiped`](Budget::acquire_unwiped). Default: no,
    /// unless a budget above wipes; then this one always does.
    ///
    /// Wiping covers the whole capacity of all pooled memory of the budget: buffers (including
    /// those that reservations pay for) and collections in its allocator. Each release then writes
    /// that capacity; other budgets pay nothing. A pool of objects reuses its objects as its
    /// `reset` leaves them.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let tenant = memory.budget("tenant").wipe_on_release(true).create()?;
    /// tenant.acquire(6)?.copy_from_slice(b"secret");
    /// assert_eq!(&memory.acquire_unwiped(6)?[..], [0; 6]);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn wipe_on_release(mut self, is_wanted: bool) -> Self {
        self.wipes = is_wanted;
        self
    }

    /// Creates the budget, or returns the existing one with this name and limit.
    ///
    /// # Errors
    /// See [`BudgetError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{BudgetError, MemoryManager};
    /// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
    /// memory.budget("cache").limit_bytes(400).create()?;
    /// memory.budget("cache").limit_bytes(400).create()?;
    /// let other = memory.budget("cache").limit_bytes(500).create();
    /// assert!(matches!(other, Err(BudgetError::OtherLimit { existing_bytes: 400, .. })));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn create(self) -> Result<Budget, BudgetError> {
        self.check()?;
        let Budget { handle, record: parent, .. } = self.parent;
        let record = handle.engine.child(&parent, &self.name, self.limit_bytes, self.wipes)?;
        handle.engine.meter.watch_budget(&handle.engine, &record)?;
        Ok(Budget::of(handle, record))
    }

    fn check(&self) -> Result<(), BudgetError> {
        let reserved = self.parent.node() == ROOT && self.name == ROOT_NAME;
        if self.name.is_empty() || self.name.contains('/') || reserved {
            return Err(BudgetError::InvalidName { name: self.name.clone() });
        }
        if self.limit_bytes == Some(0) {
            return Err(BudgetError::ZeroLimit { name: self.name.clone() });
        }
        Ok(())
    }
}

/// Why [`BudgetBuilder::create`] refused a budget, or [`Budget::remove`] did not remove it.
///
/// # Examples
/// ```
/// # use tripod_memory::{BudgetError, MemoryManager};
/// let memory = MemoryManager::builder().budget_bytes(1000).build()?;
/// let refused = memory.budget("a/b").create().unwrap_err();
/// assert!(matches!(refused, BudgetError::InvalidName { .. }));
/// let refused = memory.budget("cache").limit_bytes(2000).create().unwrap_err();
/// assert_eq!(
///     refused.to_string(),
///     "budget `cache` has a limit of 2000 bytes, above the 1000 of `root`"
/// );
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BudgetError {
    /// The name is empty, contains `/`, or is reserved for the root.
    #[error("invalid budget name `{name}`; it must not be empty, contain `/` or be `root`")]
    InvalidName {
        /// The requested name.
        name: String,
    },
    /// The limit is 0, so the budget could grant nothing.
    #[error("budget `{name}` has a limit of 0 bytes")]
    ZeroLimit {
        /// The requested name.
        name: String,
    },
    /// The limit is above the parent's, so it could never be reached.
    #[error(
        "budget `{name}` has a limit of {asked_bytes} bytes, above the {parent_bytes} of `{parent}`"
    )]
    AboveParent {
        /// The requested name.
        name: String,
        /// The requested limit in bytes.
        asked_bytes: u64,
        /// The parent's path.
        parent: Arc<str>,
        /// The parent's limit in bytes.
        parent_bytes: u64,
    },
    /// A budget with this name exists, and has another limit.
    #[error("budget `{budget}` exists with a limit of {existing_bytes} bytes, not {asked_bytes}")]
    OtherLimit {
        /// The budget's path.
        budget: Arc<str>,
        /// The requested limit in bytes.
        asked_bytes: u64,
        /// The existing limit in bytes.
        existing_bytes: u64,
    },
    /// The manager has as many budgets as it supports.
    #[error("the manager already has {max} budgets, the maximum")]
    TooMany {
        /// The highest number of budgets below the root.
        max: usize,
    },
    /// The budget cannot be removed: memory is charged to it, or it has other handles or budgets
    /// below it.
    #[error(
        "budget `{budget}` is in use: drop its buffers, reservations, other handles and the budgets below it"
    )]
    InUse {
        /// The path of the budget.
        budget: Arc<str>,
    },
    /// The metrics collector refused the budget's metrics; the budget itself was created.
    #[error("cannot register the metrics of the budget: {0}")]
    Metrics(#[from] tripod_metrics::LabelError),
    /// A budget with this name exists, and does not [wipe](BudgetBuilder::wipe_on_release).
    #[error("budget `{budget}` exists, and does not wipe its buffers")]
    NotWiping {
        /// The budget's path.
        budget: Arc<str>,
    },
}
