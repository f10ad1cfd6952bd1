//! The file operations of a store, behind a trait so that tests can make each of them fail.

use std::fs::{self, File, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::ops::Range;
use std::path::Path;

use tripod_os::replace::{Durability, FileSystem, Written, replace_on};

/// A file system.
pub(super) trait Disk: std::fmt::Debug + Send + Sync {
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// The names of the files in a directory.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;

    /// Reads a range of a file; returns fewer bytes if the file ends earlier.
    fn read(&self, path: &Path, range: Range<u64>) -> io::Result<Vec<u8>>;

    /// Creates or replaces a file, writes it and syncs it.
    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()>;

    /// Renames a file, replacing an existing one.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes renamed and removed files of a directory durable.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Locks a file against other processes, and creates it if necessary.
    fn lock(&self, path: &Path) -> Result<FileLock, TryLockError>;
}

impl dyn Disk {
    /// Creates or replaces a file durably, completely or not at all. A crash may leave a temporary
    /// file, which is removed when the store is next opened.
    pub(super) fn replace(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let temporary = path.with_extension("tmp");
        let write = || self.write(&temporary, bytes).map(|()| Synced);
        replace_on(self, &temporary, path, Durability::Durable, write).map(drop)
    }
}

impl FileSystem for dyn Disk {
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        Disk::rename(self, from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        Disk::remove(self, path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        self.sync_dir(path)
    }
}

/// A file that [`Disk::write`] has already synced.
struct Synced;

impl Written for Synced {
    fn sync(&self) -> io::Result<()> {
        Ok(())
    }
}

/// A lock on a file, released on drop.
#[derive(Debug)]
pub(super) struct FileLock {
    /// Closing the file releases the lock.
    _file: Option<File>,
}

#[cfg(test)]
impl FileLock {
    /// A lock on nothing.
    pub(super) fn none() -> Self {
        Self { _file: None }
    }
}

/// The real file system.
#[derive(Debug)]
pub(super) struct RealDisk;

impl Disk for RealDisk {
    fn create_dir(&self, path: &Path) -> io::Result<()> {
        fs::create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(path)? {
            // The file names of a store are valid UTF-8, so others can be skipped.
            names.extend(entry?.file_name().into_string().ok());
        }
        Ok(names)
    }

    fn read(&self, path: &Path, range: Range<u64>) -> io::Result<Vec<u8>> {
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(range.start))?;
        let mut bytes = Vec::new();
        file.take(range.end - range.start).read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn write(&self, path: &Path, bytes: &[u8]) -> io::Result<()> {
        let mut file = File::create(path)?;
        file.write_all(bytes)?;
        tripod_os::disk::sync_all(&file)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        tripod_os::disk::sync_directory(path)
    }

    fn lock(&self, path: &Path) -> Result<FileLock, TryLockError> {
        let open = File::options().create(true).truncate(false).write(true).open(path);
        let file = open.map_err(TryLockError::Error)?;
        file.try_lock()?;
        Ok(FileLock { _file: Some(file) })
    }
}
