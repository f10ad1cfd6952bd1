//! Finds the writes of a rerun to a tmpfs, for which the kernel counts no pages.
//!
//! The kernel still counts the bytes that a command sends, and stamps each file with the time of
//! its last change. A command has written a file if both have moved between two
//! [notes](super::files), and no other command has had that file open.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use tripod_os::process::{open_files, own_id, writes};

/// How many paths are looked at, which takes a tenth of a second.
const PATHS_MAX: usize = 50_000;

/// The files that one attempt has written below some folders of a tmpfs.
#[derive(Debug)]
pub(super) struct TmpfsWrites {
    folders: Vec<PathBuf>,
    /// The time just before the last note, and the unexplained bytes in that note.
    noted_at: SystemTime,
    sent_bytes: u64,
    /// The files that the command was filling at the last note.
    filled: BTreeSet<PathBuf>,
    of_other_commands: BTreeSet<PathBuf>,
    written: BTreeSet<PathBuf>,
    /// Whether the command has sent bytes while the folders had too many paths to rule out a write.
    is_unaccountable: bool,
}

impl TmpfsWrites {
    /// Watches those `folders` that are in a tmpfs; `None` if there is no such folder.
    pub(super) fn watch(mut folders: Vec<PathBuf>) -> Option<Self> {
        folders.retain(|folder| writes::is_in_tmpfs(folder));
        (!folders.is_empty()).then(|| Self {
            folders,
            noted_at: writes::file_time(),
            sent_bytes: 0,
            filled: BTreeSet::new(),
            of_other_commands: BTreeSet::new(),
            written: BTreeSet::new(),
            is_unaccountable: false,
        })
    }

    pub(super) fn has_any(&self) -> bool {
        self.is_unaccountable || !self.written.is_empty()
    }

    /// Blames no later change of these `files` on the watched command.
    pub(super) fn exclude(&mut self, files: &BTreeSet<PathBuf>) {
        let is_watched = |file: &&PathBuf| self.folders.iter().any(|it| file.starts_with(it));
        self.of_other_commands.extend(files.iter().filter(is_watched).cloned());
    }

    /// Takes in a note that began at `noted_at`. The command has sent `sent_bytes` that neither its
    /// output nor the files that it has `filled` and still has open explain.
    pub(super) fn note(
        &mut self,
        noted_at: SystemTime,
        sent_bytes: u64,
        filled: BTreeSet<PathBuf>,
    ) {
        let since = std::mem::replace(&mut self.noted_at, noted_at);
        let has_sent = sent_bytes > std::mem::replace(&mut self.sent_bytes, sent_bytes);
        let closed = &std::mem::replace(&mut self.filled, filled) - &self.filled;
        // A file that is gone was temporary, or has a new name now.
        let count = self.written.len();
        self.written.retain(|file| file.exists());
        if self.is_unaccountable || (!has_sent && self.written.len() == count) {
            return;
        }
        // This process keeps its logs and its output open.
        let own = BTreeSet::from_iter(open_files::of(own_id()).into_iter().map(|file| file.path));
        let explained = [&own, &self.filled, &self.of_other_commands];
        let is_written = |path: &PathBuf| {
            changed_at(path).is_some_and(|at| at >= since || closed.contains(path))
                && !explained.iter().any(|files| files.contains(path))
        };
        match files_below(&self.folders, PATHS_MAX) {
            Some(files) => self.written.extend(files.into_iter().filter(is_written)),
            None => self.is_unaccountable = true,
        }
    }
}

/// All files below the `folders`; `None` if there are more than `paths_max` files and folders.
fn files_below(folders: &[PathBuf], paths_max: usize) -> Option<Vec<PathBuf>> {
    let mut known = BTreeSet::from_iter(folders.iter().cloned());
    let (mut unread, mut files) = (folders.to_vec(), Vec::new());
    while let Some(folder) = unread.pop() {
        for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
            let path = entry.path();
            // Links to folders are followed, but each folder is read once.
            if entry.file_type().is_ok_and(|it| it.is_file()) || !path.is_dir() {
                files.push(path);
            } else {
                let folder = path.canonicalize().ok().filter(|it| writes::is_in_tmpfs(it));
                unread.extend(folder.filter(|it| known.insert(it.clone())));
            }
            if known.len() + files.len() > paths_max {
                return None;
            }
        }
    }
    Some(files)
}

/// When a file was last written or renamed; `None` if it is empty, or no file.
fn changed_at(path: &Path) -> Option<SystemTime> {
    let file = path.metadata().ok().filter(|file| file.is_file() && file.len() > 0)?;
    let (seconds, nanoseconds) =
        (file.ctime().try_into().ok()?, file.ctime_nsec().try_into().ok()?);
    Some(SystemTime::UNIX_EPOCH + Duration::new(seconds, nanoseconds))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs `test` on the watch of an empty folder; the test names files within that folder.
    fn with_watch(test: impl FnOnce(&mut TmpfsWrites, &dyn Fn(&str) -> PathBuf)) {
        let folder = tempfile::tempdir_in("/dev/shm").ok();
        let watch = folder.as_ref().and_then(|it| TmpfsWrites::watch(vec![it.path().into()]));
        let (Some(folder), Some(mut watch)) = (folder, watch) else {
            return tripod_testing::skip("/dev/shm");
        };
        test(&mut watch, &|name| folder.path().join(name));
    }

    #[test]
    fn a_change_counts_only_while_the_command_sends_bytes() {
        with_watch(|watch, file| {
            let start = watch.noted_at;
            fs::write(file("rows"), "1").unwrap();
            watch.note(start, 0, BTreeSet::new());
            assert!(!watch.has_any());
            watch.note(start, 1, BTreeSet::new());
            assert!(watch.has_any());
        });
    }

    #[test]
    fn an_earlier_change_counts_only_if_the_command_has_closed_the_file_since() {
        with_watch(|watch, file| {
            let later = SystemTime::now() + Duration::from_secs(60);
            fs::write(file("old"), "1").unwrap();
            fs::write(file("part"), "1").unwrap();
            watch.note(later, 0, BTreeSet::new());
            watch.note(later, 1, [file("part")].into());
            assert!(!watch.has_any());
            watch.note(later, 2, BTreeSet::new());
            assert_eq!(watch.written, [file("part")].into());
        });
    }

    #[test]
    fn all_files_below_are_found_once_or_none() {
        with_watch(|watch, file| {
            fs::create_dir(file("out")).unwrap();
            fs::write(file("out/rows"), "1").unwrap();
            std::os::unix::fs::symlink("..", file("out/up")).unwrap();
            assert_eq!(files_below(&watch.folders, 3), Some(vec![file("out/rows")]));
            assert_eq!(files_below(&watch.folders, 2), None);
        });
    }

    #[test]
    fn files_of_other_commands_and_removed_files_do_not_count_but_renamed_ones_do() {
        with_watch(|watch, file| {
            let start = watch.noted_at;
            watch.exclude(&[file("sibling")].into());
            fs::write(file("sibling"), "1").unwrap();
            fs::write(file("new"), "1").unwrap();
            watch.note(start, 1, BTreeSet::new());
            fs::rename(file("new"), file("part")).unwrap();
            watch.note(start, 1, BTreeSet::new());
            assert_eq!(watch.written, [file("part")].into());
            fs::remove_file(file("part")).unwrap();
            watch.note(start, 1, BTreeSet::new());
            assert!(!watch.has_any());
        });
    }
}
