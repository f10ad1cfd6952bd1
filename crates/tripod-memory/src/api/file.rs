//! Memory-mapped files as buffers.
//!
//! A mapped file has the layout of a buffer above the largest size class: its own mapping, whose
//! first page is the header, followed by the pages of the file. So it is released like such a
//! buffer, and the handle needs no special case.
//!
//! A file is mapped with its current length and in one piece. The mapping does not grow with the
//! file.
#![allow(unsafe_code, reason = "other processes can change a mapped file")]

use std::fs::File;
use std::io;
use std::ptr::NonNull;

use crate::accounting::handle::LEN_MAX;
use crate::api::budget::Budget;
use crate::api::buffer::{AcquireError, Buffer};
use crate::api::manager::MemoryManager;
use crate::engine::{ReclaimMode, large};
use crate::sys::{self, page_bytes};

/// Whether writes to a [mapped file](Budget::map_file) change the file.
///
/// # Examples
/// ```
/// # use tripod_memory::{MapError, MemoryManager, Sharing};
/// let memory = MemoryManager::builder().build()?;
/// let file = tempfile::tempfile()?;
/// file.set_len(4096)?;
/// let write_and_read = |sharing| -> Result<u8, MapError> {
///     // SAFETY: nothing else uses this file.
///     let mut mapped = unsafe { memory.map_file(&file, 0, 4096, sharing)? };
///     mapped[0] = 7;
///     drop(mapped);
///     // SAFETY: as above.
///     Ok(unsafe { memory.map_file(&file, 0, 4096, Sharing::Private)? }[0])
/// };
/// assert_eq!(write_and_read(Sharing::Private)?, 0);
/// assert_eq!(write_and_read(Sharing::Shared)?, 7);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// Writes do not change the file: each page that is written becomes a private copy. A file that
    /// is open only for reading is enough.
    Private,
    /// Writes change the file, for all its readers. The file must be open for reading and writing.
    Shared,
}

impl Budget {
    /// Maps `len` bytes of a file, starting at `offset`, as a buffer charged to this budget.
    ///
    /// Pages are read on their first use. The buffer is charged with whole pages while it exists,
    /// whether they are resident or not. Dropping it unmaps the file, which may be closed earlier.
    /// It must be a regular file; a `len` of 0 gives an empty buffer.
    ///
    /// The [`capacity`](Buffer::capacity) ends with the last page. Bytes between `len` and the
    /// capacity belong to the file as well. Beyond the end of the file they are zero, and writes to
    /// them are lost.
    ///
    /// # Safety
    /// While the buffer exists, or [`Bytes`](bytes::Bytes) created from it, nothing else may write
    /// to these pages of the file: no other process, no write to the file, and no other mapping.
    /// The file must not be shortened either: accessing a page that it no longer has ends the
    /// process. This also applies to [`Sharing::Private`]. Shared pages must not be mapped twice at
    /// the same time.
    ///
    /// # Errors
    /// See [`MapError`]. Nothing is charged then.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, Sharing};
    /// let path = tempfile::NamedTempFile::new()?;
    /// std::fs::write(&path, "a long index")?;
    ///
    /// let memory = MemoryManager::builder().build()?;
    /// let indexes = memory.budget("indexes").limit_bytes(1 << 20).create()?;
    /// let file = std::fs::File::open(&path)?;
    /// // SAFETY: nothing else uses this file.
    /// let index = unsafe { indexes.map_file(&file, 0, 12, Sharing::Private)? };
    /// assert_eq!((&index[..], indexes.used_bytes()), (&b"a long index"[..], 4096));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    pub unsafe fn map_file(
        &self,
        file: &File,
        offset: u64,
        len: usize,
        sharing: Sharing,
    ) -> Result<Buffer, MapError> {
        check(file, offset, len)?;
        if len == 0 {
            return Ok(Buffer::empty());
        }
        let (slot, capacity) = self.acquire_own_mapping(len)?;
        // SAFETY: the range is all but the header of a new mapping, and the offset is a multiple of
        // the page size, see `check`. The caller ensures the conditions on the file.
        let mapped =
            unsafe { sys::map_file(slot, file, offset, capacity, sharing == Sharing::Shared) };
        if let Ok(moved) = mapped
            && moved != slot
        {
            self.engine().move_large(moved, capacity);
        }
        // After an error, dropping the buffer releases the mapping.
        let buffer = Buffer::of_mapping(*mapped.as_ref().unwrap_or(&slot), len, self.tag());
        Ok(mapped.map(|_| buffer)?)
    }

    /// Acquires a separate mapping for `len` bytes, as if `len` were above the largest size class.
    /// Returns its slot and capacity. `len` must not be 0.
    fn acquire_own_mapping(&self, len: usize) -> Result<(NonNull<u8>, usize), AcquireError> {
        let found = match large::capacity(len) {
            None => Err(AcquireError::TooLong { len, max_bytes: LEN_MAX }),
            Some(capacity) => self
                .engine()
                .acquire_large(self.node(), capacity, len, ReclaimMode::Everything)
                .map(|slot| (slot, capacity))
                .map_err(|denied| self.record().acquire_error(denied)),
        };
        found.inspect_err(|_| self.engine().meter.refused())
    }
}

