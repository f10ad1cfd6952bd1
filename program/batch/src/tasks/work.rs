//! The commands of a run: the same command for each argument, or named tasks.
//!
//! For a named task, the argument is the name of the task.

use std::ffi::{OsStr, OsString};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::time::Duration;

use tripod_machine::estimates::CommandKind;
use tripod_machine::resources::Uses;
use tripod_runner::command::Program;
use tripod_scheduler::Priority;

use super::freshness::TrackedTask;
use super::positions::Positions;
use super::readiness::Readiness;
use super::script::ScriptRules;
use crate::log::event::TaskFlags;
use crate::log::journal::Naming;
use crate::output::ComposedCommand;
use crate::template::{Shell, Template, Values};

/// The options of a single command.
#[derive(Debug, Clone, Copy, Default)]
pub struct CommandOptions {
    pub priority: Priority,
    pub timeout: Option<Duration>,
    /// How often to retry after a failure.
    pub retries: u32,
    /// Whether the command is safe to repeat, if the user has said so. `false` forbids retries too.
    pub rerun: Option<bool>,
    /// The initial reservation, if the user has specified it.
    pub memory_bytes: Option<u64>,
    /// The number of threads, if the user has stated it.
    pub threads: Option<NonZeroU32>,
    pub uses: Uses,
}

impl CommandOptions {
    /// Whether the user has asked for a second start, by `--rerun` or by retries.
    pub(crate) fn may_rerun(&self) -> bool {
        self.rerun.unwrap_or(self.retries > 0)
    }
}

#[derive(Debug)]
pub enum BatchWork {
    Map {
        template: Template,
        /// The key of the learned estimates; `None` if each argument is a command line of its own.
        kind: Option<CommandKind>,
        options: Box<CommandOptions>,
    },
    /// Named tasks, sorted by their numbers. Dependencies come before the tasks that need them.
    Tasks { tasks: Vec<NamedTask>, shell: Shell },
}

#[derive(Debug)]
pub struct NamedTask {
    pub name: String,
    /// The program for the shell.
    pub script: OsString,
    pub(crate) rules: ScriptRules,
    /// In a resumed run, how the logs of earlier releases may have this task.
    pub(crate) earlier_wordings: Vec<Wording>,
    /// Variables to add to the environment.
    pub variables: Vec<(OsString, OsString)>,
    /// Set if the script takes the outputs of the task's dependencies.
    pub(crate) gathering: Option<Gathering>,
    pub options: CommandOptions,
    pub kind: CommandKind,
    /// The size of the task's input, if that is known before its check.
    pub(crate) input_bytes: Option<u64>,
    /// The positions of the task's dependencies.
    pub after: Positions,
    pub role: TaskRole,
    /// Whether the run continues after a failure of this task as if the task had succeeded.
    pub may_fail: bool,
    pub(crate) temporary: Temporary,
    /// Why the task fails without a start.
    pub(crate) refusal: Option<String>,
    /// The handle for the up-to-date check; `None` if it is unknown which files the task reads and
    /// writes, or if neither this task nor any task that depends on it can be up to date.
    pub tracked: Option<TrackedTask>,
}

/// The tasks whose outputs a script gets as `"$@"`.
#[derive(Debug)]
pub(crate) struct Gathering {
    /// Their positions, in the order of `after`.
    pub(crate) sources: Vec<usize>,
    /// A hash of their names and patterns, in that order.
    pub(crate) order: String,
    /// Whether the script runs in another directory than the run.
    pub(crate) has_directory: bool,
}

/// Whether the outputs of a task are only needed by the tasks that depend on it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Temporary {
    No,
    /// They are, but some of those tasks are not in this run.
    Kept,
    Removed,
}

/// The script of a task, and the variables that are added to its environment.
#[derive(Debug)]
pub(crate) struct Wording {
    pub(crate) script: OsString,
    pub(crate) variables: Vec<(OsString, OsString)>,
}

/// When a task runs.
#[derive(Debug, PartialEq, Eq)]
pub enum TaskRole {
    /// After its dependencies have succeeded.
    Ordinary,
    /// For as long as the tasks that depend on it run.
    Service(Service),
    /// After all other tasks, whether or not they have succeeded.
    Always,
}

#[derive(Debug, PartialEq, Eq)]
pub struct Service {
    pub(crate) readiness: Readiness,
    /// Whether the command line names the service.
    pub(crate) is_asked_for: bool,
}

impl NamedTask {
    pub fn service(&self) -> Option<&Service> {
        match &self.role {
            TaskRole::Service(service) => Some(service),
            TaskRole::Ordinary | TaskRole::Always => None,
        }
    }
}

impl BatchWork {
    /// The named tasks; none unless the run has a task file.
    pub fn tasks(&self) -> &[NamedTask] {
        match self {
            Self::Map { .. } => &[],
            Self::Tasks { tasks, .. } => tasks,
        }
    }

