//! The fields of a task.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;

use serde_json::Value;
use tripod_machine::ledger;
use tripod_machine::resources::{ResourceRequest, Uses};
use tripod_runner::{RESERVATION_BYTES_MIN, RunnerLimits};
use tripod_text::units::{parse_duration, parse_size};

use super::command::{TaskCommand, export};
use super::error::{FieldError, Problem};
use super::matrix::{Combination, Sources};
use super::preamble::Preamble;
use super::reference::{ExpandError, split_name};
use super::syntax::{Field, TaskEntry};
use super::value::{self, Pairs, switch, text, texts};
use super::vars::{Borrowed, Scope};
use super::{hint, matrix};
use crate::log::identity::texts_of;
use crate::tasks::freshness::{FileSet, TaskSpec, Tracking, without_dots};
use crate::tasks::positions::Positions;
use crate::tasks::readiness::Readiness;
use crate::tasks::work::{CommandOptions, Service, TaskRole, Wording};
use crate::template::Shell;

const FIELDS: &[&str] = &[
    "command",
    "after",
    "priority",
    "memory",
    "threads",
    "use",
    "timeout",
    "retries",
    "rerun",
    "no_rerun",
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

/// The fields that a task without a command may have.
const GROUP_FIELDS: [&str; 4] = ["after", "always", "description", "matrix"];

/// The defaults and limits for all tasks of a file.
#[derive(Debug, Clone, Copy)]
pub(super) struct FileContext<'a> {
    pub(super) preamble: &'a Preamble,
    /// The defaults of the command line.
    pub(super) options: CommandOptions,
    pub(super) limits: RunnerLimits,
    pub(super) ledger: &'a ledger::Settings,
}

