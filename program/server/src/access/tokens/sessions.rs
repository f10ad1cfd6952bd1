//! The sessions of the dashboard: single-use codes, and the session tokens that they are exchanged
//! for.
//!
//! Sessions are kept in memory only. They do not count as tokens of the server, so a server without
//! tokens stays open.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::{TokenError, hash, is_same_hash, new_text};

const CODE_AGE: Duration = Duration::from_secs(30);

/// How long a browser stays signed in.
pub(crate) const SESSION_AGE: Duration = Duration::from_secs(12 * 60 * 60);

/// The maximum number of codes and session tokens. Beyond it, the oldest are dropped.
const COUNT_MAX: usize = 1_000;

/// The caller who created the code of a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum SessionCreator {
    /// The owner of the server, through the socket.
    Owner,
    /// The client whose token has this hash. Removing that token ends the session.
    Token(Arc<str>),
}

/// The valid codes and session tokens.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<Vec<SessionEntry>>);

#[derive(Debug)]
struct SessionEntry {
    hash: String,
    sponsor: SessionCreator,
    is_code: bool,
    until: Instant,
}

impl Sessions {
    /// Creates a code to sign in with.
    pub(crate) fn new_code(&self, sponsor: SessionCreator) -> Result<String, TokenError> {
        self.add(sponsor, true, CODE_AGE)
    }

    /// Exchanges a code for a token; `None` if the code was used before, or is too old.
    pub(crate) fn redeem(&self, code: &str) -> Result<Option<String>, TokenError> {
        let code = hash(code);
        let is_match = |entry: &mut SessionEntry| entry.is_code && is_same_hash(&entry.hash, &code);
        let entry = self.entries().extract_if(.., is_match).next();
        entry.map(|entry| self.add(entry.sponsor, false, SESSION_AGE)).transpose()
    }

    /// Returns the sponsor of the session token with this hash; `None` if it is not valid.
    pub(crate) fn sponsor(&self, hash: &str) -> Option<SessionCreator> {
        let entries = self.entries();
        let found = entries.iter().find(|entry| !entry.is_code && is_same_hash(&entry.hash, hash));
        found.map(|entry| entry.sponsor.clone())
    }

    fn add(
        &self,
        sponsor: SessionCreator,
        is_code: bool,
        age: Duration,
    ) -> Result<String, TokenError> {
        let text = new_text()?;
        let mut entries = self.entries();
        if entries.len() == COUNT_MAX {
            entries.remove(0);
        }
        let until = Instant::now() + age;
        entries.push(SessionEntry { hash: hash(&text), sponsor, is_code, until });
        Ok(text)
    }

    /// Drops the expired entries, and returns the others.
    fn entries(&self) -> MutexGuard<'_, Vec<SessionEntry>> {
        let mut entries = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        entries.retain(|entry| entry.until > now);
        entries
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_works_once_and_is_not_a_token() {
        let sessions = Sessions::default();
        let sponsor = SessionCreator::Token("hash".into());
        let code = sessions.new_code(sponsor.clone()).unwrap();
        assert_eq!(sessions.sponsor(&hash(&code)), None);
        let token = sessions.redeem(&code).unwrap().unwrap();
        assert_eq!(sessions.sponsor(&hash(&token)), Some(sponsor));
        assert_eq!(sessions.sponsor(&hash("tripod_")), None);
        assert_eq!(sessions.redeem(&code).unwrap(), None);
        assert_eq!(sessions.redeem(&token).unwrap(), None);
    }

    #[test]
    fn expired_codes_and_tokens_are_refused() {
        let sessions = Sessions::default();
        let code = sessions.add(SessionCreator::Owner, true, Duration::ZERO).unwrap();
        assert_eq!(sessions.redeem(&code).unwrap(), None);
        let token = sessions.add(SessionCreator::Owner, false, Duration::ZERO).unwrap();
        assert_eq!(sessions.sponsor(&hash(&token)), None);
    }

    #[test]
    fn many_codes_take_no_more_memory() {
        let sessions = Sessions::default();
        (0..COUNT_MAX + 5).for_each(|_| _ = sessions.new_code(SessionCreator::Owner).unwrap());
        assert_eq!(sessions.entries().len(), COUNT_MAX);
    }
}
