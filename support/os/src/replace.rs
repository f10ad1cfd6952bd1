//! Replaces a file as a whole: the contents go to a temporary file, which is then renamed.
//!
//! Readers see the old file or the new one. An error leaves no temporary file, but a killed process
//! may.

use std::fs::{self, File};
use std::hash::{BuildHasher, RandomState};
use std::io;
use std::path::{Path, PathBuf};

use crate::disk;

/// The mode of a file that only its owner can access.
pub const PRIVATE: u32 = 0o600;

const TEMPORARY_PREFIX: &str = ".tripod-";

/// Which state of the file a power failure soon after a replacement may leave.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Any state, even an empty or damaged file. Nothing is synced.
    Unsynced,
    /// The old file or the new one. The contents are synced.
    OldOrNew,
    /// The new file. The directory is synced too; if only that fails, the file is replaced despite
    /// the error.
    Durable,
}

/// The operations on file names that a replacement needs. The provided methods use the real file
/// system; a simulated file system overrides them all.
pub trait FileSystem {
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        fs::remove_file(path)
    }

    fn sync_directory(&self, path: &Path) -> io::Result<()> {
        disk::sync_directory(path)
    }
}

#[derive(Debug)]
pub struct RealFileSystem;

impl FileSystem for RealFileSystem {}

/// A temporary file that has all its contents.
pub trait Written {
    fn sync(&self) -> io::Result<()>;
}

impl Written for File {
    fn sync(&self) -> io::Result<()> {
        disk::sync_all(self)
    }
}

/// A file that is already closed.
impl Written for &Path {
    fn sync(&self) -> io::Result<()> {
        File::open(self)?.sync()
    }
}

/// Creates or replaces `path` with the contents that `write` produces. On Unix, the file gets
/// `mode` less the umask.
///
/// A link at `path` is replaced, not followed. Of several callers at once, the last one wins.
#[cfg_attr(not(unix), allow(unused_variables, reason = "there is no mode"))]
pub fn replace_file(
    path: &Path,
    mode: u32,
    durability: Durability,
    write: impl FnOnce(&mut File) -> io::Result<()>,
) -> io::Result<()> {
    let temporary = temporary_beside(path);
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
    let mut file = options.write(true).create_new(true).open(&temporary)?;
    let write = || write(&mut file).map(|()| file);
    replace_on(&RealFileSystem, &temporary, path, durability, write).map(drop)
}

/// As [`replace_file`], on any file system. `write` creates or completes the file `temporary`,
/// which is returned.
pub fn replace_on<W: Written>(
    files: &(impl FileSystem + ?Sized),
    temporary: &Path,
    path: &Path,
    durability: Durability,
    write: impl FnOnce() -> io::Result<W>,
) -> io::Result<W> {
    let renamed = write().and_then(|file| {
        if durability != Durability::Unsynced {
            file.sync()?;
        }
        files.rename(temporary, path).map(|()| file)
    });
    let file = renamed.inspect_err(|_| _ = files.remove(temporary))?;
    if durability == Durability::Durable {
        let directory = path.parent().filter(|parent| !parent.is_empty());
        files.sync_directory(directory.unwrap_or(Path::new(".")))?;
    }
    Ok(file)
}

/// A path for a temporary file beside `path`, with a random name that other processes cannot guess.
pub(crate) fn temporary_beside(path: &Path) -> PathBuf {
    // Hash the process ID, because a forked process has the same random keys as its parent.
    let random = RandomState::new().hash_one(std::process::id());
    path.with_file_name(format!("{TEMPORARY_PREFIX}{random:016x}.tmp"))
}

/// Whether `path` is named like a file that [`replace_file`] is writing, or that a killed process
/// has left.
pub fn is_temporary(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().starts_with(TEMPORARY_PREFIX))
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::io::Write;

    use super::Durability::{Durable, OldOrNew, Unsynced};
    use super::*;

    /// Records each step, and lets one fail.
    struct Recorder {
        steps: RefCell<Vec<String>>,
        failing: Option<&'static str>,
    }

    impl Recorder {
        fn step(&self, name: &str) -> io::Result<()> {
            self.steps.borrow_mut().push(name.to_owned());
            if self.failing == Some(name) { Err(io::Error::other(name)) } else { Ok(()) }
        }
    }

    impl FileSystem for Recorder {
        fn rename(&self, _: &Path, _: &Path) -> io::Result<()> {
            self.step("rename")
        }

        fn remove(&self, path: &Path) -> io::Result<()> {
            self.step(&format!("remove {}", path.display()))
        }

        fn sync_directory(&self, path: &Path) -> io::Result<()> {
            self.step(&format!("sync {}", path.display()))
        }
    }

    impl Written for &Recorder {
        fn sync(&self) -> io::Result<()> {
            self.step("sync")
        }
    }

    fn steps(durability: Durability, failing: Option<&'static str>) -> String {
        let files = Recorder { steps: RefCell::default(), failing };
        let write = || files.step("write").map(|()| &files);
        let result = replace_on(&files, "new".as_ref(), "file".as_ref(), durability, write);
        assert_eq!(result.err().map(|error| error.to_string()).as_deref(), failing);
        files.steps.take().join(", ")
    }

    #[test]
    fn each_durability_has_its_syncs() {
        assert_eq!(steps(Unsynced, None), "write, rename");
        assert_eq!(steps(OldOrNew, None), "write, sync, rename");
        assert_eq!(steps(Durable, None), "write, sync, rename, sync .");
    }

    #[test]
    fn a_failed_step_is_reported_and_leaves_no_temporary_file() {
        assert_eq!(steps(Durable, Some("write")), "write, remove new");
        assert_eq!(steps(Durable, Some("sync")), "write, sync, remove new");
        assert_eq!(steps(Durable, Some("rename")), "write, sync, rename, remove new");
        assert_eq!(steps(Durable, Some("sync .")), "write, sync, rename, sync .");
    }

    #[test]
    fn a_real_file_stays_until_the_new_one_is_complete() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, "old").unwrap();
        let fail = |file: &mut File| file.write_all(b"ne").and(Err(io::Error::other("full")));
        replace_file(&path, PRIVATE, Durable, fail).unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"old");

        replace_file(&path, PRIVATE, Durable, |file| file.write_all(b"new")).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"new");
        assert_eq!(fs::read_dir(&folder).unwrap().count(), 1);
        #[cfg(unix)]
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&path.metadata().unwrap()) & 0o777, 0o600);
    }
}
