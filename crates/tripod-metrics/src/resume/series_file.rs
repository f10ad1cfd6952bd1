//! The series file of a directory in use: records are appended, or all are rewritten.
//!
//! A record becomes valid when the word [`COMMITTED`] of the header includes it, which takes one
//! store. Anything that a killed process wrote after that position is ignored. The file is
//! rewritten once it is 1 MiB longer than twice the valid records.

use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

use tripod_os::disk;
use tripod_os::replace::{Durability, Written, replace_on};

use super::header::{Boot, COMMITTED, HeaderPage, ResumeHeader, VOID, Values, committed, void};
use super::replacing::MappedFiles;
use crate::cells::{Extent, PAGE_BYTES};
use crate::sync::Ordering;

/// The name of the file.
pub(super) const NAME: &str = "tripod-metrics.series";
pub(super) const NEW_NAME: &str = "tripod-metrics.series.new";

/// The file, open for appending. Used by one thread at a time.
#[derive(Debug)]
pub(super) struct SeriesFile {
    file: File,
    header: ResumeHeader,
    head: Extent,
    end: u64,
}

impl Written for SeriesFile {
    fn sync(&self) -> io::Result<()> {
        self.file.sync()
    }
}

impl SeriesFile {
    /// Writes a complete file that atomically replaces the existing one.
    ///
    /// This function sets the field `own_inode` of `header` to the inode of the new file.
    pub(super) fn create(
        directory: &Path,
        header: ResumeHeader,
        records: &[u8],
    ) -> io::Result<Self> {
        let new = directory.join(NEW_NAME);
        let write = || Self::write(&new, header, records);
        replace_on(&MappedFiles, &new, &directory.join(NAME), Durability::Unsynced, write)
    }

    fn write(path: &Path, header: ResumeHeader, records: &[u8]) -> io::Result<Self> {
        let file = create_file(path)?;
        let header = ResumeHeader { own_inode: disk::inode(&file)?, ..header };
        let end = (PAGE_BYTES + records.len()) as u64;
        disk::write_all_at(&file, &HeaderPage { header, end, is_void: false }.write(), 0)?;
        disk::write_all_at(&file, records, PAGE_BYTES as u64)?;
        let head = Extent::map(&file, 0, 1)?;
        Ok(Self { file, header, head, end })
    }

    /// Appends records, which become valid all at once.
    pub(super) fn append(&mut self, records: &[u8]) -> io::Result<()> {
        disk::write_all_at(&self.file, records, self.end)?;
        self.end += records.len() as u64;
        self.head.word(COMMITTED).store(committed(self.end), Ordering::Release);
        Ok(())
    }

    /// Marks the file as void, permanently. The next process then ignores its records and starts
    /// from zero.
    pub(super) fn make_void(&self) {
        self.head.word(VOID).store(void(true), Ordering::SeqCst);
    }

    /// The records written so far.
    pub(super) fn records(&self) -> io::Result<Vec<u8>> {
        let mut records = vec![0; (self.end - PAGE_BYTES as u64) as usize];
        disk::read_exact_at(&self.file, &mut records, PAGE_BYTES as u64)?;
        Ok(records)
    }

    /// The size of the records in bytes.
    pub(super) fn length(&self) -> u64 {
        self.end - PAGE_BYTES as u64
    }

    #[cfg(test)]
    #[cfg(not(any(loom, miri)))]
    pub(super) fn fill_up(&mut self) {
        self.file = File::options().write(true).open("/dev/full").expect("Linux has it");
    }

    /// Replaces this file with one that contains `records`.
    pub(super) fn replace(&mut self, directory: &Path, records: &[u8]) -> io::Result<()> {
        *self = Self::create(directory, self.header, records)?;
        Ok(())
    }
}

/// Replaces the file by one whose records contain all values, and waits for the disk. A power
/// failure leaves the old file or the new one.
pub(super) fn write_flushed(
    directory: &Path,
    generation: u64,
    values: Values,
    records: &[u8],
) -> io::Result<()> {
    let header =
        ResumeHeader { boot: Boot([0; 16]), generation, own_inode: 0, cells_inode: 0, values };
    let page = HeaderPage { header, end: (PAGE_BYTES + records.len()) as u64, is_void: false };
    let new = directory.join(NEW_NAME);
    let write = || {
        let mut file = create_file(&new)?;
        file.write_all(&page.write())?;
        file.write_all(records)?;
        Ok(file)
    };
    replace_on(&MappedFiles, &new, &directory.join(NAME), Durability::Durable, write).map(drop)
}

/// Creates an empty file that only its owner may read and write, or truncates an existing one.
pub(super) fn create_file(path: &Path) -> io::Result<File> {
    disk::private_file().read(true).write(true).create(true).truncate(true).open(path)
}

/// Reads a whole file and its inode; `None` if it does not exist.
pub(super) fn read(path: &Path) -> io::Result<Option<(Vec<u8>, u64)>> {
    let mut file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(Some((bytes, disk::inode(&file)?)))
}
