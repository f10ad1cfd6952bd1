//! The file that describes the last success of a task: a [`TaskRecord`] as JSON.
//!
//! It is `.tripod/tasks/KEY.json`, or `tripod/tasks/NAME-HASH/KEY.json` below `$XDG_STATE_HOME`
//! with `--logs home`. `KEY` is the start of the SHA-256 of the path of the task file and the name
//! of the task. After the task file is renamed, its records keep their keys.
//!
//! A record of version 1 stays valid as long as the fields that it has match. If it lacks `after`,
//! none of the task's dependencies may have run either. It becomes a record of version 2 when the
//! task is skipped.
//!
//! The file is replaced as a whole, but not synced: without a readable record, the task simply
//! runs. Runs in the same directory share a lock file, in which each task locks one byte.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File};
use std::io::{self, Write};
use std::ops::Not;
use std::path::{Component, Path, PathBuf};
use std::sync::{Arc, OnceLock};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tripod_os::byte_lock::ByteLocks;
use tripod_os::private::{self, PrivateFolder};
use tripod_os::replace::{Durability, PRIVATE, replace_file};

use super::digest::{self, Digest, Digests};
use crate::log::journal::open_project_dir;
use crate::log::location::LogLocation;

pub(super) const VERSION: u32 = 2;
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
    /// The path of the task file.
    pub(super) file: Option<String>,
    /// Whether the task has started since, or its files have changed while it ran. The record then
    /// only says which files the task has written.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) is_void: bool,
    /// Whether the task has not run since its record had version 1. It keeps its fingerprint of
    /// then, which the records of its dependents have.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) is_from_version_1: bool,
    pub(super) command_sha256: String,
    pub(super) variables: Hashes,
    #[serde(default)]
    pub(super) inherited: Hashes,
    /// A short hash of each value that the task gets besides its script and its variables.
    pub(super) columns: Option<Hashes>,
    /// The fingerprints of the task's dependencies. Old records lack both this field and
    /// `inherited`.
    pub(super) after: Option<Hashes>,
    /// Whether this record was converted from an old record without `after`, and the task has not
    /// run since.
    #[serde(default)]
    pub(super) migrated: bool,
    pub(super) inputs: Digests,
    pub(super) outputs: Digests,
    /// The files that were outputs of the task before its patterns changed.
    #[serde(default, skip_serializing_if = "Digests::is_empty")]
    pub(super) former_outputs: Digests,
    /// The directories among the outputs that the task has created, if it was seen to run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) created_folders: Option<BTreeSet<String>>,
}

/// Where the records of one task file are.
#[derive(Debug)]
pub struct RecordStore {
    location: LogLocation,
    /// The path of the task file, normalised so that it does not depend on how it was typed.
    file: PathBuf,
    /// The keys that tasks have had since before their file was renamed.
    pub(super) earlier_keys: HashMap<String, String>,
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
        Self { location, file, earlier_keys: HashMap::new(), locks: OnceLock::new() }
    }

    /// The task file, as a record names it.
    pub(super) fn file(&self) -> String {
        digest::name_of(&self.file)
    }

    /// The name of a task's record, without its extension.
    pub(super) fn key(&self, task: &str) -> String {
        self.earlier_keys.get(task).cloned().unwrap_or_else(|| {
            let key = [self.file.as_os_str().as_encoded_bytes(), task.as_bytes()].join(&0);
            digest::of_bytes(&key)[..NAME_DIGITS].to_owned()
        })
    }

    /// Locks the task with this `key`; `None` if another run has locked it.
    pub(super) fn lock(&self, key: &str) -> Option<TaskLock> {
        let locks = self.locks.get_or_init(|| self.open_locks().ok().map(Arc::new));
        let Some(file) = locks else { return Some(TaskLock(None)) };
        let byte = usize::from_str_radix(&key[..LOCK_DIGITS], 16).unwrap_or_default();
        match file.lock(byte) {
            Ok(is_free) => is_free.then(|| TaskLock(Some((Arc::clone(file), byte)))),
            Err(_) => Some(TaskLock(None)),
        }
    }

    /// Reads a record; `None` if it is missing or damaged, belongs to another user, or has a later
    /// version.
    pub(super) fn read(&self, key: &str) -> Option<TaskRecord> {
        let record: TaskRecord = read_json(&self.folder().ok()?.join(format!("{key}.json")))?;
        (1..=VERSION).contains(&record.v).then_some(record)
    }

    pub(super) fn write(&self, key: &str, record: &TaskRecord) -> io::Result<()> {
        let handle = self.open_folder()?;
        write_json(&private::path_of(&handle).join(format!("{key}.json")), record)
    }

    pub(super) fn remove(&self, key: &str) -> io::Result<()> {
        fs::remove_file(self.folder()?.join(format!("{key}.json")))
    }

    fn open_locks(&self) -> io::Result<ByteLocks> {
        let folder = self.open_folder()?;
        let path = private::path_of(&folder).join(LOCKS);
        let file = private::open_own(&path, File::options().write(true).create(true))?;
        Ok(ByteLocks::of_process(file))
    }

    /// Opens the directory of the records, and creates it if necessary.
    pub(super) fn open_folder(&self) -> io::Result<File> {
        let folder = self.folder()?;
        match self.location {
            LogLocation::Here => open_project_dir().map_err(io::Error::other)?,
            LogLocation::Home => private::create_folders(&folder)?,
        }
        Ok(PrivateFolder::open(&folder).map_err(io::Error::other)?.handle)
    }

    pub(super) fn folder(&self) -> io::Result<PathBuf> {
        let folder = self.location.tasks();
        folder.ok_or_else(|| io::Error::other("there is no home; use --logs here"))
    }
}

impl TaskRecord {
    /// Whether the task has created the directory at `path`, or may have.
    pub(super) fn may_have_created(&self, path: &Path) -> bool {
        self.created_folders.as_ref().is_none_or(|it| it.contains(&digest::name_of(path)))
    }

    /// The digest of a file that the task was seen to create.
    pub(super) fn created(&self, name: &str) -> Option<&Digest> {
        let digest = self.outputs.get(name).or_else(|| self.former_outputs.get(name));
        digest.filter(|digest| digest.is_created)
    }
}

/// The keys of the files `KEY.json` in `folder`.
pub(super) fn keys_in(folder: &Path) -> impl Iterator<Item = String> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let keys =
        entries.filter_map(|it| Some(it.file_name().to_str()?.strip_suffix(".json")?.into()));
    keys.filter(|key: &String| key.len() == NAME_DIGITS && key.is_ascii())
}

pub(super) fn read_json<T: DeserializeOwned>(path: &Path) -> Option<T> {
    let file = private::open_own(path, File::options().read(true)).ok()?;
    serde_json::from_str(&io::read_to_string(file).ok()?).ok()
}

pub(super) fn write_json(path: &Path, value: &impl Serialize) -> io::Result<()> {
    let text = serde_json::to_vec(value)?;
    replace_file(path, PRIVATE, Durability::Unsynced, |file| file.write_all(&text))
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
