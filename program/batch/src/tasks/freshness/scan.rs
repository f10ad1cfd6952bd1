//! The present state of a task, and how it differs from an earlier one.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::digest::{self, Digests, FileState, FileStates};
use super::file_set::{FileSet, MatchedPaths};
use super::place::Overlap;
use super::producers::{DeclaredFiles, Producer};
use super::record::{self, Hashes, TaskRecord};
use super::{Fingerprinted, TaskSpec, TrackedNode, TrackedTask};
use crate::log::change::{Change, ChangeKind};
use crate::log::journal::variables;

/// How many hex digits the hash of a column has.
const COLUMN_DIGITS: usize = 16;

/// Says whether the outputs of another task are still to be written.
pub(super) type IsComing<'a> = &'a dyn Fn(&Producer) -> bool;

#[derive(Debug)]
pub(super) struct TaskScan {
    pub(super) record: TaskRecord,
    /// The patterns of outputs that match nothing.
    pub(super) missing_outputs: Vec<String>,
    /// The size of all files that the task reads.
    pub(super) input_bytes: u64,
    /// The inputs of the task, and the outputs of its dependencies.
    inputs: FileStates,
    outputs: FileStates,
    /// The paths that the task's `inputs` match, even if they are also outputs.
    named: BTreeSet<PathBuf>,
    /// The names of the dependencies that have no fingerprint.
    unknown: BTreeSet<String>,
    spec_sha256: String,
}

impl TaskScan {
    /// Hashes the files of a task. A file whose stamp matches the record `old` is not read again.
    /// Without `old`, the outputs are left out.
    ///
    /// The outputs of other tasks count as unchanged if they are temporary or still to come. For a
    /// temporary file, the fingerprint of its task stands in.
    ///
    /// # Errors
    /// Why the task cannot be up to date.
    pub(super) fn take(
        task: &TrackedTask,
        old: Option<&TaskRecord>,
        is_coming: IsComing<'_>,
    ) -> Result<Self, Change> {
        let (now, none, spec) = (SystemTime::now(), TaskRecord::default(), task.spec());
        let DeclaredFiles { directory, inputs, outputs } = &spec.files;
        let (known, producers) = (old.unwrap_or(&none), &task.graph.producers);
        let defers = |it: &Producer| *it.task != *spec.name && (it.is_temporary || is_coming(it));
        let is_deferred = |path: &Path| producers.of(path).any(|(_, producer)| defers(producer));
        let named = inputs.find(directory)?;
        let is_excused = |pattern: &&String| {
            let places = FileSet::parse(vec![(*pattern).clone()]).unwrap_or_default();
            let places = places.places(directory);
            let mut around = places.iter().flat_map(|place| producers.around(place));
            around.any(|(_, producer, overlap)| overlap > Overlap::Possible && defers(producer))
        };
        if let Some(pattern) = named.unmatched.iter().find(|pattern| !is_excused(pattern)) {
            return Err(ChangeKind::InputMissing.of(pattern));
        }
        let written = outputs.find(directory)?;
        let (inputs, input_bytes) = read_files(now, task, [&named, &written], known, is_deferred)?;
        let own = written.files().filter(|it| old.is_some() && !task.is_of_other(it));
        let outputs = digest::of_files(now, own, |name, _| known.outputs.get(name))?;
        let dependencies = Vec::from_iter(task.dependencies());
        let fingerprints = fingerprints(&dependencies);
        let mut record = TaskRecord {
            after: Some(hashes(&fingerprints, known.after.as_ref())),
            migrated: (known.after.is_none() || known.migrated)
                && dependencies.iter().all(|dependency| dependency.is_migrated()),
            inputs: digest::by_name(&inputs),
            outputs: digest::by_name(&outputs),
            ..record_without_files(task, known)
        };
        let unseen = known.inputs.iter().filter(|(name, _)| !inputs.contains_key(Path::new(name)));
        let deferred = unseen.filter(|(name, _)| is_deferred(name.as_ref()));
        record.inputs.extend(deferred.map(|(name, digest)| (name.clone(), digest.clone())));
        carry_over(known, &mut record, &written);
        let unknown = dependencies.iter().filter(|dependency| dependency.state.get().is_none());
        Ok(Self {
            unknown: unknown.map(|dependency| dependency.spec.name.clone()).collect(),
            spec_sha256: spec_hash(spec, &record, &fingerprints),
            named: named.paths().cloned().collect(),
            missing_outputs: written.unmatched,
            record,
            input_bytes,
            inputs,
            outputs,
        })
    }