impl MemoryManager {
    /// Maps `len` bytes of a file as a buffer charged to the root; see [`Budget::map_file`].
    ///
    /// # Safety
    /// The same conditions as for [`Budget::map_file`].
    ///
    /// # Errors
    /// See [`MapError`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, Sharing};
    /// let memory = MemoryManager::builder().build()?;
    /// let file = tempfile::tempfile()?;
    /// file.set_len(100_000)?;
    /// // SAFETY: nothing else uses this file.
    /// let table = unsafe { memory.map_file(&file, 4096, 10_000, Sharing::Shared)? };
    /// assert_eq!((table.len(), memory.stats().used_bytes), (10_000, 3 * 4096));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[cfg_attr(debug_assertions, track_caller)]
    pub unsafe fn map_file(
        &self,
        file: &File,
        offset: u64,
        len: usize,
        sharing: Sharing,
    ) -> Result<Buffer, MapError> {
        // SAFETY: the caller ensures it.
        unsafe { self.root().map_file(file, offset, len, sharing) }
    }
}

impl Buffer {
    /// Waits until writes to a [shared](Sharing::Shared) mapping have reached the file's storage;
    /// does nothing for other buffers.
    ///
    /// Readers of the file see writes at once, even without this call. Without it, the system
    /// decides when they reach the storage, possibly after the buffer is dropped. On macOS and
    /// Windows, call [`File::sync_data`] afterwards to empty the drive's cache too.
    ///
    /// # Errors
    /// The system's error if the data could not be written.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::{MemoryManager, Sharing};
    /// let memory = MemoryManager::builder().build()?;
    /// let file = tempfile::tempfile()?;
    /// file.set_len(1 << 20)?;
    /// // SAFETY: nothing else uses this file.
    /// let mut table = unsafe { memory.map_file(&file, 4096, 100_000, Sharing::Shared)? };
    /// table[..5].copy_from_slice(b"entry");
    /// table.sync_file()?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn sync_file(&self) -> io::Result<()> {
        match self.own_mapping() {
            // SAFETY: the range is the buffer's pages, which are all mapped.
            Some(slot) => unsafe { sys::sync_file(slot, self.capacity()) },
            None => Ok(()),
        }
    }
}

/// Checks that `offset` is a multiple of the page size, and that the range is within the file.
fn check(file: &File, offset: u64, len: usize) -> Result<(), MapError> {
    if !offset.is_multiple_of(page_bytes() as u64) {
        return Err(MapError::Unaligned { offset });
    }
    let file_bytes = file.metadata()?.len();
    let end = offset.checked_add(len as u64);
    if end.is_none_or(|end| end > file_bytes) {
        return Err(MapError::BeyondEnd { offset, len, file_bytes });
    }
    Ok(())
}

/// Why [`Budget::map_file`] failed.
///
/// # Examples
/// ```
/// # use tripod_memory::{MapError, MemoryManager, Sharing};
/// let memory = MemoryManager::builder().build()?;
/// let file = tempfile::tempfile()?;
/// // SAFETY: nothing else uses this file.
/// let refused = unsafe { memory.map_file(&file, 4096, 10, Sharing::Private) }.unwrap_err();
/// assert!(matches!(refused, MapError::BeyondEnd { file_bytes: 0, .. }));
/// assert_eq!(
///     refused.to_string(),
///     "cannot map 10 bytes at offset 4096 of a file with 0 bytes"
/// );
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MapError {
    /// The offset is not a multiple of the page size.
    #[error("cannot map a file at offset {offset}, which is not a multiple of {}", page_bytes())]
    Unaligned {
        /// The requested offset in bytes.
        offset: u64,
    },
    /// The range is not within the file.
    #[error("cannot map {len} bytes at offset {offset} of a file with {file_bytes} bytes")]
    BeyondEnd {
        /// The requested offset in bytes.
        offset: u64,
        /// The requested length in bytes.
        len: usize,
        /// The file's length in bytes; 0 if it is not a regular file.
        file_bytes: u64,
    },
    /// The budget or the system has no room.
    #[error(transparent)]
    Acquire(#[from] AcquireError),
    /// The system refused to map the file, for instance because the file is not open for writing.
    #[error("cannot map the file: {0}")]
    System(#[from] io::Error),
}
