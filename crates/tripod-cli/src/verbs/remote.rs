//! Shared code of the verbs that send requests to a server: options, exit codes and hints, and
//! printing.
//!
//! With `--json`, these verbs print the types of `tripod-api` as the server sent them.

use std::io::{self, Write};

use serde::Serialize;
use tokio::runtime::{Builder, Runtime};
use tripod_api::ProblemKind;
use tripod_client::ClientError;
use tripod_text::console::EXIT_USAGE;
use tripod_text::failure::{Failure, OutputError, VerbResult};
use tripod_text::table::{Cell, Table};

use super::output::{print, print_json, write_json};
pub(super) use server_args::ServerArgs;

pub(super) mod bulk;
pub(super) mod display;
pub(super) mod filter;
pub(super) mod local_commands;
mod server_args;
pub(super) mod time;

/// The end of the help for the verbs that have no text of their own there.
pub(super) const EXIT_CODES: &str = "\
Exit codes: 0 done, 1 a task failed or was not found, 2 bad usage, 3 server unreachable.";

/// The exit code if the server is unreachable or gives no usable answer, or if its cluster has no
/// majority.
const EXIT_NO_SERVER: u8 = 3;

pub(super) const TOKEN_HINT: &str =
    "create one with `tripod token add DIR NAME --role ROLE` and set TRIPOD_TOKEN";
pub(super) const QUEUE_HINT: &str = "`tripod queues --add NAME` creates one";

#[derive(Debug, thiserror::Error)]
#[error("cannot start: {0}")]
pub(super) struct RuntimeError(pub(super) io::Error);

/// Runs an async verb. A [`ClientError`] that the verb passes on with `?` gets its exit code and
/// hint here.
pub(super) fn block_on(verb: impl Future<Output = VerbResult>) -> VerbResult {
    runtime()?.block_on(verb).map_err(|failure| failure.map_error(client_failure))
}

/// A runtime that starts no threads, so that a server can be reached even when the system has no
/// thread left. Blocking work needs [`tripod_runner::runtime`].
pub(super) fn runtime() -> Result<Runtime, RuntimeError> {
    Builder::new_current_thread().enable_all().build().map_err(RuntimeError)
}

/// Gives a failed request its exit code, and says what the user can do.
pub(super) fn client_failure(error: ClientError) -> Failure {
    let (exit_code, hint) = match &error {
        // The server lists the missing members and the remedies on several lines.
        ClientError::Refused(problem) if problem.kind == ProblemKind::NoMajority => {
            return Failure::new(problem.clone()).exit_code(EXIT_NO_SERVER).multiline();
        }
        ClientError::NoServer(_) => (EXIT_NO_SERVER, Some("start one with `tripod serve DIR`")),
        ClientError::ForeignSocket(_) => {
            (EXIT_NO_SERVER, Some("if the server is yours, choose it with --server"))
        }
        ClientError::Unexpected { .. } => (EXIT_NO_SERVER, None),
        _ if error.is_outage() => (EXIT_NO_SERVER, None),
        ClientError::NoToken => (1, Some(TOKEN_HINT)),
        ClientError::Refused(problem) => match problem.kind {
            ProblemKind::UnknownQueue => (1, Some(QUEUE_HINT)),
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

/// Prints `value` as JSON, or else the text that `write` produces.
pub(super) fn print_as(
    is_json: bool,
    value: &impl Serialize,
    write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> Result<(), OutputError> {
    if is_json { print_json(value) } else { print(write) }
}

/// Prints `items` as lines of JSON, or else as a table.
pub(super) fn print_list<T: Serialize, const N: usize>(
    is_json: bool,
    items: &[T],
    head: [&'static str; N],
    row: impl Fn(&T) -> [Cell; N],
) -> Result<(), OutputError> {
    if is_json {
        return print(|out| items.iter().try_for_each(|item| write_json(out, item)));
    }
    print(|out| Table::new(head).write(out, items.iter().map(row)))
}
