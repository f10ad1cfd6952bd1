//! Pages of a file, mapped as shared memory that outlives the process.
//!
//! An [`Extent`] is a run of consecutive pages. They are written before they are mapped, so the
//! file system has allocated them and a store cannot fail for lack of space. Truncating a mapped
//! file makes the next store a `SIGBUS`. The lock of the directory keeps out other processes that
//! use this crate; no other program may write there.
#![allow(unsafe_code, reason = "a mapped file is memory that the compiler knows nothing of")]

use std::fs::File;
use std::io;

use memmap2::{MmapOptions, MmapRaw};

use super::chunk::Chunk;
use crate::sync::AtomicU64;

/// The bytes of a file page, which holds one chunk.
pub(crate) const PAGE_BYTES: usize = 4096;

// Under loom and Miri chunks are smaller, and nothing is mapped.
#[cfg(not(any(miri, all(loom, test))))]
const _: () = assert!(size_of::<Chunk>() == PAGE_BYTES, "a chunk is a page of the file");

/// Mapped pages of a file; unmapped when the last reference is dropped.
#[derive(Debug)]
pub(crate) struct Extent {
    map: MmapRaw,
}

impl Extent {
    /// Maps `pages` pages of `file` starting at page `first`. The file must contain them.
    ///
    /// # Errors
    /// The errors of `mmap`, and [`io::ErrorKind::UnexpectedEof`] if the file is shorter.
    pub(crate) fn map(file: &File, first: u64, pages: u32) -> io::Result<Self> {
        let start = first * PAGE_BYTES as u64;
        let length = pages as usize * PAGE_BYTES;
        if file.metadata()?.len() < start + length as u64 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Self { map: MmapOptions::new().offset(start).len(length).map_raw(file)? })
    }

    /// The number of pages.
    pub(crate) fn pages(&self) -> u32 {
        (self.map.len() / PAGE_BYTES) as u32
    }

    /// The page at `index`.
    ///
    /// # Panics
    /// If there is no such page.
    #[inline]
    pub(crate) fn chunk(&self, index: u32) -> &Chunk {
        assert!(index < self.pages(), "page {index} of {}", self.pages());
        let page = self.map.as_ptr().wrapping_add(index as usize * PAGE_BYTES).cast::<Chunk>();
        // SAFETY: the page lies within the mapping (checked above), which lives as long as `self`
        // and starts at a system page, so the address is aligned. A chunk is a page of atomics, for
        // which all bits are valid and which any thread may write at any time.
        unsafe { &*page }
    }

    /// A word of the first page.
    pub(crate) fn word(&self, index: usize) -> &AtomicU64 {
        self.chunk(0).cell(index)
    }
}

#[cfg(test)]
#[cfg(not(any(loom, miri)))]
mod tests {
    use std::io::Write;

    use super::*;
    use crate::cells::CHUNK_CELLS;

    #[test]
    fn what_is_stored_is_in_the_file() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[0; 3 * PAGE_BYTES]).unwrap();
        let extent = Extent::map(&file, 1, 2).unwrap();
        extent.chunk(1).set(CHUNK_CELLS - 1, 0x0102_0304_0506_0708);
        let again = Extent::map(&file, 2, 1).unwrap();
        assert_eq!(again.chunk(0).get(CHUNK_CELLS - 1), 0x0102_0304_0506_0708);
    }

    #[test]
    fn what_the_file_does_not_have_is_not_mapped() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&[0; 2 * PAGE_BYTES - 1]).unwrap();
        let refused = Extent::map(&file, 1, 1).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::UnexpectedEof);
    }
}
