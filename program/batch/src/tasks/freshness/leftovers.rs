//! Finds the files that tasks have written, and that no task of the file declares any more.

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::{fs, io};

use super::clearing::{Clearing, Moves};
use super::digest::name_of;
use super::place::Place;
use super::producers::Producers;
use super::record::{self, RecordStore, TaskRecord};
use super::shelf::{Shelf, is_there};

/// The files that are left of one task.
#[derive(Debug)]
pub(crate) struct Leftover {
    pub(crate) task: String,
    /// Whether the task itself is gone. Otherwise its `outputs` have changed.
    pub(crate) is_task_gone: bool,
    pub(crate) files: Vec<PathBuf>,
    /// The directories that the task has created, each after those below it.
    folders: Vec<PathBuf>,
    key: String,
}

impl RecordStore {
    /// Undoes the attempts that were under way when a run was killed. Returns messages for the
    /// user.
    pub(crate) fn recover(&self, producers: &Producers) -> Vec<String> {
        let keys = Shelf::of(self).into_iter().flat_map(|shelf| record::keys_in(&shelf.waiting()));
        let recover = |key: String| {
            let _lock = self.lock(&key)?;
            Clearing::recover(self, producers, &key)
        };
        Vec::from_iter(keys).into_iter().filter_map(recover).collect()
    }

    /// Reads the records of a file that has these `tasks`, and returns what is left over. The file
    /// takes over the records of a file that is gone, if the two have a task in common.
    pub(crate) fn survey(&mut self, tasks: &HashSet<&str>, producers: &Producers) -> Vec<Leftover> {
        let mut by_file = HashMap::<String, Vec<Leftover>>::new();
        let own_file = self.file();
        for key in self.folder().into_iter().flat_map(|folder| record::keys_in(&folder)) {
            let Some(record) = self.read(&key) else { continue };
            let is_own = || self.key(&record.task) == key;
            let Some(file) = record.file.clone().or_else(|| is_own().then(|| own_file.clone()))
            else {
                continue;
            };
            by_file.entry(file).or_default().push(Leftover::of(key, record, tasks, producers));
        }
        let mut own = by_file.remove(&own_file).unwrap_or_default();
        let mut recorded = HashSet::<_>::from_iter(own.iter().map(|it| it.task.clone()));
        for (file, others) in by_file {
            let is_wanted = |it: &Leftover| !it.is_task_gone && !recorded.contains(&it.task);
            if file != "-" && !is_there(file.as_ref()) && others.iter().any(is_wanted) {
                own.extend(others.into_iter().filter(|it| recorded.insert(it.task.clone())));
            }
        }
        for Leftover { task, key, .. } in &own {
            if self.key(task) != *key {
                self.earlier_keys.insert(task.clone(), key.clone());
            }
        }
        let mut records = HashMap::new();
        let mut takes_over = |task: &str, path: &Path| {
            let record =
                records.entry(task.to_owned()).or_insert_with(|| self.read(&self.key(task)));
            // A task without a valid record will run, and clear its outputs first.
            record.as_ref().is_none_or(|it| it.is_void || it.created(&name_of(path)).is_some())
        };
        for leftover in &mut own {
            leftover
                .files
                .retain(|path| !producers.of(path).any(|(_, it)| takes_over(&it.task, path)));
        }
        own.retain(|leftover| !leftover.files.is_empty());
        own.sort_by(|one, other| one.task.cmp(&other.task));
        own
    }

    /// Moves the files of `leftovers` out of the way, and forgets them.
    pub(crate) fn prune(&self, leftovers: &[Leftover]) -> io::Result<Moves> {
        let (shelf, mut moves) = (Shelf::of(self)?, Moves::default());
        for path in leftovers.iter().flat_map(|leftover| &leftover.files) {
            // Several tasks may have written the same file.
            moves.kept.extend(is_there(path).then(|| shelf.keep(path, path)).transpose()?);
        }
        // A folder that still has files stays.
        leftovers.iter().flat_map(|it| &it.folders).for_each(|path| drop(fs::remove_dir(path)));
        self.forget(leftovers).map(|()| moves)
    }

    /// Lets the files of `leftovers` count as the user's own.
    pub(crate) fn forget(&self, leftovers: &[Leftover]) -> io::Result<()> {
        for Leftover { key, is_task_gone, files, .. } in leftovers {
            if *is_task_gone {
                self.remove(key)?;
            } else if let Some(mut record) = self.read(key) {
                let files = HashSet::<_>::from_iter(files.iter().map(PathBuf::as_path));
                for outputs in [&mut record.outputs, &mut record.former_outputs] {
                    outputs.retain(|name, _| !files.contains(Path::new(name)));
                }
                self.write(key, &record)?;
            }
        }
        Ok(())
    }
}

impl Leftover {
    fn of(key: String, record: TaskRecord, tasks: &HashSet<&str>, producers: &Producers) -> Self {
        let TaskRecord { task, inputs, outputs, former_outputs, created_folders, .. } = record;
        let names = outputs.into_keys().chain(former_outputs.into_keys());
        let mut files =
            Vec::from_iter(names.filter(|it| !inputs.contains_key(it)).map(PathBuf::from));
        let is_declared = |path: &Path| {
            producers
                .of(path)
                .any(|(place, it)| *it.task == *task || *place == Place::of_path(path))
        };
        files.retain(|path| !is_declared(path) && is_there(path));
        let folders = created_folders.into_iter().flatten().rev().map(PathBuf::from);
        let folders = folders.filter(|path| producers.of(path).next().is_none()).collect();
        Self { is_task_gone: !tasks.contains(&*task), task, files, folders, key }
    }
}
