//! The pool: hands out blocks and handles damage.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fmt;
use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tripod_metrics::MetricsCollector;

use super::block::{ProtectedBlock, ReadError};
use super::event::{self, BlockId, Event, ProtectedStats, RepairCounters};
use super::lanes::STRIPES_MAX;
use super::repair::RepairOutcome;
use super::repair_history::RepairHistory;
use super::scrubber::{self, ScrubSchedule};
use super::store::{BlockPosition, Slot, Store};
use super::{BLOCK_BYTES, Block, Protection, Shape};
use crate::api::budget::Budget;
use crate::api::reserve::{Reservation, ReserveError};
use crate::engine::meter::MeterError;
use crate::sys::{lost_pages, page_bytes};

/// Blocks of 4 KiB whose bytes are checked when they are read, and repaired if necessary.
///
/// All memory is reserved in a budget and touched when the pool is built, so a commit never fails
/// for lack of memory. Clones refer to the same pool, which exists as long as any clone or block
/// exists.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::ProtectedPool;
/// let memory = MemoryManager::builder().build()?;
/// let pool = ProtectedPool::builder("weights", memory.root()).blocks(32).build()?;
/// let blocks = [pool.acquire()?, pool.acquire()?];
/// assert_eq!(blocks[0].read_verified()?.len(), 4096);
/// // 32 blocks, 4 parity blocks, and checksums.
/// assert!(memory.stats().reserved_bytes > 36 * 4096);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct ProtectedPool {
    inner: Arc<ProtectedPoolState>,
}

impl ProtectedPool {
    /// Starts the configuration of a pool that is charged to `budget`. Its name appears in errors,
    /// events and metrics.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// let pool = ProtectedPool::builder("index", memory.root()).build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn builder(name: &str, budget: &Budget) -> ProtectedPoolBuilder {
        ProtectedPoolBuilder {
            name: name.into(),
            budget: budget.clone(),
            protection: Protection::default(),
            blocks: 1024,
            is_scrubbed_in_background: true,
            survives_poison: false,
            metrics: None,
            listener: None,
        }
    }

    /// Hands out a block of zeroes.
    ///
    /// # Errors
    /// [`PoolFull`] if all blocks are in use.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
    /// let blocks = (0..16).map(|_| pool.acquire()).collect::<Result<Vec<_>, _>>()?;
    /// assert!(pool.acquire().is_err());
    /// drop(blocks);
    /// assert!(pool.acquire().is_ok());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn acquire(&self) -> Result<ProtectedBlock, PoolFull> {
        let ProtectedPoolState { name, shape, blocks, .. } = &*self.inner;
        let Some(Reverse(FreeBlock { index, is_used })) = self.inner.free().pop() else {
            return Err(PoolFull { pool: name.clone(), blocks: *blocks });
        };
        let place = BlockPosition { stripe: index / shape.data, lane: index % shape.data };
        let mut block = ProtectedBlock::new(self.inner.clone(), Slot::new(place));
        if is_used {
            block.store(&[0; BLOCK_BYTES]);
        }
        Ok(block)
    }

    /// Checks as much of the pool as is due at `now`, and repairs damage. The scrubber checks 1 GiB
    /// in 30 seconds, and a smaller pool once in that time.
    ///
    /// This runs in the background unless [that is turned
    /// off](ProtectedPoolBuilder::background_scrubbing). Other threads wait for at most one stripe,
    /// which takes a few microseconds.
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, Instant};
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// let pool = ProtectedPool::builder("weights", memory.root())
    ///     .blocks(160)
    ///     .background_scrubbing(false)
    ///     .build()?;
    /// pool.scrub(Instant::now() + Duration::from_secs(30));
    /// assert_eq!(pool.stats().scrubbed_bytes, 180 * 4096);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn scrub(&self, now: Instant) {
        self.inner.scrub(now);
    }

    /// Returns the pool's statistics.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
    /// let mut block = pool.acquire()?;
    /// let window = block.write()?;
    /// assert_eq!(pool.stats().open_windows, 1);
    /// # drop(window);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn stats(&self) -> ProtectedStats {
        let RepairCounters { detected, repaired, uncorrectable, retired_pages, scrubbed_bytes } =
            &self.inner.tally;
        ProtectedStats {
            detected: detected.get(),
            repaired: repaired.get(),
            uncorrectable: uncorrectable.get(),
            retired_pages: retired_pages.get(),
            scrubbed_bytes: scrubbed_bytes.get(),
            open_windows: self.inner.open_windows(),
        }
    }

    /// The addresses of each block's bytes and checksums, by stripe and member, for tests that
    /// damage them.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
    /// let (bytes, sums) = pool.addresses()[0][17];
    /// assert_eq!((bytes % 4096, sums.len()), (0, 3));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(hidden)]
    pub fn addresses(&self) -> Vec<Vec<(usize, [usize; 3])>> {
        let ProtectedPoolState { store, shape, .. } = &*self.inner;
        let of_stripe = |stripe| {
            (0..shape.members())
                .map(|lane| store.addresses(BlockPosition { stripe, lane }))
                .collect()
        };
        (0..store.stripes()).map(of_stripe).collect()
    }
}

