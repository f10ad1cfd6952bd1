//! Reads text files in UTF-8 or UTF-16, with or without a byte-order mark, and with any line ends.
//!
//! All these variants of a file give the same text.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;

/// Why a file cannot be read as text.
#[derive(Debug, thiserror::Error)]
pub enum TextFileError {
    #[error(transparent)]
    Read(#[from] io::Error),
    #[error("it is larger than {} MiB, the limit", bytes_max >> 20)]
    TooLong { bytes_max: u64 },
    #[error("line {line} is not UTF-8; save the file as UTF-8")]
    NotUtf8 { line: usize },
    #[error("it is binary, or UTF-16 without a byte-order mark; save it as UTF-8")]
    Binary,
}

impl TextFileError {
    /// The message, with `remedy` appended to an I/O error. The other messages already contain a
    /// remedy.
    pub fn with_remedy(&self, remedy: &str) -> String {
        match self {
            Self::Read(error) => format!("{error}; {remedy}"),
            reason => reason.to_string(),
        }
    }
}

/// Reads a file of at most `bytes_max` bytes.
pub fn read(path: &Path, bytes_max: u64) -> Result<String, TextFileError> {
    read_from(File::open(path)?, bytes_max)
}

/// Like [`read`], for an open file.
pub fn read_from(reader: impl Read, bytes_max: u64) -> Result<String, TextFileError> {
    let mut bytes = Vec::new();
    if reader.take(bytes_max + 1).read_to_end(&mut bytes)? as u64 > bytes_max {
        return Err(TextFileError::TooLong { bytes_max });
    }
    decode(bytes)
}

/// Decodes text; line ends become line feeds.
pub fn decode(bytes: Vec<u8>) -> Result<String, TextFileError> {
    let (text, _, has_errors) = UTF_8.decode(&bytes);
    if text.contains('\0') {
        return Err(TextFileError::Binary);
    }
    if let Some((before, _)) = text.split_once(char::REPLACEMENT_CHARACTER).filter(|_| has_errors) {
        return Err(TextFileError::NotUtf8 { line: before.split('\n').count() });
    }
    Ok(without_fence(normalize(&text)))
}

/// Empties the first and the last line if they are a Markdown fence, as in text from a chat or a
/// README.
fn without_fence(text: String) -> String {
    let Some((before, fenced)) = text.split_once("```").filter(|it| it.0.trim().is_empty()) else {
        return text;
    };
    let inner = fenced.trim_start_matches(|letter: char| letter.is_ascii_alphanumeric());
    [before, inner.trim_end().strip_suffix("```").unwrap_or(inner)].concat()
}

/// Like [`decode`], for files whose comments may have any encoding: bytes that are not UTF-8 become
/// U+FFFD.
pub fn decode_lossy(bytes: &[u8]) -> String {
    normalize(&UTF_8.decode(bytes).0)
}

fn normalize(text: &str) -> String {
    text.replace("\r\n", "\n").replace('\r', "\n")
}

/// A note to append to a syntax error in `line` (counted from 1) if that line has a typographic
/// quote or a no-break space, as word processors and web pages insert them. Otherwise empty.
pub fn lookalike(text: &str, line: usize) -> String {
    let line = text.lines().nth(line - 1).unwrap_or_default();
    let found = line.chars().find_map(|character| match character {
        '\u{a0}' | '\u{202f}' => Some("a no-break space; type a normal one".to_owned()),
        '\u{201c}'..='\u{201f}' => Some(format!("the quotation mark {character}; write \"")),
        '\u{2018}'..='\u{201b}' => Some(format!("the quotation mark {character}; write '")),
        _ => None,
    });
    found.map_or(String::new(), |found| format!("; the line has {found}"))
}

/// Converts offsets in a text to line numbers.
#[derive(Debug)]
pub struct Lines(Vec<usize>);

impl Lines {
    pub fn of(text: &str) -> Self {
        Self(text.match_indices('\n').map(|(end, _)| end).collect())
    }

    /// The number of the line that contains the byte at `offset`, from 1.
    pub fn at(&self, offset: usize) -> usize {
        self.0.partition_point(|end| *end < offset) + 1
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const TEXT: &str = "name = \"caf\u{e9}\"\nlast\n";

    #[test]
    fn all_encodings_give_the_same_text() {
        let units = |text: &str| text.encode_utf16().collect::<Vec<_>>();
        let marked = format!("\u{feff}{}", TEXT.replace('\n', "\r\n"));
        let little = units(&marked).into_iter().flat_map(u16::to_le_bytes).collect();
        let big = units(&marked).into_iter().flat_map(u16::to_be_bytes).collect();
        let old = TEXT.replace('\n', "\r").into_bytes();
        for saved in [TEXT.as_bytes().to_vec(), marked.clone().into_bytes(), little, big, old] {
            assert_eq!(decode_lossy(&saved), TEXT);
            assert_eq!(decode(saved).unwrap(), TEXT);
        }
        assert_eq!(decode(format!("```toml\n{TEXT}```\n").into()).unwrap(), format!("\n{TEXT}"));
    }

    #[test]
    fn invalid_files_are_refused_with_a_reason() {
        let latin1 = b"one\ncaf\xe9\n".to_vec();
        assert_eq!(decode_lossy(&latin1), "one\ncaf\u{fffd}\n");
        assert_matches!(decode(latin1), Err(TextFileError::NotUtf8 { line: 2 }));
        assert_matches!(decode(b"o\0n\0e\0".to_vec()), Err(TextFileError::Binary));
        assert_matches!(read_from(&[b'a'; 11][..], 10), Err(TextFileError::TooLong { .. }));
        assert_eq!(read_from(&[b'a'; 10][..], 10).unwrap().len(), 10);
    }

    #[test]
    fn offsets_are_converted_to_lines() {
        let lines = Lines::of("a\nbc\n\nd");
        let found: Vec<_> = (0..7).map(|offset| lines.at(offset)).collect();
        assert_eq!(found, [1, 1, 2, 2, 2, 3, 4]);
    }
}
