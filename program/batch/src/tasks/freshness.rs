//! Decides whether a task with `inputs` or `outputs` is up to date.
//!
//! A task is up to date if its fingerprint and its outputs are the same as at its last success. The
//! fingerprint covers its command, its variables, its inputs, and the outputs and fingerprints of
//! its dependencies. A task that may have read any file has no fingerprint, and neither has any
//! task that depends on it.
//!
//! The record of a task is voided before it runs, so a task that fails or is killed has no valid
//! one. A new record is valid only if no file that the task may have read has changed meanwhile,
//! and no task that it depends on has failed. A [`Claim`] locks the task against other runs from
//! its check until the new record is written. All of this may block for a long time.

use std::collections::HashSet;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::{fs, io};

use tripod_text::console::say;

use super::positions::Positions;
use crate::log::change::{Change, ChangeKind};
pub(crate) use claim::Claim;
use clearing::Clearing;
pub(crate) use clearing::{Created, Moves};
use digest::FileStates;
pub(crate) use digest::of_bytes as hash_of;
use file_set::Unreadable;
pub(crate) use file_set::{FileSet, PatternError};
pub use idle_run::{IdleRun, IdleWatch, Request};
pub(crate) use leftovers::Leftover;
pub(crate) use place::{Narrowness, Overlap, Place, PlaceIndex};
pub(crate) use preview::{Adoption, ComingTasks, Preview};
pub(crate) use producers::{DeclaredFiles, Producer, Producers};
pub use record::RecordStore;
use record::TaskRecord;
pub(crate) use record::without_dots;
use scan::TaskScan;

mod claim;
mod clearing;
mod digest;
mod file_set;
mod idle_run;
mod leftovers;
mod place;
mod preview;
mod producers;
mod record;
mod scan;
mod shelf;

/// Everything that determines the result of a task.
#[derive(Debug)]
pub(crate) struct TaskSpec {
    pub(crate) name: String,
    pub(crate) tracking: Tracking,
    pub(crate) shell: Arc<OsStr>,
    pub(crate) script: OsString,
    /// The script as a record of version 1 has it with `stop_on_error = true`.
    pub(crate) earlier_script: Option<OsString>,
    /// The variables of `env` and `dotenv`.
    pub(crate) variables: Vec<(OsString, OsString)>,
    /// The other variables of the environment that the script names.
    pub(crate) inherited: Vec<(OsString, OsString)>,
    /// The columns of a sheet that are not in the script, and what else a record of version 1
    /// leaves out: the order of the tasks in `"$@"`, and `stop_on_error = false`.
    pub(crate) columns: Vec<(OsString, OsString)>,
    pub(crate) files: DeclaredFiles,
    /// The indexes of the dependencies whose fingerprints count. They are lower than the index of
    /// this task.
    pub(crate) after: Positions,
    /// The indexes of the other tasks whose outputs are among the inputs.
    pub(crate) reads: Positions,
    pub(crate) is_temporary: bool,
    /// Whether the task needs its old outputs.
    pub(crate) is_incremental: bool,
    pub(crate) may_fail: bool,
    pub(crate) has_matrix: bool,
}

/// What the checks of a run have in common.
#[derive(Debug)]
pub(crate) struct CheckContext {
    pub(crate) records: RecordStore,
    pub(crate) producers: Producers,
    pub(crate) read_by_run: RunFiles,
    /// Whether tasks run even if they are up to date.
    pub(crate) is_forced: bool,
}

/// The files from which the tasks of a run are made.
#[derive(Debug)]
pub(crate) struct RunFiles {
    sheets: Vec<PathBuf>,
    dotenv_files: Vec<PathBuf>,
    /// The places of these and of the task file.
    places: Vec<Place>,
}

