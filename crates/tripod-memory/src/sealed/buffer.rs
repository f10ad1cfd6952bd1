//! Sealed buffers, and the guards for their decrypted contents.

use std::fmt;
use std::io;
use std::ops::{Deref, DerefMut};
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
/// Dropping it wipes its key, as [`shred`](Self::shred) does.
#[must_use = "a sealed buffer loses its key when it is dropped"]
pub struct SealedBuffer {
    bytes: Buffer,
    /// The key and its parameters; `None` only while the buffer is being shredded or dropped.
    sealed: Option<Sealed>,
    pool_ref: Arc<PoolRef>,
}

/// The key, with the parameters of the latest sealing.
#[derive(Debug)]
pub(super) struct Sealed {
    pub(super) lease: KeyHandle,
    pub(super) sealing: Sealing,
    /// When the contents expire, on the vault's clock; their key may last longer.
    pub(super) due: u64,
}

/// The thing that [`SealedBuffer::shred`] or [`SealedBuffer::rekey`] has destroyed.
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
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let vault = Vault::builder(memory.root()).build()?;
    /// let sealed = vault.pool(memory.root()).write(100, |_| ())?;
    /// assert_eq!((sealed.len(), sealed.is_empty()), (100, false));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Returns whether there are no contents.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let vault = Vault::builder(memory.root()).build()?;
    /// assert!(vault.pool(memory.root()).write(0, |_| ())?.is_empty());
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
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

    /// Like [`open`](Self::open), for writing. When the guard is dropped, its data is sealed in
    /// place of the old contents.
    ///
    /// If the time to live has ended meanwhile, nothing is kept, and the next `open` fails. The
    /// contents are sealed even during a panic.
    ///
    /// # Errors
    /// See [`AccessError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::Vault};
    /// # let memory = MemoryManager::builder().build()?;
    /// # let vault = Vault::builder(memory.root()).build()?;
    /// let mut count = vault.pool(memory.root()).write(1, |_| ())?;
    /// count.open_mut()?[0] += 1;
    /// assert_eq!(count.open()?[0], 1);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn open_mut(&mut self) -> Result<OpenedMut<'_>, AccessError> {
        Ok(OpenedMut { window: Some(self.decrypt()?), buffer: self })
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

    /// Seals new contents. The buffer gets a new key first if its current key is old.
    fn seal_again(&mut self, contents: &[u8]) {
        let pool_ref = &self.pool_ref;
        let vault = &self.pool_ref.vault;
        let Some(sealed) = &mut self.sealed else { unreachable!("{ENDED}") };
        // Expired contents must not return with a new key; the next `open` reports them as expired.
        if pool_ref.is_over(sealed.due) || !vault.table.is_alive(&sealed.lease) {
            return;
        }
        let due = pool_ref.due();
        // If no new key is available, the buffer keeps its old key.
        if !vault.table.is_current(&sealed.lease)
            && vault.table.refresh(&mut sealed.lease, due).is_ok()
        {
            vault.meter.rekeys.inc();
        }
        if let Ok(sealing) = vault.seal(pool_ref, &mut sealed.lease, due, contents, &mut self.bytes)
        {
            (sealed.sealing, sealed.due) = (sealing, due);
            vault.note_sealed(contents.len(), due);
        }
    }

    /// Seals the contents with a new key that no other buffer has, and reports what happened to the
    /// old key.
    ///
    /// Once the old key is wiped, copies of the old ciphertext can no longer be decrypted.
    /// [`Vault::rotate`](super::Vault::rotate) gives all buffers a new key when they are written
    /// next.
    ///
    /// # Errors
    /// See [`AccessError`]. [`Key`](AccessError::Key) means that the buffer shares a key and no
    /// other is free. The old key is then kept.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, sealed::{Shredded, Vault}};
    /// # let memory = MemoryManager::builder().build()?;
    /// let vault = Vault::builder(memory.root()).build()?;
    /// let mut sealed = vault.pool(memory.root()).write(4, |bytes| bytes.fill(7))?;
    /// assert_eq!(sealed.rekey()?, Shredded::Key);
    /// assert_eq!((&sealed.open()?[..], vault.stats().rekeys), (&[7; 4][..], 1));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn rekey(&mut self) -> Result<Shredded, AccessError> {
        // The contents are sealed again when `opened` is dropped.
        let opened = self.open_mut()?;
        Ok(opened.buffer.take_own_key()?)
    }

    fn take_own_key(&mut self) -> io::Result<Shredded> {
        let pool_ref = &self.pool_ref;
        let vault = &self.pool_ref.vault;
        let Some(sealed) = &mut self.sealed else { unreachable!("{ENDED}") };
        let sharing = vault.table.renew(&mut sealed.lease, pool_ref.due())?;
        vault.meter.rekeys.inc();
        Ok(Shredded::of(sharing))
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
        self.key_in(self.slot())
    }

    /// The key in the slot of any buffer of the vault.
    pub(super) fn key_in(&self, slot: u64) -> cipher::Key {
        self.pool_ref.vault.table.key_in(slot as usize)
    }
}

#[cfg(test)]
impl OpenedMut<'_> {
    /// Makes the buffer expire at once.
    pub(super) fn force_expiry(&mut self) {
        self.buffer.sealed.as_mut().expect(ENDED).due = 0;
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

/// Decrypted contents of a [`SealedBuffer`], for reading and writing. They are sealed when this is
/// dropped.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, sealed::Vault};
/// # let memory = MemoryManager::builder().build()?;
/// # let vault = Vault::builder(memory.root()).build()?;
/// let mut token = vault.pool(memory.root()).write(6, |_| ())?;
/// let mut opened = token.open_mut()?;
/// opened.copy_from_slice(b"123456");
/// drop(opened);
/// assert_eq!(&*token.open()?, b"123456");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
pub struct OpenedMut<'a> {
    window: Option<Box<Window>>,
    buffer: &'a mut SealedBuffer,
}

const CLOSED: &str = "contents are there until the guard is dropped";

impl Deref for Opened<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.window.as_ref().expect(CLOSED).bytes()
    }
}

impl Deref for OpenedMut<'_> {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        self.window.as_ref().expect(CLOSED).bytes()
    }
}

impl DerefMut for OpenedMut<'_> {
    fn deref_mut(&mut self) -> &mut [u8] {
        self.window.as_mut().expect(CLOSED).bytes_mut()
    }
}

impl Drop for Opened<'_> {
    fn drop(&mut self) {
        if let Some(window) = self.window.take() {
            self.buffer.pool_ref.vault.windows.release(window);
        }
    }
}

impl Drop for OpenedMut<'_> {
    fn drop(&mut self) {
        if let Some(window) = self.window.take().filter(|window| window.is_here()) {
            self.buffer.seal_again(window.bytes());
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

impl fmt::Debug for OpenedMut<'_> {
    /// Does not print the contents.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenedMut").field("len", &self.buffer.len()).finish_non_exhaustive()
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
    /// The system has no random bytes, or all slots for keys are in use.
    #[error("cannot create a new key: {0}")]
    Key(#[from] io::Error),
    /// There are no secret pages for the contents.
    #[error(transparent)]
    Room(#[from] RoomError),
    /// The vault belongs to the parent process.
    #[error("a forked process does not have the vault of its parent")]
    Forked,
}