    /// The task with this number; `None` unless the run has a task file.
    pub fn task(&self, number: u64) -> Option<&NamedTask> {
        self.tasks().get(index_of(number))
    }

    pub(crate) fn services(&self) -> impl Iterator<Item = u64> {
        let numbered = self.tasks().iter().zip(1..);
        numbered.filter_map(|(task, number)| task.service().map(|_| number))
    }

    /// The numbers of the tasks whose results may come after those of their dependents.
    pub(crate) fn late_tasks(&self) -> impl Iterator<Item = u64> {
        let numbered = self.tasks().iter().zip(1..);
        let temporary =
            numbered.filter_map(|(it, number)| (it.temporary != Temporary::No).then_some(number));
        self.services().chain(temporary)
    }

    pub(crate) fn uses_service(&self, number: u64) -> bool {
        let mut after = self.task(number).into_iter().flat_map(|task| task.after.numbers());
        after.any(|number| task(self.tasks(), number).service().is_some())
    }

    pub fn flags(&self, number: u64) -> TaskFlags {
        self.task(number).map_or_else(TaskFlags::default, |task| TaskFlags {
            service: task.service().is_some(),
            always: task.role == TaskRole::Always,
            may_fail: task.may_fail,
        })
    }

    pub fn is_task_file(&self) -> bool {
        matches!(self, Self::Tasks { .. })
    }

    pub(crate) fn dependency_names(&self, number: u64) -> Vec<String> {
        let numbers = self.task(number).into_iter().flat_map(|task| task.after.numbers());
        numbers.map(|number| task(self.tasks(), number).name.clone()).collect()
    }

    /// How the run log identifies a command of this work.
    pub(crate) fn naming(&self) -> Naming {
        match self {
            Self::Map { template, .. } if template.is_known_by_text() => Naming::Command,
            Self::Map { .. } => Naming::Argument,
            Self::Tasks { .. } => Naming::Task,
        }
    }

    pub fn options(&self, number: u64) -> CommandOptions {
        match self {
            Self::Map { options, .. } => **options,
            Self::Tasks { tasks, .. } => task(tasks, number).options,
        }
    }

    pub(crate) fn kind_of(&self, values: &Values, number: u64) -> Arc<str> {
        match self {
            Self::Map { kind: Some(kind), .. } => Arc::clone(&kind.text),
            Self::Map { kind: None, .. } => CommandKind::of_line(&values.text()),
            Self::Tasks { tasks, .. } => Arc::clone(&task(tasks, number).kind.text),
        }
    }

    /// The variables to add to the environment of a command.
    pub fn variables(&self, number: u64) -> &[(OsString, OsString)] {
        self.task(number).map_or(&[], |task| &task.variables)
    }

    pub fn program(&self, values: &Values, number: u64) -> Program {
        match self {
            Self::Map { template, .. } => template.program(values, number),
            Self::Tasks { tasks, shell } => {
                let NamedTask { script, rules, .. } = task(tasks, number);
                rules.program(shell, script).expect("a task without a program is refused")
            }
        }
    }

    /// Why the command must not run, for example because one of its `values` would become code.
    pub fn refusal(&self, values: &Values, number: u64) -> Option<String> {
        match self {
            Self::Map { template, .. } => template.refusal(values),
            Self::Tasks { tasks, shell } => {
                let NamedTask { script, rules, refusal, .. } = task(tasks, number);
                refusal.clone().or_else(|| Some(rules.program(shell, script).err()?.to_string()))
            }
        }
    }

    /// The program that runs `script`, such as a readiness check, in the shell of the tasks; `None`
    /// unless the run has a task file.
    pub(crate) fn shell_program(&self, script: &OsStr) -> Option<Program> {
        match self {
            Self::Map { .. } => None,
            Self::Tasks { shell, .. } => Some(shell.program(script.to_owned(), Vec::new())),
        }
    }

    /// The command as a person would type it.
    pub fn display(&self, values: &Values, number: u64) -> OsString {
        match self {
            Self::Map { template, .. } => template.display(values, number),
            Self::Tasks { tasks, .. } => task(tasks, number).script.clone(),
        }
    }

    /// Like [`display`](Self::display), unless a front end has `composed` the command.
    pub(crate) fn command_text(
        &self,
        composed: Option<&dyn ComposedCommand>,
        values: &Values,
        number: u64,
    ) -> OsString {
        composed.map_or_else(|| self.display(values, number), |command| command.text().to_owned())
    }
}

fn task(tasks: &[NamedTask], number: u64) -> &NamedTask {
    &tasks[index_of(number)]
}

/// The index of command `number` among the [tasks](BatchWork::tasks).
pub fn index_of(number: u64) -> usize {
    usize::try_from(number - 1).unwrap_or(usize::MAX)
}
