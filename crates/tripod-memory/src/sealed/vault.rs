//! The vault: the owner of the keys, and how they are protected.

use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering, fence};
use std::sync::{Arc, OnceLock, Weak};
use std::time::{Duration, Instant};

use tripod_metrics::MetricsCollector;

use super::cipher::{self, Suite};
use super::meter::VaultMetrics;
use super::pool::{PoolRef, SealedPool, Sealing, nanos};
use super::table::{KeyHandle, KeyTable, KeyWiped, NEVER};
use super::windows::Windows;
use crate::api::budget::Budget;
use crate::api::reserve::{Reservation, ReserveError};
use crate::engine::housekeeping::pools::Collect;
use crate::engine::housekeeping::spillers::{Spill, SpillRegistration};
use crate::engine::meter::MeterError;
use crate::sealed::secret::pages::lockable_bytes;
use crate::sealed::secret::{PageProtection, SecretError};

/// The default number of slots for keys: 128 KiB. When all are in use, further buffers share a key.
const KEY_SLOTS_DEFAULT: u32 = 4096;

/// The default limit of secret pages for opened contents. Opening a buffer fails if it would exceed
/// the limit.
const OPEN_BYTES_DEFAULT: u64 = 4 << 20;

/// The keys of sealed buffers, in pages that are hidden from the rest of the system.
///
/// Clones refer to the same vault, which exists as long as any clone, pool or buffer of it exists.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::{PageProtection, Vault}};
/// let memory = MemoryManager::builder().build()?;
/// let vault = Vault::builder(memory.root()).build()?;
/// let posture = vault.posture();
/// if posture.keys < PageProtection::SecretMemory {
///     eprintln!("sealed memory is less protected than it could be: {posture}");
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct Vault {
    inner: Arc<VaultState>,
}

impl fmt::Debug for Vault {
    /// Prints only immutable properties, not the table of keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Vault")
            .field("name", &self.inner.name)
            .field("suite", &self.inner.suite)
            .field("key_slots", &self.inner.key_slots)
            .finish_non_exhaustive()
    }
}

/// The state that all handles of a vault share.
#[derive(Debug)]
pub(super) struct VaultState {
    pub(super) name: String,
    pub(super) suite: Suite,
    pub(super) table: KeyTable,
    /// The reservation for the pages of the keys. It is declared before `windows`, which owns the
    /// budget, so that it is dropped first.
    _keys: Reservation,
    spilling: OnceLock<SpillRegistration>,
    pub(super) windows: Windows,
    pub(super) meter: VaultMetrics,
    pub(super) key_slots: u32,
    /// The start of the vault's clock.
    start: Instant,
    pools: AtomicU64,
    /// The shortest time to live of all pools, in nanoseconds.
    ttl_min: AtomicU64,
    /// Set while a collector sleeps because no key can expire. Sealing with a key that can expire
    /// wakes the collector.
    at_rest: AtomicBool,
    wake: OnceLock<fn()>,
}

/// The process has inherited the vault from its parent, but not the pages.
pub(super) struct ForkedProcess;