/// A task of a file.
#[derive(Debug, Default)]
pub(super) struct FileTask {
    pub(super) name: String,
    /// For a task of a matrix, the name that all tasks of that matrix share.
    pub(super) family: Option<String>,
    pub(super) line: usize,
    /// The names of the task's dependencies. `after_line` is the line that lists them.
    pub(super) after: Vec<String>,
    pub(super) after_line: usize,
    /// The positions of the task's dependencies, once the tasks are [sorted](super::order::sort).
    pub(super) needs: Positions,
    pub(super) options: CommandOptions,
    pub(super) description: String,
    /// Whether the task has no command, and so only stands for its dependencies.
    pub(super) is_group: bool,
    /// Whether the command line names the task, or a group that contains it.
    pub(super) is_asked_for: bool,
    pub(super) is_service: bool,
    pub(super) is_always: bool,
    pub(super) may_fail: bool,
    /// Problems with variables that are not set, or with the source of a matrix. They count only if
    /// the task is selected to run.
    pub(super) unset: Vec<Problem>,
    ready: Option<Readiness>,
    /// The files that the task reads. An empty set means that it reads no files, and `None` that
    /// this is unknown.
    inputs: Option<FileSet>,
    outputs: FileSet,
    command: TaskCommand,
    /// The command with the values of all `vars` written in. It is never shown or stored.
    plain_command: TaskCommand,
    /// The variables of `vars` that the task's scripts get through the environment.
    borrowed: Pairs,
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
        sources: &mut Sources,
    ) -> Result<Vec<Self>, Vec<Problem>> {
        let scope = context.preamble.scope();
        let Some(field) = entry.fields.iter().find(|field| field.name == "matrix") else {
            return Ok(vec![Self::one(entry, scope, context)?]);
        };
        let combinations = match matrix::combinations(&field.value, scope, sources) {
            Ok(combinations) => combinations,
            // Another task may be there to fetch the files.
            Err(error @ FieldError::Source(_)) => {
                return Ok(vec![Self::unusable(entry, problem(entry, field, &error))]);
            }
            Err(error) => return Err(vec![problem(entry, field, &error)]),
        };
        let has_columns = combinations.iter().any(|it| !it.columns.is_empty());
        let of_scripts = if has_columns { names_in_scripts(entry) } else { Vec::new() };
        let is_used = |column: &&String| {
            of_scripts.contains(column)
                || entry.fields.iter().any(|it| references(&it.value.to_string()).contains(column))
        };
        let read = |Combination { values, columns, differing }: &Combination| {
            if let Some(column) = differing.iter().find(is_used).cloned() {
                let task = matrix::name(&entry.name, values);
                return Err(vec![problem(
                    entry,
                    field,
                    &FieldError::DifferingRows { column, task },
                )]);
            }
            let columns = columns.iter().filter(|(name, _)| !differing.contains(name));
            let columns = &Vec::from_iter(columns.cloned());
            let scope = Scope { combination: values, columns, read_columns: &of_scripts, ..scope };
            Self::one(entry, scope, context)
        };
        combinations.iter().map(read).collect()
    }

    /// Stands for the tasks of a matrix whose values are unknown. Selecting it is the `problem`.
    fn unusable(entry: &TaskEntry, problem: Problem) -> Self {
        let description = entry.fields.iter().find(|field| field.name == "description");
        Self {
            name: entry.name.clone(),
            line: entry.line,
            after_line: entry.line,
            description: description.and_then(|it| text(&it.value).ok()).unwrap_or_default(),
            unset: vec![problem],
            ..Self::default()
        }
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
            after_line: *line,
            options: context.options,
            is_group: !fields.iter().any(|field| field.name == "command"),
            ..Self::default()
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
            _ if self.options.threads.is_some() && self.command.has_placeholder_for_threads() => {
                Some("`{threads}` is for `tripod map`; write ${TRIPOD_THREADS}")
            }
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

    /// Sets all fields of `entry`, and returns a problem for each invalid field.
    fn set_all(
        &mut self,
        entry: &TaskEntry,
        scope: Scope<'_>,
        context: FileContext<'_>,
    ) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut own_env = Pairs::new();
        // Set `env` first, because the other fields see its variables. Set `ready` last, because
        // its command runs in `directory`.
        let mut fields: Vec<_> = entry.fields.iter().collect();
        fields.sort_by_key(|field| (field.name != "env", field.name == "ready"));
        for field in fields {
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
        let filled = || scope.fill(&field.value);
        match field.name.as_str() {
            "matrix" => {}
            "description" => self.description = text(&field.value)?,
            "env" => self.env = scope.fill_env(value::variables(&field.value)?)?,
            "command" => {
                self.command = TaskCommand::read(&field.value, scope, stops_on_error)?;
                self.borrowed.extend(self.command.borrowed.clone());
                let plain = Scope { borrowed: &Borrowed::new(), ..scope };
                self.plain_command = TaskCommand::read(&field.value, plain, stops_on_error)?;
            }
            "ready" if field.value.is_object() => self.ready = Some(readiness(&filled()?)?),
            "ready" => {
                let command = TaskCommand::read(&field.value, scope, stops_on_error)?;
                let script = command.script(self.directory.as_deref(), "");
                self.borrowed.extend(command.borrowed);
                self.ready = Some(Readiness::Command(script.into()));
            }
            "after" => (self.after, self.after_line) = (texts(&filled()?)?, field.line),
            "priority" => self.options.priority = text(&filled()?)?.parse()?,
            "memory" => self.options.memory_bytes = Some(memory(&filled()?, context.limits)?),
            "use" => self.options.uses = context.ledger.uses(&requests(&filled()?)?)?,
            "timeout" => self.options.timeout = Some(parse_duration(&text(&filled()?)?)?),
            "threads" => self.options.threads = Some(value::number(&filled()?)?),
            "retries" => self.options.retries = value::number(&filled()?)?,
            "rerun" => self.options.rerun = Some(switch(&filled()?)?),
            "no_rerun" => self.options.rerun = switch(&filled()?)?.then_some(false),
            "directory" => self.directory = Some(text(&filled()?)?),
            "inputs" => self.inputs = Some(FileSet::parse(texts(&filled()?)?)?),
            "outputs" => self.outputs = FileSet::parse(texts(&filled()?)?)?,
            "service" => self.is_service = switch(&filled()?)?,
            "always" => self.is_always = switch(&filled()?)?,
            "may_fail" => self.may_fail = switch(&filled()?)?,
            name => return Err(hint::unknown_field(name, FIELDS)),
        }
        Ok(())
    }

    /// The name in the file, without the values of a matrix.
    pub(super) fn written_name(&self) -> &str {
        self.family.as_ref().unwrap_or(&self.name)
    }

    pub(super) fn role(&self) -> TaskRole {
        let readiness = self.ready.clone().unwrap_or(Readiness::Started);
        match (self.is_always, self.is_service) {
            (true, _) => TaskRole::Always,
            (_, true) => TaskRole::Service(Service { readiness, is_asked_for: self.is_asked_for }),
            _ => TaskRole::Ordinary,
        }
    }

    fn has_files(&self) -> bool {
        self.inputs.as_ref().is_some_and(|inputs| !inputs.is_empty()) || !self.outputs.is_empty()
    }

    pub(super) fn input_files(&self) -> Vec<PathBuf> {
        let directory = without_dots(self.directory.as_deref().unwrap_or_default().as_ref());
        self.inputs.iter().flat_map(|inputs| inputs.files(&directory)).collect()
    }

    pub(super) fn tracking(&self) -> Tracking {
        match self {
            Self { is_service: true, .. } => Tracking::Transparent,
            _ if self.has_files() => Tracking::Recorded,
            // A task with `may_fail` is not transparent: without a record, its fingerprint would be
            // the same after a failure.
            Self { inputs: Some(_), may_fail: false, .. } => Tracking::Transparent,
            _ => Tracking::Opaque,
        }
    }

    /// Converts this task into the spec for its up-to-date check, which stores only hashes.
    pub(super) fn into_spec(self, preamble: &Preamble, shell: &Shell) -> TaskSpec {
        let Wording { script, variables } = self.plain_wording(preamble);
        let is_own = |name: &OsString| variables.iter().any(|(own, _)| own == name);
        TaskSpec {
            tracking: self.tracking(),
            name: self.name,
            shell: shell.name(),
            inherited: self
                .plain_command
                .inherited(&script)
                .filter(|(name, _)| !is_own(name))
                .collect(),
            script,
            variables,
            directory: without_dots(self.directory.unwrap_or_default().as_ref()),
            inputs: self.inputs.unwrap_or_default(),
            outputs: self.outputs,
            after: self.needs,
        }
    }

    /// The program for `sh -c`, and the variables that are added to its environment.
    ///
    /// The values of `env`, and those that `vars` takes from the environment, are not in the
    /// script: every user can read the arguments of a process, and the script is shown and logged.
    pub(super) fn wording(&self, preamble: &Preamble) -> Wording {
        let borrowed = BTreeMap::from_iter(
            self.borrowed.iter().map(|(name, value)| (name.into(), value.into())),
        );
        let mut variables = self.variables(preamble);
        variables.retain(|(name, _)| !borrowed.contains_key(name));
        variables.extend(borrowed);
        Wording { script: self.script(&self.command, export_name), variables }
    }

    /// How the run logs of earlier releases have this task, where that differs.
    pub(super) fn earlier_wordings(&self, preamble: &Preamble) -> Vec<Wording> {
        let differs = self.script(&self.command, export_name)
            != self.script(&self.plain_command, export_name);
        let with_vars = differs.then(|| self.plain_wording(preamble));
        let with_env = (!self.env.is_empty()).then(|| Wording {
            script: self.script(&self.plain_command, export),
            variables: Vec::new(),
        });
        with_vars.into_iter().chain(with_env).collect()
    }

    fn plain_wording(&self, preamble: &Preamble) -> Wording {
        Wording {
            script: self.script(&self.plain_command, export_name),
            variables: self.variables(preamble),
        }
    }

    /// The variables of the whole file, and the task's own.
    fn variables(&self, preamble: &Preamble) -> Vec<(OsString, OsString)> {
        let is_own = |name: &String| self.env.iter().any(|(own, _)| own == name);
        let shared = preamble.env.iter().filter(|(name, _)| !is_own(name));
        let all = shared.chain(self.env.iter().map(|(name, value)| (name, value)));
        all.map(|(name, value)| (name.into(), value.into())).collect()
    }

    fn script(&self, command: &TaskCommand, export: fn(&str, &str) -> String) -> OsString {
        let exports: String = self.env.iter().map(|(name, value)| export(name, value)).collect();
        command.script(self.directory.as_deref(), &exports).into()
    }
}

