//! Decides whether a task with `inputs` or `outputs` is up to date.
//!
//! A task is up to date if its fingerprint and its outputs are the same as at its last success. The
//! fingerprint covers its command, its variables, its inputs, and the outputs and fingerprints of
//! its dependencies. A task that may have read any file has no fingerprint, and neither has any
//! task that depends on it.
//!
//! The record of a task is removed before it runs, so a task that fails or is killed has none. A
//! new record is written only if no file that the task may have read has changed meanwhile, and no
//! service that it depends on has failed. The task is locked against other runs from its check
//! until the new record is written. Checking a task and saving its record may block for a long
//! time.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use tripod_text::printable::one_line;

use super::positions::Positions;
use crate::log::change::{Change, ChangeKind};
use digest::FileStates;
use file_set::Unreadable;
pub(crate) use file_set::{FileSet, PatternError};
pub use record::RecordStore;
pub(crate) use record::without_dots;
use record::{TaskLock, TaskRecord};
use scan::TaskScan;

mod digest;
mod file_set;
mod record;
mod scan;

/// Everything that determines the result of a task.
#[derive(Debug)]
pub struct TaskSpec {
    pub name: String,
    pub(crate) tracking: Tracking,
    pub shell: Arc<OsStr>,
    pub script: OsString,
    /// The variables of `env` and `dotenv`.
    pub variables: Vec<(OsString, OsString)>,
    /// The other variables of the environment that the script names.
    pub inherited: Vec<(OsString, OsString)>,
    /// The directory that the patterns in `inputs` and `outputs` are relative to.
    pub directory: PathBuf,
    pub inputs: FileSet,
    pub outputs: FileSet,
    /// The indexes of the dependencies. They are lower than the index of this task.
    pub after: Positions,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tracking {
    /// The task gets a record after each success, and is skipped when it is up to date.
    Recorded,
    /// The task is never up to date, but has a fingerprint for the tasks that depend on it.
    Transparent,
    /// The task may read any file, so it has no fingerprint.
    Opaque,
}

/// A task that is checked before it runs: it can be up to date, or a task that can be up to date
/// needs its fingerprint.
#[derive(Debug, Clone)]
pub struct TrackedTask {
    graph: Arc<TrackedGraph>,
    position: usize,
}

/// The tasks of a run. They refer to each other by index, since dropping a long chain of pointers
/// would overflow the stack.
#[derive(Debug)]
struct TrackedGraph {
    nodes: Vec<TrackedNode>,
    records: RecordStore,
    /// Whether tasks run even if they are up to date.
    is_forced: bool,
}

#[derive(Debug)]
struct TrackedNode {
    spec: TaskSpec,
    /// Whether a task with a record depends on this task, directly or indirectly.
    is_needed: bool,
    /// The index of this task if it is opaque, or of an opaque dependency with no recorded task in
    /// between.
    opaque: Option<usize>,
    /// The fingerprint and the files of this task, if it is needed and has a fingerprint. They are
    /// set before its dependents are checked.
    state: OnceLock<Fingerprinted>,
    /// Whether this is a service that has failed. Its `state` cannot tell, because that is set
    /// before the service starts.
    is_failed_service: AtomicBool,
}

/// The state of a task that is part of the fingerprints of its dependents.
#[derive(Debug)]
struct Fingerprinted {
    fingerprint: String,
    /// Whether the task's record was converted from an old record that lacks `after`, and neither
    /// the task nor a dependency has run since.
    is_migrated: bool,
    inputs: FileStates,
    outputs: FileStates,
}

/// The result of a check.
#[derive(Debug)]
pub enum Freshness {
    /// The task is [transparent](Tracking::Transparent), and its fingerprint is now known.
    Passed,
    UpToDate,
    /// Another run has locked the task.
    Locked,
    Outdated {
        changes: Vec<Change>,
        /// The record to write after a success, or the reason why the task can never be up to date.
        record: Result<Box<PendingRecord>, Change>,
    },
    /// The task is transparent, but has no fingerprint.
    NoFingerprint(Change),
}

/// A task that has to run: its lock, and what to record once it has succeeded.
#[derive(Debug)]
pub struct PendingRecord {
    task: TrackedTask,
    before: TaskScan,
    _lock: TaskLock,
}

/// Why a task that has succeeded will not count as up to date.
#[derive(Debug, thiserror::Error)]
pub enum NotRecorded {
    #[error("another run has run it at the same time")]
    Concurrent,
    #[error("{0}")]
    Obstacle(Change),
    #[error("{} changed while it ran", one_line(.0))]
    InputChanged(PathBuf),
    #[error("the service {} has failed", one_line(.0))]
    ServiceFailed(String),
    #[error("cannot record its files: {0}")]
    Write(std::io::Error),
}

impl TrackedTask {
    /// Returns an item for each of `specs`: `None` if that task need not be checked.
    pub fn all(
        specs: Vec<TaskSpec>,
        records: RecordStore,
        is_forced: bool,
    ) -> impl Iterator<Item = Option<Self>> {
        let mut nodes = Vec::<TrackedNode>::with_capacity(specs.len());
        for (position, spec) in specs.into_iter().enumerate() {
            let opaque = match spec.tracking {
                Tracking::Recorded => None,
                Tracking::Transparent => spec.after.iter().find_map(|need| nodes[need].opaque),
                Tracking::Opaque => Some(position),
            };
            nodes.push(TrackedNode {
                spec,
                is_needed: false,
                opaque,
                state: OnceLock::new(),
                is_failed_service: AtomicBool::new(false),
            });
        }
        for position in (0..nodes.len()).rev() {
            let (before, rest) = nodes.split_at_mut(position);
            if rest[0].is_checked() {
                for need in rest[0].spec.after.iter() {
                    before[need].is_needed = true;
                }
            }
        }
        let graph = Arc::new(TrackedGraph { nodes, records, is_forced });
        (0..graph.nodes.len()).map(move |position| {
            graph.nodes[position].is_checked().then(|| Self { graph: Arc::clone(&graph), position })
        })
    }

