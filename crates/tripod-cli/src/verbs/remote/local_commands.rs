//! The commands that use the budget of this machine. A server does not know those of `share`, `map` and `run`.

use tripod_client::ClientError;
use tripod_machine::ledger::Settings;
use tripod_share::Listing;
use tripod_text::failure::Failure;

use super::EXIT_NO_SERVER;

/// Where to find them.
pub(crate) const POINTER: &str =
    "`tripod top` and `tripod share ls` show the commands that run on this machine";

#[derive(Debug, thiserror::Error)]
#[error("{0}; {POINTER}")]
struct OnlyCommands(ClientError);

/// Reads the ledger. A problem with it is only shown in place of the totals, since a server can be watched without it.
pub(crate) fn read() -> Listing {
    let listing = Settings::load().map_err(Failure::new).and_then(Listing::read);
    listing.unwrap_or_else(|failure| Listing { totals: failure.to_string(), rows: Vec::new() })
}

pub(crate) fn exist() -> bool {
    !read().rows.is_empty()
}

/// If there is no server but commands run, points to them instead of advising to start one.
pub(crate) fn point_from(error: ClientError) -> Failure {
    if matches!(error, ClientError::NoServer(_)) && exist() {
        Failure::new(OnlyCommands(error)).exit_code(EXIT_NO_SERVER)
    } else {
        error.into()
    }
}
