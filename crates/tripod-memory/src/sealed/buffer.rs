//! Sealed buffers, and the guard for their decrypted contents.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use zeroize::Zeroize;

use super::cipher;
use super::pool::{PoolRef, Sealing};
use super::table::{KeyHandle, KeyWiped};
use super::windows::{RoomError, Window};
use crate::api::buffer::Buffer;

/// Encrypted bytes in pooled memory.
///
/// A sealed buffer gives access to its contents only when it is opened. There is no `Deref`, no
/// `Clone` and no other way to leak the contents by accident.
/// ```compile_fail
/// # fn leaks(sealed: tripod_memory::sealed::SealedBuffer) {
/// let bytes: &[u8] = &sealed;
/// # }
/// ```
/// ```compile_fail
/// # fn leaks(sealed: tripod_memory::sealed::SealedBuffer) {
/// let copy = sealed.clone();
/// # }
/// ```
/// The contents never change: to change them, [write](super::SealedPool::write) a new buffer.
/// Dropping it wipes its key, as [`shred`](Self::shred) does.
#[must_use = "a sealed buffer loses its key when it is dropped"]
pub struct SealedBuffer {
    bytes: Buffer,
    /// The key and its parameters; `None` only while the buffer is being shredded or dropped.
    sealed: Option<Sealed>,
    pool_ref: Arc<PoolRef>,
}

/// The key, with the parameters of its sealing.
#[derive(Debug)]
pub(super) struct Sealed {
    pub(super) lease: KeyHandle,
    pub(super) sealing: Sealing,
    /// When the contents expire, on the vault's clock; their key may last longer.
    pub(super) due: u64,
}

/// The thing that [`SealedBuffer::shred`] has destroyed.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::{Shredded, Vault}};
/// # let memory = MemoryManager::builder().build()?;
/// let vault = Vault::builder(memory.root()).key_slots(0).build()?;
/// let pool = vault.pool(memory.root());
/// let first = pool.write(9, |_| ())?;
/// let last = pool.write(9, |_| ())?;
/// assert_eq!(first.shred(), Shredded::Ciphertext { sharing: 1 });
/// assert_eq!(last.shred(), Shredded::Key);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Shredded {
    /// The key, which belonged only to this buffer: no copy of the ciphertext can be decrypted any
    /// more.
    Key,
    /// Only this ciphertext. The vault had no free key when the buffer was sealed, so it shares
    /// one. A copy of the ciphertext can still be decrypted while the other buffers with that key
    /// exist.
    Ciphertext {
        /// How many buffers still share the key.
        sharing: u64,
    },
    /// Nothing: the buffer belongs to the parent process, which still has the key.
    Forked,
}

impl Shredded {
    fn of(sharing: u64) -> Self {
        if sharing == 0 { Self::Key } else { Self::Ciphertext { sharing } }
    }
}

impl SealedBuffer {
    pub(super) fn new(bytes: Buffer, sealed: Sealed, pool_ref: Arc<PoolRef>) -> Self {
        Self { bytes, sealed: Some(sealed), pool_ref }
    }

    /// Returns the length of the contents in bytes.
    fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Decrypts the contents into secret pages, which are wiped when the guard is dropped.
    ///
    /// The ciphertext does not change. Several threads can open it at the same time, each with its
    /// own copy.
    ///
    /// # Errors
    /// See [`AccessError`]. Data is returned only if it is authentic.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let vault = Vault::builder(memory.root()).build()?;
    /// let token = vault.pool(memory.root()).write(6, |bytes| bytes.copy_from_slice(b"123456"))?;
    /// assert_eq!(&*token.open()?, b"123456");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn open(&self) -> Result<Opened<'_>, AccessError> {
        Ok(Opened { window: Some(self.decrypt()?), buffer: self })
    }

    fn decrypt(&self) -> Result<Box<Window>, AccessError> {
        let pool_ref = &self.pool_ref;
        let vault = &self.pool_ref.vault;
        vault.check_here().map_err(|_| AccessError::Forked)?;
        let Sealed { lease, sealing: (number, tag), due } = self.sealed();
        if pool_ref.is_over(*due) {
            return Err(AccessError::Expired);
        }
        let mut window = vault.windows.take(self.len())?;
        let bound = pool_ref.bound(lease.name(), *number, self.len());
        let opened = vault.table.open(lease, |key| {
            let to = window.bytes_mut();
            cipher::open(vault.suite, key, (*number, tag), &bound, &self.bytes, to)
        });
        let error = match opened {
            Ok(Ok(())) => {
                vault.meter.opened(self.len());
                return Ok(window);
            }
            Ok(Err(cipher::AuthenticationFailed)) => {
                vault.meter.failures.inc();
                AccessError::Damaged
            }
            Err(KeyWiped) => AccessError::Expired,
        };
        vault.windows.release(window);
        Err(error)
    }

    /// Wipes the key, which destroys the contents in every copy of the ciphertext. The time does
    /// not depend on the length.
    ///
    /// Dropping the buffer does the same; this method also reports whether the key belonged only to
    /// this buffer.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::{Shredded, Vault}};
    /// # let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).key_slots(1).build()?;
    /// let pool = vault.pool(memory.root());
    /// let own = pool.write(9, |_| ())?;
    /// let shared = pool.write(9, |_| ())?;
    /// let other = pool.write(9, |_| ())?;
    /// assert_eq!(own.shred(), Shredded::Key);
    /// assert_eq!(shared.shred(), Shredded::Ciphertext { sharing: 1 });
    /// assert_eq!(other.shred(), Shredded::Key);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn shred(mut self) -> Shredded {
        self.end()
    }

    fn end(&mut self) -> Shredded {
        let vault = &self.pool_ref.vault;
        let sealed = self.sealed.take().filter(|_| vault.check_here().is_ok());
        let Some(Sealed { lease, .. }) = sealed else { return Shredded::Forked };
        let shredded = Shredded::of(vault.table.release(lease));
        if shredded != Shredded::Key {
            self.bytes.zeroize();
        }
        shredded
    }

    fn sealed(&self) -> &Sealed {
        self.sealed.as_ref().expect(ENDED)
    }
}

