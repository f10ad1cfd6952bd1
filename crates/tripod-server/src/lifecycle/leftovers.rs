//! Finds the server that used a directory before: if both of its processes were killed at the same time, its commands
//! still run, and would run twice.

use std::fs;
use std::path::Path;

use tripod_os::process::procfs;

/// The ID of the process that last used the directory, from the lock file of the queue.
pub(super) fn last_server(directory: &Path) -> Option<i32> {
    fs::read_to_string(directory.join("log.lock")).ok()?.trim().parse().ok()
}

/// Whether the last server has ended, but the system has not released its lock yet.
pub(super) fn is_ending(directory: &Path) -> bool {
    last_server(directory).is_none_or(|server| !procfs::is_alive(server))
}
