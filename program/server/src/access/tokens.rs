//! The access tokens of a server and their roles, in `tokens.json` in its directory. Only hashes
//! are stored. A token is `tripod_` and 32 random bytes. Both the bytes and the hash are in
//! base64url without padding.
//!
//! `tripod token` writes the file, and a running server reads it again when it has changed
//! ([`current`]). A cluster keeps the same text in its log ([`cluster`]).

use std::fs::File;
use std::io::{self, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use tripod_api::Time;
use tripod_os::private;

pub use cluster::Replacement;
pub(crate) use cluster::export;
pub(crate) use current::{AGE_MAX, Tokens};

mod cluster;
mod current;
pub(crate) mod sessions;

/// The name of the file in the directory of a server.
pub const FILE: &str = "tokens.json";

/// The content of the file when no token exists, but requests need one.
pub(crate) const NONE: &str = r#"{"tokens":[]}"#;

/// The role of a token. The help of `tripod token add` says what each allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
#[serde(rename_all = "lowercase")]
#[strum(serialize_all = "lowercase")]
pub enum Role {
    Read,
    Submit,
    Work,
    Admin,
}

impl Role {
    pub const ALL: [Self; 4] = [Self::Read, Self::Submit, Self::Work, Self::Admin];

    /// Parses the name of a role, ignoring letter case.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|role| role.as_str().eq_ignore_ascii_case(name))
    }

    pub(crate) fn allows(self, needed: Self) -> bool {
        self == needed || self == Self::Admin || needed == Self::Read
    }

    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// The stored data of a token.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Token {
    pub name: String,
    pub roles: Vec<Role>,
    pub added_at: Time,
    /// The SHA-256 of the token's text. A slow hash is only needed for passwords, and a token has
    /// 256 random bits.
    pub(super) sha256: String,
}

/// The tokens of a server, as they are stored.
#[derive(Debug, Serialize, Deserialize)]
pub struct TokenSet {
    pub tokens: Vec<Token>,
    /// Whether requests need no token while there is none. Without this flag, a file without tokens
    /// refuses requests: removing the last token must not open the server.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_open: bool,
}

/// Why tokens cannot be read or changed.
#[derive(Debug, thiserror::Error)]
pub enum TokenError {
    #[error("cannot use {path}: {error}")]
    File { path: PathBuf, error: io::Error },
    #[error("{path} belongs to another user, who may know its tokens; remove it")]
    Foreign { path: PathBuf },
    #[error("token {name:?} already exists; remove it first, or choose another name")]
    Taken { name: String },
    #[error("there is no token {name:?}")]
    Unknown { name: String },
    #[error("requests need a token while there are any")]
    InUse,
    #[error("{path} is gone")]
    Gone { path: PathBuf },
    #[error("the system gives no random numbers")]
    NoRandomness,
    #[error("cannot read the tokens of the cluster: {0}")]
    Unreadable(#[from] serde_json::Error),
}

impl TokenSet {
    /// Reads the tokens of a single server.
    pub fn read(directory: &Path) -> Result<Self, TokenError> {
        directory.metadata().map_err(|error| TokenError::File { path: directory.into(), error })?;
        Self::in_directory(directory)
    }

    /// Reads the tokens of a directory. A directory without the file has never had a token, so its
    /// requests need none.
    fn in_directory(directory: &Path) -> Result<Self, TokenError> {
        Ok(read(&path(directory))?.unwrap_or(Self { tokens: Vec::new(), is_open: true }))
    }

    /// Creates a token and returns its text, which is not stored.
    pub fn add(&mut self, name: &str, roles: &[Role]) -> Result<String, TokenError> {
        if self.tokens.iter().any(|token| token.name == name) {
            return Err(TokenError::Taken { name: name.to_owned() });
        }
        let text = new_text()?;
        self.insert(name, roles, &text);
        Ok(text)
    }

    fn insert(&mut self, name: &str, roles: &[Role], text: &str) {
        let name = name.to_owned();
        let roles = roles.to_vec();
        let added_at = SystemTime::now().into();
        self.tokens.push(Token { name, roles, added_at, sha256: hash(text) });
        self.is_open = false;
    }

    /// Removes a token, and returns how many are left.
    pub fn remove(&mut self, name: &str) -> Result<usize, TokenError> {
        let index = self.tokens.iter().position(|token| token.name == name);
        self.tokens.remove(index.ok_or_else(|| TokenError::Unknown { name: name.to_owned() })?);
        Ok(self.tokens.len())
    }

