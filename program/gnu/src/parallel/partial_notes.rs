//! Keeps the [partial files](tripod_runner::partial_files) of killed commands for `--resume`.
//!
//! The job log has the columns of GNU parallel and no others. So the notes are in
//! `JOBLOG.tripod-partial`, which exists only while some command has such files.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tripod_batch::output::FinishedJob;
use tripod_runner::partial_files::{self, PartialFiles};

use super::result_tables::beside_joblog;
use crate::getopt::GivenOptions;

#[derive(Debug)]
pub(super) struct PartialNotes {
    path: Option<PathBuf>,
    by_number: Mutex<BTreeMap<u64, Note>>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Note {
    partial_files: PartialFiles,
    has_obstacle: bool,
}

impl PartialNotes {
    /// Reads the notes of the run that is resumed. A new run removes them, since its numbers mean
    /// other commands.
    pub(super) fn open(given: &GivenOptions) -> Self {
        let path = beside_joblog(given, "tripod-partial");
        let mut by_number: BTreeMap<_, _> =
            path.as_deref().map(partial_files::load).unwrap_or_default();
        let keeps =
            ["resume", "resume-failed", "retry-failed", "dry-run"].iter().any(|it| given.has(it));
        if let Some(path) = path.as_ref().filter(|_| !keeps && !by_number.is_empty()) {
            by_number.clear();
            partial_files::save(path, &by_number);
        }
        Self { path, by_number: Mutex::new(by_number) }
    }

    pub(super) fn of(&self, number: u64) -> PartialFiles {
        self.lock().get(&number).map(|note| note.partial_files.clone()).unwrap_or_default()
    }

    /// Whether the command has failed because of a partial file, so that `--resume` tries it again.
    pub(super) fn has_obstacle(&self, number: u64) -> bool {
        self.lock().get(&number).is_some_and(|note| note.has_obstacle)
    }

    pub(super) fn update(&self, number: u64, finished: &FinishedJob) {
        let (Some(path), Some(files)) = (&self.path, &finished.partial_files) else { return };
        let mut notes = self.lock();
        let has_obstacle = finished.obstacle.is_some();
        notes.insert(number, Note { partial_files: files.clone(), has_obstacle });
        notes.retain(|_, note| !note.partial_files.is_empty());
        partial_files::save(path, &*notes);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Note>> {
        self.by_number.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
