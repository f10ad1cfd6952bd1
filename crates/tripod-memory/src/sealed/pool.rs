//! Pools of sealed buffers.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use zeroize::Zeroize;

use super::buffer::{Sealed, SealedBuffer};
use super::cipher;
use super::table::{KeyHandle, KeyWiped, NEVER};
use super::vault::VaultState;
use super::windows::RoomError;
use crate::api::budget::Budget;
use crate::api::buffer::{AcquireError, Buffer};
use crate::api::object_pool::this_thread;

/// Seals buffers with the keys of a [`Vault`](super::Vault), and charges them to a budget.
///
/// Clones refer to the same pool. Buffers may outlive it and the handles of the vault. Threads that
/// seal and open different buffers share no lock.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::Vault};
/// let memory = MemoryManager::builder().build()?;
/// let vault = Vault::builder(memory.root()).build()?;
/// let sessions = memory.budget("sessions").limit_bytes(1 << 20).create()?;
///
/// let session = vault.pool(&sessions).write(4096, |bytes| bytes.fill(7))?;
/// assert_eq!((session.open()?.len(), sessions.used_bytes()), (4096, 4096));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone)]
pub struct SealedPool {
    /// One `Arc` of the pool's settings for every group of threads. A buffer holds a clone of the
    /// one for the thread that sealed it, so that threads do not write to the same reference count.
    pool_refs: Arc<[Arc<PoolRef>]>,
}

impl fmt::Debug for SealedPool {
    /// Prints the first of the `pool_refs`, since all are equal.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SealedPool")
            .field("vault", &self.pool_refs[0].vault.name)
            .field("budget", &self.pool_refs[0].budget)
            .field("ttl", &self.pool_refs[0].ttl)
            .finish_non_exhaustive()
    }
}

/// A copy of the pool's settings, with a counted reference to its vault, on its own cache lines.
#[repr(align(128))]
#[derive(Clone, Debug)]
pub(super) struct PoolRef {
    pub(super) vault: Arc<VaultState>,
    budget: Budget,
    pub(super) id: u64,
    ttl: Option<Duration>,
}

impl SealedPool {
    pub(super) fn new(vault: &Arc<VaultState>, budget: &Budget, id: u64) -> Self {
        Self::of(&PoolRef { vault: vault.clone(), budget: budget.clone(), id, ttl: None })
    }

    fn of(pool_ref: &PoolRef) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let count = processors.next_power_of_two().min(64);
        Self {
            pool_refs: std::iter::repeat_with(|| Arc::new(pool_ref.clone())).take(count).collect(),
        }
    }

    /// Returns a handle to this pool whose buffers expire when `ttl` has passed since they were
    /// sealed.
    ///
    /// The manager's collector then wipes the key, within an eighth of `ttl`, even if the buffer is
    /// never opened again. [`open`](SealedBuffer::open) returns
    /// [`Expired`](super::AccessError::Expired). By default, buffers do not expire. If buffers
    /// share a key, each expires separately, but the key lasts as long as any of them, including
    /// those without a time to live.
    ///
    /// # Examples
    /// ```
    /// # use std::time::{Duration, Instant};
    /// # use tripod_memory::{MemoryManager, sealed::{AccessError, Vault}};
    /// let memory = MemoryManager::builder().background_collection(false).build()?;
    /// let vault = Vault::builder(memory.root()).build()?;
    /// let codes = vault.pool(memory.root()).with_ttl(Duration::from_secs(30));
    /// let code = codes.write(6, |bytes| bytes.copy_from_slice(b"123456"))?;
    ///
    /// memory.collect(Instant::now() + Duration::from_secs(31), Duration::from_millis(1));
    /// assert!(matches!(code.open(), Err(AccessError::Expired)));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[must_use]
    pub fn with_ttl(&self, ttl: Duration) -> Self {
        let pool_ref = &self.pool_refs[0];
        pool_ref.vault.note_ttl(ttl);
        Self::of(&PoolRef { ttl: Some(ttl), ..PoolRef::clone(pool_ref) })
    }

    /// Encrypts the visible bytes of `buffer` in place.
    ///
    /// The bytes between the length and the capacity are wiped. The plaintext was in ordinary
    /// memory before, which may have been swapped out; with [`write`](Self::write) it is only ever
    /// in secret pages.
    ///
    /// # Errors
    /// See [`SealedPoolError`]. The buffer is wiped in that case too.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).build()?;
    /// let mut page = memory.acquire(4096)?;
    /// page.fill(7);
    /// let sealed = vault.pool(memory.root()).seal(page)?;
    /// assert!(sealed.open()?.iter().all(|&byte| byte == 7));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn seal(&self, mut buffer: Buffer) -> Result<SealedBuffer, SealedPoolError> {
        let spare = buffer.spare_capacity();
        // Skip an empty slice: even wiping no bytes takes 70 ns if the next page was never touched
        // (glibc 2.36, AVX-512).
        if !spare.is_empty() {
            spare.zeroize();
        }
        let pool_ref = self.pool_ref();
        let len = buffer.len();
        let sealed = pool_ref.begin(len, |lease, due| {
            let vault = &pool_ref.vault;
            let name = lease.name();
            vault.table.seal(lease, due, |key, nonce| {
                let number = nonce.number();
                let bound = pool_ref.bound(name, number, len);
                (number, cipher::seal_in_place(vault.suite, key, nonce, &bound, &mut buffer))
            })
        });
        match sealed {
            Ok(sealed) => Ok(SealedBuffer::new(buffer, sealed, Arc::clone(pool_ref))),
            Err(error) => {
                buffer.zeroize();
                Err(error)
            }
        }
    }

    /// Calls `fill` to write `len` bytes, initially zero, in secret pages, and seals them into a
    /// buffer of the pool.
    ///
    /// # Errors
    /// See [`SealedPoolError`].
    ///
    /// # Panics
    /// If `fill` panics; its data is wiped.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let mut socket = &[3; 100][..];
    /// use std::io::Read;
    ///
    /// let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).build()?;
    /// let mut read = Ok(());
    /// let sealed = vault.pool(memory.root()).write(100, |bytes| read = socket.read_exact(bytes))?;
    /// read?;
    /// assert_eq!(sealed.open()?[99], 3);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn write(
        &self,
        len: usize,
        fill: impl FnOnce(&mut [u8]),
    ) -> Result<SealedBuffer, SealedPoolError> {
        let pool_ref = self.pool_ref();
        pool_ref.vault.check_here().map_err(|_| SealedPoolError::Forked)?;
        let mut bytes = pool_ref.budget.acquire_unwiped(len)?;
        let mut window = pool_ref.vault.windows.take(len)?;
        fill(window.bytes_mut());
        let sealed = pool_ref.begin(len, |lease, due| {
            pool_ref.vault.seal(pool_ref, lease, due, window.bytes(), &mut bytes)
        })?;
        pool_ref.vault.windows.release(window);
        Ok(SealedBuffer::new(bytes, sealed, Arc::clone(pool_ref)))
    }

    fn pool_ref(&self) -> &Arc<PoolRef> {
        &self.pool_refs[this_thread() & (self.pool_refs.len() - 1)]
    }
}

