//! The errors of `tripod parallel`. Most messages end with a hint.

use std::io;
use std::path::PathBuf;

use crate::getopt::OptionError;
use tripod_text::no_effect::flag;

#[derive(Debug, thiserror::Error)]
pub(super) enum ParallelError {
    #[error(transparent)]
    Option(#[from] OptionError),
    #[error("{origin}: {error}")]
    InProfile { origin: &'static str, error: OptionError },
    #[error("{} cannot be combined with {}; {hint}", flag(one), flag(other))]
    Conflict { one: &'static str, other: &'static str, hint: &'static str },
    /// The options ask for something that cannot work, or that only GNU parallel has.
    #[error("{reason}; {hint}")]
    Refused { reason: &'static str, hint: &'static str },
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
    #[error("{} is not a job log; it has the line: {line:.80}", path.display())]
    NoJoblog { path: PathBuf, line: String },
    #[error("cannot use the regular expression {pattern}: {reason}")]
    Regex { pattern: String, reason: String },
    #[error("the shell {} {problem}; set PARALLEL_SHELL", name.display())]
    Shell { name: PathBuf, problem: &'static str },
    #[error("{{= ... =}}, --rpl and --filter need perl: {0}; --plus works without it")]
    NoPerl(io::Error),
    #[error("the Perl code `{}` fails: {}", code.trim(), reason.trim())]
    Perl { code: String, reason: String },
    #[error("cannot read arguments: {0}")]
    ReadArguments(io::Error),
    #[error("--retries needs a number, not {0:?}")]
    Retries(String),
    #[error(
        "command {number} is too long: {bytes} bytes, where less than {bytes_max} are allowed; pass long \
         data by file or --pipe"
    )]
    TooLong { number: u64, bytes: usize, bytes_max: usize },
    #[error("--round-robin cannot give a command its blocks again; raise --mem")]
    BlocksConsumed,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// A failure in starting a command or in handling its input or output. It ends the run.
#[derive(Debug, thiserror::Error)]
pub(super) enum JobError {
    /// The command could not be started. This variant has only the message, because the runner gets
    /// the original error, which cannot be cloned.
    #[error("{0}")]
    Start(String),
    #[error("its input is incomplete: {0}")]
    Input(io::Error),
    #[error("its output may be incomplete: the disk is full; see --tmpdir")]
    DiskFull,
    #[error("its output cannot be read: {0}")]
    Output(io::Error),
}

/// Lets the engine handle the errors of a front end's input like any other input error.
impl From<ParallelError> for io::Error {
    fn from(error: ParallelError) -> Self {
        Self::other(error)
    }
}

impl ParallelError {
    /// Returns a function that adds an `action`, such as "open", and the `path` of the file to an
    /// I/O error.
    pub(super) fn file(
        action: &'static str,
        path: impl Into<PathBuf>,
    ) -> impl FnOnce(io::Error) -> Self {
        move |error| Self::File { action, path: path.into(), error }
    }
}