/// The names that `text` has as `$name` or `${name`.
fn references(text: &str) -> Vec<String> {
    let starts = text.split('$').skip(1).map(|rest| rest.trim_start_matches(['{', '#']));
    starts.map(|rest| split_name(rest).0.to_owned()).collect()
}

/// The variables that the script files of a task may read: as `$name`, or as in
/// `os.environ["name"]`.
fn names_in_scripts(entry: &TaskEntry) -> Vec<String> {
    let texts_in = |name: &str| {
        let field = entry.fields.iter().find(|field| field.name == name);
        field.and_then(|field| texts(&field.value).ok()).unwrap_or_default().join(" ")
    };
    let scripts = texts_of(texts_in("command").as_ref(), texts_in("directory").as_ref());
    let mut names = Vec::new();
    for script in scripts.iter().skip(1).map(|bytes| String::from_utf8_lossy(bytes)) {
        names.extend(references(&script));
        names.extend(script.split(['"', '\'']).filter(|it| value::is_name(it)).map(String::from));
    }
    names
}

fn export_name(name: &str, _value: &str) -> String {
    format!("export {name}; ")
}

fn problem(entry: &TaskEntry, field: &Field, error: &FieldError) -> Problem {
    Problem { line: field.line, text: format!("task `{}`: {}: {error}", entry.name, field.name) }
}

