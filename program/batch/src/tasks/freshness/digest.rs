//! Hashes the contents of files, except for files that surely have not changed since they were last
//! hashed.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::io::{self, BufRead, BufReader};
use std::ops::Not;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use super::file_set::Unreadable;

/// The resolution of the coarsest file system clock. A file that has changed within this time can
/// change again and keep its timestamps.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
const READ_BYTES: usize = 64 << 10;

/// The digests of files, by the [name](name_of) of each file.
pub(super) type Digests = BTreeMap<String, Digest>;
pub(super) type FileStates = BTreeMap<PathBuf, FileState>;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Digest {
    sha256: String,
    /// The permissions in a record of version 1. They are kept for its fingerprint.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) mode: Option<u32>,
    /// The target of a link to a regular file.
    #[serde(skip_serializing_if = "Option::is_none")]
    link: Option<String>,
    /// `INODE:BYTES:MTIME:CTIME`. As long as the file has this stamp, it has these contents.
    #[serde(skip_serializing_if = "Option::is_none")]
    stamp: Option<String>,
    /// Whether the file is an output that the task was seen to create.
    #[serde(default, skip_serializing_if = "Not::not")]
    pub(super) is_created: bool,
}

/// A file as it was seen at one moment of this run.
#[derive(Debug)]
pub(super) struct FileState {
    pub(super) digest: Digest,
    /// The inode of the file; `None` unless it is a regular file.
    inode: Option<Inode>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Inode {
    number: u64,
    bytes: u64,
    modified: (i64, i64),
    changed: (i64, i64),
    has_other_names: bool,
}

impl Digest {
    /// What a fingerprint has of the file.
    pub(super) fn identity(&self) -> (&str, Option<u32>, Option<&str>) {
        (&self.sha256, self.mode, self.link.as_deref())
    }

    pub(super) fn matches(&self, other: &Self) -> bool {
        (&self.sha256, &self.link) == (&other.sha256, &other.link)
    }
}

impl FileState {
    pub(super) fn bytes(&self) -> u64 {
        self.inode.map_or(0, |inode| inode.bytes)
    }

    pub(super) fn modified(&self) -> Option<(i64, i64)> {
        self.inode.map(|inode| inode.modified)
    }

    /// Whether the file was written or replaced, even with the same contents.
    pub(super) fn was_written_since(&self, old: &Self) -> bool {
        let Some((new, old)) = self.inode.zip(old.inode) else { return false };
        // A new hard link updates the change time of the inode, although the file was not written.
        let is_linked = new.has_other_names || old.has_other_names;
        (new.number, new.modified) != (old.number, old.modified)
            || (new.changed != old.changed && !is_linked)
    }

    /// Whether `path` still has these contents. The file is read only if its inode number, size or
    /// times have changed.
    pub(super) fn is_still_at(&self, path: &Path) -> bool {
        fs::metadata(path).is_ok_and(|file| Some(Inode::of(&file)) == self.inode)
            || of_file(SystemTime::now(), path, None)
                .is_ok_and(|it| it.digest.matches(&self.digest))
    }
}

impl Inode {
    fn of(file: &Metadata) -> Self {
        Self {
            number: file.ino(),
            bytes: file.len(),
            modified: (file.mtime(), file.mtime_nsec()),
            changed: (file.ctime(), file.ctime_nsec()),
            has_other_names: file.nlink() > 1,
        }
    }
}

/// Hashes `files`. A file is not read if `known` returns a digest with its current stamp.
pub(super) fn of_files<'a>(
    now: SystemTime,
    files: impl Iterator<Item = &'a PathBuf>,
    known: impl Fn(&str, &Path) -> Option<&'a Digest>,
) -> Result<FileStates, Unreadable> {
    let look = |path: &PathBuf| match of_file(now, path, known(&name_of(path), path)) {
        Ok(file) => Ok((path.clone(), file)),
        Err(error) => Err(Unreadable { path: path.clone(), error }),
    };
    files.map(look).collect()
}

