//! The configuration of a server.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use crate::members::{FirstToken, Invitation, Peers};

/// The configuration of a server. The help of `tripod serve` gives the defaults.
#[derive(Debug)]
pub struct Options {
    pub directory: PathBuf,
    pub listen: SocketAddr,
    pub socket: PathBuf,
    /// The PEM files of the certificate chain and of its private key.
    pub tls_files: Option<(PathBuf, PathBuf)>,
    /// Whether other machines may connect without TLS and tokens.
    pub allow_insecure: bool,
    pub command_memory_bytes: Option<u64>,
    pub jobs: Option<NonZeroUsize>,
    pub queue_memory_bytes: Option<u64>,
    pub require: Option<Requirement>,
    pub member: MemberOptions,
}

/// How a server becomes a member of a cluster, and runs as one.
#[derive(Debug)]
pub struct MemberOptions {
    /// The servers to form a cluster with. They all have the same secret.
    pub peers: Option<Peers>,
    pub secret_file: Option<PathBuf>,
    pub first_tokens: Vec<FirstToken>,
    pub invitation: Option<Invitation>,
    /// Where the other members reach a new member.
    pub address: Option<String>,
    pub name: Option<String>,
    /// Where to listen for members, if not at the member's address.
    pub listen: Option<SocketAddr>,
    pub election_timeout: Duration,
}

/// What a directory must contain before its server starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// The tasks of a single server or of a member.
    Data,
    /// A member of a cluster.
    Member,
}