/// The user's listener for events.
struct Listener(Box<dyn Fn(Event) + Send + Sync>);

impl fmt::Debug for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Listener").finish_non_exhaustive()
    }
}

/// Configures a [`ProtectedPool`]; comes from [`ProtectedPool::builder`].
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::{ProtectedPool, Protection};
/// # let memory = MemoryManager::builder().build()?;
/// let pool = ProtectedPool::builder("names", memory.root())
///     .protection(Protection::Parity { data: 8, parity: 2 })
///     .blocks(64)
///     .build()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use = "a builder does nothing before build()"]
pub struct ProtectedPoolBuilder {
    name: Arc<str>,
    budget: Budget,
    protection: Protection,
    blocks: usize,
    is_scrubbed_in_background: bool,
    survives_poison: bool,
    metrics: Option<MetricsCollector>,
    listener: Option<Listener>,
}

impl ProtectedPoolBuilder {
    /// Sets how blocks are stored. Default: 16 data blocks and 2 of parity.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::{ProtectedPool, Protection};
    /// # let memory = MemoryManager::builder().build()?;
    /// let builder = ProtectedPool::builder("names", memory.root()).blocks(3);
    /// let pool = builder.protection(Protection::Checksum).build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn protection(mut self, protection: Protection) -> Self {
        self.protection = protection;
        self
    }

    /// Sets the number of blocks of 4 KiB, rounded up to whole stripes. Default: 1024.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// let pool = ProtectedPool::builder("index", memory.root()).blocks(20).build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn blocks(mut self, blocks: usize) -> Self {
        self.blocks = blocks;
        self
    }

    /// Sets whether a background thread scrubs the pool. Default: true. Otherwise call
    /// [`scrub`](ProtectedPool::scrub).
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// let builder = ProtectedPool::builder("index", memory.root()).blocks(16);
    /// let pool = builder.background_scrubbing(false).build()?;
    /// pool.scrub(std::time::Instant::now());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn background_scrubbing(mut self, is_on: bool) -> Self {
        self.is_scrubbed_in_background = is_on;
        self
    }

    /// Sets whether the process survives when the hardware loses a page of the pool. Default:
    /// false.
    ///
    /// This installs a handler for SIGBUS until the process ends. A thread that finds such a page
    /// of this pool replaces it and repairs its block; for other memory, the previous action
    /// applies. Because pages can be replaced at any time, blocks cannot be borrowed: a read
    /// returns a copy on the heap, which takes longer.
    ///
    /// On systems other than Linux, `build` then fails with [`ProtectedPoolError::Handler`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// let builder = ProtectedPool::builder("index", memory.root()).blocks(16);
    /// let pool = builder.survive_poison(cfg!(target_os = "linux")).build()?;
    /// # drop(pool);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn survive_poison(mut self, is_on: bool) -> Self {
        self.survives_poison = is_on;
        self
    }

    /// Sets the collector for the pool's metrics. Default: its own collector.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// let metrics = tripod_metrics::MetricsCollector::new();
    /// let builder = ProtectedPool::builder("index", memory.root()).blocks(16);
    /// let pool = builder.metrics(&metrics).build()?;
    /// assert!(metrics.encode_text().contains("tripod_memory_protected_scrubbed_bytes_total"));
    /// # drop(pool);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn metrics(mut self, metrics: &MetricsCollector) -> Self {
        self.metrics = Some(metrics.clone());
        self
    }

    /// Sets a listener for damage and repairs. It is called without a lock, by the thread that
    /// found the damage: a reader, a writer or the scrubber.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// let builder = ProtectedPool::builder("index", memory.root()).blocks(16);
    /// let pool = builder.on_event(|event| eprintln!("{event:?}")).build()?;
    /// # drop(pool);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn on_event(mut self, listener: impl Fn(Event) + Send + Sync + 'static) -> Self {
        self.listener = Some(Listener(Box::new(listener)));
        self
    }

    /// Reserves and touches the memory, and starts scrubbing.
    ///
    /// # Errors
    /// See [`ProtectedPoolError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
    /// assert!(memory.stats().reserved_bytes >= 18 * 4096);
    /// # drop(pool);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn build(self) -> Result<ProtectedPool, ProtectedPoolError> {
        let Some(shape) = self.protection.shape() else {
            return Err(ProtectedPoolError::Protection { protection: self.protection });
        };
        let stripes = self.blocks.div_ceil(shape.data);
        if stripes == 0 || stripes > STRIPES_MAX {
            return Err(ProtectedPoolError::Blocks { blocks: self.blocks });
        }
        if self.survives_poison {
            lost_pages::install().map_err(ProtectedPoolError::Handler)?;
        }
        let metrics = self.metrics.unwrap_or_default();
        let bytes = Store::bytes(shape, stripes);
        let reservation = self.budget.try_reserve(bytes as u64)?;
        let Some(store) = map_or_trim(&self.budget, shape, stripes, self.survives_poison) else {
            return Err(ProtectedPoolError::Exhausted { bytes });
        };
        let now = Instant::now();
        let stripe_bytes = shape.members() * BLOCK_BYTES;
        let blocks = stripes * shape.data;
        let inner = Arc::new(ProtectedPoolState {
            tally: RepairCounters::new(&metrics, &self.name)?,
            name: self.name,
            shape,
            blocks,
            store,
            free: Mutex::new(
                (0..blocks).map(|index| Reverse(FreeBlock { index, is_used: false })).collect(),
            ),
            repair_history: Mutex::new(RepairHistory::new(stripes * shape.members())),
            schedule: Mutex::new(ScrubSchedule::new(
                now,
                stripes,
                stripe_bytes,
                scrubber::BYTES_PER_SECOND,
            )),
            windows: AtomicUsize::new(0),
            listener: self.listener,
            budget: self.budget,
            _reservation: reservation,
        });
        event::watch(&metrics, &inner)?;
        if self.is_scrubbed_in_background {
            scrubber::enlist(&inner).map_err(ProtectedPoolError::Thread)?;
        }
        Ok(ProtectedPool { inner })
    }
}