    fn name(&self) -> &str {
        &self.node().spec.name
    }

    /// Whether the task would be skipped now. Call this method for the task's dependencies first.
    /// The method writes no files.
    pub fn is_up_to_date(&self) -> bool {
        if self.node().spec.tracking == Tracking::Transparent {
            self.pass();
            return false;
        }
        let old = self.graph.records.read(self.name()).filter(|_| !self.graph.is_forced);
        let Some(old) = old else { return false };
        let current = self.scan(Some(&old)).ok().filter(|new| new.changes(&old, false).is_empty());
        current.map(|new| self.publish(new)).is_some()
    }

    /// Checks whether a task that is about to run is up to date.
    ///
    /// `has_succeeded` says that the task succeeded in the resumed run, and no dependency has run
    /// since. Its dependencies then need no fingerprints, and `--force` does not apply.
    pub fn check(&self, has_succeeded: bool) -> Freshness {
        if self.node().spec.tracking == Tracking::Transparent {
            return self.pass();
        }
        let records = &self.graph.records;
        let Some(lock) = records.lock(self.name()) else { return Freshness::Locked };
        let old = records.read(self.name());
        let new = self.scan(old.as_ref());
        let mut changes = match (&old, &new) {
            (_, Err(obstacle)) => vec![obstacle.clone()],
            (None, Ok(_)) => vec![ChangeKind::NoRecord.into()],
            (Some(old), Ok(new)) => new.changes(old, has_succeeded),
        };
        if self.graph.is_forced && !has_succeeded {
            changes.insert(0, ChangeKind::Forced.into());
        }
        match (old, new) {
            (Some(old), Ok(new)) if changes.is_empty() => {
                // Save the new stamps, so that the next check need not read the files.
                if old != new.record {
                    self.warn(records.write(&new.record));
                }
                self.publish(new);
                Freshness::UpToDate
            }
            (_, new) => {
                self.warn(records.remove(self.name()).map(drop));
                let record =
                    |before| Box::new(PendingRecord { task: self.clone(), before, _lock: lock });
                Freshness::Outdated { changes, record: new.map(record) }
            }
        }
    }

    /// The name of the opaque dependency that keeps this task from ever being up to date, if there
    /// is one.
    pub(crate) fn opaque_dependency(&self) -> Option<&str> {
        let position = self.dependencies().find_map(|need| need.opaque)?;
        Some(&self.graph.nodes[position].spec.name)
    }

