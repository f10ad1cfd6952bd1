//! The directories in which programs keep the user's files, as the XDG Base Directory Specification
//! has them.

use std::env;
use std::path::{Path, PathBuf};

use crate::private;

/// The directory for Tripod's settings.
pub fn config() -> Option<PathBuf> {
    directory("XDG_CONFIG_HOME", ".config")
}

/// The directory for data that Tripod writes, such as learned estimates.
pub fn data() -> Option<PathBuf> {
    if is_of_another_user() { None } else { directory("XDG_DATA_HOME", ".local/share") }
}

/// The directory for files that should last, but matter less than data, such as logs.
pub fn state() -> Option<PathBuf> {
    if is_of_another_user() { None } else { directory("XDG_STATE_HOME", ".local/state") }
}

/// The directory for large temporary files: `TMPDIR` if it is set. Otherwise `/var/tmp` is
/// preferred to a `/tmp` that takes memory or is read-only.
pub fn scratch() -> PathBuf {
    let usual = std::env::temp_dir();
    let is_good = |folder: &&Path| !is_in_memory(folder) && folder.is_dir() && may_write(folder);
    let candidates = [&usual, Path::new("/var/tmp")].into_iter();
    let better = candidates.filter(|_| std::env::var_os("TMPDIR").is_none()).find(is_good);
    better.unwrap_or(&usual).to_owned()
}

/// Whether files in `folder` take memory. False if the system does not tell.
pub fn is_in_memory(folder: &Path) -> bool {
    folder.canonicalize().is_ok_and(|folder| crate::mounts::is_in_tmpfs(&folder))
}

/// Whether this user may write to `folder`, or create it.
pub fn may_write(folder: &Path) -> bool {
    let nearest = folder.ancestors().find(|it| it.exists());
    nearest.is_some_and(|it| rustix::fs::access(it, rustix::fs::Access::WRITE_OK).is_ok())
}

fn directory(variable: &str, below_home: &str) -> Option<PathBuf> {
    // The specification wants relative paths ignored.
    let absolute = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let folder = absolute(variable).or_else(|| Some(absolute("HOME")?.join(below_home)))?;
    Some(folder.join("tripod"))
}

/// Whether this is root with the home directory of a user, as after `sudo -E`: that user could not
/// read what root writes there, or could have put a link in its place.
fn is_of_another_user() -> bool {
    let home = env::var_os("HOME").and_then(|home| PathBuf::from(home).metadata().ok());
    rustix::process::geteuid().is_root() && home.is_some_and(|home| !private::is_own(&home))
}
