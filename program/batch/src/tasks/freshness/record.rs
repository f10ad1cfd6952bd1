//! The file that describes the last success of a task: a [`TaskRecord`] as JSON.
//!
//! It is `.tripod/tasks/KEY.json`, or `tripod/tasks/NAME-HASH/KEY.json` below `$XDG_STATE_HOME`
//! with `--logs home`. `KEY` is the start of the SHA-256 of the path of the task file and the name
//! of the task. An older record that lacks fields stays valid as long as its other fields match and
//! none of the task's dependencies has run. It gets the missing fields when the task is skipped.
//!
//! The file is replaced as a whole, but not synced: without a readable record, the task simply
//! runs. Runs in the same directory share a lock file, in which each task locks one byte.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};
use tripod_os::byte_lock::ByteLocks;
use tripod_os::private::{self, PrivateFolder};
use tripod_os::replace::{Durability, PRIVATE, replace_file};

use super::digest::{self, Digests};
use crate::log::journal::open_project_dir;
use crate::log::location::LogLocation;

pub(super) const VERSION: u32 = 1;
const NAME_DIGITS: usize = 32;
const LOCKS: &str = "lock";
/// How many hex digits of a record's name select its byte in the lock file. File offsets are
/// signed, so this is one digit less than a `usize` can hold.
const LOCK_DIGITS: usize = usize::BITS as usize / 4 - 1;

/// A salted hash for each name; the values may be secret.
pub(super) type Hashes = BTreeMap<String, String>;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct TaskRecord {
    pub(super) v: u32,
    pub(super) task: String,
    pub(super) command_sha256: String,
    pub(super) variables: Hashes,
    #[serde(default)]
    pub(super) inherited: Hashes,
    /// The fingerprints of the task's dependencies. Old records lack both this field and
    /// `inherited`.
    pub(super) after: Option<Hashes>,
    /// Whether this record was converted from an old record without `after`, and the task has not
    /// run since.
    #[serde(default)]
    pub(super) migrated: bool,
    pub(super) inputs: Digests,
    pub(super) outputs: Digests,
}

/// Where the records of one task file are.
#[derive(Debug)]
pub struct RecordStore {
    location: LogLocation,
    /// The path of the task file, normalised so that it does not depend on how it was typed.
    file: PathBuf,
    /// The lock file; `None` if it cannot be opened.
    locks: OnceLock<Option<Arc<ByteLocks>>>,
}

/// A lock that keeps other runs from running a task, until the lock is dropped. It has no effect if
/// the file system has no locks.
#[derive(Debug)]
pub(super) struct TaskLock(Option<(Arc<ByteLocks>, usize)>);

impl RecordStore {
    pub fn of(file: &Path, location: LogLocation) -> Self {
        let here = std::env::current_dir().unwrap_or_default();
        let file = without_dots(file.trim_prefix(here));
        Self { location, file, locks: OnceLock::new() }
    }

    /// Locks a task; `None` if another run has locked it.
    pub(super) fn lock(&self, task: &str) -> Option<TaskLock> {
        let locks = self.locks.get_or_init(|| self.open_locks().ok().map(Arc::new));
        let Some(file) = locks else { return Some(TaskLock(None)) };
        let byte = usize::from_str_radix(&self.name(task)[..LOCK_DIGITS], 16).unwrap_or_default();
        match file.lock(byte) {
            Ok(is_free) => is_free.then(|| TaskLock(Some((Arc::clone(file), byte)))),
            Err(_) => Some(TaskLock(None)),
        }
    }

    /// Reads the record of a task; `None` if the record is missing or damaged, belongs to another
    /// user, or has another version.
    pub(super) fn read(&self, task: &str) -> Option<TaskRecord> {
        let path = self.folder().ok()?.join(self.name(task));
        let file = private::open_own(&path, File::options().read(true)).ok()?;
        let record: TaskRecord = serde_json::from_reader(BufReader::new(file)).ok()?;
        (record.v == VERSION).then_some(record)
    }

    pub(super) fn write(&self, record: &TaskRecord) -> io::Result<()> {
        let handle = self.open_folder()?;
        let path = private::path_of(&handle).join(self.name(&record.task));
        let text = serde_json::to_vec(record)?;
        replace_file(&path, PRIVATE, Durability::Unsynced, |file| file.write_all(&text))
    }

    /// Removes the record of a task, and returns whether there was one.
    pub(super) fn remove(&self, task: &str) -> io::Result<bool> {
        match fs::remove_file(self.folder()?.join(self.name(task))) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
            removed => removed.map(|()| true),
        }
    }

    fn open_locks(&self) -> io::Result<ByteLocks> {
        let folder = self.open_folder()?;
        let path = private::path_of(&folder).join(LOCKS);
        let file = private::open_own(&path, File::options().write(true).create(true))?;
        Ok(ByteLocks::of_process(file))
    }

    /// Opens the directory of the records, and creates it if necessary.
    fn open_folder(&self) -> io::Result<File> {
        let folder = self.folder()?;
        match self.location {
            LogLocation::Here => open_project_dir().map_err(io::Error::other)?,
            LogLocation::Home => private::create_folders(&folder)?,
        }
        Ok(PrivateFolder::open(&folder).map_err(io::Error::other)?.handle)
    }

    fn folder(&self) -> io::Result<PathBuf> {
        let folder = self.location.tasks();
        folder.ok_or_else(|| io::Error::other("there is no home; use --logs here"))
    }

    fn name(&self, task: &str) -> String {
        let key = [self.file.as_os_str().as_encoded_bytes(), task.as_bytes()].join(&0);
        format!("{}.json", &digest::of_bytes(&key)[..NAME_DIGITS])
    }
}

impl Drop for TaskLock {
    fn drop(&mut self) {
        if let Some((file, byte)) = &self.0 {
            // If unlocking fails, the end of the run releases the lock.
            file.unlock(*byte);
        }
    }
}

pub(crate) fn without_dots(path: &Path) -> PathBuf {
    path.components().filter(|name| *name != Component::CurDir).collect()
}