impl Vault {
    /// Starts the configuration of a vault, whose own pages are reserved in `budget`.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn builder(budget: &Budget) -> VaultBuilder {
        VaultBuilder {
            budget: budget.clone(),
            suite: Suite::default(),
            required: PageProtection::Locked,
            key_slots: KEY_SLOTS_DEFAULT,
            open_bytes: OPEN_BYTES_DEFAULT,
            metrics: None,
        }
    }

    /// Returns a new pool, whose buffers are charged to `budget`.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let vault = Vault::builder(memory.root()).build()?;
    /// let customers = memory.budget("customers").create()?;
    /// let record = vault.pool(&customers).write(4096, |_| ())?;
    /// assert_eq!(customers.used_bytes(), 4096);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn pool(&self, budget: &Budget) -> SealedPool {
        let id = self.inner.pools.fetch_add(1, Ordering::Relaxed);
        SealedPool::new(&self.inner, budget, id)
    }

    /// Returns how the keys and the opened contents are protected at the moment, and what the
    /// system refused.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let vault = Vault::builder(memory.root()).build()?;
    /// println!("{}", vault.posture());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn posture(&self) -> Posture {
        let pages = self.inner.table.pages();
        let (opened, mut denied) = match self.inner.windows.weakest() {
            Some((shelter, denied)) => (Some(shelter), denied),
            None => (None, Vec::new()),
        };
        let new = pages.denied().iter().filter(|one| !denied.contains(one)).cloned();
        let new: Vec<String> = new.collect();
        denied.extend(new);
        Posture { keys: pages.shelter(), opened, denied, lockable_bytes: lockable_bytes() }
    }

    /// Returns the vault's counters and current contents; exact while no thread is using it.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).build()?;
    /// let sealed = vault.pool(memory.root()).write(100, |_| ())?;
    /// let opened = sealed.open()?;
    /// let stats = vault.stats();
    /// assert_eq!((stats.seals, stats.opens, stats.own_keys, stats.open_bytes), (1, 1, 1, 4096));
    /// # drop(opened);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn stats(&self) -> VaultStats {
        let inner = &self.inner;
        let (events, (own_keys, sharing)) = (inner.meter.events(), inner.table.used());
        let (bytes, idle_bytes) = inner.windows.bytes();
        VaultStats {
            seals: events.seals,
            opens: events.opens,
            failures: events.failures,
            expired: events.expired,
            own_keys,
            sharing,
            open_bytes: bytes.saturating_sub(idle_bytes),
            idle_bytes,
        }
    }
}

#[cfg(test)]
impl Vault {
    pub(super) fn key_in(&self, slot: u64) -> cipher::Key {
        self.inner.table.key_in(slot as usize)
    }
}

impl VaultState {
    /// Fails if this process does not have the keys.
    #[inline]
    pub(super) fn check_here(&self) -> Result<(), ForkedProcess> {
        if self.table.pages().are_here() { Ok(()) } else { Err(ForkedProcess) }
    }

    /// Converts a time to the vault's clock.
    pub(super) fn at(&self, now: Instant) -> u64 {
        nanos(now.saturating_duration_since(self.start))
    }

    /// Seals the contents of a window into a buffer's memory.
    pub(super) fn seal(
        &self,
        pool_ref: &PoolRef,
        lease: &mut KeyHandle,
        due: u64,
        contents: &[u8],
        to: &mut [u8],
    ) -> Result<Sealing, KeyWiped> {
        let name = lease.name();
        self.table.seal(lease, due, |key, nonce| {
            let number = nonce.number();
            let bound = pool_ref.bound(name, number, contents.len());
            (number, cipher::seal(self.suite, key, nonce, &bound, contents, to))
        })
    }

    pub(super) fn note_ttl(&self, ttl: Duration) {
        self.ttl_min.fetch_min(nanos(ttl), Ordering::Relaxed);
    }

    /// Counts a sealing in the metrics. If the key can expire, wakes the collector in case it
    /// sleeps.
    pub(super) fn note_sealed(&self, len: usize, due: u64) {
        self.meter.sealed(len);
        if due != NEVER {
            self.wake_sleeping_collector();
        }
    }

    /// Wakes the collector if it sleeps because no key could expire.
    fn wake_sleeping_collector(&self) {
        // Pairs with the fence in `interval`: either that call sees the new key, or this one sees
        // that the collector sleeps.
        fence(Ordering::SeqCst);
        if self.at_rest.load(Ordering::Relaxed)
            && self.at_rest.swap(false, Ordering::Relaxed)
            && let Some(wake) = self.wake.get()
        {
            wake();
        }
    }
}

/// The manager collects a vault like an object pool, with keys as the objects.
impl Collect for Weak<VaultState> {
    fn collect(&self, now: Instant, max: usize) -> Option<usize> {
        let inner = self.upgrade()?;
        if inner.check_here().is_err() {
            return None;
        }
        let wiped = inner.table.expire(inner.at(now), max);
        inner.meter.expired.add(wiped as u64);
        Some(wiped)
    }

    fn interval(&self, wake: fn()) -> Option<Duration> {
        let inner = self.upgrade()?;
        inner.wake.get_or_init(|| wake);
        inner.at_rest.store(true, Ordering::Relaxed);
        fence(Ordering::SeqCst);
        if !inner.table.is_any_due() {
            return None;
        }
        inner.at_rest.store(false, Ordering::Relaxed);
        Some(Duration::from_nanos(inner.ttl_min.load(Ordering::Relaxed) / 8))
    }
}

