//! Why `tripod parallel` starts no command. Each message says what to do instead.

use std::io;
use std::path::PathBuf;

use crate::verbs::front_end::getopt::{OptionError, flag};

#[derive(Debug, thiserror::Error)]
pub(super) enum ParallelError {
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error("{origin}: {error}")]
    InProfile { origin: &'static str, error: OptionError },
    #[error("{} cannot be combined with {}; {way}", flag(one), flag(other))]
    Conflict { one: &'static str, other: &'static str, way: &'static str },
    /// The options ask for something that cannot work, or that only GNU parallel has.
    #[error("{reason}; {way}")]
    Refused { reason: &'static str, way: &'static str },
    #[error("{0} needs {1}")]
    Needs(&'static str, &'static str),
    #[error("--round-robin and --tee need --pipe")]
    NoPipe,
    #[error("the number of commands is unknown with --pipe")]
    UnknownTotal,
    #[error("with --csv, --colsep is one character, such as $'\\t'")]
    CsvSeparator,
    #[error("--link cannot pair an empty list with the others")]
    EmptyLinked,
    #[error("--shebang belongs on the first line of a script")]
    NoScript,
    #[error("there is no profile {}; create it in ~/.parallel", .0.display())]
    NoProfile(PathBuf),
    #[error("a quote is not closed in {}", .0.display())]
    UnclosedQuote(PathBuf),
    #[error("cannot {action} {}: {error}", path.display())]
    File { action: &'static str, path: PathBuf, error: io::Error },
    #[error("--pipe-part cannot read {}: {error}; --pipe reads streams", path.display())]
    NotSeekable { path: PathBuf, error: io::Error },
    #[error("{} has a line of no job log: {line:.80}", path.display())]
    NoJoblog { path: PathBuf, line: String },
    #[error("cannot use the regular expression {pattern}: {reason}")]
    Regex { pattern: String, reason: String },
    #[error("the shell {} {problem}; set PARALLEL_SHELL", name.display())]
    Shell { name: PathBuf, problem: &'static str },
    #[error("{{= ... =}}, --rpl and --filter need perl: {0}; --plus works without it")]
    NoPerl(io::Error),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl ParallelError {
    /// Turns the error of an `action` on the file at `path`, such as "open", into one that names both.
    pub(super) fn file(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::File { action, path: path.into(), error }
    }
}
