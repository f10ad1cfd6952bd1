//! What a check would say, and records without a run: for `--dry-run` and `--adopt`.

use std::collections::HashMap;

use tripod_text::printable::one_line;

use super::producers::Producer;
use super::record::TaskRecord;
use super::scan::TaskScan;
use super::{RunFiles, TrackedTask, Tracking};
use crate::log::change::{Change, ChangeKind};

/// What a run would do with a task that has a record.
#[derive(Debug)]
pub(crate) enum Preview {
    UpToDate,
    /// The task is up to date, unless this one writes other outputs than before.
    Unsure(String),
    /// The task is up to date, but its temporary outputs are gone.
    Absent,
    Outdated(Vec<Change>),
}

/// The tasks that would run, each with whether it should write the same outputs as before.
#[derive(Debug, Default)]
pub(crate) struct ComingTasks(HashMap<String, bool>);

/// What `--adopt` has done with a task.
#[derive(Debug)]
pub(crate) enum Adoption {
    Adopted,
    /// The task is up to date already, or has no results.
    Needless,
    Refused(String),
}

impl TrackedTask {
    /// Checks the task as if the `coming` tasks had run, and adds it to them if it would run too.
    /// Call this for the task's dependencies first. It writes no files, and returns `None` for a
    /// task that never has a record.
    pub(crate) fn preview(&self, coming: &mut ComingTasks) -> Option<Preview> {
        let spec = self.spec();
        if spec.tracking == Tracking::Transparent {
            self.pass();
            return None;
        }
        let old = self.graph.records.read(&self.key());
        let is_coming = |producer: &Producer| coming.0.contains_key(&*producer.task);
        let new = TaskScan::take(self, old.as_ref(), &is_coming);
        let mut changes = self.changes(old.as_ref(), &new, false);
        let name_of = |position: usize| &self.graph.nodes[position].spec.name;
        let renewed = spec.reads.iter().map(name_of).find(|it| coming.0.get(*it) == Some(&false));
        match renewed {
            Some(name) if changes.is_empty() => changes.push(ChangeKind::Dependency.of(name)),
            Some(_) => {}
            None => new.into_iter().for_each(|scan| self.publish(scan)),
        }
        if changes.is_empty() {
            let mut sources = spec.after.iter().chain(spec.reads.iter()).map(name_of);
            let unsure = sources.find(|name| coming.0.contains_key(*name));
            return Some(unsure.cloned().map_or(Preview::UpToDate, Preview::Unsure));
        }
        if self.is_absent(&changes) {
            return Some(Preview::Absent);
        }
        let repeats =
            |it: &Change| matches!(it.kind, ChangeKind::OutputChanged | ChangeKind::OutputMissing);
        coming.0.insert(spec.name.clone(), changes.iter().all(repeats));
        Some(Preview::Outdated(changes))
    }

    /// Records the present outputs as the result of the task. Call this for the task's dependencies
    /// first.
    pub(crate) fn adopt(&self) -> Adoption {
        let (spec, records, key) = (self.spec(), &self.graph.records, self.key());
        if spec.tracking == Tracking::Transparent {
            self.pass();
            return Adoption::Needless;
        }
        let Some(_lock) = records.lock(&key) else {
            return Adoption::Refused("another run is running it".to_owned());
        };
        let old = records.read(&key);
        let mut known = match self.scan(Some(old.as_ref().unwrap_or(&TaskRecord::default()))) {
            Ok(new) if old.as_ref().is_some_and(|old| new.changes(old, false).is_empty()) => {
                self.publish(new);
                return Adoption::Needless;
            }
            Ok(new) => new.record,
            Err(obstacle) => return Adoption::Refused(obstacle.to_string()),
        };
        (known.is_from_version_1, known.migrated) = (false, false);
        self.scan(Some(&known)).map_or_else(
            |obstacle| Adoption::Refused(obstacle.to_string()),
            |new| {
                let adoption = self.record_as_done(&new, old.as_ref());
                // A task that has to run may change what its dependents were made from.
                if !matches!(adoption, Adoption::Refused(_)) {
                    self.publish(new);
                }
                adoption
            },
        )
    }

    fn record_as_done(&self, scan: &TaskScan, old: Option<&TaskRecord>) -> Adoption {
        let spec = self.spec();
        let changes = scan.changes(&scan.record, false);
        let counts = |it: &&Change| !(spec.is_temporary && it.kind == ChangeKind::OutputMissing);
        match changes.iter().find(counts) {
            _ if spec.files.outputs.is_empty() => Adoption::Needless,
            Some(obstacle) => Adoption::Refused(obstacle.to_string()),
            None if let Some(doubt) = self.doubt(scan, old).filter(|_| !self.graph.is_forced) => {
                Adoption::Refused(format!("{doubt}; --force adopts its outputs nevertheless"))
            }
            None => match self.graph.records.write(&self.key(), &scan.record) {
                Ok(()) => Adoption::Adopted,
                Err(error) => Adoption::Refused(format!("cannot record its files: {error}")),
            },
        }
    }

    /// Why the outputs may be stale. If they are still those of the `old` record, that tells how
    /// they were made. Otherwise only times do.
    fn doubt(&self, scan: &TaskScan, old: Option<&TaskRecord>) -> Option<String> {
        if old.is_some_and(|old| old.is_void) {
            return Some("its last attempt has not succeeded".to_owned());
        }
        let mut changes = old.map(|old| scan.changes(old, false)).unwrap_or_default();
        changes.retain(|it| it.kind != ChangeKind::OutputMissing);
        if !changes.is_empty() && changes.iter().all(|it| it.kind != ChangeKind::OutputChanged) {
            return Some(changes[0].to_string());
        }
        let RunFiles { sheets, dotenv_files, .. } = &self.graph.read_by_run;
        let has_matrix = self.spec().has_matrix || self.upstream().any(|it| it.spec.has_matrix);
        let others = sheets.iter().filter(|_| has_matrix).chain(dotenv_files);
        let input = scan.input_after_outputs(self.upstream(), others)?;
        Some(format!("{} is newer than its outputs", one_line(input)))
    }
}
