//! Learned statistics on disk.
//!
//! The file has the magic `TRIPODK1`, the number of groups (`u64`), 448 bytes for each group with
//! the least recently used one first, and a CRC-32C of all that. A group is its key (`u64`), its
//! durations and its peaks, whose `code` methods list the fields. A damaged file is renamed to
//! `NAME.damaged`, and learning starts again.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use tripod_os::replace::{Durability, PRIVATE, replace_file};

use super::codec::Codec;
use super::table::{GroupStats, GroupTable};

const MAGIC: &[u8; 8] = b"TRIPODK1";

/// Returns the bytes of a whole file.
pub(super) fn encode(table: &GroupTable) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.u64(&mut (table.len() as u64));
    for (mut key, stats) in table.iter() {
        bytes.u64(&mut key);
        stats.clone().code(&mut bytes);
    }
    let mut sum = crc32c::crc32c(&bytes);
    bytes.u32(&mut sum);
    bytes
}

/// Reads the statistics from the bytes of a file, or returns what is wrong with them.
pub(super) fn decode(bytes: &[u8], keys_max: usize) -> Result<GroupTable, &'static str> {
    let Some((mut body, mut sum)) = bytes.split_last_chunk::<4>().map(|(b, s)| (b, &s[..])) else {
        return Err("it is too short");
    };
    if !bytes.starts_with(MAGIC) {
        return Err("it begins with other bytes than `TRIPODK1`");
    }
    let found = crc32c::crc32c(body);
    let mut expected = 0;
    sum.u32(&mut expected);
    if found != expected {
        return Err("its checksum is wrong");
    }
    body = &body[MAGIC.len()..];
    let mut count = 0;
    body.u64(&mut count);
    let mut table = GroupTable::new(keys_max);
    for _ in 0..count {
        if body.is_empty() {
            return Err("it ends too early");
        }
        let mut key = 0;
        body.u64(&mut key);
        table.get_mut(key).code(&mut body);
    }
    Ok(table)
}

impl GroupStats {
    fn code(&mut self, codec: &mut impl Codec) {
        self.durations.code(codec);
        self.peaks.code(codec);
    }
}

/// Replaces a file atomically. Only the owner can read the file, because it shows which programs
/// were run.
pub(super) fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    replace_file(path, PRIVATE, Durability::OldOrNew, |file| file.write_all(bytes))
}

/// Renames a damaged file, and returns its new path.
pub(super) fn set_aside(path: &Path) -> io::Result<PathBuf> {
    let aside = path.with_added_extension("damaged");
    fs::rename(path, &aside)?;
    Ok(aside)
}