/// Whether the file at `path` has the `known` contents.
pub(super) fn is_at(known: &Digest, path: &Path) -> bool {
    of_file(SystemTime::now(), path, Some(known)).is_ok_and(|file| file.digest.matches(known))
}

pub(super) fn by_name(files: &FileStates) -> Digests {
    files.iter().map(|(path, file)| (name_of(path), file.digest.clone())).collect()
}

/// A path as it is written in a record.
pub(super) fn name_of(path: &Path) -> String {
    let escaped = || path.as_os_str().as_encoded_bytes().escape_ascii().to_string();
    path.to_str().map_or_else(escaped, str::to_owned)
}

pub(crate) fn of_bytes(bytes: &[u8]) -> String {
    hex(&Sha256::digest(bytes))
}

/// A hash of texts, numbers and lists of them.
pub(super) fn of_parts(parts: &impl Serialize) -> String {
    of_bytes(&serde_json::to_vec(parts).expect("JSON can hold all of these"))
}

pub(super) fn of_file(
    now: SystemTime,
    path: &Path,
    known: Option<&Digest>,
) -> io::Result<FileState> {
    let own = fs::symlink_metadata(path)?;
    let target = own.is_symlink().then(|| fs::read_link(path)).transpose()?;
    let metadata = if target.is_some() { fs::metadata(path).ok() } else { Some(own) };
    let Some(metadata) = metadata.filter(Metadata::is_file) else {
        // Identify a link that leads to no regular file by its target. Do not read other kinds of
        // file: reading a pipe may never end.
        let sha256 = of_bytes(target.unwrap_or_default().as_os_str().as_encoded_bytes());
        return Ok(FileState { digest: Digest { sha256, ..Digest::default() }, inode: None });
    };
    let stamp = stamp(now, &metadata);
    let sha256 = match known.filter(|known| stamp.is_some() && known.stamp == stamp) {
        Some(known) => known.sha256.clone(),
        None => of_contents(path)?,
    };
    let link = target.as_deref().map(name_of);
    Ok(FileState {
        digest: Digest { sha256, link, stamp, ..Digest::default() },
        inode: Some(Inode::of(&metadata)),
    })
}

fn of_contents(path: &Path) -> io::Result<String> {
    let mut file = BufReader::with_capacity(READ_BYTES, File::open(path)?);
    let mut hash = Sha256::new();
    while let bytes @ [_, ..] = file.fill_buf()? {
        hash.update(bytes);
        let len = bytes.len();
        file.consume(len);
    }
    Ok(hex(&hash.finalize()))
}

/// The stamp of a file; `None` if the file has just changed. The stamp includes the change time of
/// the inode, which no program can set back.
pub(super) fn stamp(now: SystemTime, file: &Metadata) -> Option<String> {
    let changed = Duration::new(file.ctime().try_into().ok()?, file.ctime_nsec().try_into().ok()?);
    let is_settled = UNIX_EPOCH + changed + SETTLED_AFTER < now;
    is_settled
        .then(|| format!("{}:{}:{}:{}", file.ino(), file.len(), file.mtime(), changed.as_nanos()))
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_read_again_unless_it_was_settled_and_has_the_same_stamp() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        fs::write(&path, "one").unwrap();
        let now = fs::metadata(&path).unwrap().modified().unwrap();
        let later = SystemTime::now();
        let later = later + 10 * SETTLED_AFTER;
        let read = |now, known: &Digest| of_file(now, &path, Some(known)).unwrap().digest.sha256;
        let marked =
            |at| Digest { sha256: "known".into(), ..of_file(at, &path, None).unwrap().digest };
        let fresh = marked(now);
        let settled = marked(later);
        assert_eq!([read(now, &fresh), read(later, &fresh)], [(); 2].map(|()| of_bytes(b"one")));
        assert_eq!(read(later, &settled), "known");
        fs::write(&path, "other").unwrap();
        assert_eq!(read(later, &settled), of_bytes(b"other"));
    }
}
