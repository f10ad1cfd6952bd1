//! Which directory below the user's home has the run logs of the working directory.
//!
//! A path does not identify a directory. A directory can be moved, another one can take its place,
//! and machines that share a home can have different directories at one path. So the name is
//! `NAME-HASH-BIRTH-INODE`, with the time at which the working directory was created. Where the
//! file system does not know that time, the name is only `NAME-HASH`.

use std::fs::{self, File, FileTimes};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;
use std::time::{SystemTime, UNIX_EPOCH};

use sha2::{Digest, Sha256};
use tripod_os::user_dirs;

/// The directory for the runs of the working directory, which may not exist yet; `None` without a
/// home. It is looked up once, so the process must not change its working directory afterwards.
pub(super) fn runs() -> Option<PathBuf> {
    static RUNS: LazyLock<Option<PathBuf>> = LazyLock::new(find_runs);
    RUNS.clone()
}

/// The directory `NAME-HASH` among the `runs` or the `tasks`, which depends only on the path of the
/// working directory.
pub(super) fn by_path(kind: &str) -> Option<PathBuf> {
    Some(user_dirs::state()?.join(kind).join(name_of(&std::env::current_dir().ok()?)))
}

fn find_runs() -> Option<PathBuf> {
    let plain = by_path("runs")?;
    let (all, name) = (plain.parent()?, plain.file_name()?.to_str()?);
    let own = |(birth, inode)| all.join(format!("{name}-{birth:x}-{inode:x}"));
    let origin = origin();
    if let Some(path) = origin.map(own).filter(|path| path.is_dir()) {
        return Some(path);
    }
    // The directory was moved, or its file system numbers the inodes anew at each mount.
    let is_same = |known: &str| match origin {
        Some((birth, inode)) => {
            known.ends_with(&format!("-{birth:x}-{inode:x}"))
                || known.starts_with(&format!("{name}-{birth:x}-"))
        }
        None => known.starts_with(name),
    };
    let known = fs::read_dir(all).into_iter().flatten().flatten();
    let same = known.filter(|entry| entry.file_name().to_str().is_some_and(is_same));
    let latest = same.max_by_key(|entry| entry.metadata().and_then(|it| it.modified()).ok());
    latest.map(|entry| entry.path()).or_else(|| lasting_origin().map(own)).or(Some(plain.clone()))
}

/// The nanosecond at which the working directory was created, and its inode.
fn origin() -> Option<(u128, u64)> {
    let directory = fs::metadata(".").ok()?;
    let birth = directory.created().ok()?.duration_since(UNIX_EPOCH).ok()?;
    (!birth.is_zero()).then_some((birth.as_nanos(), directory.ino()))
}

/// Like [`origin`]. The overlay file system of a container creates a directory of the image anew at
/// its first change, so this makes a harmless change first.
fn lasting_origin() -> Option<(u128, u64)> {
    let accessed = FileTimes::new().set_accessed(SystemTime::now());
    let _ = File::open(".").and_then(|directory| directory.set_times(accessed));
    origin()
}

/// The last component of `directory`, and a hash of its whole path.
fn name_of(directory: &Path) -> String {
    const HASH_BYTES: usize = 8;
    const NAME_CHARS: usize = 40;
    let name = directory.file_name().unwrap_or_default().to_string_lossy();
    let name = name.chars().take(NAME_CHARS).collect::<String>();
    let hash = Sha256::digest(directory.as_os_str().as_bytes());
    let hash = hash.iter().take(HASH_BYTES).map(|byte| format!("{byte:02x}"));
    format!("{name}-{}", hash.collect::<String>())
}