    /// Whether requests need no token.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Allows requests without a token, until one is created.
    pub fn allow_without_token(&mut self) -> Result<(), TokenError> {
        if !self.tokens.is_empty() {
            return Err(TokenError::InUse);
        }
        self.is_open = true;
        Ok(())
    }
}

/// Creates the random text of a token or a sign-in code, with a prefix by which secret scanners
/// recognize it.
fn new_text() -> Result<String, TokenError> {
    let mut random = [0; 32];
    rand::fill(&mut random).map_err(|_| TokenError::NoRandomness)?;
    Ok(format!("tripod_{}", URL_SAFE_NO_PAD.encode(random)))
}

/// Whether `text`, in the format of the file, contains a token.
pub(crate) fn has_any(text: &[u8]) -> bool {
    serde_json::from_slice(text).is_ok_and(|stored: TokenSet| !stored.tokens.is_empty())
}

/// Gives the directory of a single server the tokens of a backup.
pub(crate) fn import(directory: &Path, text: &[u8]) -> Result<(), TokenError> {
    let stored: TokenSet = serde_json::from_slice(text)?;
    private::write_json(directory, &path(directory), &stored)
        .map_err(|error| TokenError::File { path: path(directory), error })
}

/// Changes the tokens of a single server, unless `change` fails.
pub fn change_file<T>(
    directory: &Path,
    change: impl Fn(&mut TokenSet) -> Result<T, TokenError>,
) -> Result<T, TokenError> {
    let path = path(directory);
    let failed = |error| TokenError::File { path: path.clone(), error };
    let folder = File::open(directory).map_err(failed)?;
    // Without the lock, one of two simultaneous changes could be lost. Closing the file unlocks it.
    folder.lock().map_err(failed)?;
    let mut stored = TokenSet::in_directory(directory)?;
    let changed = change(&mut stored)?;
    private::write_json(directory, &path, &stored).map_err(failed)?;
    Ok(changed)
}

fn path(directory: &Path) -> PathBuf {
    directory.join(FILE)
}

/// Reads the file; `None` if it does not exist.
fn read(path: &Path) -> Result<Option<TokenSet>, TokenError> {
    let failed = |error| TokenError::File { path: path.to_owned(), error };
    let file = match File::open(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        file => file.map_err(failed)?,
    };
    let metadata = file.metadata().map_err(failed)?;
    // A user who can write this file can run commands as the server. The owner of the directory can
    // do so anyway.
    let directory = path.parent().unwrap_or(path).metadata().map_err(failed)?;
    if !private::is_own(&metadata) && ![0, directory.uid()].contains(&metadata.uid()) {
        return Err(TokenError::Foreign { path: path.to_owned() });
    }
    serde_json::from_reader(BufReader::new(file)).map(Some).map_err(|error| failed(error.into()))
}

fn hash(text: &str) -> String {
    URL_SAFE_NO_PAD.encode(digest(&SHA256, text.as_bytes()))
}

/// Compares in constant time, so that response times reveal nothing about a hash.
fn is_same_hash(one: &str, other: &str) -> bool {
    verify_slices_are_equal(one.as_bytes(), other.as_bytes()).is_ok()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::fs;

    use tripod_testing::wait_until;

    use super::*;

    fn add(directory: &Path, name: &str, roles: &[Role]) -> Result<String, TokenError> {
        change_file(directory, |tokens| tokens.add(name, roles))
    }

    fn remove(directory: &Path, name: &str) -> Result<usize, TokenError> {
        change_file(directory, |tokens| tokens.remove(name))
    }

    #[test]
    fn a_token_is_valid_until_removed_and_its_text_is_not_stored() {
        let directory = tempfile::tempdir().unwrap();
        let text = add(directory.path(), "ci", &[Role::Submit, Role::Work]).unwrap();
        let tokens = Tokens::open(directory.path()).unwrap();
        assert_eq!(tokens.find(&text).unwrap().roles, [Role::Submit, Role::Work]);
        assert!(tokens.find(&text[1..]).is_none());
        assert!(!fs::read_to_string(path(directory.path())).unwrap().contains(&text[7..]));
        assert_matches!(add(directory.path(), "ci", &[]), Err(TokenError::Taken { .. }));

        remove(directory.path(), "ci").unwrap();
        assert_matches!(remove(directory.path(), "ci"), Err(TokenError::Unknown { .. }));
        wait_until(|| tokens.find(&text).is_none());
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
        let allowed = Role::ALL.map(|role| Role::ALL.map(|needed| role.allows(needed)));
        let [no, yes] = [false, true];
        let expected =
            [[yes, no, no, no], [yes, yes, no, no], [yes, no, yes, no], [yes, yes, yes, yes]];
        assert_eq!(allowed, expected);
    }
}
