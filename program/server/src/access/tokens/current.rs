//! The server's copy of the tokens, from the file in its directory or from the settings of its
//! cluster.
//!
//! A new request sees changes of the file after at most 0.1 s. An open request waits for
//! [`Tokens::changes`], for which [`Tokens::follow`] reads the file even without new requests.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::watch;
use tripod::queue::cluster::Cluster;

use super::sessions::{SessionCreator, Sessions};
use super::{Role, Token, TokenError, TokenSet, hash, is_same_hash, path, read};

/// If the server's copy of the tokens is older than this when a request arrives, the file is
/// checked for changes first. In a cluster, a member whose state may be older than this catches up
/// even before a request that only writes.
pub(crate) const AGE_MAX: Duration = Duration::from_millis(100);

/// How often the background task checks the tokens for changes.
const FOLLOW_EVERY: Duration = Duration::from_millis(250);

/// The current tokens of a single server or of a cluster.
#[derive(Debug)]
pub(crate) struct Tokens {
    source: TokenSource,
    known: RwLock<CachedTokens>,
    changes: watch::Sender<()>,
    /// The dashboard sessions of browsers, whose session tokens are not in the list of tokens.
    pub(crate) sessions: Sessions,
}

#[derive(Debug)]
struct CachedTokens {
    tokens: Vec<Arc<Token>>,
    is_open: bool,
    version: Option<Version>,
    checked_at: Instant,
    /// Whether an unreadable file was already logged.
    is_reported: bool,
}

#[derive(Debug)]
enum TokenSource {
    File(PathBuf),
    Cluster(Cluster),
}

/// A value that changes whenever the tokens change.
#[derive(Debug, PartialEq, Eq)]
enum Version {
    /// The inode and the modification time of the file. Every change creates a new file.
    File(u64, SystemTime),
    Settings(Arc<[u8]>),
}

impl TokenSource {
    fn version(&self) -> Option<Version> {
        match self {
            Self::File(path) => fs::metadata(path)
                .and_then(|file| Ok(Version::File(file.ino(), file.modified()?)))
                .ok(),
            Self::Cluster(cluster) => {
                Some(cluster.settings()).filter(|text| !text.is_empty()).map(Version::Settings)
            }
        }
    }

    fn read(&self) -> Result<TokenSet, TokenError> {
        match self {
            // Losing the file, perhaps with its directory, must not open the server.
            Self::File(path) => read(path)?.ok_or_else(|| TokenError::Gone { path: path.clone() }),
            Self::Cluster(cluster) => Ok(serde_json::from_slice(&cluster.settings())?),
        }
    }
}

impl Tokens {
    pub(crate) fn open(directory: &Path) -> Result<Self, TokenError> {
        let source = TokenSource::File(path(directory));
        // Read the version before the contents, so that a change in between is noticed next time.
        let version = source.version();
        Ok(Self::new(source, TokenSet::in_directory(directory)?, version))
    }

    /// The tokens of a cluster. All requests that need one are refused until the member has
    /// received them.
    pub(crate) fn of(cluster: Cluster) -> Self {
        let none = TokenSet { tokens: Vec::new(), is_open: false };
        Self::new(TokenSource::Cluster(cluster), none, None)
    }

    fn new(source: TokenSource, stored: TokenSet, version: Option<Version>) -> Self {
        Self {
            source,
            known: RwLock::new(CachedTokens::new(stored, version)),
            changes: watch::Sender::new(()),
            sessions: Sessions::default(),
        }
    }

    /// The current tokens, in the format of the file.
    pub(crate) fn export(&self) -> Vec<u8> {
        self.reload();
        let known = self.read_lock();
        let tokens = known.tokens.iter().map(|token| Token::clone(token)).collect();
        serde_json::to_vec(&TokenSet { tokens, is_open: known.is_open })
            .expect("all keys are strings")
    }

    /// Whether there are no tokens.
    pub(crate) fn is_empty(&self) -> bool {
        self.known().tokens.is_empty()
    }

    /// Whether requests need no token: there never was one, or the owner has allowed it.
    pub(crate) fn is_open(&self) -> bool {
        self.known().is_open
    }

    /// Returns the token with this text.
    pub(crate) fn find(&self, text: &str) -> Option<Arc<Token>> {
        self.find_hash(&hash(text))
    }

    /// Returns the hash of `text` if it is a session token.
    pub(crate) fn find_session(&self, text: &str) -> Option<Arc<str>> {
        let hash = hash(text);
        self.sessions.sponsor(&hash).map(|_| hash.into())
    }

    /// Whether a browser is still signed in, by the hash of its token.
    pub(crate) fn has_session(&self, hash: &str) -> bool {
        match self.sessions.sponsor(hash) {
            Some(SessionCreator::Owner) => true,
            Some(SessionCreator::Token(hash)) => {
                self.find_hash(&hash).is_some_and(|token| token.roles.contains(&Role::Admin))
            }
            None => false,
        }
    }

    /// Returns the current state of the token with this hash; `None` if it was removed.
    pub(crate) fn find_hash(&self, hash: &str) -> Option<Arc<Token>> {
        self.known().tokens.iter().find(|token| is_same_hash(&token.sha256, hash)).cloned()
    }

    /// Receives all changes from now on, while [`follow`](Self::follow) runs.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    /// Checks the tokens for changes at regular intervals; never completes.
    pub(crate) async fn follow(&self) {
        loop {
            tokio::time::sleep(FOLLOW_EVERY).await;
            self.reload();
        }
    }

    fn known(&self) -> RwLockReadGuard<'_, CachedTokens> {
        let known = self.read_lock();
        let is_current = match self.source {
            TokenSource::File(_) => known.checked_at.elapsed() < AGE_MAX,
            TokenSource::Cluster(_) => known.version == self.source.version(),
        };
        if is_current {
            return known;
        }
        drop(known);
        self.reload();
        self.read_lock()
    }

    fn read_lock(&self) -> RwLockReadGuard<'_, CachedTokens> {
        self.known.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn reload(&self) {
        let mut known = self.known.write().unwrap_or_else(PoisonError::into_inner);
        let version = self.source.version();
        known.checked_at = Instant::now();
        if version == known.version {
            return;
        }
        match self.source.read() {
            Ok(stored) => {
                *known = CachedTokens::new(stored, version);
                drop(known);
                self.changes.send_replace(());
            }
            Err(error) if !known.is_reported => {
                known.is_reported = true;
                tracing::warn!(%error,
                    "cannot read the changed tokens; the previous ones stay valid");
            }
            Err(_) => {}
        }
    }
}

impl CachedTokens {
    fn new(stored: TokenSet, version: Option<Version>) -> Self {
        Self {
            is_open: stored.is_open && stored.tokens.is_empty(),
            tokens: stored.tokens.into_iter().map(Arc::new).collect(),
            version,
            checked_at: Instant::now(),
            is_reported: false,
        }
    }
}
