//! The fields of a task.

use std::path::PathBuf;

use serde_json::Value;
use tripod_machine::ledger;
use tripod_machine::resources::{ResourceRequest, Uses};
use tripod_os::exec::argument_bytes_max;
use tripod_runner::{RESERVATION_BYTES_MIN, RunnerLimits};
use tripod_text::units::{parse_duration, parse_size};

use super::command::TaskCommand;
use super::error::{FieldError, Problem};
use super::link::{Reading, Selection};
use super::matrix::{Combination, Sources};
use super::preamble::Preamble;
use super::reference::{ExpandError, split_name};
use super::syntax::{Field, TaskEntry};
use super::value::{self, Pairs, switch, text, texts};
use super::vars::{Borrowed, Scope};
use super::{hint, matrix};
use crate::tasks::freshness::{DeclaredFiles, FileSet, Tracking, without_dots};
use crate::tasks::positions::Positions;
use crate::tasks::readiness::Readiness;
use crate::tasks::script::ScriptRules;
use crate::tasks::work::{CommandOptions, Service, TaskRole};

mod wording;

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
    "columns",
    "inputs",
    "outputs",
    "temporary",
    "incremental",
    "service",
    "ready",
    "always",
    "may_fail",
    "stop_on_error",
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
    /// The task's values from its matrix.
    pub(super) values: Pairs,
    pub(super) line: usize,
    /// The names of the task's dependencies. `after_line` is the line that lists them.
    pub(super) after: Vec<String>,
    pub(super) after_line: usize,
    /// The positions of the task's dependencies, once the tasks are [sorted](super::order::sort).
    pub(super) needs: Positions,
    /// The same in the order of `after`, if the task is a group or gathers.
    pub(super) listed: Vec<usize>,
    /// The entries of `after` that stand for any number of tasks.
    pub(super) selections: Vec<Selection>,
    /// The tasks whose outputs are among the inputs.
    pub(super) reads: Vec<Reading>,
    /// Whether the command takes the outputs of the dependencies as `"$@"`.
    pub(super) gathers: bool,
    pub(super) options: CommandOptions,
    pub(super) description: String,
    /// Whether the task has no command, and so only stands for its dependencies.
    pub(super) is_group: bool,
    /// Whether the command line names the task, or a group that contains it.
    pub(super) is_asked_for: bool,
    pub(super) is_service: bool,
    pub(super) is_always: bool,
    pub(super) may_fail: bool,
    pub(super) is_temporary: bool,
    is_incremental: bool,
    /// Whether a task depends on this one that the run does not wait for.
    pub(super) has_other_users: bool,
    pub(super) rules: ScriptRules,
    /// Problems with variables that are not set, or with the source of a matrix. They count only if
    /// the task is selected to run.
    pub(super) unset: Vec<Problem>,
    /// Why the task must not run.
    pub(super) refusal: Option<String>,
    ready: Option<Readiness>,
    pub(super) files: DeclaredFiles,
    /// Whether it is known which files the task reads, even if there are none.
    has_inputs: bool,
    command: TaskCommand,
    /// The command with the values of all `vars` written in. It is never shown or stored.
    plain_command: TaskCommand,
    /// The variables of `vars` that the task's scripts get through the environment.
    borrowed: Pairs,
    directory: Option<String>,
    env: Pairs,
    /// The other cells of the task's rows in sheets.
    columns: Pairs,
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
            return Ok(vec![Self::one(entry, scope, None, context)?]);
        };
        let combinations = match matrix::combinations(&field.value, scope, sources) {
            Ok(combinations) => combinations,
            // Another task may be there to fetch the files.
            Err(error @ FieldError::Source(_)) => {
                return Ok(vec![Self::unusable(entry, problem(entry, field, &error))]);
            }
            Err(error) => return Err(vec![problem(entry, field, &error)]),
        };
        let used =
            Vec::from_iter(entry.fields.iter().flat_map(|it| references(&it.value.to_string())));
        let read = |Combination { values, columns, differing, is_of_sheet }: &Combination| {
            if let Some(column) = differing.iter().find(|name| used.contains(name)).cloned() {
                let error =
                    FieldError::DifferingRows { column, task: matrix::name(&entry.name, values) };
                return Err(vec![problem(entry, field, &error)]);
            }
            let single = columns.iter().filter(|(name, _)| !differing.contains(name));
            let scope =
                Scope { combination: values, columns: &Vec::from_iter(single.cloned()), ..scope };
            Self::one(entry, scope, is_of_sheet.then_some(columns), context)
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

    /// `columns` are those of the task's rows, if it has a sheet.
    fn one(
        entry: &TaskEntry,
        scope: Scope<'_>,
        columns: Option<&Pairs>,
        context: FileContext<'_>,
    ) -> Result<Self, Vec<Problem>> {
        let TaskEntry { name, line, fields } = entry;
        let mut task = Self {
            name: matrix::name(name, scope.combination),
            family: (!scope.combination.is_empty()).then(|| name.clone()),
            values: scope.combination.to_vec(),
            columns: columns.cloned().unwrap_or_default(),
            rules: ScriptRules {
                stops_on_error: context.preamble.stops_on_error.unwrap_or(true),
                needs_variables: columns.is_some(),
            },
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
        let of_task = |text: &str| Problem { line: *line, text: format!("task `{name}`: {text}") };
        problems.extend(task.contradiction().map(of_task));
        let is_too_long = |(name, value): &&(String, String)| {
            name.len() + value.len() + 1 >= argument_bytes_max()
        };
        if let Some((column, _)) = task.columns.iter().find(is_too_long).filter(|_| !task.is_group)
        {
            task.unset.push(of_task(&format!(
                "the column `{column}` is too long for a variable; list the needed ones in `columns`"
            )));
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
            (true, _) if !self.files.outputs.is_empty() => {
                Some("a service is never up to date; remove `outputs`")
            }
            (_, true) if self.has_files() => {
                Some("a task with `always` is never up to date; remove `inputs` and `outputs`")
            }
            _ if (self.is_temporary || self.is_incremental)
                && self.files.outputs.is_empty()
                && self.unset.is_empty() =>
            {
                Some("`temporary` and `incremental` are about its `outputs`; declare them")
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
        // Set `env` first, because the other fields see its variables. Set the commands last,
        // because `directory` and `stop_on_error` apply to them.
        let mut fields: Vec<_> = entry.fields.iter().collect();
        fields.sort_by_key(|it| (it.name != "env", it.name == "command", it.name == "ready"));
        for field in fields {
            match self.set(field, Scope { own_env: &own_env, ..scope }, context) {
                Ok(()) if field.name == "env" => own_env.clone_from(&self.env),
                Ok(()) => {}
                Err(
                    error @ (FieldError::Expand(ExpandError::Unset(_))
                    | FieldError::UnknownColumn { .. }),
                ) if field.name != "after" => {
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
        let filled = || scope.fill(&field.value);
        match field.name.as_str() {
            "matrix" => {}
            "description" => self.description = text(&field.value)?,
            "env" => self.env = scope.fill_env(value::variables(&field.value)?)?,
            "command" => self.set_command(&field.value, scope)?,
            "ready" if field.value.is_object() => self.ready = Some(readiness(&filled()?)?),
            "ready" => {
                let command = TaskCommand::read(&field.value, scope)?;
                let options = if self.rules.stops_on_error { "set -e; " } else { "" };
                let script = command.script(self.directory.as_deref(), "", options);
                self.borrowed.extend(command.borrowed);
                self.ready = Some(Readiness::Command(script.into()));
            }
            "after" => {
                (self.after, self.after_line) = (present(&field.value, scope, ':')?, field.line)
            }
            "priority" => self.options.priority = text(&filled()?)?.parse()?,
            "memory" => self.options.memory_bytes = Some(memory(&filled()?, context.limits)?),
            "use" => self.options.uses = context.ledger.uses(&requests(&filled()?)?)?,
            "timeout" => self.options.timeout = Some(parse_duration(&text(&filled()?)?)?),
            "threads" => self.options.threads = Some(value::number(&filled()?)?),
            "retries" => self.options.retries = value::number(&filled()?)?,
            "rerun" => self.options.rerun = Some(switch(&filled()?)?),
            "no_rerun" => self.options.rerun = switch(&filled()?)?.then_some(false),
            "directory" => {
                let directory = self.directory.insert(text(&filled()?)?);
                self.files.directory = without_dots(directory.as_ref());
            }
            "columns" => self.keep_columns(&texts(&field.value)?)?,
            "inputs" => {
                self.files.inputs = FileSet::parse(present(&field.value, scope, '/')?)?;
                self.has_inputs = true;
            }
            "outputs" => self.files.outputs = FileSet::parse(present(&field.value, scope, '/')?)?,
            "temporary" => self.is_temporary = switch(&filled()?)?,
            "incremental" => self.is_incremental = switch(&filled()?)?,
            "stop_on_error" => self.rules.stops_on_error = switch(&filled()?)?,
            "service" => self.is_service = switch(&filled()?)?,
            "always" => self.is_always = switch(&filled()?)?,
            "may_fail" => self.may_fail = switch(&filled()?)?,
            name => return Err(hint::unknown_field(name, FIELDS)),
        }
        Ok(())
    }

    fn set_command(&mut self, value: &Value, scope: Scope<'_>) -> Result<(), FieldError> {
        self.command = TaskCommand::read(value, scope)?;
        self.borrowed.extend(self.command.borrowed.clone());
        self.plain_command =
            TaskCommand::read(value, Scope { borrowed: &Borrowed::new(), ..scope })?;
        self.gathers = self.command.reads_parameters();
        if value.is_array() {
            self.rules = ScriptRules::default();
        }
        Ok(())
    }

    fn keep_columns(&mut self, names: &[String]) -> Result<(), FieldError> {
        let known = || self.columns.iter().map(|(name, _)| name.as_str());
        if let Some(name) = names.iter().find(|name| !known().any(|own| own == *name)) {
            let remedy = hint::suggest(name, known());
            return Err(FieldError::UnknownColumn { name: name.clone(), remedy });
        }
        self.columns.retain(|(name, _)| names.contains(name));
        Ok(())
    }

    /// The positions of all tasks that come before this one.
    pub(super) fn before(&self) -> Positions {
        self.needs.iter().chain(self.reads.iter().map(|reading| reading.position)).collect()
    }

    pub(super) fn command_text(&self) -> &str {
        self.command.text()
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
        !self.files.inputs.is_empty() || !self.files.outputs.is_empty()
    }

    pub(super) fn input_files(&self) -> Vec<PathBuf> {
        self.files.inputs.files(&self.files.directory)
    }

    pub(super) fn tracking(&self) -> Tracking {
        match self {
            Self { is_service: true, .. } => Tracking::Transparent,
            _ if self.has_files() => Tracking::Recorded,
            // A task with `may_fail` is not transparent: without a record, its fingerprint would be
            // the same after a failure.
            Self { has_inputs: true, may_fail: false, .. } => Tracking::Transparent,
            _ => Tracking::Opaque,
        }
    }
}

/// The texts of a list, except those that end in nothing because a variable is empty, as an
/// optional column may be. `separator` comes before the last part of such a text.
fn present(value: &Value, scope: Scope<'_>, separator: char) -> Result<Vec<String>, FieldError> {
    let is_open = |text: &str| text.is_empty() || text.ends_with(separator);
    let pairs = texts(value)?.into_iter().zip(texts(&scope.fill(value)?)?);
    let is_meant = |(written, filled): &(String, String)| {
        // The value of a variable may be a directory with its slash.
        let last = written.rsplit_once("${").map(|(_, name)| format!("${{{name}"));
        let is_empty = |last: String| scope.fill(&last.into()).is_ok_and(|it| it == "");
        !(is_open(filled) && !is_open(written) && last.is_some_and(is_empty))
    };
    // The name of a sample must not turn a pattern into one that excludes.
    let is_text = separator == '/' && scope.combination.iter().any(|(_, it)| it.starts_with('!'));
    let plain = |(written, filled): (String, String)| match filled.starts_with('!') {
        true if is_text && !written.starts_with('!') => format!("./{filled}"),
        _ => filled,
    };
    Ok(pairs.filter(is_meant).map(plain).collect())
}

/// The names that `text` has as `$name` or `${name`.
fn references(text: &str) -> Vec<String> {
    let starts = text.split('$').skip(1).map(|rest| rest.trim_start_matches(['{', '#']));
    starts.map(|rest| split_name(rest).0.to_owned()).collect()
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
