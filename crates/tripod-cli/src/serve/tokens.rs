//! The access tokens of a server and their roles, in `tokens.json` in its directory. Only hashes
//! are stored. A token is `tripod_` and 32 random bytes; they and the hash are written in base64url
//! without padding.
//!
//! `tripod token` writes the file, and a running server reads it again when it has changed
//! ([`current`]). A cluster keeps the same text in its log ([`shared`]).

use std::fs::{File, Metadata};
use std::io::BufReader;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fmt, io};

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use tripod::queue::cluster::is_member;
use tripod_api::Time;
use tripod_os::private;
use tripod_text::printable::one_line;

pub(super) use current::{AGE_MAX, Tokens};
pub(crate) use shared::{ROUTE, Replacement, export, export_with, link_socket};

mod current;
pub(super) mod sessions;
mod shared;

/// The file, in the directory of a server.
pub(crate) const FILE: &str = "tokens.json";

/// Its text when there is no token, and requests need one.
pub(crate) const NONE: &str = r#"{"tokens":[]}"#;

/// The role of a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    /// Read everything
    Read,
    /// Add, cancel and retry tasks
    Submit,
    /// Lease tasks and report their results
    Work,
    /// Everything, including changes of queues and commands on the machine of the server
    Admin,
}

impl Role {
    pub(super) fn allows(self, needed: Self) -> bool {
        self == needed || self == Self::Admin || needed == Self::Read
    }

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Read => "read",
            Self::Submit => "submit",
            Self::Work => "work",
            Self::Admin => "admin",
        }
    }
}

/// The stored data of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Token {
    pub(crate) name: String,
    pub(crate) roles: Vec<Role>,
    pub(crate) added_at: Time,
    /// SHA-256 of the text. A slow hash is only needed for passwords, and this has 256 random bits.
    sha256: String,
}

impl Token {
    pub(super) fn hash(&self) -> &str {
        &self.sha256
    }
}

/// The name, the roles and the creation time, separated by tabs.
impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let roles: Vec<_> = self.roles.iter().map(|role| role.as_str()).collect();
        write!(f, "{}\t{}\t{}", one_line(&self.name), roles.join(","), self.added_at)
    }
}

/// The content of the file.
#[derive(Debug, Serialize, Deserialize)]
struct Stored {
    tokens: Vec<Token>,
    /// Whether requests need no token while there is none. Without this flag, a file without tokens
    /// refuses requests: removing the last token must not open the server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_open: bool,
}

impl Stored {
    /// The state of a directory without the file, where no token was ever created.
    const NEVER: Self = Self { tokens: Vec::new(), is_open: true };
}

