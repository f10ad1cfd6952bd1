//! The fields of a task.

use std::ffi::OsString;

use serde_json::Value;
use tripod_machine::ledger;
use tripod_machine::resources::{Request, Uses};
use tripod_runner::{Limits, RESERVATION_BYTES_MIN};
use tripod_text::units::{parse_duration, parse_size};

use super::command::{TaskCommand, export};
use super::error::{FieldError, Problem};
use super::preamble::Preamble;
use super::ready::Ready;
use super::reference::ExpandError;
use super::syntax::{Field, TaskEntry};
use super::value::{self, Pairs, switch, text, texts};
use super::vars::Scope;
use super::{hint, matrix};
use crate::batch::tasks::freshness::{FileSet, Recipe, TaskFiles, Tracking};
use crate::batch::tasks::readiness::Readiness;
use crate::batch::tasks::work::{CommandOptions, NamedTask, Service, TaskRole};
use crate::batch::template::Shell;

const FIELDS: &[&str] = &[
    "command",
    "after",
    "priority",
    "memory",
    "use",
    "timeout",
    "retries",
    "directory",
    "env",
    "matrix",
    "inputs",
    "outputs",
    "service",
    "ready",
    "always",
    "may_fail",
    "description",
];

/// The fields that mean something without a command.
const GROUP_FIELDS: [&str; 4] = ["after", "always", "description", "matrix"];

/// What all tasks of a run have in common.
#[derive(Debug, Clone, Copy)]
pub(super) struct FileContext<'a> {
    pub(super) preamble: &'a Preamble,
    /// The defaults of the command line.
    pub(super) options: CommandOptions,
    pub(super) limits: Limits,
    pub(super) ledger: &'a ledger::Settings,
}

/// A task of a file.
#[derive(Debug)]
pub(super) struct FileTask {
    pub(super) name: String,
    /// The name that all tasks of its matrix share.
    pub(super) family: Option<String>,
    pub(super) line: usize,
    /// The names of its dependencies, and their line.
    pub(super) after: Vec<String>,
    pub(super) after_line: usize,
    pub(super) options: CommandOptions,
    pub(super) description: String,
    /// Whether it has no command, and so only stands for its dependencies.
    pub(super) is_group: bool,
    /// Whether the command line names it, or a group that it is in.
    pub(super) is_asked_for: bool,
    pub(super) is_service: bool,
    pub(super) is_always: bool,
    pub(super) may_fail: bool,
    /// Problems with variables that are not set. They count only if the task is selected to run.
    pub(super) unset: Vec<Problem>,
    ready: Option<Ready>,
    /// An empty list says that the task reads no files; `None` says nothing.
    inputs: Option<FileSet>,
    outputs: FileSet,
    command: TaskCommand,
    directory: Option<String>,
    env: Pairs,
}

impl FileTask {
    /// Parses `entry`: one task, or one for each combination of its matrix.
    ///
    /// # Errors
    /// All invalid fields.
    pub(super) fn read(
        entry: &TaskEntry,
        context: FileContext<'_>,
    ) -> Result<Vec<Self>, Vec<Problem>> {
        let scope = context.preamble.scope();
        let combinations = match entry.fields.iter().find(|field| field.name == "matrix") {
            Some(field) => matrix::combinations(&field.value, scope)
                .map_err(|error| vec![problem(entry, field, &error)])?,
            None => vec![Pairs::new()],
        };
        let read = |combination: &Pairs| Self::one(entry, Scope { combination, ..scope }, context);
        combinations.iter().map(read).collect()
    }

