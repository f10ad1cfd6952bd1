//! Blocks, and the guards for reading and writing them.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use super::event::BlockId;
use super::pool::ProtectedPoolState;
use super::store::{Bytes, Slot};
use super::{BLOCK_BYTES, Block};
use crate::api::buffer::{AcquireError, Buffer};

/// A block of a [`ProtectedPool`](super::ProtectedPool) with 4096 bytes.
///
/// Any number of threads may read it; writing requires exclusive access, which the compiler checks.
/// Dropping it returns it to the pool.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::ProtectedPool;
/// # let memory = MemoryManager::builder().build()?;
/// let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
/// let mut block = pool.acquire()?;
/// let mut window = block.write()?;
/// window[0] = 7;
/// window.commit();
/// assert_eq!(block.read_verified()?[0], 7);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
#[must_use = "a block is released when it is dropped"]
pub struct ProtectedBlock {
    pool: Arc<ProtectedPoolState>,
    slot: Slot,
}

impl ProtectedBlock {
    pub(super) fn new(pool: Arc<ProtectedPoolState>, slot: Slot) -> Self {
        Self { pool, slot }
    }

    /// Commits `bytes`, and reports the damage that was found meanwhile.
    pub(super) fn store(&mut self, bytes: &Block) {
        let outcome = self.pool.store.commit(&mut self.slot, bytes);
        self.pool.note(self.slot.place().stripe, outcome);
    }

    /// Returns the block's ID, which errors and events name.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
    /// assert_eq!(pool.acquire()?.id().to_string(), "block 0 of stripe 0 in pool `index`");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn id(&self) -> BlockId {
        self.pool.id(self.slot.place())
    }

    /// Checks the bytes and returns them as they were last committed.
    ///
    /// Undamaged bytes are read in place, which costs little more than the checksum: about 80 ns.
    /// Otherwise the block is repaired, which takes 10 µs.
    ///
    /// # Errors
    /// [`ReadError::Uncorrectable`] if the damage cannot be repaired. The block can still be
    /// [replaced](Self::replace).
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
    /// let block = pool.acquire()?;
    /// assert_eq!(block.read_verified()?.len(), 4096);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn read_verified(&self) -> Result<Verified<'_>, ReadError> {
        if let Some(bytes) = self.pool.store.read(&self.slot) {
            return Ok(Verified(bytes));
        }
        Ok(Verified(Bytes::Copy(self.pool.recover(self.slot.place())?)))
    }

    /// Opens a window with a copy of the bytes, to change some of them.
    ///
    /// # Errors
    /// [`WriteError::Read`] if the bytes cannot be read, [`WriteError::Acquire`] if the budget has
    /// no room for the copy.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
    /// let mut block = pool.acquire()?;
    /// let mut window = block.write()?;
    /// window[10..14].copy_from_slice(b"name");
    /// window.commit();
    /// assert_eq!(&block.read_verified()?[9..14], b"\0name");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn write(&mut self) -> Result<WriteWindow<'_>, WriteError> {
        let mut staged = self.pool.budget.acquire_unwiped(BLOCK_BYTES)?;
        // The copy itself is checked, because bits may flip while it is made.
        match self.pool.store.read_copy(&self.slot) {
            Some(copy) => staged.copy_from_slice(&copy),
            None => staged.copy_from_slice(&self.pool.recover(self.slot.place())?[..]),
        }
        Ok(WriteWindow::open(self, staged))
    }

    /// Opens a window to write all of the bytes. They begin as zeroes.
    ///
    /// # Errors
    /// If the budget has no room for another 4096 bytes.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
    /// let mut block = pool.acquire()?;
    /// let mut window = block.replace()?;
    /// window.fill(b'x');
    /// window.commit();
    /// assert!(block.read_verified()?.iter().all(|&byte| byte == b'x'));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn replace(&mut self) -> Result<WriteWindow<'_>, AcquireError> {
        let fresh = self.pool.budget.acquire(BLOCK_BYTES)?;
        Ok(WriteWindow::open(self, fresh))
    }
}