    /// The reasons why the task is not up to date. If the task `has_succeeded` since its
    /// dependencies last ran, the dependencies need no fingerprints.
    pub(super) fn changes(&self, old: &TaskRecord, has_succeeded: bool) -> Vec<Change> {
        if old.is_void {
            return vec![ChangeKind::NoRecord.into()];
        }
        let new = &self.record;
        let mut changes = Vec::new();
        if old.command_sha256 != new.command_sha256 {
            changes.push(ChangeKind::Command.into());
        }
        let mut variables = differing(&old.variables, &new.variables);
        if old.after.is_some() {
            variables.append(&mut differing(&old.inherited, &new.inherited));
        }
        if let (Some(old), Some(new)) = (&old.columns, &new.columns) {
            variables.append(&mut differing(old, new));
        }
        changes.extend(variables.into_iter().map(|name| ChangeKind::Variable.of(name)));
        changes.extend(self.new_inputs(old).map(|name| ChangeKind::InputAdded.of(name)));
        let kinds = [ChangeKind::InputChanged, ChangeKind::InputRemoved];
        changes.extend(differences(&old.inputs, &new.inputs, kinds));
        let kinds = [ChangeKind::OutputChanged, ChangeKind::OutputMissing];
        let outputs = differences(&old.outputs, &new.outputs, kinds);
        let is_input = |name: &String| old.inputs.contains_key(name);
        changes.extend(outputs.filter(|change| !change.name.as_ref().is_some_and(is_input)));
        if changes.is_empty() {
            changes.extend(self.missing_outputs.iter().map(|it| ChangeKind::OutputMissing.of(it)));
        }
        changes.extend(self.changed_dependencies(old, has_succeeded));
        changes
    }

    /// The inputs that `old` lacks. A file that both `inputs` and `outputs` match counts if the
    /// task has not produced it.
    fn new_inputs(&self, old: &TaskRecord) -> impl Iterator<Item = String> {
        let among_outputs = self.named.iter().filter(|path| self.outputs.contains_key(*path));
        let all: BTreeSet<_> = self.inputs.keys().chain(among_outputs).collect();
        let names = all.into_iter().map(|path| digest::name_of(path));
        names.filter(|name| !old.inputs.contains_key(name) && !old.outputs.contains_key(name))
    }

    fn changed_dependencies(&self, old: &TaskRecord, has_succeeded: bool) -> Vec<Change> {
        let none = Hashes::new();
        let new = self.record.after.as_ref().unwrap_or(&none);
        let changed = match &old.after {
            Some(old) => differing(old, new),
            // An old record does not list dependencies, so it is valid only until one of them runs.
            None if self.record.migrated || has_succeeded => BTreeSet::new(),
            None => new.keys().collect(),
        };
        let unknown: BTreeSet<_> = self.unknown.iter().filter(|_| !has_succeeded).collect();
        let changed = changed.difference(&unknown).map(|name| ChangeKind::Dependency.of(*name));
        changed.chain(unknown.iter().map(|name| ChangeKind::DependencyUnknown.of(*name))).collect()
    }

    /// Finds an input that has changed since the scan `before`, which was taken before the task
    /// ran.
    ///
    /// A file may also have changed and changed back, which only its times show. Times are ignored
    /// for outputs, because tasks that share a directory would keep each other out of date.
    pub(super) fn change_since(&self, before: &Self) -> Option<PathBuf> {
        let has_changed = |path: &&PathBuf| match (before.inputs.get(*path), self.inputs.get(*path))
        {
            (Some(old), Some(new)) => {
                let is_source = self.named.contains(*path) && !self.outputs.contains_key(*path);
                !new.digest.matches(&old.digest) || (is_source && new.was_written_since(old))
            }
            _ => true,
        };
        before.inputs.keys().chain(self.inputs.keys()).find(has_changed).cloned()
    }

