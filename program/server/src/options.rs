//! The configuration of a server.

use std::net::SocketAddr;
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::time::Duration;

use crate::members::MemberOptions;

/// The configuration of a server. The help of `tripod serve` gives the defaults.
#[derive(Debug)]
pub struct ServerOptions {
    pub directory: PathBuf,
    pub listen: SocketAddr,
    pub socket: PathBuf,
    /// The PEM files of the certificate chain and of its private key.
    pub tls_files: Option<(PathBuf, PathBuf)>,
    /// Whether the server may listen on an address that other machines can reach, even without TLS
    /// or tokens. If the server has tokens, requests still need one.
    pub allow_insecure: bool,
    pub command_memory_bytes: Option<u64>,
    pub jobs: Option<NonZeroUsize>,
    /// How long a stopping server lets running commands continue. Then it terminates them.
    pub stop_timeout: Duration,
    pub queue_memory_bytes: Option<u64>,
    pub require: Option<Requirement>,
    pub member: MemberOptions,
}

/// The kind of data that a directory must already contain for its server to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    /// The tasks of a single server or of a member.
    Data,
    /// A member of a cluster.
    Member,
}
