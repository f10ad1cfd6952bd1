//! Cleans the lines of a list: removes the CR of CR LF, and blanks that were not meant.
//!
//! File names can contain the same characters. So a line stays unchanged if it names an existing
//! file.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::{OsStrExt, OsStringExt};

/// Removes the CR that Windows programs add to the lines of a list.
#[derive(Debug, Default)]
pub(super) struct LineCleaner {
    /// Whether all lines stay as they are, because the first one ends in CR and names a file.
    /// Unknown before the first line.
    keeps_all: Option<bool>,
}

impl LineCleaner {
    /// Cleans the next line of the list.
    pub(super) fn clean(&mut self, mut line: Vec<u8>) -> OsString {
        let is_name = line.ends_with(b"\r") && is_file(&line);
        if !*self.keeps_all.get_or_insert(is_name) && !is_name {
            line.pop_if(|last| *last == b'\r');
        }
        OsString::from_vec(line)
    }
}

/// Replaces CR LF by LF within a `row` of CSV, where quoted fields may have line ends.
pub(super) fn with_plain_line_ends(row: OsString) -> OsString {
    let bytes = row.as_bytes();
    if !bytes.contains(&b'\r') {
        return row;
    }
    let kept = (0..bytes.len()).filter(|at| !bytes[*at..].starts_with(b"\r\n"));
    OsString::from_vec(kept.map(|at| bytes[at]).collect())
}

/// Removes the line ends after the last `item` of a list with another delimiter. Returns `None` if
/// nothing remains.
pub(super) fn without_line_ends(item: OsString) -> Option<OsString> {
    let mut item = item.into_vec();
    let text_len = item.trim_ascii_end().len();
    if let Some(at) = memchr::memchr2(b'\n', b'\r', &item[text_len..]) {
        item.truncate(text_len + at);
    }
    (!item.is_empty()).then(|| OsString::from_vec(item))
}

/// Removes the blanks at the end of `line` if it names a file only without them.
pub(super) fn without_stray_blanks(line: OsString) -> OsString {
    let trimmed = line.as_bytes().trim_ascii_end();
    if trimmed.len() < line.len() && is_file(trimmed) && !is_file(line.as_bytes()) {
        return OsStr::from_bytes(trimmed).to_owned();
    }
    line
}

/// Whether `line` has nothing but blanks, and names no file.
pub(super) fn is_blank(line: &OsStr) -> bool {
    let is_space = |text: &str| text.trim_start().is_empty();
    line.is_empty() || line.to_str().is_some_and(is_space) && !is_file(line.as_bytes())
}

pub(super) fn is_file(name: &[u8]) -> bool {
    fs::symlink_metadata(OsStr::from_bytes(name)).is_ok()
}
