//! Who has signed in to the dashboard: codes that are good once, and the tokens that they are exchanged for.
//!
//! They are only in memory, and do not count as tokens of the server: a request without one is still allowed where it
//! was before.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use aws_lc_rs::constant_time::verify_slices_are_equal;

use super::{TokenError, hash, new_text};

/// How long a code is good.
const CODE_AGE: Duration = Duration::from_secs(30);

/// How long a browser stays signed in.
pub(crate) const SESSION_AGE: Duration = Duration::from_secs(12 * 60 * 60);

/// The maximum number of codes and tokens; the oldest go first.
const COUNT_MAX: usize = 1_000;

/// Who answers for a browser that has signed in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Sponsor {
    /// The owner of the server, by its socket.
    Owner,
    /// The client with this token, by its hash. Without it, the browser is signed out.
    Token(Arc<str>),
}

/// The codes and tokens that are good now.
#[derive(Debug, Default)]
pub(crate) struct Sessions(Mutex<Vec<Pass>>);

#[derive(Debug)]
struct Pass {
    hash: String,
    sponsor: Sponsor,
    is_code: bool,
    until: Instant,
}

impl Sessions {
    /// Creates a code to sign in with.
    ///
    /// # Errors
    /// [`TokenError::NoRandomness`].
    pub(crate) fn new_code(&self, sponsor: Sponsor) -> Result<String, TokenError> {
        self.add(sponsor, true, CODE_AGE)
    }

    /// Exchanges a code for a token; `None` if it was used before, or is too old.
    ///
    /// # Errors
    /// [`TokenError::NoRandomness`].
    pub(crate) fn redeem(&self, code: &str) -> Result<Option<String>, TokenError> {
        let code = hash(code);
        let sponsor = {
            let mut passes = self.passes();
            let found = passes.iter().position(|pass| pass.is_code && pass.is(&code));
            found.map(|place| passes.remove(place).sponsor)
        };
        sponsor.map(|sponsor| self.add(sponsor, false, SESSION_AGE)).transpose()
    }

    /// Returns who answers for a token, by its hash; `None` if it is no longer good.
    pub(crate) fn sponsor(&self, hash: &str) -> Option<Sponsor> {
        let passes = self.passes();
        let found = passes.iter().find(|pass| !pass.is_code && pass.is(hash));
        found.map(|pass| pass.sponsor.clone())
    }

    fn add(&self, sponsor: Sponsor, is_code: bool, age: Duration) -> Result<String, TokenError> {
        let text = new_text()?;
        let mut passes = self.passes();
        if passes.len() == COUNT_MAX {
            passes.remove(0);
        }
        passes.push(Pass { hash: hash(&text), sponsor, is_code, until: Instant::now() + age });
        Ok(text)
    }

    /// Those that are not too old.
    fn passes(&self) -> MutexGuard<'_, Vec<Pass>> {
        let mut passes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let now = Instant::now();
        passes.retain(|pass| pass.until > now);
        passes
    }
}

impl Pass {
    /// Takes constant time, so that response times reveal nothing about a hash.
    fn is(&self, hash: &str) -> bool {
        verify_slices_are_equal(self.hash.as_bytes(), hash.as_bytes()).is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_code_is_good_once_and_is_no_token() {
        let sessions = Sessions::default();
        let sponsor = Sponsor::Token("hash".into());
        let code = sessions.new_code(sponsor.clone()).unwrap();
        assert_eq!(sessions.sponsor(&hash(&code)), None);
        let token = sessions.redeem(&code).unwrap().unwrap();
        assert_eq!(sessions.sponsor(&hash(&token)), Some(sponsor));
        assert_eq!(sessions.sponsor(&hash("tripod_")), None);
        assert_eq!(sessions.redeem(&code).unwrap(), None);
        assert_eq!(sessions.redeem(&token).unwrap(), None);
    }

    #[test]
    fn what_is_too_old_is_not_good() {
        let sessions = Sessions::default();
        let code = sessions.add(Sponsor::Owner, true, Duration::ZERO).unwrap();
        assert_eq!(sessions.redeem(&code).unwrap(), None);
        let token = sessions.add(Sponsor::Owner, false, Duration::ZERO).unwrap();
        assert_eq!(sessions.sponsor(&hash(&token)), None);
    }

    #[test]
    fn many_codes_take_no_more_memory() {
        let sessions = Sessions::default();
        (0..COUNT_MAX + 5).for_each(|_| _ = sessions.new_code(Sponsor::Owner).unwrap());
        assert_eq!(sessions.passes().len(), COUNT_MAX);
    }
}
