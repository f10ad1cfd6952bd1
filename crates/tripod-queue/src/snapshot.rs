//! Snapshot files, each with the state after one log entry.
//!
//! Guarantees:
//! - a snapshot exists completely or not at all: it gets its name when it is durable;
//! - reading returns exactly the written data, or an error;
//! - the two newest snapshots are kept. If one is damaged, no data is lost as long as the log
//!   reaches back to the previous one. A queue on a nearly full disk keeps only the newest.
//!
//! A snapshot consists of blocks of bytes; this module does not interpret them.
//!
//! The file is `snapshot-INDEX.tqs`, with the index of its last log entry in 20 digits. Its name
//! ends in `.tmp` while it is written, and gets the suffix `.damaged` if it cannot be read.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tripod_os::replace::{Durability, replace_on};

use crate::disk::{Disk, DiskFile, RealDisk};

pub(crate) mod format;
#[cfg(test)]
mod tests;

use format::{BLOCK_HEADER_BYTES, BlockHeader, FileHeader, NoHeader};

/// The number of snapshots to keep.
const KEPT: usize = 2;

/// The number of bytes written between two syncs of a snapshot. It bounds the data that a sync of
/// the log may have to wait for.
const SYNCED_BYTES: u64 = 8 << 20;

/// Why a snapshot could not be written or read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// An I/O error.
    #[error("snapshot {}: {source}", file.display())]
    Io {
        /// The file or directory.
        file: PathBuf,
        /// The cause.
        source: io::Error,
    },
    /// A file has the format of a newer version.
    #[error(
        "{} has format version {version}, but this version of tripod supports only up to \
         {supported}; use the version that wrote it, or a newer one", file.display()
    )]
    Newer {
        /// The file.
        file: PathBuf,
        /// The format version of the file.
        version: u16,
        /// The newest supported format.
        supported: u16,
    },
    /// No usable snapshot is intact.
    #[error(
        "{} is damaged at byte {offset}, and no older snapshot covers the entries before \
         {log_first}, where the log begins; restore the directory from a copy", file.display()
    )]
    Damaged {
        /// The newest snapshot.
        file: PathBuf,
        /// The position in the file, in bytes.
        offset: u64,
        /// The oldest entry of the log.
        log_first: u64,
    },
    /// The log does not start at the first entry, and the required snapshot is missing.
    #[error(
        "{} has no snapshot of the entries before {log_first}, where the log begins; restore the \
         directory from a copy", directory.display()
    )]
    Missing {
        /// The directory that should contain the snapshot.
        directory: PathBuf,
        /// The oldest entry of the log.
        log_first: u64,
    },
}

/// Writes a snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotWriter {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    index: u64,
    unfinished: PathBuf,
    file: Box<dyn DiskFile>,
    blocks: u64,
    offset: u64,
    synced: u64,
}

impl SnapshotWriter {
    /// Starts a snapshot of the state after entry `index`, in an existing directory, usually the
    /// log's directory.
    ///
    /// The entry must be durable before [`finish`](Self::finish) is called. Only one snapshot can
    /// be written at a time; unfinished ones are removed.
    ///
    /// # Errors
    /// [`SnapshotError::Io`] if the file cannot be created.
    pub(crate) fn create(directory: impl AsRef<Path>, index: u64) -> Result<Self, SnapshotError> {
        Self::create_on(Arc::new(RealDisk), directory.as_ref(), index)
    }

    pub(crate) fn create_on(
        disk: Arc<dyn Disk>,
        directory: &Path,
        index: u64,
    ) -> Result<Self, SnapshotError> {
        let unfinished = path(directory, index).with_extension(UNFINISHED);
        let file = begin(&*disk, directory, &unfinished).map_err(at(directory))?;
        let directory = directory.to_path_buf();
        let blocks = 0;
        let offset = 0;
        let synced = 0;
        let mut writer = Self { disk, directory, index, unfinished, file, blocks, offset, synced };
        writer.write(&FileHeader { index }.encode()).map_err(at(&writer.unfinished))?;
        Ok(writer)
    }

