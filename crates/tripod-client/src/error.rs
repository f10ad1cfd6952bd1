//! Why a request has failed.

use std::path::PathBuf;

use tripod_api::{Problem, ProblemKind};
use tripod_text::pem::PemError;
use tripod_text::printable::one_line;

use crate::Address;

/// Why a request has failed.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    #[error("no server at {0}")]
    NoServer(Address),
    #[error("cannot reach the server at {0}: the socket may belong to another user")]
    ForeignSocket(Address),
    #[error("cannot reach the server at {address}: {problem}")]
    Unreachable { address: Address, problem: String },
    #[error("no member answers: {}", Vec::from_iter(.0.iter().map(Self::cause)).join("; "))]
    NoMember(Vec<Self>),
    #[error("{0}; the change may have been made, so it was not sent to another member")]
    OutcomeUnknown(Box<Self>),
    #[error("unexpected response from the server at {address}: {problem}")]
    Unexpected { address: Address, problem: String },
    #[error("the server requires a token")]
    NoToken,
    #[error("{}", one_line(&.0.detail))]
    Refused(Problem),
    #[error(
        "this system has no trusted certificates; install ca-certificates, or set SSL_CERT_FILE"
    )]
    NoCertificates,
    #[error("cannot read certificates from {path}: {error}")]
    Certificates { path: PathBuf, error: PemError },
    #[error(transparent)]
    InvalidHead(#[from] axum::http::Error),
    #[error(transparent)]
    InvalidBody(#[from] serde_json::Error),
}

impl ClientError {
    /// Whether the error may pass in a moment: no server was reached, the cluster has no majority,
    /// or a change was not confirmed. The request may still have had an effect.
    pub const fn is_outage(&self) -> bool {
        matches!(
            self,
            Self::NoServer(_)
                | Self::ForeignSocket(_)
                | Self::Unreachable { .. }
                | Self::NoMember(_)
                | Self::OutcomeUnknown(_)
                | Self::Refused(Problem {
                    kind: ProblemKind::NoMajority | ProblemKind::Unconfirmed,
                    ..
                })
        )
    }

    /// A short form of this error, for the list of members that have failed.
    fn cause(&self) -> String {
        match self {
            Self::NoServer(address) => format!("{address}: no server"),
            Self::Unreachable { address, problem } | Self::Unexpected { address, problem } => {
                format!("{address}: {problem}")
            }
            other => other.to_string(),
        }
    }
}