impl Drop for ProtectedBlock {
    fn drop(&mut self) {
        self.pool.release(&mut self.slot);
    }
}

/// The committed bytes of a block, which cannot change while this exists.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::ProtectedPool;
/// # let memory = MemoryManager::builder().build()?;
/// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
/// let block = pool.acquire()?;
/// let bytes = block.read_verified()?;
/// let length = u32::from_le_bytes(bytes[..4].try_into()?);
/// assert_eq!(length, 0);
/// # drop(bytes);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Verified<'a>(Bytes<'a>);

impl Deref for Verified<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.0[..]
    }
}

impl fmt::Debug for Verified<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_in_place = matches!(self.0, Bytes::InPlace(_));
        f.debug_struct("Verified").field("is_in_place", &is_in_place).finish_non_exhaustive()
    }
}

/// New bytes for a block, in an ordinary buffer: they are not protected until they are committed.
///
/// The block keeps its old bytes until the commit, or permanently if the window is dropped.
/// [`open_windows`](super::ProtectedStats::open_windows) counts the windows.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::ProtectedPool;
/// # let memory = MemoryManager::builder().build()?;
/// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
/// let mut block = pool.acquire()?;
/// let mut window = block.write()?;
/// window.fill(9);
/// drop(window);
/// assert_eq!(block.read_verified()?[0], 0, "it was not committed");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "written bytes are lost unless they are committed"]
pub struct WriteWindow<'a> {
    block: &'a mut ProtectedBlock,
    staged: Buffer,
}

impl<'a> WriteWindow<'a> {
    fn open(block: &'a mut ProtectedBlock, staged: Buffer) -> Self {
        block.pool.count_window(true);
        Self { block, staged }
    }

    /// Stores the bytes in the block, with checksums and parity.
    ///
    /// Takes about 2 µs with two parity blocks.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// # use tripod_memory::protected::ProtectedPool;
    /// # let memory = MemoryManager::builder().build()?;
    /// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
    /// let mut block = pool.acquire()?;
    /// let mut window = block.write()?;
    /// window[0] = 1;
    /// window.commit();
    /// assert_eq!(pool.stats().open_windows, 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn commit(self) {
        self.block.store(&self.staged.as_chunks().0[0]);
    }
}

impl Drop for WriteWindow<'_> {
    fn drop(&mut self) {
        self.block.pool.count_window(false);
    }
}

impl Deref for WriteWindow<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.staged
    }
}

impl DerefMut for WriteWindow<'_> {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.staged
    }
}

impl fmt::Debug for WriteWindow<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WriteWindow").field("slot", &self.block.slot).finish_non_exhaustive()
    }
}

/// Why a block could not be read.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::{ProtectedPool, ReadError};
/// # let memory = MemoryManager::builder().build()?;
/// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
/// let block = pool.acquire()?;
/// match block.read_verified() {
///     Ok(bytes) => assert_eq!(bytes.len(), 4096),
///     Err(ReadError::Uncorrectable { block }) => println!("{block} is to be loaded again"),
///     Err(other) => return Err(other.into()),
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The stripe has more damage than parity can repair.
    #[error("{block} is corrupted and cannot be repaired")]
    Uncorrectable {
        /// The damaged block.
        block: BlockId,
    },
}

/// Why a window could not be opened.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// # use tripod_memory::protected::{ProtectedPool, WriteError};
/// # let memory = MemoryManager::builder().build()?;
/// # let pool = ProtectedPool::builder("index", memory.root()).blocks(16).build()?;
/// let mut block = pool.acquire()?;
/// let window = match block.write() {
///     Err(WriteError::Read(lost)) => return Err(lost.into()),
///     window => window?,
/// };
/// window.commit();
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum WriteError {
    /// The bytes that should be changed are lost.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The budget has no room for a copy.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
}