    /// Writes the next block, of less than 4 GiB. A reader loads a whole block into memory, so a
    /// few MiB are a good size.
    ///
    /// # Errors
    /// [`SnapshotError::Io`] if the block cannot be written. The snapshot is then unusable.
    ///
    /// # Panics
    /// If the block has 4 GiB or more.
    pub(crate) fn push(&mut self, block: &[u8]) -> Result<(), SnapshotError> {
        let header = BlockHeader::of(block, self.blocks);
        self.blocks += 1;
        self.write(&header.encode()).and_then(|()| self.write(block)).map_err(at(&self.unfinished))
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.file.write_at(bytes, self.offset)?;
        self.offset += bytes.len() as u64;
        if self.offset - self.synced >= SYNCED_BYTES {
            self.file.sync_data()?;
            self.synced = self.offset;
        }
        Ok(())
    }

    /// Makes the snapshot durable, and removes all others except the previous one.
    ///
    /// Returns the index of the oldest remaining snapshot. Log entries up to that one are no longer
    /// needed: `log.release(index + 1)`.
    ///
    /// # Errors
    /// [`SnapshotError::Io`] if the snapshot cannot be written. The earlier snapshots then remain.
    pub(crate) fn finish(self) -> Result<u64, SnapshotError> {
        self.finish_on_disk(false)
    }

    /// As [`finish`](Self::finish). If the disk `is_tight`, the previous snapshot is removed too.
    pub(crate) fn finish_on_disk(mut self, is_tight: bool) -> Result<u64, SnapshotError> {
        self.put_in_place().map_err(at(&self.unfinished))?;
        let mut indices = indices(&*self.disk, &self.directory).map_err(at(&self.directory))?;
        let kept = if is_tight { 1 } else { KEPT };
        let older = indices.split_off(indices.len().min(kept));
        for index in older {
            let old = path(&self.directory, index);
            self.disk.remove(&old).map_err(at(&old))?;
        }
        Ok(indices.last().copied().unwrap_or(self.index))
    }

    fn put_in_place(&mut self) -> io::Result<()> {
        self.write(&BlockHeader::end(self.blocks).encode())?;
        let path = path(&self.directory, self.index);
        replace_on(&*self.disk, &self.unfinished, &path, Durability::Durable, || Ok(&*self.file))
            .map(drop)
    }
}

impl Drop for SnapshotWriter {
    fn drop(&mut self) {
        // An error can be ignored: after `finish` the temporary file is gone, and a leftover is
        // removed before the next snapshot.
        let _ = self.disk.remove(&self.unfinished);
    }
}

/// Creates the file of a snapshot, and removes unfinished ones.
fn begin(disk: &dyn Disk, directory: &Path, path: &Path) -> io::Result<Box<dyn DiskFile>> {
    for name in disk.list(directory)?.iter().filter(|name| is_unfinished(name)) {
        disk.remove(&directory.join(name))?;
    }
    disk.create(path)
}

/// Opens the newest intact snapshot; `None` if there is none and none is needed.
///
/// `log_first` is the oldest entry of the log. A damaged snapshot is renamed to end in `.damaged`
/// if an older one or the log alone is sufficient. Each snapshot is read completely before it is
/// returned, so a damaged one is never partly used.
///
/// # Errors
/// [`SnapshotError::Damaged`] or [`SnapshotError::Missing`] if entries would be lost,
/// [`SnapshotError::Newer`] if a snapshot has the format of a newer version, and
/// [`SnapshotError::Io`] if a snapshot cannot be read.
pub(crate) fn newest(
    directory: impl AsRef<Path>,
    log_first: u64,
) -> Result<Option<SnapshotReader>, SnapshotError> {
    newest_on(&RealDisk, directory.as_ref(), log_first)
}

