//! The file with the cells of a process. It consists of pages, each of which is a chunk.
//!
//! A record of the series file assigns a page to a group before anything is stored in the page. A
//! page has no header, and is all zeros until then. Slot `n` is cell `n % 512` in each page of
//! group `n / 512`.

use std::fs::File;
use std::io;
use std::path::Path;

use tripod_os::disk;

use super::series_file::create_file;
use crate::cells::{CHUNK_CELLS, ChunkRef, Extent, PAGE_BYTES};
use crate::sync::Arc;

/// The file name, to which the generation is appended.
pub(super) const NAME: &str = "tripod-metrics.cells.";

/// The minimum and maximum number of pages to add at once. Between these limits, each step doubles
/// the file.
const STEP_MIN: u32 = 8;
const STEP_MAX: u32 = 256;

/// The file, open for adding pages. Used by one thread at a time.
#[derive(Debug)]
pub(super) struct CellsFile {
    file: File,
    pages: u32,
    /// The pages that were mapped last, the number of the first of them, and how many of them are
    /// in use.
    newest: Option<(Arc<Extent>, u32, u32)>,
}

impl CellsFile {
    pub(super) fn create(path: &Path) -> io::Result<Self> {
        Ok(Self { file: create_file(path)?, pages: 0, newest: None })
    }

    pub(super) fn inode(&self) -> io::Result<u64> {
        disk::inode(&self.file)
    }

    /// Returns a zeroed page and its number.
    ///
    /// # Errors
    /// If the file system is full, or the page cannot be mapped.
    pub(super) fn page(&mut self) -> io::Result<(u32, ChunkRef)> {
        let (extent, first, used) = match self.newest.take() {
            Some((extent, first, used)) if used < extent.pages() => (extent, first, used),
            _ => {
                let (extent, first) = self.grow()?;
                (Arc::new(extent), first, 0)
            }
        };
        let chunk = ChunkRef::mapped(&extent, used);
        self.newest = Some((extent, first, used + 1));
        Ok((first + used, chunk))
    }

    #[cfg(test)]
    #[cfg(not(any(loom, miri)))]
    pub(super) fn fill_up(&mut self) {
        self.file = File::options().write(true).open("/dev/full").expect("Linux has it");
        self.newest = None;
    }

    fn grow(&mut self) -> io::Result<(Extent, u32)> {
        let first = self.pages;
        let pages = self.pages.clamp(STEP_MIN, STEP_MAX);
        let zeros = vec![0; pages as usize * PAGE_BYTES];
        // Write zeros instead of only extending the file, so that the space is allocated before it
        // is mapped.
        disk::write_all_at(&self.file, &zeros, u64::from(first) * PAGE_BYTES as u64)?;
        let extent = Extent::map(&self.file, u64::from(first), pages)?;
        self.pages += pages;
        Ok((extent, first))
    }
}

/// Reads a page of a file of a previous process.
pub(super) fn read_page(file: &File, page: u32) -> io::Result<[u64; CHUNK_CELLS]> {
    let mut bytes = [0; PAGE_BYTES];
    disk::read_exact_at(file, &mut bytes, u64::from(page) * PAGE_BYTES as u64)?;
    let (words, _) = bytes.as_chunks::<8>();
    Ok(std::array::from_fn(|cell| u64::from_ne_bytes(words[cell])))
}
