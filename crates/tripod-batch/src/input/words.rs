//! Words in a line, as `xargs` reads them.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

/// Whether `line` has several words, and is not the name of a file.
pub(super) fn has_several(line: &OsStr) -> bool {
    line.as_bytes().trim_ascii().iter().any(|byte| matches!(byte, b' ' | b'\t'))
        && std::fs::symlink_metadata(line).is_err()
}

/// Whether `line` ends in a blank, so that the next line continues it.
pub(super) fn is_continued(line: &[u8]) -> bool {
    matches!(line, [.., b' ' | b'\t'])
}

/// Splits a line at its blanks, and returns its words, the last one first.
///
/// Quotes keep blanks, and a backslash keeps the next character.
///
/// # Errors
/// If a quote is not closed in the line.
pub(super) fn split(line: &[u8]) -> io::Result<Vec<OsString>> {
    let mut words = Vec::new();
    let mut word = None::<Vec<u8>>;
    let mut quote = None;
    let mut bytes = line.iter();
    while let Some(&byte) = bytes.next() {
        match (byte, quote) {
            (_, Some(open)) if byte == open => quote = None,
            (_, Some(_)) => word.get_or_insert_default().push(byte),
            (b'\'' | b'"', None) => {
                quote = Some(byte);
                word.get_or_insert_default();
            }
            (b'\\', None) => word.get_or_insert_default().extend(bytes.next()),
            (b' ' | b'\t', None) => words.extend(word.take()),
            _ => word.get_or_insert_default().push(byte),
        }
    }
    if let Some(quote) = quote {
        let quote = char::from(quote);
        let line = String::from_utf8_lossy(line);
        let error =
            format!("{quote} is not closed in {line:.80?}; without --words, lines are arguments");
        return Err(io::Error::new(ErrorKind::InvalidData, error));
    }
    words.extend(word);
    Ok(words.into_iter().rev().map(OsString::from_vec).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blanks_separate_unless_they_are_quoted() {
        for (line, expected) in [
            ("a  b\tc ", &["a", "b", "c"][..]),
            ("'a b' \"c 'd\"e f\\ g '' \\\\", &["a b", "c 'de", "f g", "", "\\"]),
            ("  ", &[]),
        ] {
            let mut words = split(line.as_bytes()).unwrap();
            words.reverse();
            assert_eq!(words, expected, "{line}");
        }
        assert!(split(b"it's").unwrap_err().to_string().contains("not closed"));
    }
}