pub(crate) fn newest_on(
    disk: &dyn Disk,
    directory: &Path,
    log_first: u64,
) -> Result<Option<SnapshotReader>, SnapshotError> {
    let mut damaged = Vec::new();
    let mut usable = None;
    for index in indices(disk, directory).map_err(at(directory))? {
        if index.saturating_add(1) < log_first {
            break;
        }
        let file = path(directory, index);
        match SnapshotReader::open(disk, &file, index)? {
            Ok(reader) => {
                usable = Some(reader);
                break;
            }
            Err(offset) => damaged.push((file, offset)),
        }
    }
    if usable.is_none() && log_first > 1 {
        let directory = directory.to_path_buf();
        return Err(match damaged.into_iter().next() {
            Some((file, offset)) => SnapshotError::Damaged { file, offset, log_first },
            None => SnapshotError::Missing { directory, log_first },
        });
    }
    for (file, _) in damaged {
        disk.rename(&file, &file.with_extension("tqs.damaged")).map_err(at(&file))?;
    }
    Ok(usable)
}

/// Reads the blocks of a snapshot in order.
#[derive(Debug)]
pub(crate) struct SnapshotReader {
    path: PathBuf,
    file: Box<dyn DiskFile>,
    file_bytes: u64,
    index: u64,
    blocks: u64,
    offset: u64,
    block: Vec<u8>,
}

impl SnapshotReader {
    /// Opens the snapshot after entry `index`.
    #[cfg(feature = "cluster")]
    pub(crate) fn at(disk: &dyn Disk, directory: &Path, index: u64) -> Result<Self, SnapshotError> {
        let file = path(directory, index);
        Self::open(disk, &file, index)?.map_err(|offset| SnapshotError::Damaged {
            file,
            offset,
            log_first: index + 1,
        })
    }

    /// Opens a file and verifies it; returns the position of the damage, if any.
    fn open(disk: &dyn Disk, path: &Path, index: u64) -> Result<Result<Self, u64>, SnapshotError> {
        let file = disk.open_to_read(path).map_err(at(path))?;
        let file_bytes = file.len().map_err(at(path))?;
        let start = match FileHeader::read(&*file).map_err(at(path))? {
            Ok((header, start)) if header.index == index => start,
            Err(NoHeader::Newer(version)) => {
                let file = path.to_path_buf();
                return Err(SnapshotError::Newer { file, version, supported: format::VERSION });
            }
            _ => return Ok(Err(0)),
        };
        let path = path.to_path_buf();
        let mut reader =
            Self { path, file, file_bytes, index, blocks: 0, offset: start, block: Vec::new() };
        loop {
            match reader.read_block().map_err(at(&reader.path))? {
                Read::Block => {}
                Read::End => break,
                Read::Damaged => return Ok(Err(reader.offset)),
            }
        }
        (reader.blocks, reader.offset) = (0, start);
        Ok(Ok(reader))
    }

    /// Returns the index of the last log entry that the state contains.
    pub(crate) fn index(&self) -> u64 {
        self.index
    }

    /// Reads the next block; `None` after the last.
    ///
    /// # Errors
    /// [`SnapshotError::Io`] if the block cannot be read, or the file has changed since the
    /// snapshot was opened.
    pub(crate) fn next_block(&mut self) -> Result<Option<&[u8]>, SnapshotError> {
        match self.read_block().map_err(at(&self.path))? {
            Read::Block => Ok(Some(&self.block)),
            Read::End => Ok(None),
            Read::Damaged => {
                let text = format!("changed at byte {} while it was read", self.offset);
                Err(at(&self.path)(io::Error::new(io::ErrorKind::InvalidData, text)))
            }
        }
    }