/// Idle pages for opened contents make way for a request that waits.
impl Spill for VaultState {
    fn spillable_bytes(&self) -> u64 {
        let (_, idle_bytes) = self.windows.bytes();
        idle_bytes
    }

    fn spill(&self, wanted_bytes: u64) -> u64 {
        let mut freed_bytes = 0;
        while freed_bytes < wanted_bytes
            && let Some(bytes) = self.windows.unmap_idle()
        {
            freed_bytes += bytes;
        }
        freed_bytes
    }
}

/// How the pages of a vault are protected. Its `Display` prints everything in one line.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::Vault};
/// # let memory = MemoryManager::builder().build()?;
/// # let vault = Vault::builder(memory.root()).build()?;
/// let posture = vault.posture();
/// assert!(posture.opened.is_none() && posture.to_string().starts_with("keys in "));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Posture {
    /// The protection of the keys.
    pub keys: PageProtection,
    /// The weakest protection of any opened contents so far; `None` if nothing was opened.
    pub opened: Option<PageProtection>,
    /// The system calls that failed, and that better protection would have needed.
    pub denied: Vec<String>,
    /// How many bytes an unprivileged process may lock (`RLIMIT_MEMLOCK`); `None` means unlimited.
    pub lockable_bytes: Option<u64>,
}

impl fmt::Display for Posture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "keys in {}", self.keys)?;
        if let Some(opened) = self.opened {
            write!(f, ", opened contents in {opened}")?;
        }
        for denied in &self.denied {
            write!(f, "; refused: {denied}")?;
        }
        match self.lockable_bytes {
            Some(bytes) => write!(f, "; {bytes} bytes may be locked"),
            None => Ok(()),
        }
    }
}

/// The counters of a vault since it was built, and its current contents.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::Vault};
/// # let memory = MemoryManager::builder().build()?;
/// # let vault = Vault::builder(memory.root()).build()?;
/// let sealed = vault.pool(memory.root()).write(9, |_| ())?;
/// assert_eq!((vault.stats().own_keys, vault.stats().sharing), (1, 0));
/// # drop(sealed);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct VaultStats {
    /// How often buffers were sealed.
    pub seals: u64,
    /// How often buffers were opened.
    pub opens: u64,
    /// Buffers that could not be opened because they had been changed.
    pub failures: u64,
    /// Keys that were wiped because they had expired.
    pub expired: u64,
    /// Buffers that have a key of their own.
    pub own_keys: u64,
    /// Buffers that share a key, because all slots were in use.
    pub sharing: u64,
    /// Secret pages with opened contents, in bytes.
    pub open_bytes: u64,
    /// Secret pages that are kept for reuse, in bytes.
    pub idle_bytes: u64,
}

/// Configures a vault before it is built; comes from [`Vault::builder`].
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::{Suite, Vault}};
/// # let memory = MemoryManager::builder().build()?;
/// let vault = Vault::builder(memory.root()).suite(Suite::Aes256Gcm).key_slots(100).build()?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
#[must_use = "a vault exists only once it is built"]
pub struct VaultBuilder {
    budget: Budget,
    suite: Suite,
    required: PageProtection,
    key_slots: u32,
    open_bytes: u64,
    metrics: Option<MetricsCollector>,
}

