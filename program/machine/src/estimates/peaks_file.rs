//! The file `learned-peaks`, version 1. `tripod share` keeps the peaks of jobs in files of the same
//! format.
//!
//! The file holds the magic `TRIPODP1`, a record for each command with the oldest first, and a
//! CRC-32C of both. A record is four `u64`: the hashes of the kind and of the arguments, the size
//! of the input, and the peak in bytes.
//!
//! A file that cannot be read counts as empty, and is replaced. Little is lost, because the file
//! `learned` still has the highest peak of each kind.

use std::fs;
use std::io::{self, Write};
use std::path::Path;

use tripod_os::replace::{Durability, PRIVATE, replace_file};

use super::{Features, Peak};
use crate::tuning::REMEMBERED_PEAKS;

const MAGIC: &[u8; 8] = b"TRIPODP1";

pub fn read(path: &Path) -> Vec<Peak> {
    fs::read(path).ok().and_then(|bytes| decode(&bytes)).unwrap_or_default()
}

/// Changes the peaks, and drops the oldest. The caller holds the lock of the estimates.
///
/// # Errors
/// If the file cannot be written.
pub fn update(path: &Path, change: impl FnOnce(&mut Vec<Peak>)) -> io::Result<()> {
    let mut all = read(path);
    change(&mut all);
    let bytes = encode(&all[all.len().saturating_sub(REMEMBERED_PEAKS)..]);
    replace_file(path, PRIVATE, Durability::Unsynced, |file| file.write_all(&bytes))
}

fn encode(peaks: &[Peak]) -> Vec<u8> {
    let mut content = MAGIC.to_vec();
    for &Peak { features: Features { kind, arguments, input_bytes }, bytes } in peaks {
        content.extend([kind, arguments, input_bytes, bytes].map(u64::to_le_bytes).as_flattened());
    }
    content.extend(crc32c::crc32c(&content).to_le_bytes());
    content
}

fn decode(file: &[u8]) -> Option<Vec<Peak>> {
    let (content, checksum) = file.split_last_chunk()?;
    if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let (numbers, _) = content.strip_prefix(MAGIC)?.as_chunks();
    let peak = |record: &[[u8; 8]; 4]| {
        let [kind, arguments, input_bytes, bytes] = record.map(u64::from_le_bytes);
        Peak { features: Features { kind, arguments, input_bytes }, bytes }
    };
    Some(numbers.as_chunks().0.iter().map(peak).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn peak(bytes: u64) -> Peak {
        Peak {
            features: Features { kind: super::super::hash(b"a"), arguments: 2, input_bytes: 3 },
            bytes,
        }
    }

    #[test]
    fn a_file_has_the_bytes_of_version_1_and_any_damage_is_noticed() {
        let file = encode(&[peak(4)]);
        let record = [0xaf63_dc4c_8601_ec8c, 2, 3, 4].map(u64::to_le_bytes);
        assert_eq!(file[..40], [b"TRIPODP1", record.as_flattened()].concat());
        assert_eq!(decode(&file), Some(vec![peak(4)]));
        for at in 0..file.len() {
            let mut damaged = file.clone();
            damaged[at] ^= 1;
            assert_eq!([decode(&damaged), decode(&file[..at])], [None, None]);
        }
    }

    #[test]
    fn the_oldest_peaks_make_way() {
        let folder = tempfile::tempdir().unwrap();
        let all: Vec<Peak> = (0..=REMEMBERED_PEAKS as u64).map(peak).collect();
        let path = folder.path().join("peaks");
        all.chunks(10_000).for_each(|new| update(&path, |peaks| peaks.extend(new)).unwrap());
        assert_eq!(read(&path), all[1..]);
    }
}