    fn one(
        entry: &TaskEntry,
        scope: Scope<'_>,
        context: FileContext<'_>,
    ) -> Result<Self, Vec<Problem>> {
        let TaskEntry { name, line, fields } = entry;
        let mut task = Self {
            name: matrix::name(name, scope.combination),
            family: (!scope.combination.is_empty()).then(|| name.clone()),
            line: *line,
            after: Vec::new(),
            after_line: *line,
            options: context.options,
            description: String::new(),
            is_group: !fields.iter().any(|field| field.name == "command"),
            is_asked_for: false,
            is_service: false,
            is_always: false,
            may_fail: false,
            unset: Vec::new(),
            ready: None,
            inputs: None,
            outputs: FileSet::default(),
            command: TaskCommand::default(),
            directory: None,
            env: Vec::new(),
        };
        let mut problems = Vec::new();
        let mut refuse = |text: String| problems.push(Problem { line: *line, text });
        if name.is_empty() || task.name.contains(char::is_control) {
            refuse(format!("invalid task name {:?}; use one line of text", task.name));
        }
        let needs_command = |name: &&str| FIELDS.contains(name) && !GROUP_FIELDS.contains(name);
        let mut names = fields.iter().map(|field| field.name.as_str());
        if let Some(field) = names.find(needs_command).filter(|_| task.is_group) {
            refuse(format!("task `{name}` has no command, but `{field}`; add command = \"...\""));
        }
        problems.extend(task.set_all(entry, scope, context));
        if task.is_service && !fields.iter().any(|field| field.name == "use") {
            // A service would otherwise keep the units of `--use` from the tasks that need it.
            task.options.uses = Uses::default();
        }
        if let Some(text) = task.contradiction() {
            problems.push(Problem { line: *line, text: format!("task `{name}`: {text}") });
        }
        if problems.is_empty() { Ok(task) } else { Err(problems) }
    }

