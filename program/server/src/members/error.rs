//! The errors of becoming and being a member.

use std::io;
use std::path::{Path, PathBuf};

use tripod::queue::OpenError;
use tripod_api::{ANY_MEMBER, COMMAND_QUEUE};
use tripod_text::text_file::TextFileError;

use crate::access::tokens::TokenError;
use crate::directory::DirectoryError;

/// Why a directory cannot become the first member, or be opened.
#[derive(Debug, thiserror::Error)]
pub enum MemberError {
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error(transparent)]
    Tokens(#[from] TokenError),
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    #[error("cannot use {path}: {error}")]
    File { path: PathBuf, error: io::Error },
    #[error("{path} is {how}, and with it the key of this member")]
    LostKey { path: PathBuf, how: &'static str },
    #[error("{0} has lost its name and its address")]
    LostName(PathBuf),
    #[error("{0} is a member of a cluster already")]
    AlreadyMember(PathBuf),
    #[error("{0} is not a member of a cluster")]
    NotMember(PathBuf),
    #[error("the queues {COMMAND_QUEUE} and {own} cannot become one")]
    QueuesCollide { own: String },
    #[error("the name of this machine cannot be the name of a member")]
    NoName,
    #[error("cannot create a key")]
    NoKey,
}

impl MemberError {
    pub(super) fn at(path: &Path) -> impl Fn(io::Error) -> Self {
        |error| Self::File { path: path.to_owned(), error }
    }
}

/// Why a server cannot join a cluster, or form one with its peers.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    #[error(transparent)]
    Member(#[from] MemberError),
    #[error("cannot listen for members on {address}: {error}")]
    Listen { address: String, error: io::Error },
    #[error(
        "cannot join through {address}: {error}; any running member can create a new invitation"
    )]
    Refused { address: String, error: io::Error },
    #[error("{0} is a member already, perhaps of another cluster")]
    AlreadyMember(PathBuf),
    #[error(
        "{0} has tasks, schedules or tokens, which it would lose; join with an empty directory"
    )]
    NotEmpty(PathBuf),
    #[error("{0} has tasks, schedules or tokens, which only the first peer can bring along")]
    NotFirstPeer(PathBuf),
    #[error(
        "{directory} has tasks, schedules or tokens, but {peer} is in a cluster already; join with an empty \
         directory, or begin anew with empty ones on the others"
    )]
    ClusterExists { directory: PathBuf, peer: String },
    #[error("{0} is not among the peers")]
    NotAPeer(String),
    #[error("no peer has the name or an address of this machine")]
    NoLocalPeer,
    #[error("the new cluster would have no tokens")]
    NoTokens,
    #[error("cannot use {path}: {error}; `openssl rand -hex 32` prints a good secret")]
    Secret { path: PathBuf, error: SecretError },
    #[error("{0} must have one word of ASCII, and nothing else")]
    TokenNotAscii(PathBuf),
    #[error("{0} has the secret, or the role or the text of another token; each needs its own")]
    TokenReused(PathBuf),
}

/// Why a file has no usable secret or token.
#[derive(Debug, thiserror::Error)]
pub enum SecretError {
    #[error(transparent)]
    Read(#[from] TextFileError),
    #[error("it has {chars} characters, and needs {chars_min}")]
    Short { chars: usize, chars_min: usize },
}

/// Why a value could not be parsed. Each message says how to write the value.
#[derive(Debug, thiserror::Error)]
pub enum SyntaxError {
    #[error("write up to 64 letters, digits, dots and dashes, but not `{ANY_MEMBER}`")]
    Name,
    #[error("write where the other members reach this one, such as a.example or 10.0.0.1:8748")]
    Address,
    #[error("{:?}: {}", .0, Self::Address)]
    Peer(String),
    #[error("write 3 to 9 different addresses, such as a.example,b.example,c.example")]
    PeerCount,
    #[error("write read, submit, work or admin, then = and a file")]
    FirstToken,
    #[error("give the whole line that `tripod cluster invite` prints")]
    Invitation,
}
