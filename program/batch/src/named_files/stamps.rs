//! Whether the files and directories that a command names have changed since it ended.
//!
//! A file is compared by its size and time of modification. A directory is not read when a command
//! ends, since few runs are resumed. Instead, a resumed run looks for anything in it that has
//! changed while the run was not active. The same holds for the matches of a wildcard.

use std::collections::{BTreeMap, HashMap};
use std::ffi::{OsStr, OsString};
use std::fs::{self, Metadata};
use std::ops::RangeInclusive;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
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
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    patterns: BTreeMap<String, PatternStamp>,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
struct PatternStamp {
    unix_us: u64,
    matches: usize,
    is_shared: bool,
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

    pub(crate) fn add_pattern(&mut self, pattern: String, is_shared: bool) {
        let unix_us = since_epoch(SystemTime::now()).as_micros() as u64;
        let matches = matches_of(&pattern).count();
        self.patterns.insert(pattern, PatternStamp { unix_us, matches, is_shared });
    }

    /// Whether a resumed run will compare the times of files with those of this run.
    pub(crate) fn needs_times(&self) -> bool {
        !self.directories.is_empty() || !self.patterns.is_empty()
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
        let in_files = files.find(has_changed).map(|(path, _)| path);
        let in_directories = || {
            let directories = self.directories.iter().map(|(key, then)| (path_of(key), *then));
            let mut counted = directories.filter(|(path, _)| counts(path));
            counted.find_map(|(path, then)| scanner.change_since(&path, then, &counts))
        };
        in_files.or_else(in_directories).or_else(|| {
            let mut counted = self.patterns.iter().filter(|(it, _)| counts(it.as_ref()));
            counted.find_map(|(pattern, then)| scanner.change_of_matches(pattern, *then, &counts))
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
    /// The patterns that were scanned, with the number of their matches.
    matched: HashMap<String, (usize, TreeChanges)>,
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
        Self { periods, known: HashMap::new(), matched: HashMap::new() }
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
        let known = self.known.get(root).cloned();
        let changes = known.unwrap_or_else(|| self.scan(vec![root.to_owned()], counts));
        if then.is_shared {
            self.known.insert(root.to_owned(), changes.clone());
        }
        let (time, path) = changes.latest.filter(|_| !(then.is_shared && changes.is_written))?;
        (since_epoch(time) > Duration::from_micros(then.unix_us)).then_some(path)
    }

    fn change_of_matches(
        &mut self,
        pattern: &str,
        then: PatternStamp,
        counts: &impl Fn(&Path) -> bool,
    ) -> Option<PathBuf> {
        if !self.matched.contains_key(pattern) {
            let mut matches = Vec::from_iter(matches_of(pattern));
            let count = matches.len();
            matches.retain(|path| counts(path));
            self.matched.insert(pattern.to_owned(), (count, self.scan(matches, counts)));
        }
        let (count, TreeChanges { latest, is_written }) = &self.matched[pattern];
        if then.is_shared && *is_written {
            return None;
        }
        let is_later = |time: SystemTime| since_epoch(time) > Duration::from_micros(then.unix_us);
        let changed = latest.clone().filter(|(time, _)| is_later(*time)).map(|(_, path)| path);
        changed.or_else(|| (*count < then.matches).then(|| pattern.into()))
    }

    /// Looks at everything below the `roots`, and at the targets of links without entering them. It
    /// goes by the ctime, which a program cannot set back.
    fn scan(&self, roots: Vec<PathBuf>, counts: &impl Fn(&Path) -> bool) -> TreeChanges {
        let mut changes = TreeChanges::default();
        let mut paths = Vec::from_iter(roots.into_iter().map(|root| (root, true)));
        while let Some((path, is_root)) = paths.pop() {
            let Ok(own) = path.symlink_metadata() else { continue };
            if own.is_dir() || is_root {
                let entries = fs::read_dir(&path).into_iter().flatten().flatten();
                let counted = entries.map(|entry| entry.path()).filter(|path| counts(path));
                paths.extend(counted.map(|path| (path, false)));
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

/// The paths to which the shell expands `pattern`.
fn matches_of(pattern: &str) -> impl Iterator<Item = PathBuf> + use<> {
    // With its option for hidden names, `glob` panics at a name that is not UTF-8.
    let is_hidden = |name: Option<&OsStr>| name.is_some_and(|it| it.as_bytes().starts_with(b"."));
    let wants_hidden = is_hidden(Path::new(pattern).file_name());
    let all = glob::glob(pattern).into_iter().flatten().flatten();
    all.filter(move |path| wants_hidden || !is_hidden(path.file_name()))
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