/// Helpers for tests that simulate attacks, which need to know the memory layout.
#[cfg(test)]
impl SealedBuffer {
    pub(super) fn copy_ciphertext(&self) -> (Vec<u8>, Sealing) {
        (self.bytes.to_vec(), self.sealed().sealing)
    }

    pub(super) fn write_ciphertext(&mut self, text: &[u8], sealing: Option<Sealing>) {
        self.bytes.copy_from_slice(text);
        if let (Some(sealed), Some(sealing)) = (&mut self.sealed, sealing) {
            sealed.sealing = sealing;
        }
    }

    pub(super) fn swap_ciphertext(&mut self, other: &mut Self) {
        let own = self.copy_ciphertext();
        let foreign = other.copy_ciphertext();
        self.write_ciphertext(&foreign.0, Some(foreign.1));
        other.write_ciphertext(&own.0, Some(own.1));
    }

    pub(super) fn slot(&self) -> u64 {
        self.sealed().lease.name()[0]
    }

    pub(super) fn key(&self) -> cipher::Key {
        self.pool_ref.vault.table.key_in(self.slot() as usize)
    }
}

const ENDED: &str = "a buffer has its key until it is dropped";

impl Drop for SealedBuffer {
    fn drop(&mut self) {
        self.end();
    }
}

impl fmt::Debug for SealedBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SealedBuffer").field("len", &self.len()).finish_non_exhaustive()
    }
}

/// Decrypted contents of a [`SealedBuffer`], for reading. They are in secret pages, which are wiped
/// when this is dropped.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::Vault};
/// # let memory = MemoryManager::builder().build()?;
/// # let vault = Vault::builder(memory.root()).build()?;
/// let token = vault.pool(memory.root()).write(6, |bytes| bytes.copy_from_slice(b"123456"))?;
/// let opened = token.open()?;
/// assert!(opened.starts_with(b"123"));
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct Opened<'a> {
    /// The decrypted contents; `None` only during the drop.
    window: Option<Box<Window>>,
    buffer: &'a SealedBuffer,
}

const CLOSED: &str = "contents are there until the guard is dropped";

impl Deref for Opened<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.window.as_ref().expect(CLOSED).bytes()
    }
}

impl Drop for Opened<'_> {
    fn drop(&mut self) {
        if let Some(window) = self.window.take() {
            self.buffer.pool_ref.vault.windows.release(window);
        }
    }
}

impl fmt::Debug for Opened<'_> {
    /// Does not print the contents.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Opened").field("len", &self.buffer.len()).finish_non_exhaustive()
    }
}

/// Why a buffer could not be opened.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::{AccessError, Vault}};
/// # let memory = MemoryManager::builder().build()?;
/// # let vault = Vault::builder(memory.root()).build()?;
/// let token = vault.pool(memory.root()).write(6, |_| ())?;
/// match token.open() {
///     Ok(opened) => assert_eq!(opened.len(), 6),
///     Err(AccessError::Expired) => eprintln!("log in again"),
///     Err(other) => return Err(other.into()),
/// }
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum AccessError {
    /// The buffer's time to live is over.
    #[error("the sealed buffer has expired")]
    Expired,
    /// The ciphertext was changed.
    #[error("the sealed buffer is corrupted")]
    Damaged,
    /// There are no secret pages for the contents.
    #[error(transparent)]
    Room(#[from] RoomError),
    /// The vault belongs to the parent process.
    #[error("a forked process does not have the vault of its parent")]
    Forked,
}