    fn contradiction(&self) -> Option<&'static str> {
        match (self.is_service, self.is_always) {
            (false, _) if self.ready.is_some() => {
                Some("`ready` is for services; add service = true")
            }
            (true, true) => Some("a service cannot be `always`; remove one of them"),
            (true, _) if !self.outputs.is_empty() => {
                Some("a service is never up to date; remove `outputs`")
            }
            (_, true) if self.has_files() => {
                Some("a task with `always` is never up to date; remove `inputs` and `outputs`")
            }
            _ => None,
        }
    }

    /// Returns the invalid fields.
    fn set_all(
        &mut self,
        entry: &TaskEntry,
        scope: Scope<'_>,
        context: FileContext<'_>,
    ) -> Vec<Problem> {
        let (mut problems, mut own_env) = (Vec::new(), Pairs::new());
        // The other fields see the variables of `env`.
        let (env, others): (Vec<_>, Vec<_>) = entry.fields.iter().partition(|it| it.name == "env");
        for field in env.into_iter().chain(others) {
            match self.set(field, Scope { own_env: &own_env, ..scope }, context) {
                Ok(()) if field.name == "env" => own_env.clone_from(&self.env),
                Ok(()) => {}
                Err(error @ FieldError::Expand(ExpandError::Unset(_))) if field.name != "after" => {
                    self.unset.push(problem(entry, field, &error));
                }
                Err(error) => problems.push(problem(entry, field, &error)),
            }
        }
        problems
    }

    fn set(
        &mut self,
        field: &Field,
        scope: Scope<'_>,
        context: FileContext<'_>,
    ) -> Result<(), FieldError> {
        let stops_on_error = context.preamble.stops_on_error;
        match field.name.as_str() {
            "matrix" => {}
            "description" => self.description = text(&field.value)?,
            "env" => self.env = scope.fill_env(value::variables(&field.value)?)?,
            "command" => self.command = TaskCommand::read(&field.value, scope, stops_on_error)?,
            "ready" => self.ready = Some(Ready::read(&field.value, scope, stops_on_error)?),
            "after" => {
                (self.after, self.after_line) = (texts(&scope.fill(&field.value)?)?, field.line)
            }
            name if FIELDS.contains(&name) => {
                self.set_plain(name, &scope.fill(&field.value)?, context)?
            }
            name => return Err(hint::unknown_field(name, FIELDS)),
        }
        Ok(())
    }

    /// Sets a field in which the variables are already replaced.
    fn set_plain(
        &mut self,
        name: &str,
        value: &Value,
        context: FileContext<'_>,
    ) -> Result<(), FieldError> {
        match name {
            "priority" => self.options.priority = text(value)?.parse()?,
            "memory" => self.options.memory_bytes = Some(memory(&text(value)?, context.limits)?),
            "use" => self.options.uses = context.ledger.uses(&requests(value)?)?,
            "timeout" => self.options.timeout = Some(parse_duration(&text(value)?)?),
            "retries" => {
                let retries = text(value)?;
                self.options.retries =
                    retries.parse().map_err(|_| FieldError::NotNumber(retries))?;
            }
            "directory" => self.directory = Some(text(value)?),
            "inputs" => self.inputs = Some(FileSet::parse(texts(value)?)?),
            "outputs" => self.outputs = FileSet::parse(texts(value)?)?,
            "service" => self.is_service = switch(value)?,
            "always" => self.is_always = switch(value)?,
            "may_fail" => self.may_fail = switch(value)?,
            _ => unreachable!("`set` has all other fields"),
        }
        Ok(())
    }

    pub(super) fn role(&self) -> TaskRole {
        let readiness = match &self.ready {
            _ if self.is_always => return TaskRole::Always,
            _ if !self.is_service => return TaskRole::Ordinary,
            None => Readiness::Started,
            Some(Ready::Command(command)) => {
                Readiness::Command(command.script(self.directory.as_deref(), "").into())
            }
            Some(Ready::Other(readiness)) => readiness.clone(),
        };
        TaskRole::Service(Service { readiness, is_asked_for: self.is_asked_for })
    }

    fn has_files(&self) -> bool {
        self.inputs.as_ref().is_some_and(|inputs| !inputs.is_empty()) || !self.outputs.is_empty()
    }

    pub(super) fn tracking(&self) -> Tracking {
        match self {
            Self { is_service: true, .. } => Tracking::Transparent,
            _ if self.has_files() => Tracking::Recorded,
            // Without a record, its fingerprint would be the same after a failure.
            Self { inputs: Some(_), may_fail: false, .. } => Tracking::Transparent,
            _ => Tracking::Opaque,
        }
    }

    /// `named` is the same task, and `after` has the indexes of its dependencies.
    pub(super) fn into_recipe(self, named: &NamedTask, shell: &Shell, after: Vec<usize>) -> Recipe {
        let is_own = |name: &OsString| named.variables.iter().any(|(own, _)| own == name);
        let (tracking, directory) = (self.tracking(), self.directory.as_deref());
        Recipe {
            name: self.name,
            tracking,
            shell: shell.name(),
            script: named.script.clone(),
            variables: named.variables.clone(),
            inherited: self.command.inherited().filter(|(name, _)| !is_own(name)).collect(),
            files: TaskFiles::new(directory, self.inputs.unwrap_or_default(), self.outputs),
            after,
        }
    }

    /// The variables that are added to the environment: those of the file, and its own.
    pub(super) fn variables(&self, preamble: &Preamble) -> Vec<(OsString, OsString)> {
        let is_own = |name: &String| self.env.iter().any(|(own, _)| own == name);
        let shared = preamble.env.iter().filter(|(name, _)| !is_own(name));
        let all = shared.chain(self.env.iter().map(|(name, value)| (name, value)));
        all.map(|(name, value)| (name.into(), value.into())).collect()
    }

    /// The program for `sh -c`. It exports the variables of `env` by name.
    ///
    /// Their values are only in the environment: every user can read the arguments of a process,
    /// and the script is shown and logged.
    pub(super) fn script(&self) -> OsString {
        self.script_with(|name, _| format!("export {name}; "))
    }

    /// The script with the values of the variables, as the run logs of version 0.1.0 have it; `None` without variables.
    pub(super) fn script_with_values(&self) -> Option<OsString> {
        (!self.env.is_empty()).then(|| self.script_with(export))
    }

    fn script_with(&self, export: impl Fn(&str, &str) -> String) -> OsString {
        let exports: String = self.env.iter().map(|(name, value)| export(name, value)).collect();
        self.command.script(self.directory.as_deref(), &exports).into()
    }
}

fn problem(entry: &TaskEntry, field: &Field, error: &FieldError) -> Problem {
    Problem { line: field.line, text: format!("task `{}`: {}: {error}", entry.name, field.name) }
}

/// `"gpu=1"`, a list of such, or `{ gpu = 1 }`.
fn requests(value: &Value) -> Result<Vec<Request>, FieldError> {
    match value {
        Value::Object(counts) => counts
            .iter()
            .map(|(name, count)| Ok(format!("{name}={}", text(count)?).parse()?))
            .collect(),
        value => texts(value)?.iter().map(|request| Ok(request.parse()?)).collect(),
    }
}

fn memory(text: &str, limits: Limits) -> Result<u64, FieldError> {
    let budget_bytes = limits.budget_bytes;
    match parse_size(text)? {
        bytes if bytes < RESERVATION_BYTES_MIN => Err(FieldError::MemoryTooSmall(bytes)),
        bytes if bytes > budget_bytes => Err(FieldError::MemoryTooLarge { bytes, budget_bytes }),
        bytes => Ok(bytes),
    }
}
