//! Public keys as text: a prefix that names the kind, and base32 with a checksum.
//!
//! The text consists of lower-case letters, digits and underscores, so a double click selects all
//! of it. White space is ignored, since mail programs wrap long lines.

use aws_lc_rs::digest::{Context, SHA3_256};
use data_encoding::BASE32_NOPAD_NOCASE;

const CHECKSUM_BYTES: usize = 4;

/// Why a text is not a valid key of the expected kind.
///
/// # Examples
/// ```
/// use tripod_memory::sealed::{Recipient, TextError};
///
/// let refused = "tripod_verifier1_aaaa".parse::<Recipient>().unwrap_err();
/// assert!(matches!(refused, TextError::OtherKind { expected: "tripod_recipient1_" }));
/// assert_eq!(refused.to_string(), "expected a key that begins with tripod_recipient1_");
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TextError {
    /// The text is for another kind of key, or another version.
    #[error("expected a key that begins with {expected}")]
    OtherKind {
        /// The expected prefix.
        expected: &'static str,
    },
    /// A character is wrong or missing.
    #[error("the key is mistyped or incomplete: its checksum is wrong")]
    Mistyped,
}

/// Encodes `bytes` as a key with this prefix.
pub(super) fn encode(prefix: &str, bytes: &[u8]) -> String {
    let checked = [bytes, &checksum(prefix, bytes)].concat();
    prefix.to_owned() + &BASE32_NOPAD_NOCASE.encode(&checked).to_ascii_lowercase()
}

/// Decodes the result of [`encode`]. Each key has only one valid text, except for white space and
/// letter case.
pub(super) fn decode<const N: usize>(
    prefix: &'static str,
    text: &str,
) -> Result<[u8; N], TextError> {
    let text: String = text.split_whitespace().collect();
    let digits = text.strip_prefix(prefix).ok_or(TextError::OtherKind { expected: prefix })?;
    let decoded = BASE32_NOPAD_NOCASE.decode(digits.as_bytes()).map_err(|_| TextError::Mistyped)?;
    let Some((bytes, sum)) = decoded.split_first_chunk::<N>() else {
        return Err(TextError::Mistyped);
    };
    if sum == checksum(prefix, bytes) { Ok(*bytes) } else { Err(TextError::Mistyped) }
}

/// Computes the checksum of a key. It covers the prefix too.
fn checksum(prefix: &str, bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut context = Context::new(&SHA3_256);
    context.update(prefix.as_bytes());
    context.update(bytes);
    let digest = context.finish();
    *digest.as_ref().first_chunk().expect("it has 32 bytes")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_round_trips_and_wrong_letters_are_refused() {
        fn check<const N: usize>() {
            let bytes: [u8; N] = std::array::from_fn(|index| (index * 37 + N) as u8);
            let text = encode("kind_", &bytes);
            assert_eq!(decode("kind_", &text), Ok(bytes));
            let broken = format!(" {}\r\n {} ", &text[..8], &text[8..]);
            assert_eq!(decode("kind_", &broken), Ok(bytes));
            assert_eq!(decode::<N>("kind_", &text[..text.len() - 1]), Err(TextError::Mistyped));
            assert_eq!(decode::<N>("kind_", &format!("{text}a")), Err(TextError::Mistyped));
            for at in "kind_".len()..text.len() {
                let mut wrong = text.clone().into_bytes();
                wrong[at] = if wrong[at] == b'q' { b'7' } else { b'q' };
                let wrong = String::from_utf8(wrong).unwrap();
                assert_eq!(decode::<N>("kind_", &wrong), Err(TextError::Mistyped), "{wrong}");
            }
        }
        check::<1>();
        check::<2>();
        check::<3>();
        check::<4>();
        check::<5>();
        check::<32>();
    }
}
