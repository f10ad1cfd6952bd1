//! Lines of words, for `--words -L`. A list passes such a line on as one text, which the columns
//! divide again.

use std::ffi::{OsStr, OsString};
use std::iter;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use super::splitter::{SplitFormat, Splitter};

pub(super) const FORMAT: SplitFormat = SplitFormat::Words { splits_at_blanks: true };

/// Whether `line` has several words, and is not the name of a file.
pub(super) fn has_several(line: &OsStr) -> bool {
    line.as_bytes().trim_ascii().iter().any(|byte| matches!(byte, b' ' | b'\t'))
        && std::fs::symlink_metadata(line).is_err()
}

/// Quotes `word` for [`split`], and adds a blank.
pub(super) fn quoted(word: &OsStr) -> Vec<u8> {
    let mut text = Vec::with_capacity(word.len() + 1);
    for &byte in word.as_bytes() {
        if matches!(byte, b' ' | b'\t'..=b'\r' | b'\'' | b'"' | b'\\') {
            text.push(b'\\');
        }
        text.push(byte);
    }
    text.extend(if word.is_empty() { &b"'' "[..] } else { b" " });
    text
}

/// The words of `line`; `None` if a quote is not closed.
pub(super) fn split(mut line: &[u8]) -> Option<Vec<OsString>> {
    let mut splitter = Splitter::new(FORMAT, line.len());
    let words = iter::from_fn(|| splitter.read(&mut line).transpose());
    words.map(|word| Some(OsString::from_vec(word.ok()?.text))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_words_survive_quoting() {
        let alone = (0..=u8::MAX).map(|byte| vec![byte]);
        let words = Vec::from_iter(alone.chain([vec![], b"a 'b".into()]).map(OsString::from_vec));
        let line = Vec::from_iter(words.iter().flat_map(|word| quoted(word)));
        assert_eq!(split(&line), Some(words));
    }
}
