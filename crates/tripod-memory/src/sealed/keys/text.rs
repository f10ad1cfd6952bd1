//! Public keys as text: a prefix that names the kind, and base32 with a checksum.
//!
//! The text consists of lower-case letters, digits and underscores, so a double click selects all
//! of it. White space is ignored, since mail programs wrap long lines.

use aws_lc_rs::digest::{Context, SHA3_256};

/// The alphabet of RFC 4648, but in lower case and without padding.
const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";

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
    let checked: Vec<u8> = bytes.iter().copied().chain(checksum(prefix, bytes)).collect();
    let mut text = String::with_capacity(prefix.len() + (checked.len() * 8).div_ceil(5));
    text.push_str(prefix);
    let mut bits = 0u32;
    let mut count = 0;
    for byte in checked {
        (bits, count) = (bits << 8 | u32::from(byte), count + 8);
        while count >= 5 {
            count -= 5;
            text.push(letter(bits >> count));
        }
    }
    if count > 0 {
        text.push(letter(bits << (5 - count)));
    }
    text
}

fn letter(bits: u32) -> char {
    char::from(ALPHABET[bits as usize & 31])
}

/// Decodes the result of [`encode`]. Each key has only one valid text, except for white space.
pub(super) fn decode<const N: usize>(
    prefix: &'static str,
    text: &str,
) -> Result<[u8; N], TextError> {
    let text: String = text.split_whitespace().collect();
    let digits = text.strip_prefix(prefix).ok_or(TextError::OtherKind { expected: prefix })?;
    let mut decoded = Vec::with_capacity(N + CHECKSUM_BYTES);
    let mut bits = 0u32;
    let mut count = 0;
    for digit in digits.bytes() {
        let value = ALPHABET.iter().position(|&letter| letter == digit);
        (bits, count) = (bits << 5 | value.ok_or(TextError::Mistyped)? as u32, count + 5);
        if count >= 8 {
            count -= 8;
            decoded.push((bits >> count) as u8);
        }
    }
    let Some((bytes, sum)) = decoded.split_first_chunk::<N>() else {
        return Err(TextError::Mistyped);
    };
    let is_whole = sum == checksum(prefix, bytes) && count < 5 && bits & ((1 << count) - 1) == 0;
    if is_whole { Ok(*bytes) } else { Err(TextError::Mistyped) }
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