impl RunFiles {
    pub(crate) fn new(task_file: &Path, sheets: Vec<PathBuf>, dotenv_files: Vec<PathBuf>) -> Self {
        let paths = sheets.iter().chain(&dotenv_files).map(PathBuf::as_path).chain([task_file]);
        Self { places: paths.map(Place::of_path).collect(), sheets, dotenv_files }
    }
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
    producers: Producers,
    read_by_run: RunFiles,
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
    /// Whether this task has failed although its `state` was set before its start, as that of a
    /// service is, or of a task that makes its temporary outputs again.
    has_failed: AtomicBool,
    /// Whether the last check has found that the task need not run.
    is_up_to_date: AtomicBool,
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
pub(crate) enum Freshness {
    /// The task is [transparent](Tracking::Transparent), and its fingerprint is now known.
    Passed,
    UpToDate,
    /// The task is up to date, but its temporary outputs are gone.
    Absent,
    /// Another run has locked the task.
    Locked,
    Outdated {
        changes: Vec<Change>,
        claim: Arc<Claim>,
        /// Why the task can never be up to date.
        obstacle: Option<Change>,
    },
    /// The task is transparent, but has no fingerprint.
    NoFingerprint(Change),
}

/// What a check knows of the run.
#[derive(Debug, Clone, Copy)]
pub(crate) struct CheckFacts {
    /// Whether the task succeeded in the resumed run, and no dependency has run since. Its
    /// dependencies then need no fingerprints, and `--force` does not apply.
    pub(crate) has_succeeded: bool,
    /// Whether the outputs have to exist even if they are temporary.
    pub(crate) needs_outputs: bool,
}

impl TrackedTask {
    /// Returns an item for each of `specs`: `None` if that task need not be checked.
    pub(crate) fn all(
        specs: Vec<TaskSpec>,
        run: CheckContext,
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
                has_failed: AtomicBool::new(false),
                is_up_to_date: AtomicBool::new(false),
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
        let CheckContext { records, producers, read_by_run, is_forced } = run;
        let graph = Arc::new(TrackedGraph { nodes, records, producers, read_by_run, is_forced });
        (0..graph.nodes.len()).map(move |position| {
            graph.nodes[position].is_checked().then(|| Self { graph: Arc::clone(&graph), position })
        })
    }

    /// Checks whether a task that is about to run is up to date.
    pub(crate) fn check(
        &self,
        CheckFacts { has_succeeded, needs_outputs }: CheckFacts,
    ) -> Freshness {
        if self.spec().tracking == Tracking::Transparent {
            return self.pass();
        }
        let (records, key) = (&self.graph.records, self.key());
        let Some(lock) = records.lock(&key) else { return Freshness::Locked };
        let old = records.read(&key);
        // The run that this one has waited for may have been killed.
        if old.as_ref().is_none_or(|old| old.is_void) {
            Clearing::recover(records, &self.graph.producers, &key).into_iter().for_each(say);
        }
        let new = self.scan(old.as_ref());
        let changes = self.changes(old.as_ref(), &new, has_succeeded);
        let is_absent = !needs_outputs && self.is_absent(&changes);
        match (old, new) {
            (Some(old), Ok(mut new)) if changes.is_empty() || is_absent => {
                if is_absent {
                    new.record.outputs.clone_from(&old.outputs);
                }
                // Save the new stamps, so that the next check need not read the files.
                if old != new.record {
                    self.warn(records.write(&key, &new.record));
                }
                self.publish(new);
                self.node().is_up_to_date.store(true, Ordering::Release);
                if is_absent { Freshness::Absent } else { Freshness::UpToDate }
            }
            (_, new) => {
                self.node().is_up_to_date.store(false, Ordering::Release);
                records.forget_idle_run();
                let obstacle = new.as_ref().err().cloned();
                let claim = Arc::new(Claim::new(self.clone(), new.ok(), lock));
                Freshness::Outdated { changes, claim, obstacle }
            }
        }
    }

    /// The outputs, as a dependent gets them in `"$@"`.
    pub(crate) fn output_paths(&self) -> io::Result<Vec<PathBuf>> {
        let DeclaredFiles { directory, outputs, .. } = &self.spec().files;
        let mut paths = outputs.arguments(directory)?;
        paths.retain(|path| outputs.spells(directory, path) || !self.is_of_other(path));
        Ok(paths)
    }

