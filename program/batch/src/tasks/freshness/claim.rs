//! A task that has to run, from its check until its new record is written.

use std::fs;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tripod_text::printable::one_line;

use super::clearing::{Clearing, Created, Moves, Undoing};
use super::digest::{self, Digests};
use super::producers::DeclaredFiles;
use super::record::TaskLock;
use super::scan::TaskScan;
use super::shelf::Shelf;
use super::{TrackedNode, TrackedTask};
use crate::log::change::{Change, ChangeKind};

/// Holds the lock of a task, and keeps the task to its declared files. All methods may block.
#[derive(Debug)]
pub(crate) struct Claim {
    task: TrackedTask,
    /// The state of the task at its check; `None` if it has a file that could not be read.
    before: Option<TaskScan>,
    /// What was done for the attempt that is under way.
    clearing: Mutex<Option<Clearing>>,
    _lock: TaskLock,
}

/// Why an attempt fails whatever its command does.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Breach {
    #[error("{0}")]
    Missing(Change),
    #[error("cannot handle its outputs: {0}")]
    Files(#[from] io::Error),
}

/// Why a task that has succeeded will not count as up to date.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotRecorded {
    #[error("another run has run it at the same time")]
    Concurrent,
    #[error("{0}")]
    Obstacle(Change),
    #[error("{} changed while it ran", one_line(.0))]
    InputChanged(PathBuf),
    #[error("{} has failed", one_line(.0))]
    DependencyFailed(String),
    #[error("cannot record its files: {0}")]
    Write(io::Error),
}

impl Claim {
    pub(super) fn new(task: TrackedTask, mut before: Option<TaskScan>, lock: TaskLock) -> Self {
        before.iter_mut().for_each(|scan| scan.record.is_from_version_1 = false);
        Self { task, before, clearing: Mutex::new(None), _lock: lock }
    }

    pub(crate) fn name(&self) -> &str {
        self.task.name()
    }

    /// The size of the files that the task reads, if it reads any.
    pub(crate) fn input_bytes(&self) -> Option<u64> {
        self.before.as_ref().map(|scan| scan.input_bytes).filter(|bytes| *bytes > 0)
    }

    /// Prepares an attempt. Call [`end`](Self::end) afterwards, even if this fails.
    pub(crate) fn begin(&self) -> Result<(), Breach> {
        let spec = self.task.spec();
        let DeclaredFiles { directory, inputs, outputs } = &spec.files;
        let missing =
            inputs.find(directory).ok().and_then(|found| found.unmatched.into_iter().next());
        // A missing input leaves all as it is, unless the task's dependents run nevertheless.
        if missing.is_none() || spec.may_fail {
            self.clear()?;
        }
        if let Some(pattern) = missing {
            return Err(Breach::Missing(ChangeKind::InputMissing.of(pattern)));
        }
        // The command fails for a directory that is missing, whose name may be mistyped.
        if directory.join(".").is_dir() {
            // If a folder cannot be made, the command will say what it lacks.
            outputs.folders(directory).iter().for_each(|folder| drop(fs::create_dir_all(folder)));
        }
        Ok(())
    }

    /// Ends an attempt. Returns what it has written if it counts as a success.
    pub(crate) fn end(
        &self,
        has_succeeded: bool,
        moves: &mut Moves,
    ) -> Result<Option<Created>, Breach> {
        let (spec, graph) = (self.task.spec(), &self.task.graph);
        let verdict = if has_succeeded { self.check_outputs() } else { Ok(()) };
        let has_succeeded = has_succeeded && verdict.is_ok();
        let Some(clearing) = self.clearing().take() else {
            return verdict.map(|()| has_succeeded.then(Created::default));
        };
        let shelf = self.shelf()?;
        if has_succeeded {
            return Ok(Some(clearing.commit(&shelf, moves)?));
        }
        let why = if spec.may_fail { Undoing::AllowedFailure } else { Undoing::Failure };
        *moves = clearing.undo(&shelf, &graph.producers, why)?;
        verdict.map(|()| None)
    }

    /// Records the task, which has succeeded.
    pub(crate) fn save(&self, created: Created) -> Result<(), NotRecorded> {
        let (task, key) = (&self.task, self.task.key());
        // The check has said why such a task gets no record.
        let Some(before) = &self.before else { return Ok(()) };
        let records = &task.graph.records;
        // A valid record can only exist here if the file system has no locks.
        let is_concurrent = records.read(&key).is_some_and(|record| !record.is_void);
        let mut after = task.scan(Some(&before.record)).map_err(NotRecorded::Obstacle)?;
        let obstacle = match is_concurrent {
            true => Some(NotRecorded::Concurrent),
            false => self.obstacle(before, &after),
        };
        for path in &created.files {
            let digest = after.record.outputs.get_mut(&digest::name_of(path));
            digest.into_iter().for_each(|digest| digest.is_created = true);
        }
        after.record.created_folders = Some(created.folders);
        (after.record.migrated, after.record.is_void) = (false, obstacle.is_some());
        let written = records.write(&key, &after.record);
        obstacle.map_or(Ok(()), Err)?;
        task.publish(after);
        written.map_err(NotRecorded::Write)
    }

    /// Voids the record, and sets the old outputs aside.
    fn clear(&self) -> io::Result<()> {
        let (spec, records, key) = (self.task.spec(), &self.task.graph.records, self.task.key());
        let mut old = records.read(&key).unwrap_or_default();
        // What an incremental task leaves half done must not look like a result to adopt.
        if (old.v > 0 || spec.is_incremental) && !old.is_void {
            (old.task, old.file) = (spec.name.clone(), Some(records.file()));
            // Earlier releases must not take the record for a valid one.
            (old.v, old.is_void) = (super::record::VERSION, true);
            self.task.warn(records.write(&key, &old).or_else(|_| records.remove(&key)));
        }
        if spec.is_incremental || spec.files.outputs.is_empty() {
            return Ok(());
        }
        let none = Digests::new();
        let seen = self.before.as_ref().map_or(&none, |scan| &scan.record.outputs);
        let planned = Clearing::plan(&self.task, &old, seen)?;
        self.clearing().insert(planned).clear(records, &self.shelf()?)
    }

    fn check_outputs(&self) -> Result<(), Breach> {
        let DeclaredFiles { directory, outputs, .. } = &self.task.spec().files;
        match outputs.find(directory).map_err(io::Error::from)?.unmatched.first() {
            Some(pattern) => Err(Breach::Missing(ChangeKind::OutputMissing.of(pattern))),
            None => Ok(()),
        }
    }

    /// Why the result of the task may not be that of its present files.
    fn obstacle(&self, before: &TaskScan, after: &TaskScan) -> Option<NotRecorded> {
        if let Some(path) = after.change_since(before).or_else(|| self.task.change_upstream(after))
        {
            return Some(NotRecorded::InputChanged(path));
        }
        let has_failed = |node: &&TrackedNode| node.has_failed.load(Ordering::Acquire);
        let failed = self.task.upstream().find(has_failed)?;
        Some(NotRecorded::DependencyFailed(failed.spec.name.clone()))
    }

    fn shelf(&self) -> io::Result<Shelf> {
        let DeclaredFiles { directory, outputs, .. } = &self.task.spec().files;
        Ok(Shelf::of(&self.task.graph.records)?.for_outputs(outputs, directory))
    }

    fn clearing(&self) -> MutexGuard<'_, Option<Clearing>> {
        self.clearing.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
