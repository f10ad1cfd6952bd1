//! The errors that keep an xtask command from running. A problem that a check finds is a result,
//! and not such an error.

use std::path::PathBuf;
use std::{error, fmt, io};

/// Why an xtask command stopped before it had a result.
#[derive(Debug)]
pub(crate) enum TaskError {
    Usage,
    NotCommitted,
    NoCheck { word: String },
    Claims { problem: String },
    Benchmarks { problem: String },
    Release { problem: String },
    Needs { what: &'static str },
    Read { path: PathBuf, source: io::Error },
    Write { path: PathBuf, source: io::Error },
    Start { command: String, source: io::Error },
    Failed { command: String },
    NoSource { name: String },
}

impl fmt::Display for TaskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Usage => write!(f, "no such task"),
            Self::NotCommitted => {
                write!(f, "packages are made of a commit; commit or stash all changes")
            }
            Self::NoCheck { word } => write!(
                f,
                "no check has `{word}` in its name; `cargo xtask verify --list` shows them"
            ),
            Self::Claims { problem } => write!(f, "claims.toml: {problem}"),
            Self::Benchmarks { problem } => write!(f, "bench/benchmarks.toml: {problem}"),
            Self::Release { problem } => write!(f, "cannot release: {problem}"),
            Self::Needs { what } => write!(f, "this task needs {what}"),
            Self::Read { path, source } => write!(f, "cannot read {}: {source}", path.display()),
            Self::Write { path, source } => write!(f, "cannot write {}: {source}", path.display()),
            Self::Start { command, source } => write!(f, "cannot run `{command}`: {source}"),
            Self::Failed { command } => write!(f, "`{command}` fails"),
            Self::NoSource { name } => write!(
                f,
                "cargo has no source of {name}, whose licence belongs into the packages; run `cargo fetch`"
            ),
        }
    }
}

impl error::Error for TaskError {
    fn source(&self) -> Option<&(dyn error::Error + 'static)> {
        match self {
            Self::Usage
            | Self::NotCommitted
            | Self::Failed { .. }
            | Self::NoSource { .. }
            | Self::NoCheck { .. }
            | Self::Claims { .. }
            | Self::Benchmarks { .. }
            | Self::Release { .. }
            | Self::Needs { .. } => None,
            Self::Read { source, .. } | Self::Write { source, .. } | Self::Start { source, .. } => {
                Some(source)
            }
        }
    }
}
