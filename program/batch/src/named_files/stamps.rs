//! Whether the files and directories that a command names have changed since it ended.
//!
//! A file is compared by its size and time of modification. A directory is not read when a command
//! ends, since few runs are resumed. Instead, a resumed run looks for anything in it that has
//! changed while the run was not active.

use std::collections::{BTreeMap, HashMap};
use std::ffi::OsString;
use std::fs::{self, Metadata};
use std::ops::RangeInclusive;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use super::from_here;

/// The size of a file, and the seconds and nanoseconds of its last modification.
type Stamp = (u64, i64, i64);

/// The state of the files and directories of one command, by their [keys](key_of).
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct FileStamps {
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    files: BTreeMap<String, Stamp>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    directories: BTreeMap<String, DirectoryStamp>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct DirectoryStamp {
    unix_us: u64,
    is_shared: bool,
}

/// Who else may write a file that a command names.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sharing {
    /// The command has the file to itself.
    Own,
    /// Other commands of the run name the file too. If the run writes it, it is no input.
    Shared,
    /// A script of all commands, which none of them writes.
    Script,
}

impl FileStamps {
    /// Adds the present state of `path`, for a command that has `started` at that time, in a run
    /// that `began` at that time by the clock of files.
    pub(crate) fn add(
        &mut self,
        path: &Path,
        sharing: impl FnOnce(&Metadata) -> Sharing,
        (began, started): (SystemTime, SystemTime),
    ) {
        let Some(file) = metadata(path) else { return };
        let modified = file.modified().unwrap_or(UNIX_EPOCH);
        let sharing = sharing(&file);
        if sharing == Sharing::Shared && modified >= began {
            return;
        }
        if file.is_dir() {
            let unix_us = since_epoch(SystemTime::now()).as_micros() as u64;
            let is_shared = sharing != Sharing::Own;
            self.directories.insert(key_of(path), DirectoryStamp { unix_us, is_shared });
        } else if sharing == Sharing::Script && modified > started {
            // The command has read an earlier version, so the stamp must match no file.
            self.files.insert(key_of(path), (file.len(), 0, -1));
        } else {
            self.files.insert(key_of(path), stamp(&file));
        }
    }

    pub(crate) fn has_directories(&self) -> bool {
        !self.directories.is_empty()
    }

    /// Whether the file at `path` has a stamp, and another file has taken its place.
    pub(crate) fn is_replaced(&self, path: &Path) -> bool {
        let name = from_here(path);
        let then = self.files.iter().find(|(key, _)| from_here(&path_of(key)) == name);
        then.zip(metadata(path)).is_some_and(|((_, then), now)| *then != stamp(&now))
    }

    /// The first file or directory that `counts`, and has changed or is gone.
    pub(crate) fn first_change(
        &self,
        counts: impl Fn(&Path) -> bool,
        scanner: &mut TreeScanner,
    ) -> Option<PathBuf> {
        let mut files = self.files.iter().map(|(key, then)| (path_of(key), then));
        let has_changed = |(path, then): &(PathBuf, &Stamp)| {
            // Two empty files have the same contents, whatever their times.
            let is_same = |now: Stamp| now == **then || (now.0, then.0) == (0, 0);
            !metadata(path).map(|now| stamp(&now)).is_some_and(is_same) && counts(path)
        };
        files.find(has_changed).map(|(path, _)| path).or_else(|| {
            let directories = self.directories.iter().map(|(key, then)| (path_of(key), *then));
            let mut counted = directories.filter(|(path, _)| counts(path));
            counted.find_map(|(path, then)| scanner.change_since(&path, then, &counts))
        })
    }
}

/// Finds the changes in directories that a run cannot have made itself.
#[derive(Debug)]
pub(crate) struct TreeScanner {
    /// When the run was active.
    periods: Vec<RangeInclusive<SystemTime>>,
    /// The shared directories that were scanned.
    known: HashMap<PathBuf, TreeChanges>,
}

#[derive(Debug, Clone, Default)]
struct TreeChanges {
    /// Whether anything has changed while the run was active.
    is_written: bool,
    /// The latest change at any other time.
    latest: Option<(SystemTime, PathBuf)>,
}

impl TreeScanner {
    pub(crate) fn new(periods: Vec<RangeInclusive<SystemTime>>) -> Self {
        Self { periods, known: HashMap::new() }
    }

    fn change_since(
        &mut self,
        root: &Path,
        then: DirectoryStamp,
        counts: &impl Fn(&Path) -> bool,
    ) -> Option<PathBuf> {
        if !root.is_dir() {
            return Some(root.to_owned());
        }
        let changes = self.known.get(root).cloned().unwrap_or_else(|| self.scan(root, counts));
        if then.is_shared {
            self.known.insert(root.to_owned(), changes.clone());
        }
        let (time, path) = changes.latest.filter(|_| !(then.is_shared && changes.is_written))?;
        (since_epoch(time) > Duration::from_micros(then.unix_us)).then_some(path)
    }

    /// Looks at everything below `root`, and at the targets of links without entering them. It goes
    /// by the ctime, which a program cannot set back.
    fn scan(&self, root: &Path, counts: &impl Fn(&Path) -> bool) -> TreeChanges {
        let mut changes = TreeChanges::default();
        let mut paths = vec![root.to_owned()];
        while let Some(path) = paths.pop() {
            let Ok(own) = path.symlink_metadata() else { continue };
            if own.is_dir() || path == root {
                let entries = fs::read_dir(&path).into_iter().flatten().flatten();
                paths.extend(entries.map(|entry| entry.path()).filter(|path| counts(path)));
            }
            let target = own.is_symlink().then(|| metadata(&path)).flatten();
            for file in target.into_iter().chain([own]) {
                let seconds = file.ctime().try_into().unwrap_or(0);
                let time = UNIX_EPOCH + Duration::new(seconds, file.ctime_nsec() as u32);
                if self.periods.iter().any(|period| period.contains(&time)) {
                    changes.is_written = true;
                } else if changes.latest.as_ref().is_none_or(|(latest, _)| time >= *latest) {
                    changes.latest = Some((time, path.clone()));
                }
            }
        }
        changes
    }
}

/// The metadata of an ordinary file or a directory.
fn metadata(path: &Path) -> Option<Metadata> {
    // A name such as `/dev/stdout` means another file in each process.
    let is_device = path.starts_with("/dev") && !path.starts_with("/dev/shm");
    path.metadata().ok().filter(|file| (file.is_file() || file.is_dir()) && !is_device)
}

fn stamp(file: &Metadata) -> Stamp {
    (file.len(), file.mtime(), file.mtime_nsec())
}

fn since_epoch(time: SystemTime) -> Duration {
    time.duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// A path as text: itself, or NUL and its base64 if it is not UTF-8.
fn key_of(path: &Path) -> String {
    let encoded = || format!("\0{}", STANDARD.encode(path.as_os_str().as_encoded_bytes()));
    path.to_str().map_or_else(encoded, str::to_owned)
}

fn path_of(key: &str) -> PathBuf {
    let decoded = key.strip_prefix('\0').and_then(|text| STANDARD.decode(text).ok());
    decoded.map_or_else(|| key.into(), |bytes| OsString::from_vec(bytes).into())
}