/// The nonce of a sealing, and its tag.
pub(super) type Sealing = (u64, cipher::Tag);

impl PoolRef {
    /// When buffers that are sealed now expire.
    pub(super) fn due(&self) -> u64 {
        self.ttl.map_or(NEVER, |ttl| {
            self.vault.at(Instant::now()).saturating_add(nanos(ttl)).min(NEVER - 1)
        })
    }

    /// Whether `due` has passed, even if the collector has not run since.
    pub(super) fn is_over(&self, due: u64) -> bool {
        due != NEVER && due <= self.vault.at(Instant::now())
    }

    /// Takes a key and seals with it for the first time.
    fn begin(
        &self,
        len: usize,
        seal: impl FnOnce(&mut KeyHandle, u64) -> Result<Sealing, KeyWiped>,
    ) -> Result<Sealed, SealedPoolError> {
        self.vault.check_here().map_err(|_| SealedPoolError::Forked)?;
        if len > cipher::LEN_MAX {
            return Err(SealedPoolError::TooLong { len, max_bytes: cipher::LEN_MAX });
        }
        let due = self.due();
        let mut lease = self.vault.table.take(due)?;
        match seal(&mut lease, due) {
            Ok(sealing) => {
                self.vault.note_sealed(len, due);
                Ok(Sealed { lease, sealing, due })
            }
            Err(KeyWiped) => {
                self.vault.table.release(lease);
                Err(SealedPoolError::Expired)
            }
        }
    }

    /// The associated data that binds a ciphertext to its pool, key slot, buffer, nonce and length.
    pub(super) fn bound(&self, [slot, id]: [u64; 2], number: u64, len: usize) -> [u8; 40] {
        let mut bound = [0; 40];
        let parts = [self.id, slot, id, number, len as u64];
        for (place, part) in bound.as_chunks_mut::<8>().0.iter_mut().zip(parts) {
            place.copy_from_slice(&part.to_le_bytes());
        }
        bound
    }
}

pub(super) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

/// Why a buffer could not be sealed.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::{SealedPoolError, Vault}};
/// let memory = MemoryManager::builder().build()?;
/// let vault = Vault::builder(memory.root()).open_bytes(4096).build()?;
/// let refused = vault.pool(memory.root()).write(5000, |_| ()).unwrap_err();
/// assert!(matches!(refused, SealedPoolError::Room(_)), "{refused}");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SealedPoolError {
    /// There is no buffer for the ciphertext.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// There are no secret pages for the plaintext.
    #[error(transparent)]
    Room(#[from] RoomError),
    /// The buffer is too long for one sealing.
    #[error("the buffer has {len} bytes, more than the {max_bytes} that can be sealed at once")]
    TooLong {
        /// The length of the buffer, in bytes.
        len: usize,
        /// The limit in bytes.
        max_bytes: usize,
    },
    /// The system has no random bytes, or all shared keys are in use by buffers from earlier
    /// rotations.
    #[error("cannot create a new key: {0}")]
    Key(#[from] io::Error),
    /// The time to live ended before the buffer was sealed.
    #[error("the pool's time to live ended before the buffer was sealed")]
    Expired,
    /// The vault belongs to the parent process.
    #[error("a forked process does not have the vault of its parent")]
    Forked,
}
