//! Encodes the holder of a lease in the log and in snapshots: the worker's name and the owner, as
//! one text.
//!
//! The owner follows the name as U+001F and 16 hexadecimal digits. Both formats stay at version 1
//! that way: a lease without an owner has only the name, and an older version reads the whole text
//! as a name.

use std::sync::Arc;

/// Separates the owner from the name: a control character, which names of workers do not contain in
/// practice.
const MARK: char = '\u{1f}';

/// The number of digits of an owner.
const DIGITS: usize = 16;

/// Joins the name of a worker and an owner.
pub(crate) fn join(worker: &Arc<str>, owner: Option<u64>) -> Arc<str> {
    owner.map_or_else(|| Arc::clone(worker), |owner| format!("{worker}{MARK}{owner:016x}").into())
}

/// Splits a holder into the name of the worker and the owner.
pub(crate) fn split(holder: &Arc<str>) -> (Arc<str>, Option<u64>) {
    let owned = holder.rsplit_once(MARK).and_then(|(worker, digits)| {
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        let is_owner = digits.len() == DIGITS && digits.bytes().all(is_digit);
        let owner = u64::from_str_radix(digits, 16).ok().filter(|_| is_owner)?;
        Some((worker.into(), Some(owner)))
    });
    owned.unwrap_or_else(|| (Arc::clone(holder), None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_and_an_owner_come_back_and_names_alone_stay_as_they_are() {
        for worker in ["", "one", "ü\u{1f}", "one\u{1f}0000000000000007"] {
            let worker = Arc::from(worker);
            for owner in [0, 7, u64::MAX] {
                assert_eq!(split(&join(&worker, Some(owner))), (Arc::clone(&worker), Some(owner)));
            }
        }
        for text in [
            "",
            "one",
            "\u{1f}",
            "one\u{1f}7",
            "one\u{1f}+000000000000007",
            "\u{1f}000000000000000A",
        ] {
            let text = Arc::from(text);
            assert_eq!(join(&text, None), text);
            assert_eq!(split(&text), (text, None));
        }
    }
}
