//! Reads a task file.
//!
//! [`source`] finds the file, and [`syntax`] parses TOML or JSON into entries. [`preamble`]
//! interprets the keys for the whole file, [`task`] the fields of each task, and [`order`] sorts
//! and selects the tasks. A [`TaskList`] goes through these steps.

use std::collections::HashSet;
use std::ffi::OsString;
use std::path::PathBuf;

use tripod_machine::estimates::CommandKind;
use tripod_machine::ledger;
use tripod_runner::RunnerLimits;

use super::freshness::{RecordStore, TrackedTask, Tracking};
use super::work::{CommandOptions, NamedTask, Wording};
use crate::template::Shell;
use error::TaskFileError;
pub use matrix::Sources;
use preamble::Preamble;
pub use source::TaskFile;
use task::{FileContext, FileTask};

mod command;
mod dotenv;
mod error;
mod hint;
mod matrix;
mod object;
mod order;
mod preamble;
mod reference;
mod repair;
mod source;
mod syntax;
mod task;
mod value;
mod vars;

/// The valid tasks of a file, each after its dependencies.
pub struct TaskList {
    /// The path of the file, for messages.
    file: PathBuf,
    preamble: Preamble,
    tasks: Vec<FileTask>,
    /// The sheets and patterns from which matrices have their values.
    sources: Sources,
}

impl TaskList {
    /// Interprets `file`. `vars` replace the values of its variables, and a task has the `defaults`
    /// unless it sets its own. A task's memory and resources are checked against `limits` and the
    /// settings of the `ledger`.
    pub fn parse(
        file: &TaskFile,
        vars: &[(String, String)],
        defaults: CommandOptions,
        limits: RunnerLimits,
        ledger: &ledger::Settings,
    ) -> Result<Self, TaskFileError> {
        let invalid = |problems| TaskFileError::invalid(&file.shown(), problems);
        let preamble = Preamble::read(&file.contents.preamble, vars)
            .map_err(|problem| invalid(vec![problem]))?;
        let mut sources = Sources::default();
        let context = FileContext { preamble: &preamble, options: defaults, limits, ledger };
        let mut tasks = Vec::new();
        let mut problems = Vec::new();
        for entry in &file.contents.entries {
            match FileTask::read(entry, context, &mut sources) {
                Ok(read) => tasks.extend(read),
                Err(found) => problems.extend(found),
            }
        }
        if !problems.is_empty() {
            return Err(invalid(problems));
        }
        let tasks = order::sort(tasks).map_err(invalid)?;
        Ok(Self { tasks, preamble, sources, file: file.shown() })
    }

    /// The name and description of each task, in the order of the file. A matrix counts as one
    /// task.
    pub fn descriptions(&self) -> Vec<(&str, &str)> {
        let mut seen = HashSet::new();
        let mut tasks: Vec<_> =
            self.tasks.iter().filter(|it| seen.insert(it.written_name())).collect();
        tasks.sort_by_key(|task| task.line);
        tasks.into_iter().map(|task| (task.written_name(), task.description.as_str())).collect()
    }

    pub fn sources(&self) -> &Sources {
        &self.sources
    }

    pub fn dotenv_files(&self) -> &[String] {
        &self.preamble.dotenv_files
    }

    /// Searches for the files that the tasks have as `inputs`.
    pub fn input_files(&self) -> impl Iterator<Item = PathBuf> {
        self.tasks.iter().flat_map(FileTask::input_files)
    }

    /// Keeps the tasks with `names` and their dependencies; without names, all tasks.
    ///
    /// # Errors
    /// If a name is unknown, or one of the kept tasks uses a variable that is not set.
    pub fn select(self, names: &[String]) -> Result<Self, TaskFileError> {
        let tasks = order::select(self.tasks, names)?;
        let unset: Vec<_> = tasks.iter().flat_map(|task| task.unset.clone()).collect();
        if !unset.is_empty() {
            return Err(TaskFileError::invalid(&self.file, unset));
        }
        Ok(Self { tasks, ..self })
    }

    /// Converts the list into the tasks of a run. With `is_forced`, the tasks run even if their
    /// `records` say that they are up to date.
    pub fn into_tasks(
        self,
        shell: &Shell,
        records: RecordStore,
        is_forced: bool,
    ) -> Vec<NamedTask> {
        let has_records = self.tasks.iter().any(|task| task.tracking() == Tracking::Recorded);
        let mut named = Vec::new();
        let mut specs = Vec::new();
        for task in self.tasks {
            let Wording { script, variables } = task.wording(&self.preamble);
            let new = NamedTask {
                name: task.name.clone(),
                kind: CommandKind::of(&[OsString::from(&task.name), script.clone()]),
                script,
                earlier_wordings: task.earlier_wordings(&self.preamble),
                variables,
                options: task.options,
                after: task.needs.clone(),
                role: task.role(),
                may_fail: task.may_fail,
                tracked: None,
            };
            specs.extend(has_records.then(|| task.into_spec(&self.preamble, shell)));
            named.push(new);
        }
        for (task, tracked) in named.iter_mut().zip(TrackedTask::all(specs, records, is_forced)) {
            task.tracked = tracked;
        }
        named
    }
}
