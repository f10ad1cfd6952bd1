//! The commands that use the budget of this machine. A server does not know the commands of
//! `share`, `map` and `run`.

use tripod_client::ClientError;
use tripod_machine::ledger::Settings;
use tripod_share::Listing;
use tripod_text::failure::Failure;

use super::EXIT_NO_SERVER;

/// The hint that tells the user where to see the commands of this machine.
pub(crate) const POINTER: &str =
    "`tripod top` and `tripod share ls` show the commands that run on this machine";

#[derive(Debug, thiserror::Error)]
#[error("{0}; {POINTER}")]
struct OnlyCommands(ClientError);

/// Reads the commands from the ledger. If that fails, the error is shown in place of the totals,
/// since a server can be watched without the ledger.
pub(crate) fn read() -> Listing {
    let listing = Settings::load().map_err(Failure::new).and_then(Listing::read);
    listing.unwrap_or_else(|failure| Listing { totals: failure.to_string(), rows: Vec::new() })
}

pub(crate) fn exist() -> bool {
    !read().rows.is_empty()
}

/// Converts `error` to a failure. If there is no server but local commands run, the message points
/// to those commands instead of advising to start a server.
pub(crate) fn failure_with_pointer(error: ClientError) -> Failure {
    if matches!(error, ClientError::NoServer(_)) && exist() {
        Failure::new(OnlyCommands(error)).exit_code(EXIT_NO_SERVER)
    } else {
        error.into()
    }
}