    fn read_block(&mut self) -> io::Result<Read> {
        let mut header = [0; BLOCK_HEADER_BYTES];
        if self.file.read_at(&mut header, self.offset)? < header.len() {
            return Ok(Read::Damaged);
        }
        let header = BlockHeader::decode(header);
        let start = self.offset + BLOCK_HEADER_BYTES as u64;
        if header.is_end(self.blocks) {
            return Ok(if start == self.file_bytes { Read::End } else { Read::Damaged });
        }
        // The length is checked before memory is allocated for the block.
        if start + u64::from(header.length) > self.file_bytes {
            return Ok(Read::Damaged);
        }
        self.block.resize(header.length as usize, 0);
        let read = self.file.read_at(&mut self.block, start)?;
        if read < self.block.len() || !header.fits(&self.block, self.blocks) {
            return Ok(Read::Damaged);
        }
        self.blocks += 1;
        self.offset = start + read as u64;
        Ok(Read::Block)
    }
}

/// Reads the blocks of a damaged snapshot. `None` stands for a damaged block, or for the unreadable
/// rest of the file.
#[cfg(feature = "cluster")]
pub(crate) fn salvage(disk: &dyn Disk, path: &Path) -> Vec<Option<Vec<u8>>> {
    let Ok(file) = disk.open_to_read(path) else { return vec![None] };
    let read = |offset: u64, len: usize| {
        let mut bytes = (offset + len as u64 <= file.len().ok()?).then(|| vec![0; len])?;
        (file.read_at(&mut bytes, offset).ok()? == len).then_some(bytes)
    };
    let mut blocks = Vec::new();
    let mut offset = format::FILE_HEADER_BYTES as u64;
    // Stop after two damaged blocks in a row: a length field is probably damaged, so the later
    // blocks cannot be found.
    while !blocks.ends_with(&[None, None]) {
        let header = read(offset, BLOCK_HEADER_BYTES).and_then(|bytes| bytes.try_into().ok());
        let header = header.map(BlockHeader::decode);
        let number = blocks.len() as u64;
        if header.is_some_and(|header| header.is_end(number)) {
            return blocks;
        }
        offset += BLOCK_HEADER_BYTES as u64;
        blocks.push(header.and_then(|header| {
            read(offset, header.length as usize).filter(|block| header.fits(block, number))
        }));
        offset += header.map_or(0, |header| u64::from(header.length));
    }
    blocks.pop();
    blocks
}

/// The result of reading a block.
enum Read {
    Block,
    End,
    Damaged,
}

/// The file extension of an unfinished snapshot.
const UNFINISHED: &str = "tmp";

pub(crate) fn path(directory: &Path, index: u64) -> PathBuf {
    directory.join(format!("snapshot-{index:020}.tqs"))
}

pub(crate) fn is_unfinished(name: &str) -> bool {
    name.strip_prefix("snapshot-").is_some_and(|rest| rest.ends_with(".tmp"))
}

/// The snapshots of a directory, newest first.
pub(crate) fn indices(disk: &dyn Disk, directory: &Path) -> io::Result<Vec<u64>> {
    let names = disk.list(directory)?;
    let digits = names.iter().filter_map(|n| n.strip_circumfix("snapshot-", ".tqs"));
    let digits = digits.filter(|digits| digits.len() == 20);
    let mut indices: Vec<u64> = digits.filter_map(|digits| digits.parse().ok()).collect();
    indices.sort_unstable_by(|one, other| other.cmp(one));
    Ok(indices)
}

/// Returns a function that adds the path `file` to an I/O error.
fn at(file: &Path) -> impl Fn(io::Error) -> SnapshotError {
    let file = file.to_path_buf();
    move |source| SnapshotError::Io { file: file.clone(), source }
}

/// The entry point of the fuzz target: reads arbitrary bytes as a snapshot.
#[cfg(fuzzing)]
pub(crate) fn fuzz(bytes: &[u8]) {
    let disk = crate::disk::simulated::SimulatedDisk::default();
    let file = disk.create(&path(Path::new("/"), 1));
    file.and_then(|file| file.write_at(bytes, 0)).expect("it is in memory");
    let Ok(Some(mut reader)) = newest_on(&disk, Path::new("/"), 1) else { return };
    let mut read = 0;
    while let Some(block) = reader.next_block().expect("it was intact") {
        read += block.len();
    }
    assert!(read < bytes.len());
}
