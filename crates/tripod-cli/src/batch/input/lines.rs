//! Cleans lists of arguments from other systems: finds their line end, and removes a byte-order mark and the CR of
//! CRLF.

use std::ffi::{OsStr, OsString};
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;

const UTF16: &str = "the list is text in UTF-16; `iconv -f UTF-16 -t UTF-8` converts it";

/// Removes the characters that Windows programs add to a list, if its first line has them.
///
/// File names can contain the same characters. So a list stays unchanged if its first line names an
/// existing file.
#[derive(Debug, Default)]
pub(super) struct LineCleaner {
    /// Unknown before the first line.
    end_in_cr: Option<bool>,
}

impl LineCleaner {
    /// Cleans the next line of the list.
    ///
    /// # Errors
    /// If the list is UTF-16, whose lines cannot be arguments.
    pub(super) fn clean(&mut self, line: &mut OsString) -> io::Result<()> {
        let end_in_cr = match self.end_in_cr {
            Some(known) => known,
            None if fs::symlink_metadata(&line).is_ok() => false,
            None => {
                take_mark(line)?;
                line.as_bytes().ends_with(b"\r")
            }
        };
        self.end_in_cr = Some(end_in_cr);
        if end_in_cr && let Some(rest) = line.as_bytes().strip_suffix(b"\r") {
            *line = OsStr::from_bytes(rest).to_owned();
        }
        Ok(())
    }
}

/// The byte that ends the lines of a list that begins with `start`: CR, as spreadsheets on a Mac write it, or LF.
pub(super) fn end_of(start: &[u8], is_csv: bool) -> u8 {
    // A quoted field may contain LF in either case.
    let unquoted = start.split(|byte| is_csv && *byte == b'"').step_by(2);
    let has_lf = unquoted.flatten().any(|byte| *byte == b'\n');
    let has_lone_cr = start.windows(2).any(|pair| pair[0] == b'\r' && pair[1] != b'\n');
    let is_file = || fs::symlink_metadata(OsStr::from_bytes(start)).is_ok();
    if has_lone_cr && !has_lf && !is_file() { b'\r' } else { b'\n' }
}

fn take_mark(line: &mut OsString) -> io::Result<()> {
    match line.as_bytes() {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => Err(io::Error::new(ErrorKind::InvalidData, UTF16)),
        [0xef, 0xbb, 0xbf, rest @ ..] => {
            *line = OsStr::from_bytes(rest).to_owned();
            Ok(())
        }
        _ => Ok(()),
    }
}