/// Why tokens cannot be read or changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub(crate) enum TokenError {
    #[error("cannot use {}: {error}", path.display())]
    File { path: PathBuf, error: io::Error },
    #[error("{} belongs to another user, who may know its tokens; remove it", path.display())]
    Foreign { path: PathBuf },
    #[error("token {name:?} already exists; remove it first, or choose another name")]
    Taken { name: String },
    #[error("there is no token {name:?}; `tripod token ls` lists all tokens")]
    Unknown { name: String },
    #[error("requests need a token while there are any; remove all first, with `tripod token rm`")]
    InUse,
    #[error("{} is gone", path.display())]
    Gone { path: PathBuf },
    #[error("the system gives no random numbers")]
    NoRandomness,
    #[error("the tokens of a cluster are managed through a running member; start this one first")]
    Stopped,
    #[error("cannot read the tokens of the cluster: {0}")]
    Unreadable(#[from] serde_json::Error),
    #[error(transparent)]
    Member(#[from] crate::client::ClientError),
}

/// Lists the tokens of a directory.
///
/// # Errors
/// [`TokenError::File`].
pub(crate) fn list(directory: &Path) -> Result<Vec<Token>, TokenError> {
    if let Err(error) = directory.metadata() {
        return Err(TokenError::File { path: directory.to_owned(), error });
    }
    if is_member(directory) {
        return Ok(shared::fetch(directory)?.tokens);
    }
    Ok(read(&path(directory))?.unwrap_or(Stored::NEVER).tokens)
}

/// Creates a token and returns its text, which is not stored.
///
/// # Errors
/// [`TokenError`], for example if the name is taken.
pub(crate) fn add(directory: &Path, name: &str, roles: &[Role]) -> Result<String, TokenError> {
    let text = new_text()?;
    let failed = |error| TokenError::File { path: path(directory), error };
    private::create_folders(directory).map_err(failed)?;
    change(directory, |stored| {
        if stored.tokens.iter().any(|token| token.name == name) {
            return Err(TokenError::Taken { name: name.to_owned() });
        }
        let added_at = SystemTime::now().into();
        let (name, roles) = (name.to_owned(), roles.to_vec());
        stored.tokens.push(Token { name, roles, added_at, sha256: hash(&text) });
        stored.is_open = false;
        Ok(())
    })?;
    Ok(text)
}

/// A random text, with a prefix by which secret scanners recognize it.
fn new_text() -> Result<String, TokenError> {
    let mut random = [0; 32];
    rand::fill(&mut random).map_err(|_| TokenError::NoRandomness)?;
    Ok(format!("tripod_{}", URL_SAFE_NO_PAD.encode(random)))
}

/// Removes a token, and returns how many are left. A running server refuses it after 0.1 s, and
/// ends its open requests within a second.
///
/// # Errors
/// [`TokenError`], for example if it does not exist.
pub(crate) fn remove(directory: &Path, name: &str) -> Result<usize, TokenError> {
    change(directory, |stored| {
        let place = stored.tokens.iter().position(|token| token.name == name);
        let place = place.ok_or_else(|| TokenError::Unknown { name: name.to_owned() })?;
        stored.tokens.remove(place);
        Ok(stored.tokens.len())
    })
}

/// Allows requests without a token, until one is created.
///
/// # Errors
/// [`TokenError`], for example if there are tokens.
pub(crate) fn allow_without_token(directory: &Path) -> Result<(), TokenError> {
    change(directory, |stored| {
        if !stored.tokens.is_empty() {
            return Err(TokenError::InUse);
        }
        stored.is_open = true;
        Ok(())
    })
}

/// Whether a text as that of the file has a token.
pub(crate) fn has_any(text: &[u8]) -> bool {
    serde_json::from_slice(text).is_ok_and(|stored: Stored| !stored.tokens.is_empty())
}

/// Gives the directory of a single server the tokens of a backup.
///
/// # Errors
/// [`TokenError`], if the text is not that of tokens, or the file cannot be written.
pub(crate) fn import(directory: &Path, text: &[u8]) -> Result<(), TokenError> {
    let stored: Stored = serde_json::from_slice(text)?;
    private::write_json(directory, &path(directory), &stored)
        .map_err(|error| TokenError::File { path: path(directory), error })
}

/// Changes the file, unless `change` fails.
fn change<T>(
    directory: &Path,
    change: impl Fn(&mut Stored) -> Result<T, TokenError>,
) -> Result<T, TokenError> {
    if is_member(directory) {
        return shared::change(directory, change);
    }
    let path = path(directory);
    let failed = |error| TokenError::File { path: path.clone(), error };
    let folder = File::open(directory).map_err(failed)?;
    // Otherwise, one of two simultaneous changes could be lost. The lock ends with the file handle.
    folder.lock().map_err(failed)?;
    let mut stored = read(&path)?.unwrap_or(Stored::NEVER);
    let changed = change(&mut stored)?;
    private::write_json(directory, &path, &stored).map_err(failed)?;
    Ok(changed)
}

fn path(directory: &Path) -> PathBuf {
    directory.join(FILE)
}

/// Reads the file; `None` if it does not exist.
fn read(path: &Path) -> Result<Option<Stored>, TokenError> {
    let failed = |error| TokenError::File { path: path.to_owned(), error };
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed)?,
    };
    let owner = |metadata: io::Result<Metadata>| metadata.map(|own| own.uid()).map_err(failed);
    // A user who can write this file can run commands as the server. The owner of the directory can
    // do so anyway.
    let directory = path.parent().unwrap_or(path);
    let trusted = [0, rustix::process::geteuid().as_raw(), owner(directory.metadata())?];
    if !trusted.contains(&owner(file.metadata())?) {
        return Err(TokenError::Foreign { path: path.to_owned() });
    }
    serde_json::from_reader(BufReader::new(file)).map(Some).map_err(|error| failed(error.into()))
}

fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_token_is_valid_until_removed_and_its_text_is_not_stored() {
        let directory = tempfile::tempdir().unwrap();
        let text = add(directory.path(), "ci", &[Role::Submit, Role::Work]).unwrap();
        let tokens = Tokens::open(directory.path()).unwrap();
        assert_eq!(tokens.find(&text).unwrap().roles, [Role::Submit, Role::Work]);
        assert!(tokens.find(&text[1..]).is_none());
        assert!(!fs::read_to_string(path(directory.path())).unwrap().contains(&text[7..]));
        assert!(matches!(add(directory.path(), "ci", &[]), Err(TokenError::Taken { .. })));

        remove(directory.path(), "ci").unwrap();
        assert!(matches!(remove(directory.path(), "ci"), Err(TokenError::Unknown { .. })));
        while tokens.find(&text).is_some() {
            std::thread::yield_now();
        }
    }

    #[test]
    fn removing_the_last_token_does_not_open_the_server() {
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let is_open = || Tokens::open(directory).unwrap().is_open();
        assert!(is_open(), "no token was ever made");
        add(directory, "ci", &[Role::Read]).unwrap();
        assert!(matches!(allow_without_token(directory), Err(TokenError::InUse)));
        assert!(!is_open());
        assert_eq!(remove(directory, "ci").unwrap(), 0);
        assert!(!is_open());
        allow_without_token(directory).unwrap();
        assert!(is_open());
        add(directory, "ci", &[Role::Read]).unwrap();
        assert!(!is_open());

        // The format of release 0.1.0.
        fs::write(path(directory), r#"{ "tokens": [] }"#).unwrap();
        assert!(!is_open());
    }

    #[test]
    fn losing_the_file_does_not_open_the_server() {
        let directory = tempfile::tempdir().unwrap();
        let text = add(directory.path(), "ci", &[Role::Read]).unwrap();
        let tokens = Tokens::open(directory.path()).unwrap();
        fs::remove_file(path(directory.path())).unwrap();
        tokens.reload();
        assert!(!tokens.is_open() && tokens.find(&text).is_some());
    }

    #[test]
    fn roles_include_read_and_admin_includes_all() {
        let all = [Role::Read, Role::Submit, Role::Work, Role::Admin];
        let allowed = all.map(|role| all.map(|needed| role.allows(needed)));
        let [no, yes] = [false, true];
        let expected =
            [[yes, no, no, no], [yes, yes, no, no], [yes, no, yes, no], [yes, yes, yes, yes]];
        assert_eq!(allowed, expected);
    }
}
