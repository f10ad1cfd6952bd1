//! Why a server did not start, or stopped by itself.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use tripod::queue::QueueError;
use tripod_machine::ledger::settings::SettingsError;
use tripod_os::socket::SocketError;
use tripod_text::pem::PemError;
use tripod_text::printable::one_line;

use crate::access::tokens::TokenError;
use crate::members::{JoinError, MemberError};

/// Why a server did not start, or stopped by itself.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Tokens(#[from] TokenError),
    #[error(transparent)]
    Socket(#[from] SocketError),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error(transparent)]
    Join(#[from] JoinError),
    #[error(transparent)]
    Settings(#[from] SettingsError),
    #[error("this member was removed from its cluster; to join again, use an empty directory")]
    Removed,
    #[error(
        "{}, or a directory above it, was created by another user in a shared directory, so its \
         tasks may not be yours; choose another directory",
        one_line(.0)
    )]
    Planted(PathBuf),
    #[error(
        "{0} belongs to a member of a cluster, but the file that marks it as one is damaged or gone"
    )]
    Unmarked(PathBuf),
    #[error("{0} is not a member of a cluster")]
    MemberRequired(PathBuf),
    #[error(
        "{directory} is empty, but was a member of a cluster; is its volume mounted? To begin a new single server there, remove {note}"
    )]
    MemberMissing { directory: PathBuf, note: PathBuf },
    #[error("{0} has no data of a server")]
    DataRequired(PathBuf),
    #[error("cannot listen on {address}: {error}")]
    Listen { address: SocketAddr, error: io::Error },
    /// The address is reachable from other machines, so it needs both tokens and TLS, and at least
    /// one of them is missing.
    #[error("{address} is reachable from other machines")]
    Insecure { address: SocketAddr, is_new_cluster: bool },
    #[error("the memory budget is too small")]
    BudgetTooSmall,
    #[error("cannot start: {0}")]
    System(#[from] io::Error),
    #[error("{0}; restart the server to continue with the data on disk")]
    Failed(QueueError),
}

/// Why a certificate and its key cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("cannot read the private key from {path}: {error}")]
    Key { path: PathBuf, error: PemError },
    #[error("cannot read certificates from {path}: {error}")]
    Certificate { path: PathBuf, error: PemError },
    #[error("the certificate {certificate} does not match the key {key}: {error}")]
    Mismatch { certificate: PathBuf, key: PathBuf, error: rustls::Error },
}