    /// A file that was modified after all outputs, if there are any: an input, one that the
    /// `upstream` tasks read, or one of `others`.
    pub(super) fn input_after_outputs<'a>(
        &'a self,
        upstream: impl Iterator<Item = &'a TrackedNode>,
        mut others: impl Iterator<Item = &'a PathBuf>,
    ) -> Option<&'a PathBuf> {
        let written = Some(self.outputs.values().filter_map(FileState::modified).max()?);
        let earlier = upstream.filter_map(|node| node.state.get()).flat_map(|state| &state.inputs);
        let mut inputs = self.inputs.iter().chain(earlier);
        let modified = |path: &Path| path.metadata().ok().map(|it| (it.mtime(), it.mtime_nsec()));
        let input = inputs.find(|(_, file)| file.modified() > written).map(|(path, _)| path);
        input.or_else(|| others.find(|path| modified(path) > written))
    }

    /// Whether `path` is an input or an output.
    pub(super) fn has(&self, path: &Path) -> bool {
        self.inputs.contains_key(path) || self.outputs.contains_key(path)
    }

    /// The state that the task's dependents need; `None` if the task has no fingerprint. The
    /// fingerprint leaves out the outputs. Those files count as inputs of each dependent, unless
    /// the dependent writes them too.
    pub(super) fn into_state(self) -> Option<Fingerprinted> {
        let inputs = self.record.inputs.iter().map(|(name, digest)| (name, digest.identity()));
        self.unknown.is_empty().then_some(Fingerprinted {
            fingerprint: digest::of_parts(&(self.spec_sha256, inputs.collect::<Vec<_>>())),
            is_migrated: self.record.migrated,
            inputs: self.inputs,
            outputs: self.outputs,
        })
    }
}

/// The record of a task, but for its files and its dependencies.
fn record_without_files(task: &TrackedTask, known: &TaskRecord) -> TaskRecord {
    let spec = task.spec();
    let is_from_version_1 = known.v == 1 || known.is_from_version_1;
    let hash = |script: &OsStr| {
        digest::of_bytes(&[&*spec.shell, script].map(OsStr::as_encoded_bytes).join(&0))
    };
    let earlier = spec.earlier_script.as_deref().filter(|_| is_from_version_1).map(hash);
    let earlier = earlier.filter(|hash| *hash == known.command_sha256);
    let column = |(name, value): &(OsString, OsString)| {
        let hash = digest::of_bytes(value.as_encoded_bytes());
        (name.to_string_lossy().into_owned(), hash[..COLUMN_DIGITS].to_owned())
    };
    TaskRecord {
        v: record::VERSION,
        task: spec.name.clone(),
        file: Some(task.graph.records.file()),
        is_from_version_1,
        command_sha256: earlier.unwrap_or_else(|| hash(&spec.script)),
        variables: hashes(&spec.variables, Some(&known.variables)),
        inherited: hashes(&spec.inherited, Some(&known.inherited)),
        columns: Some(spec.columns.iter().map(column).collect()),
        created_folders: known.created_folders.clone(),
        ..TaskRecord::default()
    }
}

/// Copies from the `known` record what the files do not show. The outputs match `written` now.
fn carry_over(known: &TaskRecord, record: &mut TaskRecord, written: &MatchedPaths) {
    for (name, digest) in record.inputs.iter_mut().filter(|_| record.is_from_version_1) {
        digest.mode = known.inputs.get(name).and_then(|known| known.mode);
    }
    for (name, digest) in &mut record.outputs {
        digest.is_created = known.created(name).is_some_and(|known| known.matches(digest));
    }
    let is_former = |name: &str| {
        !written.has(name.as_ref()) && !known.inputs.contains_key(name) && Path::new(name).exists()
    };
    let earlier = known.former_outputs.iter().chain(&known.outputs);
    let former = earlier.filter(|(name, _)| is_former(name));
    record.former_outputs = former.map(|(name, digest)| (name.clone(), digest.clone())).collect();
}

