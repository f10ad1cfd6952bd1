//! The present state of a task, and how it differs from an earlier one.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use super::digest::{self, Digests, FileStates};
use super::file_set::MatchedPaths;
use super::record::{self, Hashes, TaskRecord};
use super::{Fingerprinted, TaskSpec, TrackedNode};
use crate::log::change::{Change, ChangeKind};
use crate::log::journal::variables;

#[derive(Debug)]
pub(super) struct TaskScan {
    pub(super) record: TaskRecord,
    /// The patterns of outputs that match nothing.
    pub(super) missing_outputs: Vec<String>,
    /// The inputs of the task, and the outputs of its dependencies.
    inputs: FileStates,
    outputs: FileStates,
    /// The paths that the task's `inputs` match, even if they are also outputs.
    named: BTreeSet<PathBuf>,
    /// The names of the dependencies that have no fingerprint.
    unknown: BTreeSet<String>,
    /// A hash of the command, the variables and the fingerprints of the dependencies.
    spec_sha256: String,
}

impl TaskScan {
    /// Hashes the files of a task. A file whose stamp matches the record `old` is not read again.
    /// Without `old`, the outputs are left out.
    ///
    /// # Errors
    /// Why the task cannot be up to date.
    pub(super) fn take(
        spec: &TaskSpec,
        dependencies: &[&TrackedNode],
        old: Option<&TaskRecord>,
    ) -> Result<Self, Change> {
        let now = SystemTime::now();
        let none = TaskRecord::default();
        let named = spec.inputs.find(&spec.directory)?;
        // A pattern without a match is most likely mistyped, and would hide every change.
        if let Some(pattern) = named.unmatched.first() {
            return Err(ChangeKind::InputMissing.of(pattern));
        }
        let written = spec.outputs.find(&spec.directory)?;
        let known = old.unwrap_or(&none);
        let read = named.paths().filter(|path| !written.has_more_precisely(path, &named));
        let mut inputs = digest::of_files(now, read, |name, _| known.inputs.get(name))?;
        for dependency in dependencies {
            inputs.append(&mut outputs_of(now, dependency, &written, &known.inputs)?);
        }
        let outputs = written.files().filter(|_| old.is_some());
        let outputs = digest::of_files(now, outputs, |name, _| known.outputs.get(name))?;
        let fingerprints = fingerprints(dependencies);
        let command = [&*spec.shell, &spec.script].map(OsStr::as_encoded_bytes).join(&0);
        let record = TaskRecord {
            v: record::VERSION,
            task: spec.name.clone(),
            command_sha256: digest::of_bytes(&command),
            variables: hashes(&spec.variables, Some(&known.variables)),
            inherited: hashes(&spec.inherited, Some(&known.inherited)),
            after: Some(hashes(&fingerprints, known.after.as_ref())),
            migrated: (known.after.is_none() || known.migrated)
                && dependencies.iter().all(|dependency| dependency.is_migrated()),
            inputs: digest::by_name(&inputs),
            outputs: digest::by_name(&outputs),
        };
        let unknown = dependencies.iter().filter(|dependency| dependency.state.get().is_none());
        let parts = [&spec.variables, &spec.inherited, &fingerprints];
        Ok(Self {
            unknown: unknown.map(|dependency| dependency.spec.name.clone()).collect(),
            spec_sha256: digest::of_parts(&(&record.command_sha256, parts)),
            named: named.paths().cloned().collect(),
            missing_outputs: written.unmatched,
            record,
            inputs,
            outputs,
        })
    }

    /// The reasons why the task is not up to date. If the task `has_succeeded` since its
    /// dependencies last ran, the dependencies need no fingerprints.
    pub(super) fn changes(&self, old: &TaskRecord, has_succeeded: bool) -> Vec<Change> {
        let new = &self.record;
        let mut changes = Vec::new();
        if old.command_sha256 != new.command_sha256 {
            changes.push(ChangeKind::Command.into());
        }
        let mut variables = differing(&old.variables, &new.variables);
        if old.after.is_some() {
            variables.append(&mut differing(&old.inherited, &new.inherited));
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

/// The outputs of `dependency` that a task has not `written` itself.
fn outputs_of(
    now: SystemTime,
    dependency: &TrackedNode,
    written: &MatchedPaths,
    known: &Digests,
) -> Result<FileStates, Change> {
    let found = dependency.spec.outputs.find(&dependency.spec.directory)?;
    let seen = |path: &Path| Some(&dependency.state.get()?.outputs.get(path)?.digest);
    let files = found.files().filter(|path| !written.has(path));
    Ok(digest::of_files(now, files, |name, path| seen(path).or_else(|| known.get(name)))?)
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