    /// Deletes the outputs, which are temporary. A file stays if somebody has changed it, or if
    /// it was adopted among others.
    pub(crate) fn remove_outputs(&self) -> io::Result<()> {
        let record = self.graph.records.read(&self.key()).filter(|record| !record.is_void);
        let outputs = self.spec().files.outputs.entries(&self.spec().files.directory)?;
        let inputs = self.spec().files.inputs.find(&self.spec().files.directory)?;
        let Some(record) = record else { return Ok(()) };
        let is_spelled =
            |path| self.spec().files.outputs.spells(&self.spec().files.directory, path);
        for path in outputs.files().filter(|path| outputs.has_more_precisely(path, &inputs)) {
            let name = digest::name_of(path);
            let known = record.outputs.get(&name);
            let known = known.filter(|known| known.is_created || is_spelled(path));
            let seen = self.node().state.get().and_then(|state| state.outputs.get(path));
            let is_unchanged =
                |known| seen.map_or_else(|| digest::is_at(known, path), |it| it.is_still_at(path));
            if known.is_some_and(is_unchanged) {
                fs::remove_file(path)?;
            }
        }
        let is_its = |path: &&PathBuf| !self.is_of_other(path) && record.may_have_created(path);
        // A folder that still has files stays.
        outputs.directories().filter(is_its).for_each(|path| drop(fs::remove_dir(path)));
        Ok(())
    }

    /// The name of the opaque dependency that keeps this task from ever being up to date, if there
    /// is one.
    pub(crate) fn opaque_dependency(&self) -> Option<&str> {
        let position = self.dependencies().find_map(|need| need.opaque)?;
        Some(&self.graph.nodes[position].spec.name)
    }

    fn was_up_to_date(&self) -> bool {
        self.node().is_up_to_date.load(Ordering::Acquire)
    }

    /// Notes that this task has failed. From now on, no task that depends on it is recorded.
    pub(crate) fn note_failure(&self) {
        self.node().has_failed.store(self.node().state.get().is_some(), Ordering::Release);
    }

    fn pass(&self) -> Freshness {
        match self.scan(None) {
            Ok(mut scan) => {
                // With these permissions, the fingerprint is the one in most records of version 1.
                scan.record.inputs.values_mut().for_each(|digest| digest.mode = Some(0o644));
                scan.record.migrated = self.spec().files.inputs.is_empty()
                    && self.dependencies().all(TrackedNode::is_migrated);
                self.publish(scan);
                Freshness::Passed
            }
            Err(obstacle) => Freshness::NoFingerprint(obstacle),
        }
    }

    fn scan(&self, old: Option<&TaskRecord>) -> Result<TaskScan, Change> {
        TaskScan::take(self, old, &|_| false)
    }

    /// Why the task has to run, if its record is `old` and its present state `new`.
    fn changes(
        &self,
        old: Option<&TaskRecord>,
        new: &Result<TaskScan, Change>,
        has_succeeded: bool,
    ) -> Vec<Change> {
        let mut changes = match (old, new) {
            (_, Err(obstacle)) => vec![obstacle.clone()],
            (None, Ok(_)) => vec![ChangeKind::NoRecord.into()],
            (Some(old), Ok(new)) => new.changes(old, has_succeeded),
        };
        if self.graph.is_forced && !has_succeeded {
            changes.insert(0, ChangeKind::Forced.into());
        }
        changes
    }

    /// Whether these `changes` are only that temporary outputs are gone.
    fn is_absent(&self, changes: &[Change]) -> bool {
        self.spec().is_temporary
            && !changes.is_empty()
            && changes.iter().all(|change| change.kind == ChangeKind::OutputMissing)
    }

    fn is_of_other(&self, path: &Path) -> bool {
        self.graph.producers.is_of_other(self.name(), path)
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

    fn name(&self) -> &str {
        &self.spec().name
    }

    fn key(&self) -> String {
        self.graph.records.key(self.name())
    }

    fn spec(&self) -> &TaskSpec {
        &self.node().spec
    }

    fn node(&self) -> &TrackedNode {
        &self.graph.nodes[self.position]
    }

    fn dependencies(&self) -> impl Iterator<Item = &TrackedNode> {
        self.node().spec.after.iter().map(|need| &self.graph.nodes[need])
    }

    fn warn(&self, updated: io::Result<()>) {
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

impl TrackedGraph {
    fn is_read_by_run(&self, path: &Path) -> bool {
        self.read_by_run.places.contains(&Place::of_path(path))
    }
}

impl From<Unreadable> for Change {
    fn from(error: Unreadable) -> Self {
        ChangeKind::Unreadable.of(error.to_string())
    }
}