/// The reservations for faulty pages that were taken out of use. They outlive their pools, because
/// the pages do.
static RETIRED: Mutex<Vec<Reservation>> = Mutex::new(Vec::new());

/// Gives each pool of the process a unique number.
static POOLS: AtomicU64 = AtomicU64::new(1);

fn map_or_trim(
    budget: &Budget,
    shape: Shape,
    stripes: usize,
    survives_poison: bool,
) -> Option<Store> {
    // Multiplying a count by an odd number of 64 bits gives unique numbers that are far apart.
    let number = POOLS.fetch_add(1, Ordering::Relaxed).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let map = || Store::new(shape, stripes, number, survives_poison);
    map().or_else(|| {
        budget.engine().trim();
        map()
    })
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FreeBlock {
    index: usize,
    /// Whether the block has had an owner, whose bytes it may still contain.
    is_used: bool,
}

pub(super) struct ProtectedPoolState {
    pub(super) name: Arc<str>,
    shape: Shape,
    blocks: usize,
    pub(super) store: Store,
    /// The free blocks, the lowest first.
    free: Mutex<BinaryHeap<Reverse<FreeBlock>>>,
    repair_history: Mutex<RepairHistory>,
    schedule: Mutex<ScrubSchedule>,
    windows: AtomicUsize,
    tally: RepairCounters,
    listener: Option<Listener>,
    /// The budget for the buffers of write windows, and for faulty pages that are taken out of use.
    pub(super) budget: Budget,
    _reservation: Reservation,
}

impl fmt::Debug for ProtectedPoolState {
    /// Prints only immutable properties: each block refers to the pool, so its blocks are omitted.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, shape, blocks, .. } = self;
        f.debug_struct("Pool")
            .field("name", name)
            .field("shape", shape)
            .field("blocks", blocks)
            .finish_non_exhaustive()
    }
}

impl ProtectedPoolState {
    fn free(&self) -> MutexGuard<'_, BinaryHeap<Reverse<FreeBlock>>> {
        self.free.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn release(&self, slot: &mut Slot) {
        self.store.release(slot);
        let place = slot.place();
        let index = place.stripe * self.shape.data + place.lane;
        self.free().push(Reverse(FreeBlock { index, is_used: true }));
    }

    pub(super) fn id(&self, place: BlockPosition) -> BlockId {
        BlockId::new(&self.name, place)
    }

    /// Counts a window that is opened, or closed if `opens` is false.
    pub(super) fn count_window(&self, opens: bool) {
        // The count is only a statistic, so accesses are Relaxed.
        if opens {
            self.windows.fetch_add(1, Ordering::Relaxed);
        } else {
            self.windows.fetch_sub(1, Ordering::Relaxed);
        }
    }

    pub(super) fn open_windows(&self) -> usize {
        self.windows.load(Ordering::Relaxed)
    }

    pub(super) fn step(&self) -> Duration {
        self.schedule.lock().unwrap_or_else(PoisonError::into_inner).step()
    }

