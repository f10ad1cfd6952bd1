//! The file that says with what a task has last succeeded; `docs/formats/runs.md` describes it.
//!
//! It is replaced as a whole, but not synced: without a readable record, the task runs.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufReader, Write};
use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

use super::super::journal::open_project_dir;
use super::digest::{self, Digests};
use crate::private::{self, PrivateFolder};
use crate::run_log::place::LogPlace;

pub(super) const VERSION: u32 = 1;
const NAME_DIGITS: usize = 32;

#[derive(Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub(super) v: u32,
    pub(super) task: String,
    pub(super) command_sha256: String,
    /// A salted hash for each name.
    pub(super) variables: BTreeMap<String, String>,
    pub(super) inputs: Digests,
    pub(super) outputs: Digests,
}

/// Where the records of one task file are.
#[derive(Debug)]
pub(crate) struct RecordStore {
    place: LogPlace,
    /// The task file, the same however its path was written.
    file: PathBuf,
}

impl RecordStore {
    pub(crate) fn of(file: &Path, place: LogPlace) -> Self {
        let here = std::env::current_dir().unwrap_or_default();
        Self { place, file: without_dots(file.strip_prefix(here).unwrap_or(file)) }
    }

    /// `None` if there is none, or it is damaged, of another user or of a later version.
    pub(super) fn read(&self, task: &str) -> Option<Record> {
        let path = self.folder().ok()?.join(self.name(task));
        let file = private::open_own(&path, File::options().read(true)).ok()?;
        let record: Record = serde_json::from_reader(BufReader::new(file)).ok()?;
        (record.v == VERSION).then_some(record)
    }

    pub(super) fn write(&self, record: &Record) -> io::Result<()> {
        let folder = self.folder()?;
        match self.place {
            LogPlace::Here => open_project_dir().map_err(io::Error::other)?,
            LogPlace::Home => private::create_folders(&folder)?,
        }
        let handle = PrivateFolder::open(&folder).map_err(io::Error::other)?.handle;
        let folder = private::path_of(&handle);
        let mut file = tempfile::NamedTempFile::new_in(&folder)?;
        file.write_all(&serde_json::to_vec(record)?)?;
        file.persist(folder.join(self.name(&record.task)))?;
        Ok(())
    }

    pub(super) fn remove(&self, task: &str) -> io::Result<()> {
        fs::remove_file(self.folder()?.join(self.name(task)))
    }

    fn folder(&self) -> io::Result<PathBuf> {
        self.place.tasks().ok_or_else(|| io::Error::other("there is no home; use --logs here"))
    }

    fn name(&self, task: &str) -> String {
        let key = [self.file.as_os_str().as_encoded_bytes(), task.as_bytes()].join(&0);
        format!("{}.json", &digest::of_bytes(&key)[..NAME_DIGITS])
    }
}

pub(super) fn without_dots(path: &Path) -> PathBuf {
    path.components().filter(|name| *name != Component::CurDir).collect()
}
