//! Reads a task file.
//!
//! [`source`] finds the file, and [`syntax`] parses TOML or JSON into entries. [`preamble`]
//! interprets the keys for the whole file, and [`task`] the fields of each task. [`data_flow`]
//! finds who reads whose outputs, and [`order`] sorts and selects the tasks. A [`TaskList`] goes
//! through these steps.

use std::collections::HashSet;
use std::ffi::OsString;
use std::io;
use std::path::PathBuf;

use tripod_machine::estimates::CommandKind;
use tripod_machine::ledger;
use tripod_runner::RunnerLimits;
use tripod_text::printable::one_line;
use tripod_text::units::plural;

use super::freshness::{
    CheckContext, Leftover, Producers, RecordStore, RunFiles, TrackedTask, Tracking, hash_of,
};
use super::positions::Positions;
use super::work::{CommandOptions, Gathering, NamedTask, Temporary, Wording};
use crate::template::{Shell, may_change_parameters};
use error::{Problem, TaskFileError};
use link::Bond;
pub use matrix::Sources;
use preamble::Preamble;
pub use source::TaskFile;
use task::{FileContext, FileTask};

mod command;
mod data_flow;
mod dotenv;
mod error;
mod hint;
mod leftovers;
mod link;
mod matrix;
mod names;
mod object;
mod order;
mod preamble;
mod reference;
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
    producers: Producers,
    read_by_run: RunFiles,
    records: RecordStore,
    leftovers: Vec<Leftover>,
}

/// How the tasks of a file are to be run.
#[derive(Debug, Clone, Copy)]
pub struct RunChoices<'a> {
    /// The tasks to run with their dependencies; all if there are no names.
    pub names: &'a [String],
    pub shell: &'a Shell,
    /// Whether tasks run even if they are up to date.
    pub is_forced: bool,
    pub is_resumed: bool,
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
        records: RecordStore,
    ) -> Result<Self, TaskFileError> {
        let invalid = |problems| TaskFileError::invalid(&file.shown(), problems);
        let preamble = Preamble::read(&file.contents.preamble, vars)
            .map_err(|problem| invalid(vec![problem]))?;
        let mut sources = Sources::beside(&file.path);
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
        let producers = data_flow::connect(&mut tasks).map_err(invalid)?;
        let tasks = order::sort(tasks).map_err(invalid)?;
        let sheets = sources.sheets().map(PathBuf::from).collect();
        let dotenv_files = preamble.dotenv_files.iter().map(PathBuf::from).collect();
        let read_by_run = RunFiles::new(&file.path, sheets, dotenv_files);
        let (file, leftovers) = (file.shown(), Vec::new());
        Ok(Self { file, preamble, tasks, sources, producers, read_by_run, records, leftovers })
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

    /// The paths besides the task file that decide which tasks there are, and how they are worded;
    /// `None` if they are not all known.
    pub fn watched(&self) -> Option<Vec<PathBuf>> {
        let is_complete = self.tasks.iter().all(|task| task.unset.is_empty());
        let mut paths = self.sources.watched().ok().filter(|_| is_complete)?;
        paths.extend(self.preamble.dotenv_files.iter().map(PathBuf::from));
        Some(paths)
    }

    /// Searches for the files that the tasks have as `inputs`.
    pub fn input_files(&self) -> impl Iterator<Item = PathBuf> {
        self.tasks.iter().flat_map(FileTask::input_files)
    }

    /// Undoes the attempts that were under way when an earlier run was killed. Returns messages for
    /// the user.
    pub fn recover(&self) -> Vec<String> {
        self.records.recover(&self.producers)
    }

    /// Reads the records of earlier runs, to find the files that no task declares any more.
    pub fn find_leftovers(&mut self) {
        let names = self.tasks.iter().map(|task| task.name.as_str()).collect();
        self.leftovers = self.records.survey(&names, &self.producers);
        // Nothing is known of a task whose sheet or variable is missing in this run.
        let unknown = self.tasks.iter().filter(|task| !task.unset.is_empty());
        let unknown = HashSet::<_>::from_iter(unknown.map(FileTask::written_name));
        self.leftovers.retain(|Leftover { task, .. }| {
            let mut ends = task.match_indices(':').map(|(end, _)| end).chain([task.len()]);
            !ends.any(|end| unknown.contains(&task[..end]))
        });
    }

    /// Says that tasks which no longer exist have left files, if they have.
    pub fn note_of_leftovers(&self) -> Option<String> {
        let gone = || self.leftovers.iter().filter(|leftover| leftover.is_task_gone);
        let Leftover { task, files, .. } = gone().next()?;
        Some(format!(
            "tasks that no longer exist have left {}, such as {} of {}; --prune moves them away",
            plural(gone().map(|leftover| leftover.files.len()).sum::<usize>(), "file"),
            one_line(&files[0]),
            one_line(task),
        ))
    }

    /// Moves the leftovers away. Returns a message if there were any.
    pub fn prune(&mut self) -> io::Result<Option<String>> {
        let moves = self.records.prune(&std::mem::take(&mut self.leftovers))?;
        Ok(moves.kept_files().map(|files| format!("the leftovers are now {files}")))
    }

    /// Lets the leftovers count as the user's own files. Returns a message if there were any.
    pub fn adopt_leftovers(&mut self) -> io::Result<Option<String>> {
        let leftovers = std::mem::take(&mut self.leftovers);
        self.records.forget(&leftovers)?;
        let count: usize = leftovers.iter().map(|leftover| leftover.files.len()).sum();
        Ok((count > 0).then(|| format!("forgot which tasks have left {}", plural(count, "file"))))
    }

    /// Goes on as if the leftovers were gone, for a dry run.
    pub fn ignore_leftovers(&mut self) {
        self.leftovers.clear();
    }

    /// Converts the list into the tasks of a run.
    ///
    /// # Errors
    /// If a name is unknown, or one of the chosen tasks cannot run as it is written.
    pub fn into_tasks(self, choices: RunChoices<'_>) -> Result<Vec<NamedTask>, TaskFileError> {
        let Self {
            file, preamble, mut tasks, mut producers, read_by_run, records, leftovers, ..
        } = self;
        if !leftovers.is_empty() {
            let refusals = leftovers::refusals(&tasks, &leftovers);
            tasks.iter_mut().zip(refusals).for_each(|(task, refusal)| task.refusal = refusal);
            producers.leftovers = leftovers.into_iter().flat_map(|it| it.files).collect();
        }
        let tasks = order::select(tasks, choices.names)?;
        let mut named =
            Vec::from_iter(tasks.iter().map(|it| named_task(it, &tasks, &preamble, choices)));
        let mut families = HashSet::new();
        let pairs =
            tasks.iter().zip(&named).filter(|(task, _)| families.insert(task.written_name()));
        let mut problems =
            Vec::from_iter(pairs.filter_map(|(it, named)| fault(it, named, &tasks, choices.shell)));
        problems.extend(tasks.iter().flat_map(|task| task.unset.clone()));
        if !problems.is_empty() {
            return Err(TaskFileError::invalid(&file, problems));
        }
        if tasks.iter().any(|task| task.tracking() == Tracking::Recorded) {
            let fingerprinted =
                Vec::from_iter(tasks.iter().map(|task| fingerprinted(task, &tasks)));
            let specs =
                tasks.into_iter().zip(fingerprinted).zip(&named).map(|((task, after), named)| {
                    let gathered = named.gathering.as_ref().map(|it| it.order.clone().into());
                    task.into_spec(&preamble, choices.shell, after, gathered)
                });
            let context =
                CheckContext { records, producers, read_by_run, is_forced: choices.is_forced };
            let tracked = TrackedTask::all(specs.collect(), context);
            named.iter_mut().zip(tracked).for_each(|(task, tracked)| task.tracked = tracked);
        }
        Ok(named)
    }
}

