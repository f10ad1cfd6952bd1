//! Hashes the contents of files, except for those that surely have not changed since the last time.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::file_set::Unreadable;

/// The coarsest clock of a file system. A file that has changed within this time can change again
/// and keep its times.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
const READ_BYTES: usize = 64 << 10;

/// By the path of the file.
pub(super) type Digests = BTreeMap<String, Digest>;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Digest {
    pub(super) sha256: String,
    /// As long as the file has this stamp, it has these contents.
    #[serde(skip_serializing_if = "Option::is_none")]
    stamp: Option<String>,
}

/// The digests of `files`; those that are `known` are not read again.
pub(super) fn of_files(
    now: SystemTime,
    files: &BTreeSet<PathBuf>,
    known: &Digests,
) -> Result<Digests, Unreadable> {
    let digest = |path: &PathBuf| {
        let escaped = || path.as_os_str().as_encoded_bytes().escape_ascii().to_string();
        let name = path.to_str().map_or_else(escaped, str::to_owned);
        match of_file(now, path, known.get(&name)) {
            Ok(digest) => Ok((name, digest)),
            Err(error) => Err(Unreadable { path: path.clone(), error }),
        }
    };
    files.iter().map(digest).collect()
}

pub(super) fn of_bytes(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

fn of_file(now: SystemTime, path: &Path, known: Option<&Digest>) -> io::Result<Digest> {
    let Some(metadata) = fs::metadata(path).ok().filter(Metadata::is_file) else {
        // A link that leads to no file is known by its target. Reading a pipe may never end.
        let target = match fs::symlink_metadata(path)?.is_symlink() {
            true => fs::read_link(path)?,
            false => PathBuf::new(),
        };
        return Ok(Digest { sha256: of_bytes(target.as_os_str().as_encoded_bytes()), stamp: None });
    };
    let stamp = stamp(now, &metadata);
    if let Some(known) = known.filter(|known| stamp.is_some() && known.stamp == stamp) {
        return Ok(known.clone());
    }
    let (mut file, mut hash) =
        (BufReader::with_capacity(READ_BYTES, File::open(path)?), Sha256::new());
    while let bytes @ [_, ..] = file.fill_buf()? {
        hash.update(bytes);
        let len = bytes.len();
        file.consume(len);
    }
    Ok(Digest { sha256: hex(&hash.finalize()), stamp })
}

/// It has the time of the last change of the inode, which no program can set back.
fn stamp(now: SystemTime, file: &Metadata) -> Option<String> {
    let changed = Duration::new(file.ctime().try_into().ok()?, file.ctime_nsec().try_into().ok()?);
    let is_settled = UNIX_EPOCH + changed + SETTLED_AFTER < now;
    is_settled
        .then(|| format!("{}:{}:{}:{}", file.ino(), file.len(), file.mtime(), changed.as_nanos()))
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_again_unless_it_was_settled_and_has_the_same_stamp() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, "one").unwrap();
        let (now, later) = (fs::metadata(&path).unwrap().modified().unwrap(), SystemTime::now());
        let later = later + 10 * SETTLED_AFTER;
        let read = |now, known: &Digest| of_file(now, &path, Some(known)).unwrap().sha256;
        let marked = |at| Digest { sha256: "known".into(), ..of_file(at, &path, None).unwrap() };
        let (fresh, settled) = (marked(now), marked(later));
        assert_eq!([read(now, &fresh), read(later, &fresh)], [(); 2].map(|()| of_bytes(b"one")));
        assert_eq!(read(later, &settled), "known");
        fs::write(&path, "other").unwrap();
        assert_eq!(read(later, &settled), of_bytes(b"other"));
    }
}
