//! The errors of a task file. Each message says what to write instead.

use std::io;
use std::path::{Path, PathBuf};

use tripod_machine::resources::ResourceError;
use tripod_runner::RESERVATION_BYTES_MIN;
use tripod_scheduler::ParsePriorityError;
use tripod_text::printable::one_line;
use tripod_text::text_file::TextFileError;
use tripod_text::units::{DurationError, Size, SizeError};

use super::reference::ExpandError;
use crate::tasks::freshness::PatternError;

pub(super) const PROBLEMS_MAX: usize = 50;

/// Why no task can run.
#[derive(Debug, thiserror::Error)]
pub enum TaskFileError {
    #[error("cannot read {}: {}", one_line(file), error.with_remedy("choose a task file, or - for standard input"))]
    Read { file: PathBuf, error: TextFileError },
    #[error("nothing was run:\n{}", in_lines(file, problems))]
    Invalid { file: PathBuf, problems: Vec<Problem> },
    #[error("there is no tasks.toml in this directory or above; create one, or name a task file")]
    NoFile,
    #[error("cannot read {} as a task file, and there is no tasks.toml in this directory or above", one_line(.0))]
    NoFileFor(PathBuf),
    #[error("there is no task `{}`; {}", one_line(name), one_line(suggestion))]
    UnknownTask { name: String, suggestion: String },
}

/// A mistake in one line of the file.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    pub(super) line: usize,
    pub(super) text: String,
}

/// Why the value of a field is invalid.
#[derive(Debug, thiserror::Error)]
pub(super) enum FieldError {
    #[error("unknown field; {remedy}")]
    Unknown { remedy: String },
    #[error("it is for the whole file; move it above the first task")]
    ForWholeFile,
    #[error("write one text in quotes")]
    NotText,
    #[error("write true or false, without quotes")]
    NotSwitch,
    #[error("invalid number {0:?}; write for example 2")]
    NotNumber(String),
    #[error("write it as {{ NAME = \"value\" }}")]
    NotVariables,
    #[error("{0}: write one text in quotes")]
    VariableNotText(String),
    #[error("invalid variable name `{0}`; use letters, digits and _")]
    VariableName(String),
    #[error("{0} contains a NUL byte, which a variable cannot hold")]
    NulByte(String),
    #[error("there is no `{name}` for --var to set; {remedy}")]
    UnknownVariable { name: String, remedy: String },
    #[error("no sheet of the matrix has a column `{name}`; {remedy}")]
    UnknownColumn { name: String, remedy: String },
    #[error("it is empty; write for example \"make -j4\" or [\"make\", \"-j4\"]")]
    EmptyCommand,
    #[error(
        "a variable is inside the program text of `{0}`, which would run its value as code; pass it as a \
         further argument, or write the command as one text"
    )]
    InProgramText(&'static str),
    #[error("write it as {{ name = [\"one\", \"another\"] }}")]
    NotMatrix,
    #[error("{0} has no values; give it one, or remove it")]
    NoValues(String),
    #[error(
        "{0}: write a list of values, {{ sheet = \"samples.csv\" }} or {{ files = \"in/{{{0}}}.csv\" }}"
    )]
    NotSource(String),
    #[error(
        "it uses `{column}`, but the rows for `{task}` differ in that column; add a column to the matrix that tells them apart"
    )]
    DifferingRows { column: String, task: String },
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error("it has more than {0} combinations; split it up")]
    TooManyCombinations(usize),
    #[error("write a command, {{ port = 5432 }} or {{ output = \"listening\" }}")]
    NotReadiness,
    #[error("invalid port {0:?}; write a number from 1 to 65535")]
    Port(String),
    #[error(
        "{} is less than the smallest reservation of {}; write for example \"512M\"",
        Size(*.0), Size(RESERVATION_BYTES_MIN)
    )]
    MemoryTooSmall(u64),
    #[error(
        "the task needs {}, but the budget is {}; lower `memory` or raise --mem",
        Size(*.bytes), Size(*.budget_bytes)
    )]
    MemoryTooLarge { bytes: u64, budget_bytes: u64 },
    #[error("{path}:{}: {}", problem.line, problem.text)]
    Dotenv { path: String, problem: Problem },
    #[error("cannot read {path}: {}", error.with_remedy("name a readable file"))]
    Unreadable { path: String, error: TextFileError },
    #[error(transparent)]
    Expand(#[from] ExpandError),
    #[error(transparent)]
    Size(#[from] SizeError),
    #[error(transparent)]
    Duration(#[from] DurationError),
    #[error(transparent)]
    Priority(#[from] ParsePriorityError),
    #[error(transparent)]
    Resource(#[from] ResourceError),
    #[error(transparent)]
    Pattern(#[from] PatternError),
}

/// Why a sheet or a pattern gives a matrix no values. That is an error only for the tasks that are
/// to run.
#[derive(Debug, thiserror::Error)]
pub(super) enum SourceError {
    #[error("cannot read {path}: {error}")]
    Unreadable { path: String, error: io::Error },
    #[error("{path} {text}")]
    Sheet { path: String, text: String },
    #[error("{patterns}: {text}")]
    Files { patterns: String, text: String },
}

impl TaskFileError {
    pub(super) fn invalid(file: &Path, mut problems: Vec<Problem>) -> Self {
        problems.sort();
        // The tasks of a matrix all have the same problems.
        problems.dedup();
        Self::Invalid { file: file.into(), problems }
    }
}

fn in_lines(file: &Path, problems: &[Problem]) -> String {
    let line =
        |Problem { line, text }: &Problem| one_line(format!("{}:{line}: {text}", file.display()));
    let mut lines: Vec<String> = problems.iter().take(PROBLEMS_MAX).map(line).collect();
    if problems.len() > PROBLEMS_MAX {
        lines.push(format!("and {} more", problems.len() - PROBLEMS_MAX));
    }
    lines.join("\n")
}
