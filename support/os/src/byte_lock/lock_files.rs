//! Byte locks by flock(2) on a file for each byte. The record locks of POSIX would not do, since a
//! fork does not share them.
//!
//! A process that holds a byte also holds a shared lock on the main file. So an exclusive lock on
//! the main file is equivalent to locking all bytes.

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::sync::{Mutex, PoisonError};

use rustix::fs::{AtFlags, Mode, OFlags, openat, unlinkat};
use rustix::io::Errno;

#[derive(Debug)]
pub(super) struct LockFiles {
    folder: File,
    prefix: &'static str,
    held: Mutex<BTreeMap<usize, File>>,
}

impl LockFiles {
    pub(super) fn new(folder: File, prefix: &'static str) -> Self {
        Self { folder, prefix, held: Mutex::default() }
    }

    pub(super) fn lock(&self, main: &File, byte: usize) -> io::Result<bool> {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        if held.contains_key(&byte) {
            return Ok(true);
        }
        if held.is_empty() && !was_acquired(main.try_lock_shared())? {
            return Ok(false);
        }
        let taken = self.take(main, byte).map(|file| held.extend(file.map(|file| (byte, file))));
        if held.is_empty() {
            let _ = main.unlock();
        }
        taken.map(|()| held.contains_key(&byte))
    }

    pub(super) fn unlock(&self, main: &File, byte: usize) {
        let mut held = self.held.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(file) = held.remove(&byte) else { return };
        // A fork may have removed the lock file already. The name may then belong to the lock file
        // of another process.
        if has_name(&file) {
            let _ = unlinkat(&self.folder, self.name(byte), AtFlags::empty());
        }
        let _ = file.unlock();
        if held.is_empty() {
            let _ = main.unlock();
        }
    }

    fn take(&self, main: &File, byte: usize) -> io::Result<Option<File>> {
        // If the main file was removed, create no lock file: it would block the same byte of a new
        // main file.
        if !has_name(main) {
            return main.try_clone().map(Some);
        }
        let open = |flags| {
            let flags =
                flags | OFlags::RDWR | OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::CLOEXEC;
            openat(&self.folder, self.name(byte), flags, Mode::RUSR | Mode::WUSR).map(File::from)
        };
        let file = match open(OFlags::CREATE | OFlags::EXCL) {
            Err(Errno::EXIST) => match open(OFlags::empty()) {
                // The holder of the lock has just removed the lock file, or has not yet given other
                // users access to it.
                Err(Errno::NOENT | Errno::ACCESS) => return Ok(None),
                opened => opened?,
            },
            created => {
                let file = created?;
                let _ = file.set_permissions(main.metadata()?.permissions());
                file
            }
        };
        Ok((was_acquired(file.try_lock())? && has_name(&file)).then_some(file))
    }

    fn name(&self, byte: usize) -> String {
        format!("{}{byte:x}.lock", self.prefix)
    }
}

pub(super) fn while_alone(main: &File, work: impl FnOnce()) {
    if main.try_lock().is_ok() {
        work();
        let _ = main.unlock();
    }
}

fn has_name(file: &File) -> bool {
    file.metadata().is_ok_and(|file| file.nlink() > 0)
}

fn was_acquired(tried: Result<(), TryLockError>) -> io::Result<bool> {
    match tried {
        Err(TryLockError::Error(error)) => Err(error),
        tried => Ok(tried.is_ok()),
    }
}