    pub(super) fn scrub(&self, now: Instant) {
        let due = self.schedule.lock().unwrap_or_else(PoisonError::into_inner).take(now);
        for stripe in due {
            let (_, outcome) = self.store.repair(stripe);
            self.tally.scrubbed_bytes.add((self.shape.members() * BLOCK_BYTES) as u64);
            self.note(stripe, outcome);
        }
    }

    /// Restores the bytes of a damaged block.
    #[cold]
    pub(super) fn recover(&self, place: BlockPosition) -> Result<Box<Block>, ReadError> {
        let (stripe, outcome) = self.store.repair(place.stripe);
        self.note(place.stripe, outcome);
        if !outcome.left.has(place.lane) {
            return Ok(Box::new(stripe.blocks[place.lane]));
        }
        Err(ReadError::Uncorrectable { block: self.id(place) })
    }

    /// Counts and reports the damage that was found in a stripe.
    pub(super) fn note(&self, stripe: usize, outcome: RepairOutcome) {
        self.store.take_replaced().for_each(|place| self.retired(place));
        if outcome == RepairOutcome::default() {
            return;
        }
        self.tally.detected.add(outcome.damaged.count());
        for lane in outcome.repaired.iter() {
            let place = BlockPosition { stripe, lane };
            self.tally.repaired.inc();
            self.notify(|| Event::Repaired { block: self.id(place) });
            self.record_repair(place, Instant::now());
        }
        for lane in outcome.left.iter() {
            self.tally.uncorrectable.inc();
            self.notify(|| Event::Uncorrectable { block: self.id(BlockPosition { stripe, lane }) });
        }
    }

    /// Counts the repair of a block, and moves it to other memory after too many repairs.
    fn record_repair(&self, place: BlockPosition, now: Instant) {
        let repair_history = || self.repair_history.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = repair_history().repaired(now, place);
        if !is_due {
            return;
        }
        // If there is no room for the retired page, the next repair tries again.
        let Ok(charge) = self.budget.try_reserve(page_bytes() as u64) else { return };
        if self.store.replace_page(place) {
            RETIRED.lock().unwrap_or_else(PoisonError::into_inner).push(charge);
            repair_history().retired(place);
            self.retired(Some(place));
        }
    }

    fn retired(&self, place: Option<BlockPosition>) {
        self.tally.retired_pages.inc();
        if let Some(place) = place {
            self.notify(|| Event::Retired { block: self.id(place) });
        }
    }

    fn notify(&self, event: impl FnOnce() -> Event) {
        if let Some(Listener(listener)) = &self.listener {
            listener(event());
        }
    }
}

impl Drop for ProtectedPoolState {
    fn drop(&mut self) {
        scrubber::wake();
    }
}

/// The pool has no free block.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::ProtectedPool;
/// # let memory = MemoryManager::builder().build()?;
/// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
/// let blocks = (0..16).map(|_| pool.acquire()).collect::<Result<Vec<_>, _>>()?;
/// assert_eq!(pool.acquire().unwrap_err().blocks, 16);
/// # drop(blocks);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("all {blocks} blocks of pool `{pool}` are in use")]
pub struct PoolFull {
    /// The name of the pool.
    pub pool: Arc<str>,
    /// The number of blocks in the pool.
    pub blocks: usize,
}

/// Why a pool could not be built.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::{ProtectedPool, ProtectedPoolError};
/// let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
/// let refused = ProtectedPool::builder("index", memory.root()).blocks(1024).build().unwrap_err();
/// assert!(matches!(refused, ProtectedPoolError::Budget(_)));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ProtectedPoolError {
    /// Stripes of this kind are not supported.
    #[error(
        "unsupported protection {protection:?}; use 2 to 32 data blocks with 1 or 2 parity blocks"
    )]
    Protection {
        /// The requested protection.
        protection: Protection,
    },
    /// The number of blocks is 0 or too high.
    #[error("a pool cannot have {blocks} blocks")]
    Blocks {
        /// The requested number.
        blocks: usize,
    },
    /// The budget has no room for the pool.
    #[error(transparent)]
    Budget(#[from] ReserveError),
    /// The system has no memory for the pool.
    #[error("the system has no memory for a pool of {bytes} bytes")]
    Exhausted {
        /// The requested length in bytes.
        bytes: usize,
    },
    /// The collector refused the metrics.
    #[error(transparent)]
    Metrics(#[from] MeterError),
    /// The system refused a handler for SIGBUS.
    #[error("cannot install a handler for lost pages: {0}")]
    Handler(#[source] io::Error),
    /// The system could not create a thread for the scrubber.
    #[error("cannot create a thread for the scrubber: {0}")]
    Thread(#[source] io::Error),
}