impl VaultBuilder {
    /// Sets the cipher. Default: [`Suite::Aegis256X4`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::{Suite, Vault}};
    /// # let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).suite(Suite::Aes256Gcm).build()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn suite(mut self, suite: Suite) -> Self {
        self.suite = suite;
        self
    }

    /// Sets the minimum protection of keys and opened contents. Default:
    /// [`PageProtection::Locked`].
    ///
    /// The best available protection is always used; [`Vault::posture`] returns it. If it is below
    /// the minimum, building the vault or opening a buffer fails.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::{PageProtection, Vault}};
    /// # let memory = MemoryManager::builder().build()?;
    /// match Vault::builder(memory.root()).require(PageProtection::SecretMemory).build() {
    ///     Ok(vault) => assert_eq!(vault.posture().keys, PageProtection::SecretMemory),
    ///     Err(refused) => eprintln!("{refused}"),
    /// }
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn require(mut self, least: PageProtection) -> Self {
        self.required = least;
        self
    }

    /// Sets how many buffers can have their own key. Default: 4096. Each takes 32 bytes of secret
    /// memory and 64 of ordinary memory.
    ///
    /// Buffers beyond that share keys; see [`Shredded`](super::Shredded).
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).key_slots(1).build()?;
    /// let pool = vault.pool(memory.root());
    /// let sealed = [pool.write(9, |_| ())?, pool.write(9, |_| ())?];
    /// assert_eq!((vault.stats().own_keys, vault.stats().sharing), (1, 1));
    /// # drop(sealed);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn key_slots(mut self, slots: u32) -> Self {
        self.key_slots = slots;
        self
    }

    /// Sets the limit in bytes of secret pages for opened contents, in whole pages. Default: 4 MiB.
    ///
    /// The pages are mapped on demand, and stay reserved in the budget until a waiting request
    /// needs their memory. The system counts them as locked memory, which is limited to 8 MiB by
    /// default for an unprivileged process (`RLIMIT_MEMLOCK`).
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::{AccessError, RoomError, Vault}};
    /// # let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).open_bytes(4096).build()?;
    /// let pool = vault.pool(memory.root());
    /// let first = pool.write(9, |_| ())?;
    /// let second = pool.write(9, |_| ())?;
    /// let opened = first.open()?;
    /// let refused = second.open().unwrap_err();
    /// assert!(matches!(refused, AccessError::Room(RoomError::Full { open_bytes_max: 4096, .. })));
    /// # drop(opened);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn open_bytes(mut self, bytes: u64) -> Self {
        self.open_bytes = bytes;
        self
    }

    /// Sets the collector for the vault's metrics. Default: none. Their label `vault` is the path
    /// of the vault's budget, so give each vault of a collector a budget of its own.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// let metrics = tripod_metrics::MetricsCollector::new();
    /// let vault = Vault::builder(memory.root()).metrics(&metrics).build()?;
    /// let sealed = vault.pool(memory.root()).write(9, |_| ())?;
    /// let text = metrics.encode_text();
    /// assert!(text.contains("tripod_memory_vault_keys{vault=\"root\",state=\"own\"} 1\n"), "{text}");
    /// # drop(sealed);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn metrics(mut self, metrics: &MetricsCollector) -> Self {
        self.metrics = Some(metrics.clone());
        self
    }

    /// Builds the vault: maps the pages for its keys, and registers it with the collector of the
    /// budget's manager.
    ///
    /// # Errors
    /// See [`VaultError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).build()?;
    /// assert!(memory.stats().reserved_bytes > 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn build(self) -> Result<Vault, VaultError> {
        let metrics = self.metrics.unwrap_or_default();
        let name = self.budget.path().to_owned();
        let meter = VaultMetrics::new(&metrics, &name)?;
        let keys = self.budget.try_reserve(KeyTable::bytes(self.key_slots) as u64)?;
        let table = KeyTable::new(self.key_slots, self.required)?;
        let inner = Arc::new(VaultState {
            name,
            suite: self.suite,
            table,
            _keys: keys,
            spilling: OnceLock::new(),
            windows: Windows::new(self.budget.clone(), self.required, self.open_bytes),
            meter,
            key_slots: self.key_slots,
            start: Instant::now(),
            pools: AtomicU64::new(0),
            ttl_min: AtomicU64::new(NEVER),
            at_rest: AtomicBool::new(false),
            wake: OnceLock::new(),
        });
        VaultMetrics::watch(&metrics, &inner)?;
        inner.spilling.get_or_init(|| self.budget.register_spiller(&inner));
        self.budget.engine().housekeeping.pools.add(Box::new(Arc::downgrade(&inner)));
        Ok(Vault { inner })
    }
}

/// Why [`VaultBuilder::build`] failed.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::{Vault, VaultError}};
/// let memory = MemoryManager::builder().budget_bytes(4096).build()?;
/// let refused = Vault::builder(memory.root()).build().unwrap_err();
/// assert!(matches!(refused, VaultError::Budget(_)), "{refused}");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum VaultError {
    /// The system cannot provide pages with the required protection.
    #[error(transparent)]
    Secret(#[from] SecretError),
    /// The budget has no room for the pages.
    #[error(transparent)]
    Budget(#[from] ReserveError),
    /// The collector refused the metrics.
    #[error(transparent)]
    Metrics(#[from] MeterError),
}
