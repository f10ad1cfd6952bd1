//! Detects whether the variables of a task have changed since it was logged.
//!
//! Their values may be secret, so the log contains only a hash of them, with a salt for each task.
//! So equal values have different hashes, and precomputed hashes are useless.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

const SALT_BYTES: usize = 16;

/// The names and values of a task's variables.
pub type Variables = [(OsString, OsString)];

/// The salt and the hash of `variables`; `None` if there are none.
pub fn hash(variables: &Variables) -> Option<String> {
    if variables.is_empty() {
        return None;
    }
    let mut salt = [0; SALT_BYTES];
    // If no salt is available, the task gets no hash. Its variables then count as changed, so a
    // resumed run runs it again.
    tripod_os::random::fill(&mut salt).ok()?;
    let tag = tag(&salt, variables).finalize().into_bytes();
    Some(STANDARD.encode([&salt[..], &tag].concat()))
}

/// Whether `hash` belongs to `variables`.
pub(crate) fn is_of(hash: Option<&str>, variables: &Variables) -> bool {
    let Some(hash) = hash else { return variables.is_empty() };
    let bytes = STANDARD.decode(hash).unwrap_or_default();
    bytes
        .split_at_checked(SALT_BYTES)
        .is_some_and(|(salt, tag)| self::tag(salt, variables).verify_slice(tag).is_ok())
}

fn tag(salt: &[u8], variables: &Variables) -> Hmac<Sha256> {
    let tag = Hmac::new_from_slice(salt).expect("a key of any length will do");
    tag.chain_update(bytes_of(variables))
}

/// Encodes `variables` as bytes. Different variables give different bytes, since neither names nor
/// values contain a NUL byte.
fn bytes_of(variables: &Variables) -> Vec<u8> {
    let texts = variables.iter().flat_map(|(name, value)| [name, value]);
    texts.flat_map(|text| text.as_bytes().iter().copied().chain([0])).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hash_of_version_1_is_read() {
        let hash = "AAECAwQFBgcICQoLDA0OD3nhOj3yaL1kzKKkCAX5CZC9J1CnIpZ2mJtVxSwjqGlr";
        assert!(is_of(Some(hash), &[("A".into(), "secret".into())]));
    }

    #[test]
    fn a_changed_variable_is_noticed_and_no_value_is_kept() {
        let variables = |pairs: &[(&str, &str)]| {
            pairs.iter().map(|(name, value)| (name.into(), value.into())).collect::<Vec<_>>()
        };
        let first = variables(&[("A", "secret"), ("B", "")]);
        let hashes = [(); 2].map(|()| hash(&first).unwrap());
        assert_ne!(hashes[0], hashes[1], "each has a salt of its own");
        for hash in hashes {
            assert!(is_of(Some(&hash), &first));
            for other in [&[][..], &[("A", "secret")], &[("A", "secreT"), ("B", "")]] {
                assert!(!is_of(Some(&hash), &variables(other)), "{other:?}");
            }
        }
        assert_eq!(hash(&[]), None);
        assert!(is_of(None, &[]) && !is_of(None, &first));
        assert!(!is_of(Some("short"), &first));
    }
}