/// `task` is one of `tasks`.
fn named_task(
    task: &FileTask,
    tasks: &[FileTask],
    preamble: &Preamble,
    choices: RunChoices<'_>,
) -> NamedTask {
    let Wording { script, variables } = task.wording(preamble);
    let gathering = || {
        let sources = task.listed.iter().map(|position| &tasks[*position]);
        let order =
            sources.map(|it| format!("{}\0{:?}\0", it.name, Vec::from(it.files.outputs.clone())));
        let order = hash_of(String::from_iter(order).as_bytes());
        Gathering {
            sources: task.listed.clone(),
            order,
            has_directory: !task.files.directory.is_empty(),
        }
    };
    let temporary = match task {
        FileTask { is_temporary: false, .. } | FileTask { is_asked_for: true, .. } => Temporary::No,
        FileTask { has_other_users: true, .. } => Temporary::Kept,
        _ => Temporary::Removed,
    };
    NamedTask {
        name: task.name.clone(),
        kind: CommandKind::of(&task.kind_words(preamble)),
        input_bytes: (task.tracking() != Tracking::Recorded).then(|| task.named_bytes()).flatten(),
        script,
        rules: task.rules,
        earlier_wordings: if choices.is_resumed {
            task.earlier_wordings(preamble)
        } else {
            Vec::new()
        },
        variables,
        gathering: (task.gathers && !task.listed.is_empty()).then(gathering),
        options: task.options,
        after: task.before(),
        role: task.role(),
        may_fail: task.may_fail,
        temporary,
        refusal: task.refusal.clone(),
        tracked: None,
    }
}

/// Why the command of `task` cannot run as it is written.
fn fault(task: &FileTask, named: &NamedTask, tasks: &[FileTask], shell: &Shell) -> Option<Problem> {
    let gathers_nothing = named.gathering.is_some()
        && task
            .listed
            .iter()
            .all(|it| tasks[*it].files.outputs.is_empty() && tasks[*it].unset.is_empty())
        && !may_change_parameters(task.command_text().as_bytes());
    let reason = match task.rules.program(shell, &OsString::from(task.command_text())) {
        Err(error) => error.to_string(),
        Ok(_) if gathers_nothing => {
            "its \"$@\" is empty, since no task in `after` has `outputs`".to_owned()
        }
        Ok(_) => return None,
    };
    Some(Problem {
        line: task.line,
        text: format!("task `{}`: command: {reason}", task.written_name()),
    })
}

/// The dependencies whose fingerprints count for `task`. Of a task that it only reads from, the
/// contents of the files count instead, unless they are temporary.
fn fingerprinted(task: &FileTask, tasks: &[FileTask]) -> Positions {
    let firm = task.reads.iter().filter(|reading| reading.bond > Bond::Loose).map(|it| it.position);
    task.needs.iter().chain(firm.filter(|position| tasks[*position].is_temporary)).collect()
}
