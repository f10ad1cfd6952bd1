//! The tokens of a cluster, which are its settings. `tripod token` changes them through the socket of a member.

use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, io};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tripod::queue::cluster::FOLDER;
use tripod_api::ProblemKind;

use super::{Role, Stored, Token, TokenError, hash, path, read};
use crate::client::{ClientError, members};

pub(crate) const ROUTE: &str = "/v1/cluster/tokens";

/// Enough for 5,000 tokens.
const CHARS_MAX: usize = 1 << 20;

/// A change of the tokens of a cluster.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct Replacement {
    /// The text that was read. If the cluster has another by now, nothing changes.
    #[schemars(length(max = CHARS_MAX))]
    pub(crate) old: String,
    /// The new text, as in the file `tokens.json`.
    #[schemars(length(max = CHARS_MAX))]
    pub(crate) new: String,
}

impl Replacement {
    pub(crate) fn check(&self) -> serde_json::Result<()> {
        serde_json::from_str::<Stored>(&self.new).map(drop)
    }
}

/// The tokens of a single server, for its cluster.
pub(crate) fn export(directory: &Path) -> Result<Vec<u8>, TokenError> {
    export_with(directory, &[])
}

/// The same with more tokens, which are named for their roles.
pub(crate) fn export_with(
    directory: &Path,
    more: &[(Role, String)],
) -> Result<Vec<u8>, TokenError> {
    let mut stored = read(&path(directory))?.unwrap_or(Stored::NEVER);
    for (role, text) in more {
        let (name, added_at) = (role.as_str().to_owned(), SystemTime::now().into());
        stored.tokens.retain(|token| token.name != name);
        stored.tokens.push(Token { name, roles: vec![*role], added_at, sha256: hash(text) });
        stored.is_open = false;
    }
    Ok(serde_json::to_vec(&stored)?)
}

/// Notes in the directory of a member where its socket is.
pub(crate) fn link_socket(directory: &Path, socket: &Path) -> io::Result<()> {
    let _ = fs::remove_file(link(directory));
    std::os::unix::fs::symlink(std::path::absolute(socket)?, link(directory))
}

fn link(directory: &Path) -> PathBuf {
    directory.join(FOLDER).join("socket")
}

/// Once the member has stopped, another server may have its socket.
fn socket(directory: &Path) -> Result<PathBuf, TokenError> {
    fs::read_link(link(directory))
        .ok()
        .filter(|_| crate::data::is_in_use(directory))
        .ok_or(TokenError::Stopped)
}

pub(super) fn fetch(directory: &Path) -> Result<Stored, TokenError> {
    Ok(serde_json::from_str(&members::tokens(socket(directory)?)?)?)
}

pub(super) fn change<T>(
    directory: &Path,
    change: impl Fn(&mut Stored) -> Result<T, TokenError>,
) -> Result<T, TokenError> {
    loop {
        let old = members::tokens(socket(directory)?)?;
        let mut stored = serde_json::from_str(&old)?;
        let changed = change(&mut stored)?;
        match members::replace_tokens(
            socket(directory)?,
            &Replacement { old, new: serde_json::to_string(&stored)? },
        ) {
            // Another change came first.
            Err(ClientError::Refused(problem)) if problem.kind == ProblemKind::Membership => {}
            done => return Ok(done.map(|()| changed)?),
        }
    }
}
