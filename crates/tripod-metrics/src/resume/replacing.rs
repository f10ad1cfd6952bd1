//! Replaces a file that may be mapped. Windows refuses that, but lets the old file be renamed
//! first.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use tripod_os::disk;
use tripod_os::replace::FileSystem;

/// How the names of replaced files begin.
const PREFIX: &str = "tripod-metrics.replaced.";

/// The real file system, on which [`replace`] renames.
pub(super) struct MappedFiles;

impl FileSystem for MappedFiles {
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        replace(from, to)
    }
}

/// Renames `new` to `path`. If the process is killed meanwhile, `path` is either the old or the new
/// file once [`finish`] has run.
pub(super) fn replace(new: &Path, path: &Path) -> io::Result<()> {
    match fs::rename(new, path) {
        Err(_) if cfg!(windows) && path.exists() => {}
        renamed => return renamed,
    }
    remove_replaced(path);
    let aside = path.with_file_name(format!("{PREFIX}{}", disk::inode(&File::open(path)?)?));
    fs::rename(path, &aside)?;
    fs::rename(new, path).inspect_err(|_| _ = fs::rename(&aside, path))
}

/// Completes a replacement that was interrupted, and removes replaced files that are no longer
/// mapped.
pub(super) fn finish(new: &Path, path: &Path) {
    if !path.exists() && replaced(path).next().is_some() {
        // If this rename fails, there is no series file, and counting starts from zero.
        let _ = fs::rename(new, path);
    }
    remove_replaced(path);
}

fn remove_replaced(path: &Path) {
    replaced(path).for_each(|old| _ = fs::remove_file(old));
}

fn replaced(path: &Path) -> impl Iterator<Item = PathBuf> {
    let entries = fs::read_dir(path.with_file_name(".")).into_iter().flatten().flatten();
    entries
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(PREFIX))
        .map(|entry| entry.path())
}

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;

    #[test]
    fn the_new_file_counts_only_if_the_old_one_was_moved_aside() {
        for (old, expected) in [("file", Some("old")), (PREFIX, Some("new")), ("other", None)] {
            let folder = tempfile::tempdir().unwrap();
            let [new, path, old] =
                ["new", "file1", &format!("{old}1")].map(|name| folder.path().join(name));
            fs::write(&new, "new").and(fs::write(old, "old")).unwrap();
            finish(&new, &path);
            assert_eq!(fs::read_to_string(&path).ok().as_deref(), expected);
            assert_eq!(replaced(&path).count(), 0);
        }
    }
}
