//! The verbs for the tasks of a server: add, show and change them.
//!
//! Each verb has a module of its own. [`server`] sends the requests, to the address that
//! [`address`] finds. With `--json`, the types of `tripod-api` are printed as the server sent them.

use std::fmt;
use std::io::{self, BufWriter, Write};
use std::process::ExitCode;

use clap::Subcommand;
use serde::Serialize;
use tripod_api::{Problem, ProblemKind};
use tripod_text::console::{EXIT_USAGE, say, say_lines};
use tripod_text::printable::one_line;

pub(crate) use address::ServerArgs;
use address::{Address, AddressError};

mod add;
mod address;
pub(crate) mod backup;
mod change;
mod dashboard;
mod endpoint;
mod events;
mod list;
mod log;
pub(crate) mod members;
mod queues;
mod schedules;
mod server;
mod show;
mod table;
mod top;
mod wait;
pub(crate) mod why;

/// The verbs that need a server.
#[derive(Debug, Subcommand)]
pub(crate) enum Verb {
    Add(Box<add::AddArgs>),
    Ls(list::LsArgs),
    Show(show::ShowArgs),
    Log(log::LogArgs),
    Wait(wait::WaitArgs),
    Cancel(change::CancelArgs),
    Retry(change::RetryArgs),
    Prune(change::PruneArgs),
    Reschedule(change::RescheduleArgs),
    Pause(change::PauseArgs),
    Resume(change::ResumeArgs),
    Queues(queues::QueuesArgs),
    Schedules(schedules::SchedulesArgs),
    Top(top::TopArgs),
    Dashboard(dashboard::DashboardArgs),
}

/// The end of the help of each verb.
const EXIT_CODES: &str = "\
Exit codes: 0 done, 1 a task failed or was not found, 2 bad usage, 3 server unreachable.";

/// The exit code if the server is unreachable, or the connection was lost.
const EXIT_NO_SERVER: u8 = 3;

/// Why a verb has failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum ClientError {
    #[error(transparent)]
    Address(#[from] AddressError),
    #[error("no server at {0}; start one with `tripod serve DIR`")]
    NoServer(Address),
    #[error("cannot reach the server at {address}: {problem}")]
    Unreachable { address: Address, problem: String },
    #[error("no member answers: {}", Vec::from_iter(.0.iter().map(Self::cause)).join("; "))]
    NoMember(Vec<Self>),
    #[error("{0}; the change may have been made, so it was not sent to another member")]
    Doubtful(Box<Self>),
    #[error("unexpected response from the server at {address}: {problem}")]
    Strange { address: Address, problem: String },
    #[error(
        "the server requires a token; create one with `tripod token add DIR NAME --role ROLE` and \
         set TRIPOD_TOKEN"
    )]
    NoToken,
    #[error("{}{}", one_line(&.0.detail), advice(.0.kind))]
    Refused(Problem),
    #[error("{0}")]
    Usage(String),
    #[error("{0}")]
    Failed(String),
    #[error("cannot write to standard output: {0}")]
    Write(#[from] io::Error),
}

impl ClientError {
    /// Whether the server may become reachable in a moment.
    const fn is_outage(&self) -> bool {
        matches!(
            self,
            Self::NoServer(_)
                | Self::Unreachable { .. }
                | Self::NoMember(_)
                | Self::Doubtful(_)
                | Self::Refused(Problem {
                    kind: ProblemKind::NoMajority | ProblemKind::Unconfirmed,
                    ..
                })
        )
    }

    /// The error of one member among others.
    fn cause(&self) -> String {
        match self {
            Self::NoServer(address) => format!("{address}: no server"),
            Self::Unreachable { address, problem } | Self::Strange { address, problem } => {
                format!("{address}: {problem}")
            }
            other => other.to_string(),
        }
    }

    /// Tells the user, and returns the exit code.
    pub(crate) fn report(&self) -> ExitCode {
        match self {
            _ if self.exit_code() == ExitCode::SUCCESS => {}
            Self::Refused(problem) if problem.kind == ProblemKind::NoMajority => say_lines(problem),
            _ => say(self),
        }
        self.exit_code()
    }

    fn exit_code(&self) -> ExitCode {
        match self {
            // The reader has closed its end, such as `head`.
            Self::Write(error) if error.kind() == io::ErrorKind::BrokenPipe => ExitCode::SUCCESS,
            Self::Address(_) | Self::Usage(_) => ExitCode::from(EXIT_USAGE),
            Self::Refused(problem) if is_usage(problem.kind) => ExitCode::from(EXIT_USAGE),
            _ if self.is_outage() || matches!(self, Self::Strange { .. }) => {
                ExitCode::from(EXIT_NO_SERVER)
            }
            _ => ExitCode::FAILURE,
        }
    }
}

/// Whether the request itself was wrong, and not the state of the server.
fn is_usage(kind: ProblemKind) -> bool {
    matches!(kind, ProblemKind::Malformed | ProblemKind::Invalid | ProblemKind::TooLarge)
}

/// The command of this program that solves a problem.
fn advice(kind: ProblemKind) -> &'static str {
    match kind {
        ProblemKind::UnknownQueue => "; `tripod queues --add NAME` creates one",
        _ => "",
    }
}

/// The result of a verb: whether it succeeded. Failures are already reported.
type Done = Result<bool, ClientError>;

/// Runs the verb and returns its exit code.
pub(crate) fn main(verb: &Verb) -> ExitCode {
    run(async {
        match verb {
            Verb::Add(args) => add::run(args).await,
            Verb::Ls(args) => list::tasks(args).await,
            Verb::Show(args) => show::run(args).await,
            Verb::Log(args) => log::run(args).await,
            Verb::Wait(args) => wait::run(args).await,
            Verb::Cancel(args) => change::cancel(args).await,
            Verb::Retry(args) => change::retry(args).await,
            Verb::Prune(args) => change::prune(args).await,
            Verb::Reschedule(args) => change::reschedule(args).await,
            Verb::Pause(args) => change::pause(args).await,
            Verb::Resume(args) => change::resume(args).await,
            Verb::Queues(args) => queues::run(args).await,
            Verb::Schedules(args) => schedules::run(args).await,
            Verb::Top(args) => top::run(args).await,
            Verb::Dashboard(args) => dashboard::run(args).await,
        }
    })
}

/// Runs `work`, reports an error, and returns the exit code.
fn run(work: impl Future<Output = Done>) -> ExitCode {
    match block_on(work) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => error.report(),
    }
}

fn block_on<T>(work: impl Future<Output = Result<T, ClientError>>) -> Result<T, ClientError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| ClientError::Failed(format!("cannot start: {error}")))?;
    let done = runtime.block_on(work);
    // The threads that read keys or resolve host names may block there.
    runtime.shutdown_background();
    done
}

/// Writes to standard output, and flushes it.
fn print(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    write(&mut out)?;
    out.flush()
}

/// Prints a value as JSON, on one line.
fn print_json(value: &impl Serialize) -> io::Result<()> {
    print(|out| write_json(out, value))
}

fn write_json(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_string(value)?;
    // Payloads keep their line breaks. These are only between values, since strings escape them.
    if line.contains(['\n', '\r']) {
        line = line.replace(['\n', '\r'], " ");
    }
    writeln!(out, "{line}")
}

/// `1 task`, `2 tasks`.
pub(crate) struct Tasks(pub(crate) usize);

impl fmt::Display for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            1 => f.write_str("1 task"),
            many => write!(f, "{many} tasks"),
        }
    }
}
