//! Decides whether a task with `inputs` or `outputs` is up to date.
//!
//! It is if its command, its variables and the contents of its files are those of its last success.
//! Inputs are hashed before the task runs, so an edit during the run counts the next time. The
//! record is removed before the task runs, so a task that fails or is killed has none. Everything
//! here may block for long.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use super::journal::variables;
use crate::run_log::change::{Change, ChangeKind};
use digest::Digests;
pub(crate) use file_set::FileSet;
use file_set::Unreadable;
pub(crate) use record::{Record, RecordStore};

mod digest;
mod file_set;
mod record;

/// The files of a task.
#[derive(Debug)]
pub(crate) struct Files {
    directory: PathBuf,
    inputs: FileSet,
    outputs: FileSet,
}

/// A task that is skipped when it is up to date.
#[derive(Debug)]
pub(crate) struct Tracked {
    pub(crate) name: String,
    pub(crate) shell: Arc<OsStr>,
    pub(crate) script: OsString,
    pub(crate) variables: Vec<(OsString, OsString)>,
    pub(crate) files: Arc<Files>,
    /// The files of its dependencies, whose outputs count as its inputs.
    pub(crate) upstream: Vec<Arc<Files>>,
    pub(crate) records: Arc<RecordStore>,
    /// Whether it runs even if it is up to date.
    pub(crate) is_forced: bool,
}

/// The result of a check.
#[derive(Debug)]
pub(crate) struct Verdict {
    /// Empty if the task is up to date.
    pub(crate) changes: Vec<Change>,
    /// What to record once the task has succeeded, or why it can never be up to date.
    pub(crate) record: Result<Box<Record>, Change>,
}

impl Files {
    /// The patterns are relative to `directory`. `None` if there are none.
    pub(crate) fn new(directory: Option<&str>, inputs: FileSet, outputs: FileSet) -> Option<Self> {
        let directory = record::without_dots(Path::new(directory.unwrap_or_default()));
        (!inputs.is_empty() || !outputs.is_empty()).then_some(Self { directory, inputs, outputs })
    }
}

impl Tracked {
    /// Whether the task would be skipped now. Writes nothing.
    pub(crate) fn is_up_to_date(&self) -> bool {
        !self.is_forced && self.compare(self.records.read(&self.name).as_ref()).changes.is_empty()
    }

    /// Checks a task that runs next unless it is up to date. `--force` does not apply to one that
    /// `has_succeeded` in the run that this one resumes.
    pub(crate) fn check(&self, has_succeeded: bool) -> Verdict {
        let old = self.records.read(&self.name);
        let mut verdict = self.compare(old.as_ref());
        if self.is_forced && !has_succeeded {
            verdict.changes.insert(0, ChangeKind::Forced.into());
        }
        let updated = match (&old, &verdict.record) {
            (Some(_), _) if !verdict.changes.is_empty() => self.records.remove(&self.name),
            // With new stamps, the next check need not read the files.
            (Some(old), Ok(new)) if *old != **new => self.records.write(new),
            _ => Ok(()),
        };
        if let Err(error) = updated {
            tracing::warn!(%error, task = self.name, "cannot update the record of a task");
        }
        verdict
    }

    /// Adds the outputs to the `record` of a task that has succeeded, and stores it.
    ///
    /// # Errors
    /// A phrase that says why the task will not be up to date.
    pub(crate) fn remember(&self, mut record: Record) -> Result<(), String> {
        let outputs = self.files.outputs.find(&self.files.directory);
        let outputs = outputs.map_err(|error| Change::from(error).to_string())?;
        if let Some(pattern) = outputs.unmatched.first() {
            return Err(ChangeKind::OutputMissing.of(pattern).to_string());
        }
        let digests = digest::of_files(SystemTime::now(), &outputs.files, &record.outputs);
        record.outputs = digests.map_err(|error| Change::from(error).to_string())?;
        self.records.write(&record).map_err(|error| format!("cannot record its files: {error}"))
    }

