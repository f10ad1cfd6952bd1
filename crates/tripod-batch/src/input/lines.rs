//! Cleans lists of arguments from other systems: finds their line end, and removes a byte-order mark and the CR of
//! CRLF.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

const UTF16: &str = "the list is text in UTF-16; `iconv -f UTF-16 -t UTF-8` converts it";

/// Removes the characters that Windows programs add to a list, if its first line has them.
///
/// File names can contain the same characters. So a list stays unchanged if its first line names an
/// existing file.
#[derive(Debug, Default)]
pub(super) struct LineCleaner {
    /// Whether the lines end in CR; unknown before the first line.
    end_in_cr: Option<bool>,
}

impl LineCleaner {
    /// Cleans the next line of the list.
    ///
    /// # Errors
    /// If the list is UTF-16, whose lines cannot be arguments.
    pub(super) fn clean(&mut self, line: OsString) -> io::Result<OsString> {
        let mut line = line.into_vec();
        if self.end_in_cr.is_none() && !is_file(&line) {
            match line[..] {
                [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => {
                    return Err(io::Error::new(ErrorKind::InvalidData, UTF16));
                }
                [0xef, 0xbb, 0xbf, ..] => drop(line.drain(..3)),
                _ => {}
            }
            self.end_in_cr = Some(line.ends_with(b"\r"));
        }
        if *self.end_in_cr.get_or_insert(false) {
            line.pop_if(|last| *last == b'\r');
        }
        Ok(OsString::from_vec(line))
    }
}

/// The byte that ends the lines of a list that begins with `start`: CR, as spreadsheets on a Mac write it, or LF.
pub(super) fn end_of(start: &[u8], is_csv: bool) -> u8 {
    // A quoted field may contain LF in either case.
    let unquoted = start.split(|byte| is_csv && *byte == b'"').step_by(2);
    let has_lf = unquoted.flatten().any(|byte| *byte == b'\n');
    let has_lone_cr = start.windows(2).any(|pair| pair[0] == b'\r' && pair[1] != b'\n');
    if has_lone_cr && !has_lf && !is_file(start) { b'\r' } else { b'\n' }
}

fn is_file(name: &[u8]) -> bool {
    fs::symlink_metadata(OsStr::from_bytes(name)).is_ok()
}
