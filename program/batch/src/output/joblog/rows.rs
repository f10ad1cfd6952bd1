//! The rows that a job log already has, so that a resumed run can restore the rows that a crash has
//! torn or lost.

use std::collections::HashMap;
use std::fs::File;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::io::{self, BufRead, BufReader, Write};

use super::HEADER;

/// How often each row occurs, by the hash of its exit value, signal and command.
#[derive(Debug, Default)]
pub struct KnownRows(HashMap<u64, u32>);

impl KnownRows {
    /// Reads a job log that is open for reading and appending, and cuts off a torn last row.
    pub fn read(mut file: &File) -> io::Result<Self> {
        let mut known = Self::default();
        let mut reader = BufReader::new(file);
        let mut row = Vec::new();
        let mut whole_bytes = 0;
        while reader.read_until(b'\n', &mut row)? > 0 && row.ends_with(b"\n") {
            if let Some(key) = key(&row) {
                *known.0.entry(key).or_default() += 1;
            }
            whole_bytes += row.len() as u64;
            row.clear();
        }
        if is_torn(&row) {
            file.set_len(whole_bytes)?;
        } else if !row.is_empty() {
            file.write_all(b"\n")?;
        }
        Ok(known)
    }

    /// Whether the job log already has this `row`. Each row in the log matches only one call.
    pub fn take(&mut self, row: &[u8]) -> bool {
        let count = key(row).and_then(|key| self.0.get_mut(&key));
        count.filter(|count| **count > 0).map(|count| *count -= 1).is_some()
    }
}

/// Whether `rest`, the text after the last line feed, is the beginning of a row. A power failure
/// may have zeroed it.
pub fn is_torn(rest: &[u8]) -> bool {
    let mut number = rest.iter().take_while(|byte| ![b'\t', 0].contains(byte));
    !rest.is_empty() && (number.all(u8::is_ascii_digit) || HEADER.as_bytes().starts_with(rest))
}

fn key(row: &[u8]) -> Option<u64> {
    const EXITVAL: usize = 6;
    let mut fields = row.trim_ascii_end().splitn(EXITVAL + 1, |byte| *byte == b'\t');
    let is_intact = fields.by_ref().take(EXITVAL).all(|field| !field.contains(&0));
    let end = fields.next().filter(|_| is_intact)?;
    Some(BuildHasherDefault::<DefaultHasher>::new().hash_one(end))
}
