//! The file operations of the log and the snapshots, behind a trait. Tests use it to make each
//! operation fail, and to simulate what a power failure leaves behind.

use std::fmt::Debug;
use std::fs::{self, File, TryLockError};
use std::io::{self, Write};
use std::path::Path;

use tripod_os::disk::{self, DiskCapacity};
use tripod_os::replace::{FileSystem, Written};

#[cfg(any(test, fuzzing))]
pub(crate) mod simulated;

/// A file system.
pub(crate) trait Disk: Debug + Send + Sync {
    /// Creates a directory and its parents, accessible only to their owner, and syncs them.
    fn create_dir(&self, path: &Path) -> io::Result<()>;

    /// The names of the files in a directory.
    fn list(&self, directory: &Path) -> io::Result<Vec<String>>;

    /// Creates a file that only its owner can access, or truncates an existing one.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Opens a file to read it.
    fn open_to_read(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Opens a file for reading and writing.
    fn open_to_write(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;

    /// Renames a file, replacing an existing one.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Makes created, renamed and removed files of a directory durable.
    fn sync_dir(&self, directory: &Path) -> io::Result<()>;

    /// Locks a file against other processes, and creates it if necessary.
    fn lock(&self, path: &Path) -> Result<FileLock, LockError>;

    /// The size of the file system that has `directory`, and its free space; `None` if the system
    /// does not report them.
    fn capacity(&self, _directory: &Path) -> Option<DiskCapacity> {
        None
    }

    /// A number that identifies `file` and differs in any copy of it, if the file system can
    /// provide one. A symbolic link may be created at `link`.
    #[cfg(feature = "cluster")]
    fn born(&self, _file: &Path, _link: &Path) -> Option<u64> {
        None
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

/// An open file.
pub(crate) trait DiskFile: Debug + Send + Sync {
    fn len(&self) -> io::Result<u64>;

    /// Reads into `bytes` until it is full or the file ends; returns the number of bytes read.
    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize>;

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Allocates space for the first `len` bytes without changing the length.
    fn reserve(&self, len: u64) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Makes written data and the length durable.
    fn sync_data(&self) -> io::Result<()>;

    /// Drops cached pages, so that the next reads come from the medium.
    fn forget(&self) -> io::Result<()>;
}

impl Written for &dyn DiskFile {
    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }
}

/// A lock on a file, released on drop or when the process ends.
#[derive(Debug)]
pub(crate) struct FileLock {
    file: Option<File>,
}

impl Drop for FileLock {
    fn drop(&mut self) {
        // Closing the file is not enough, because a child process that another thread is starting
        // has it open too.
        let _ = self.file.as_ref().map(File::unlock);
    }
}

#[cfg(any(test, fuzzing))]
impl FileLock {
    /// A lock on nothing.
    pub(crate) fn none() -> Self {
        Self { file: None }
    }
}

/// Why a file was not locked.
#[derive(Debug)]
pub(crate) enum LockError {
    /// Another process holds the lock. The string is the text that the holder wrote into the file.
    Held(String),
    Io(io::Error),
}

/// The real file system.
#[derive(Debug)]
pub(crate) struct RealDisk;

impl Disk for RealDisk {
    /// Adds the creation times of the file and of the link. `cp` overwrites an existing file in
    /// place, which keeps its creation time, but it creates a symbolic link again.
    #[cfg(feature = "cluster")]
    fn born(&self, file: &Path, link: &Path) -> Option<u64> {
        let time = |path: &Path| {
            let time = path.symlink_metadata().ok()?.created().ok()?;
            u64::try_from(time.duration_since(std::time::UNIX_EPOCH).ok()?.as_nanos()).ok()
        };
        // An error means that the link exists already, or that the file system has no links.
        let _ = disk::symlink(file.file_stem()?, link);
        Some(time(file)?.wrapping_add(time(link).unwrap_or(0)))
    }

    fn capacity(&self, directory: &Path) -> Option<DiskCapacity> {
        disk::capacity(directory)
    }

    fn create_dir(&self, path: &Path) -> io::Result<()> {
        if path.is_empty() || path.is_dir() {
            return Ok(());
        }
        let parent = path.parent().unwrap_or(path);
        self.create_dir(parent)?;
        match disk::private_directory().create(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {}
            other => other?,
        }
        self.sync_dir(if parent.is_empty() { Path::new(".") } else { parent })
    }

    fn list(&self, directory: &Path) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(directory)? {
            // Our file names are valid UTF-8, so others can be skipped.
            names.extend(entry?.file_name().into_string().ok());
        }
        Ok(names)
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let mut options = disk::private_file();
        options.read(true).write(true).create(true).truncate(true);
        Ok(Box::new(options.open(path)?))
    }

    fn open_to_read(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(File::open(path)?))
    }

    fn open_to_write(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(File::options().read(true).write(true).open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_dir(&self, directory: &Path) -> io::Result<()> {
        disk::sync_directory(directory)
    }

    fn lock(&self, path: &Path) -> Result<FileLock, LockError> {
        let mut options = disk::private_file();
        // The file is private, because any process that can open it can lock it.
        let open = options.create(true).truncate(false).write(true).open(path);
        let mut file = open.map_err(LockError::Io)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => {
                return Err(LockError::Held(fs::read_to_string(path).unwrap_or_default()));
            }
            Err(TryLockError::Error(error)) => return Err(LockError::Io(error)),
        }
        // The process ID is informational; the lock works without it.
        let _ = file.set_len(0).and_then(|()| writeln!(file, "{}", std::process::id()));
        Ok(FileLock { file: Some(file) })
    }
}

impl DiskFile for File {
    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<usize> {
        disk::read_at(self, bytes, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        disk::write_all_at(self, bytes, offset)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        disk::reserve(self, len)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        File::set_len(self, len)
    }

    fn sync_data(&self) -> io::Result<()> {
        tripod_os::disk::sync_data(self)
    }

    fn forget(&self) -> io::Result<()> {
        disk::drop_cached_pages(self)
    }
}