/// A hash of the command, the variables and the `fingerprints` of the dependencies.
fn spec_hash(
    spec: &TaskSpec,
    record: &TaskRecord,
    fingerprints: &[(OsString, OsString)],
) -> String {
    let columns = if record.is_from_version_1 { &[][..] } else { &spec.columns };
    let others = [&spec.inherited, columns].concat();
    digest::of_parts(&(&record.command_sha256, [&spec.variables, &others, fingerprints]))
}

/// Hashes the inputs of a task, and the outputs of its dependencies that it has not `written`
/// itself. Also returns their size, including that of the deferred files.
fn read_files(
    now: SystemTime,
    task: &TrackedTask,
    [named, written]: [&MatchedPaths; 2],
    known: &TaskRecord,
    is_deferred: impl Fn(&Path) -> bool,
) -> Result<(FileStates, u64), Change> {
    let (mut states, mut deferred) = (FileStates::new(), BTreeSet::new());
    let mut is_hashed = |path: &&PathBuf| {
        let is_deferred = is_deferred(path);
        deferred.extend(is_deferred.then(|| (*path).clone()));
        !is_deferred
    };
    for dependency in task.dependencies() {
        let DeclaredFiles { directory, outputs, .. } = &dependency.spec.files;
        let found = outputs.find(directory)?;
        let is_its = |path: &Path| !task.graph.producers.is_of_other(&dependency.spec.name, path);
        let files =
            found.files().filter(|it| !written.has(it) && is_its(it)).filter(&mut is_hashed);
        let seen = |path: &Path| Some(&dependency.state.get()?.outputs.get(path)?.digest);
        let digest = |name: &str, path: &Path| seen(path).or_else(|| known.inputs.get(name));
        states.extend(digest::of_files(now, files, digest)?);
    }
    let read = named.paths().filter(|path| !written.has_more_precisely(path, named));
    let read = read.filter(|path| !states.contains_key(*path)).filter(&mut is_hashed);
    let own = digest::of_files(now, read, |name, _| known.inputs.get(name))?;
    states.extend(own);
    let deferred_bytes = deferred.iter().flat_map(|path| path.metadata()).map(|file| file.len());
    let bytes = states.values().map(FileState::bytes).chain(deferred_bytes).sum();
    Ok((states, bytes))
}

/// The names and fingerprints of `tasks`, sorted. A task without a fingerprint gets an empty one.
fn fingerprints(tasks: &[&TrackedNode]) -> Vec<(OsString, OsString)> {
    let pair = |task: &&TrackedNode| {
        let fingerprint = task.state.get().map_or("", |state| &state.fingerprint);
        (OsString::from(&task.spec.name), OsString::from(fingerprint))
    };
    let mut pairs: Vec<_> = tasks.iter().map(pair).collect();
    pairs.sort();
    pairs
}

/// Hashes each of `values`. A value that has not changed keeps its hash from `known`, and so its
/// salt.
fn hashes(values: &[(OsString, OsString)], known: Option<&Hashes>) -> Hashes {
    let hash = |pair: &(OsString, OsString)| {
        let name = pair.0.to_string_lossy();
        let pair = std::slice::from_ref(pair);
        let known = known.and_then(|known| known.get(&*name)).cloned();
        let known = known.filter(|hash| variables::is_of(Some(hash), pair));
        (name.into(), known.or_else(|| variables::hash(pair)).unwrap_or_default())
    };
    values.iter().map(hash).collect()
}

fn differing<'a>(old: &'a Hashes, new: &'a Hashes) -> BTreeSet<&'a String> {
    old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)).collect()
}

/// A change for each file of `old` that differs in `new` or is missing there, with the kind
/// `changed` or `gone`.
fn differences(
    old: &Digests,
    new: &Digests,
    [changed, gone]: [ChangeKind; 2],
) -> impl Iterator<Item = Change> {
    old.iter().filter_map(move |(path, old)| match new.get(path) {
        Some(new) => (!new.matches(old)).then(|| changed.of(path)),
        None => Some(gone.of(path)),
    })
}