    /// Notes that this task, a service, has failed. From now on, no task that depends on the
    /// service is recorded.
    pub(crate) fn note_service_failure(&self) {
        self.node().is_failed_service.store(true, Ordering::Release);
    }

    fn pass(&self) -> Freshness {
        match self.scan(None) {
            Ok(mut scan) => {
                scan.record.migrated = self.node().spec.inputs.is_empty()
                    && self.dependencies().all(TrackedNode::is_migrated);
                self.publish(scan);
                Freshness::Passed
            }
            Err(obstacle) => Freshness::NoFingerprint(obstacle),
        }
    }

    fn scan(&self, old: Option<&TaskRecord>) -> Result<TaskScan, Change> {
        TaskScan::take(&self.node().spec, &self.dependencies().collect::<Vec<_>>(), old)
    }

    /// Makes the fingerprint of this task available to its dependents.
    fn publish(&self, scan: TaskScan) {
        let node = self.node();
        if let Some(state) = node.is_needed.then(|| scan.into_state()).flatten() {
            // The state cannot be set already, because a task ends only once in a run.
            let _ = node.state.set(state);
        }
    }

    /// Finds a file that a direct or indirect dependency has read, and that has changed since. The
    /// files in `own` do not count.
    fn change_upstream(&self, own: &TaskScan) -> Option<PathBuf> {
        let states = self.upstream().filter_map(|node| node.state.get());
        let mut files = states.flat_map(|state| &state.inputs).filter(|(path, _)| !own.has(path));
        files.find(|(path, file)| !file.is_still_at(path)).map(|(path, _)| path.clone())
    }

    /// The direct and indirect dependencies.
    fn upstream(&self) -> impl Iterator<Item = &TrackedNode> {
        let mut open = Vec::from_iter(self.node().spec.after.iter());
        let mut seen = HashSet::new();
        std::iter::from_fn(move || {
            let node = &self.graph.nodes[open.pop()?];
            open.extend(node.spec.after.iter().filter(|need| seen.insert(*need)));
            Some(node)
        })
    }

    fn node(&self) -> &TrackedNode {
        &self.graph.nodes[self.position]
    }

    fn dependencies(&self) -> impl Iterator<Item = &TrackedNode> {
        self.node().spec.after.iter().map(|need| &self.graph.nodes[need])
    }

    fn warn(&self, updated: std::io::Result<()>) {
        if let Err(error) = updated {
            tracing::warn!(%error, task = self.name(), "cannot update the record of a task");
        }
    }
}

impl TrackedNode {
    fn is_checked(&self) -> bool {
        match self.spec.tracking {
            Tracking::Recorded => true,
            Tracking::Transparent => self.is_needed,
            Tracking::Opaque => false,
        }
    }

    fn is_migrated(&self) -> bool {
        self.state.get().is_some_and(|state| state.is_migrated)
    }
}

impl PendingRecord {
    pub fn name(&self) -> &str {
        self.task.name()
    }

    /// Records the task, which has succeeded.
    pub fn save(self) -> Result<(), NotRecorded> {
        let Self { task, before, _lock } = self;
        let records = &task.graph.records;
        // A record can only exist here if the file system has no locks.
        if records.remove(task.name()).unwrap_or(false) {
            return Err(NotRecorded::Concurrent);
        }
        let mut after = task.scan(Some(&before.record)).map_err(NotRecorded::Obstacle)?;
        if let Some(pattern) = after.missing_outputs.first() {
            return Err(NotRecorded::Obstacle(ChangeKind::OutputMissing.of(pattern)));
        }
        if let Some(path) = after.change_since(&before).or_else(|| task.change_upstream(&after)) {
            return Err(NotRecorded::InputChanged(path));
        }
        let has_failed = |node: &&TrackedNode| node.is_failed_service.load(Ordering::Acquire);
        if let Some(service) = task.upstream().find(has_failed) {
            return Err(NotRecorded::ServiceFailed(service.spec.name.clone()));
        }
        after.record.migrated = false;
        let written = records.write(&after.record);
        task.publish(after);
        written.map_err(NotRecorded::Write)
    }
}

impl From<Unreadable> for Change {
    fn from(error: Unreadable) -> Self {
        ChangeKind::Unreadable.of(error.to_string())
    }
}