/// Parses the field `use`: a text such as `"gpu=1"`, a list of such texts, or a table such as
/// `{ gpu = 1 }`.
fn requests(value: &Value) -> Result<Vec<ResourceRequest>, FieldError> {
    match value {
        Value::Object(counts) => counts
            .iter()
            .map(|(name, count)| Ok(format!("{name}={}", text(count)?).parse()?))
            .collect(),
        value => texts(value)?.iter().map(|request| Ok(request.parse()?)).collect(),
    }
}

/// Parses the table form of the field `ready`: `{ port = 5432 }` or `{ output = "listening" }`.
fn readiness(table: &Value) -> Result<Readiness, FieldError> {
    let only = table.as_object().filter(|table| table.len() == 1).and_then(|it| it.iter().next());
    match only.and_then(|(name, value)| Some((name.as_str(), text(value).ok()?))) {
        Some(("port", port)) => match port.parse() {
            Ok(port @ 1..) => Ok(Readiness::Port(port)),
            _ => Err(FieldError::Port(port)),
        },
        Some(("output", text)) if !text.is_empty() => Ok(Readiness::Output(text)),
        _ => Err(FieldError::NotReadiness),
    }
}

fn memory(value: &Value, limits: RunnerLimits) -> Result<u64, FieldError> {
    let budget_bytes = limits.budget_bytes;
    match parse_size(&text(value)?)? {
        bytes if bytes < RESERVATION_BYTES_MIN => Err(FieldError::MemoryTooSmall(bytes)),
        bytes if bytes > budget_bytes => Err(FieldError::MemoryTooLarge { bytes, budget_bytes }),
        bytes => Ok(bytes),
    }
}
