//! What the verbs share that send requests to a server: options, errors with their exit codes, and printing.
//!
//! With `--json`, these verbs print the types of `tripod-api` as the server sent them.

use std::io::{self, BufWriter, Write};
use std::process::ExitCode;

use serde::Serialize;
use tokio::runtime::{Builder, Runtime};
use tripod_api::ProblemKind;
use tripod_client::ClientError;
use tripod_text::console::{EXIT_USAGE, say_lines};
use tripod_text::failure::Failure;
use tripod_text::table::{Cell, Table};

pub(super) use server_args::ServerArgs;

pub(super) mod bulk;
pub(super) mod display;
pub(super) mod filter;
mod server_args;
pub(super) mod time;

/// The end of the help of each verb.
pub(super) const EXIT_CODES: &str = "\
Exit codes: 0 done, 1 a task failed or was not found, 2 bad usage, 3 server unreachable.";

/// The exit code if the server is unreachable, or the connection was lost.
const EXIT_NO_SERVER: u8 = 3;

/// The result of a verb. `Ok(false)` is a failure that the verb has already reported.
pub(super) type Done = Result<bool, RemoteError>;

/// Why a verb has failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RemoteError {
    #[error(transparent)]
    Client(#[from] ClientError),
    #[error("cannot write to standard output: {0}")]
    Write(#[from] io::Error),
    #[error("cannot start: {0}")]
    Runtime(io::Error),
    /// An error of one verb, with its hint and its exit code.
    #[error("{0}")]
    Verb(Failure),
}

impl From<Failure> for RemoteError {
    fn from(failure: Failure) -> Self {
        Self::Verb(failure)
    }
}

/// Runs a verb, and returns its exit code.
pub(super) fn run(verb: impl Future<Output = Done>) -> ExitCode {
    exit_code(runtime().and_then(|runtime| {
        let done = runtime.block_on(verb);
        // The threads that read keys or resolve host names may still be blocked.
        runtime.shutdown_background();
        done
    }))
}

pub(super) fn runtime() -> Result<Runtime, RemoteError> {
    Builder::new_current_thread().enable_all().build().map_err(RemoteError::Runtime)
}

/// Reports an error, and returns the exit code.
pub(super) fn exit_code(done: Done) -> ExitCode {
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        // The reader has closed its end, such as `head`.
        Err(RemoteError::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            ExitCode::SUCCESS
        }
        Err(RemoteError::Client(ClientError::Refused(problem)))
            if problem.kind == ProblemKind::NoMajority =>
        {
            say_lines(problem);
            ExitCode::from(EXIT_NO_SERVER)
        }
        Err(RemoteError::Client(error)) => client_failure(error).report(),
        Err(RemoteError::Verb(failure)) => failure.report(),
        Err(error) => Failure::new(error).report(),
    }
}

/// Gives a failed request its exit code, and says what the user can do.
pub(super) fn client_failure(error: ClientError) -> Failure {
    let (exit_code, hint) = match &error {
        ClientError::NoServer(_) => (EXIT_NO_SERVER, Some("start one with `tripod serve DIR`")),
        ClientError::ForeignSocket(_) => {
            (EXIT_NO_SERVER, Some("if the server is yours, choose it with --server"))
        }
        ClientError::Unexpected { .. } => (EXIT_NO_SERVER, None),
        _ if error.is_outage() => (EXIT_NO_SERVER, None),
        ClientError::NoToken => (
            1,
            Some("create one with `tripod token add DIR NAME --role ROLE` and set TRIPOD_TOKEN"),
        ),
        ClientError::Refused(problem) => match problem.kind {
            ProblemKind::UnknownQueue => (1, Some("`tripod queues --add NAME` creates one")),
            ProblemKind::Malformed | ProblemKind::Invalid | ProblemKind::TooLarge => {
                (EXIT_USAGE, None)
            }
            _ => (1, None),
        },
        _ => (EXIT_USAGE, None),
    };
    let failure = Failure::new(error).exit_code(exit_code);
    if let Some(hint) = hint { failure.hint(hint) } else { failure }
}

/// Writes to standard output, and flushes it.
pub(super) fn print(write: impl FnOnce(&mut dyn Write) -> io::Result<()>) -> io::Result<()> {
    let mut out = BufWriter::new(io::stdout().lock());
    write(&mut out)?;
    out.flush()
}

pub(super) fn print_json(value: &impl Serialize) -> io::Result<()> {
    print(|out| write_json(out, value))
}

/// Prints a value as JSON, or else the text that `write` gives it.
pub(super) fn print_as(
    is_json: bool,
    value: &impl Serialize,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<()> {
    if is_json { print_json(value) } else { print(write) }
}

pub(super) fn write_json(out: &mut dyn Write, value: &impl Serialize) -> io::Result<()> {
    let mut line = serde_json::to_string(value)?;
    // A payload is raw JSON and may span lines. Line breaks inside strings are escaped, so it is safe to replace the
    // others.
    if line.contains(['\n', '\r']) {
        line = line.replace(['\n', '\r'], " ");
    }
    writeln!(out, "{line}")
}

/// Writes a table; nothing if it has no rows.
pub(super) fn write_table<const N: usize>(
    out: &mut dyn Write,
    head: [&str; N],
    rows: impl Iterator<Item = [Cell; N]>,
) -> io::Result<()> {
    let rows: Vec<_> = rows.collect();
    if rows.is_empty() {
        return Ok(());
    }
    let table = Table::begin(out, head, &rows)?;
    rows.iter().try_for_each(|row| table.write_row(out, row))
}