    fn compare(&self, old: Option<&Record>) -> Verdict {
        match self.survey(old) {
            Ok((new, missing)) => {
                let changes = match old {
                    Some(old) => changes(old, &new, &missing),
                    None => vec![ChangeKind::NoRecord.into()],
                };
                Verdict { changes, record: Ok(Box::new(new)) }
            }
            Err(obstacle) => Verdict { changes: vec![obstacle.clone()], record: Err(obstacle) },
        }
    }

    /// The present state, and the patterns of outputs that match nothing.
    fn survey(&self, old: Option<&Record>) -> Result<(Record, Vec<String>), Change> {
        let (now, none) = (SystemTime::now(), Record::default());
        let outputs = self.files.outputs.find(&self.files.directory)?;
        let inputs = &self.inputs()? - &outputs.files;
        let command = [&*self.shell, &self.script].map(OsStr::as_encoded_bytes).join(&0);
        let hash = |variable: &(OsString, OsString)| {
            let (name, variable) = (variable.0.to_string_lossy(), std::slice::from_ref(variable));
            let known = old.and_then(|old| old.variables.get(&*name)).cloned();
            let known = known.filter(|hash| variables::is_of(Some(hash), variable));
            (name.into(), known.or_else(|| variables::hash(variable)).unwrap_or_default())
        };
        let record = Record {
            v: record::VERSION,
            task: self.name.clone(),
            command_sha256: digest::of_bytes(&command),
            variables: self.variables.iter().map(hash).collect(),
            inputs: digest::of_files(now, &inputs, &old.unwrap_or(&none).inputs)?,
            outputs: match old {
                Some(old) => digest::of_files(now, &outputs.files, &old.outputs)?,
                None => Digests::new(),
            },
        };
        Ok((record, outputs.unmatched))
    }

    /// A pattern without a match is most likely mistyped, and would hide every change.
    fn inputs(&self) -> Result<BTreeSet<PathBuf>, Change> {
        let mut inputs = self.files.inputs.find(&self.files.directory)?;
        if let Some(pattern) = inputs.unmatched.first() {
            return Err(ChangeKind::InputMissing.of(pattern));
        }
        for upstream in &self.upstream {
            inputs.files.append(&mut upstream.outputs.find(&upstream.directory)?.files);
        }
        Ok(inputs.files)
    }
}

fn changes(old: &Record, new: &Record, missing: &[String]) -> Vec<Change> {
    let mut changes = Vec::new();
    if old.command_sha256 != new.command_sha256 {
        changes.push(ChangeKind::Command.into());
    }
    let names: BTreeSet<_> = old.variables.keys().chain(new.variables.keys()).collect();
    let differs = |name: &&String| old.variables.get(*name) != new.variables.get(*name);
    changes.extend(names.into_iter().filter(differs).map(|name| ChangeKind::Variable.of(name)));
    let added = new.inputs.keys().filter(|path| !old.inputs.contains_key(*path));
    changes.extend(added.map(|path| ChangeKind::InputAdded.of(path)));
    let kinds = [ChangeKind::InputChanged, ChangeKind::InputRemoved];
    changes.extend(differences(&old.inputs, &new.inputs, kinds));
    let kinds = [ChangeKind::OutputChanged, ChangeKind::OutputMissing];
    changes.extend(differences(&old.outputs, &new.outputs, kinds));
    if changes.is_empty() {
        changes.extend(missing.iter().map(|pattern| ChangeKind::OutputMissing.of(pattern)));
    }
    changes
}

/// The files of `old` that have `changed` or are `gone`.
fn differences(
    old: &Digests,
    new: &Digests,
    [changed, gone]: [ChangeKind; 2],
) -> impl Iterator<Item = Change> {
    old.iter().filter_map(move |(path, old)| match new.get(path) {
        Some(new) => (new.sha256 != old.sha256).then(|| changed.of(path)),
        None => Some(gone.of(path)),
    })
}

impl From<Unreadable> for Change {
    fn from(error: Unreadable) -> Self {
        ChangeKind::Unreadable.of(error.to_string())
    }
}
