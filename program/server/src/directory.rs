//! The data directory of a server: whether a server uses it, and who may read it.
//!
//! The directory contains payloads and hashes of tokens, so new files are created private.
//! [`make_private`] handles directories that other users can still access, such as copies, or
//! directories that an older version has created.

use std::fs::{self, File, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tripod::queue::cluster::{FOLDER, is_member};
use tripod_os::private::{self, open_folder, open_plain, path_of};
use tripod_os::process::{own_id, table};

use crate::access::tokens;
use crate::commands::output_log;

/// The folder with the output of commands.
pub(crate) const OUTPUT: &str = "output";
/// The folder with the history of the metrics.
pub(crate) const HISTORY: &str = "history";

/// The time between two attempts to get the lock of a killed server.
pub(crate) const LOCK_PAUSE: Duration = Duration::from_millis(20);
/// How long to wait for the directory's lock if the previous server looks healthy. It may just have
/// been killed: `kill` returns before its target has been scheduled to handle the signal.
const SIGNAL_TIMEOUT: Duration = Duration::from_secs(1);
/// How long to wait for the directory's lock if the previous server has ended. The system may take
/// a moment to release the lock.
pub(crate) const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long to wait for the directory's lock if the previous server is stopping. It has to answer
/// its requests, stop its commands and write a snapshot.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Why the directory of a stopped server cannot be changed or read.
#[derive(Debug, thiserror::Error)]
pub enum DirectoryError {
    #[error("{0} belongs to another user; run this as that user")]
    Foreign(PathBuf),
    #[error("{0} is in use; stop its server first")]
    InUse(PathBuf),
}

/// Whether a server is running on the directory.
pub fn is_in_use(directory: &Path) -> bool {
    let lock = File::open(directory.join("log.lock"));
    lock.is_ok_and(|lock| matches!(lock.try_lock_shared(), Err(TryLockError::WouldBlock)))
}

/// The ID of the server process that last used the directory. The next server uses it to judge how
/// long to wait for the lock, and to kill leftover commands, which would otherwise run twice.
pub(crate) fn last_server(directory: &Path) -> Option<i32> {
    fs::read_to_string(directory.join("log.lock")).ok()?.trim().parse().ok()
}

/// Records that this server's commands have ended, so that the next server spares their background
/// processes. The directory must still be locked.
pub(crate) fn forget_server(directory: &Path) -> io::Result<()> {
    private::open_own(&directory.join("log.lock"), File::options().write(true))?.set_len(0)
}

/// How long to wait for the lock of the last server, judging by its current state.
pub(crate) fn lock_timeout(directory: &Path) -> Duration {
    let Some(server) = last_server(directory).filter(|server| table::is_alive(*server)) else {
        return RELEASE_TIMEOUT;
    };
    // The lock belongs to the runner process, a fork of the supervisor. A runner whose supervisor
    // is gone is stopping, so it gets more time.
    let name = table::name(server);
    let parent = table::ancestors(server).next();
    let is_orphan = name == table::name(own_id()) && name != parent.and_then(table::name);
    if is_orphan || table::is_exiting(server) { STOP_TIMEOUT } else { SIGNAL_TIMEOUT }
}

/// Refuses a directory that is in use. Also refuses a directory of another user, whose server could
/// not read the files that this process would create.
pub(crate) fn check_own(directory: &Path) -> Result<(), DirectoryError> {
    if private::is_planted(directory)
        || directory.metadata().is_ok_and(|metadata| !private::is_own(&metadata))
    {
        return Err(DirectoryError::Foreign(directory.into()));
    }
    if is_in_use(directory) {
        return Err(DirectoryError::InUse(directory.into()));
    }
    Ok(())
}

/// The socket of the member that is running on a directory; `None` if no member is running there.
/// The socket of a stopped member may belong to another server by now.
pub fn member_socket(directory: &Path) -> Option<PathBuf> {
    fs::read_link(link(directory)).ok().filter(|_| is_in_use(directory))
}

/// Creates a link to a member's socket in its directory, for [`member_socket`].
pub(crate) fn link_socket(directory: &Path, socket: &Path) -> io::Result<()> {
    let _ = fs::remove_file(link(directory));
    std::os::unix::fs::symlink(std::path::absolute(socket)?, link(directory))
}

fn link(directory: &Path) -> PathBuf {
    directory.join(FOLDER).join("socket")
}

/// The result of [`make_private`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MadePrivate {
    /// Other users had no access, or the directory does not exist yet.
    Already,
    /// Other users had access, which was removed.
    Now,
    /// Other users can still list the directory, because it contains other files or belongs to
    /// another user.
    FilesOnly,
}

/// Removes the access of other users to a directory and to the server's files in it.
pub(crate) fn make_private(directory: &Path) -> io::Result<MadePrivate> {
    let folder = match File::open(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(MadePrivate::Already),
        folder => folder?,
    };
    if !private::is_open_to_others(&folder.metadata()?) {
        return Ok(MadePrivate::Already);
    }
    let mut has_other_files = false;
    for entry in fs::read_dir(directory)? {
        let name = entry?.file_name();
        match name.to_str() {
            Some(OUTPUT) => close_outputs(&folder)?,
            // Skip a link, as for the output.
            Some(HISTORY) => {
                if let Ok(history) = open_folder(&path_of(&folder).join(HISTORY)) {
                    private::close_to_others(&history)?;
                }
            }
            Some(FOLDER) if is_member(directory) => {
                private::close_to_others(&open_folder(&path_of(&folder).join(FOLDER))?)?;
            }
            Some(name) if is_server_file(name) => close_file(&folder, name)?,
            _ => has_other_files = true,
        }
    }
    if !has_other_files {
        private::close_to_others(&folder)?;
    }
    if private::is_open_to_others(&folder.metadata()?) {
        Ok(MadePrivate::FilesOnly)
    } else {
        Ok(MadePrivate::Now)
    }
}

/// Whether this is the name of a server's file.
fn is_server_file(name: &str) -> bool {
    let begins = ["log-", "spare-", "snapshot-", "log.lock", tokens::FILE, ".tmp"];
    begins.iter().any(|begin| name.starts_with(begin))
}

fn close_outputs(folder: &File) -> io::Result<()> {
    // Skip a link, for example to a larger disk; its owner is responsible for the target.
    let Ok(outputs) = open_folder(&path_of(folder).join(OUTPUT)) else { return Ok(()) };
    for entry in fs::read_dir(path_of(&outputs))? {
        let name = entry?.file_name();
        if let Some(name) = name.to_str().filter(|name| output_log::task_of(name).is_some()) {
            close_file(&outputs, name)?;
        }
    }
    private::close_to_others(&outputs).map(drop)
}

fn close_file(folder: &File, name: &str) -> io::Result<()> {
    match open_plain(&path_of(folder).join(name)) {
        Ok(file) => private::close_to_others(&file).map(drop),
        // Skip links and pipes, which the server has not created, and files that were removed.
        Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::Permissions;
    use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};

    use tripod_testing::wait_until;

    use super::*;

    #[test]
    #[cfg(target_os = "linux")]
    fn a_healthy_server_is_awaited_briefly_and_one_that_exits_for_long() {
        use std::process::{Command, Stdio};
        if !tripod_testing::is_installed("python3") {
            return;
        }
        // Its second thread keeps it in the state of a killed server whose memory is being freed.
        let script = "import ctypes, sys, threading, time; threading.Thread(target=time.sleep, args=[60]).start(); \
            sys.stdin.read(); ctypes.CDLL(None).pthread_exit(0)";
        let mut server =
            Command::new("python3").args(["-c", script]).stdin(Stdio::piped()).spawn().unwrap();
        let directory = tempfile::tempdir().unwrap();
        let pid = server.id().cast_signed();
        fs::write(directory.path().join("log.lock"), pid.to_string()).unwrap();
        let healthy = lock_timeout(directory.path());
        drop(server.stdin.take());
        wait_until(|| !table::is_alive(pid) || table::is_exiting(pid));
        let exiting = lock_timeout(directory.path());
        server.kill().and_then(|()| server.wait()).unwrap();
        assert_eq!((healthy, exiting), (SIGNAL_TIMEOUT, STOP_TIMEOUT));
    }

    /// A directory that was created with a umask of 022, with the additional file `more`.
    fn open_directory(more: &str) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let at = |name: &str| directory.path().join(name);
        fs::create_dir(at(OUTPUT)).unwrap();
        for name in ["log-1.tql", "tokens.json", "output/1.1.log", more] {
            fs::write(at(name), "").unwrap();
            fs::set_permissions(at(name), Permissions::from_mode(0o644)).unwrap();
        }
        for folder in [at(OUTPUT), at("")] {
            fs::set_permissions(folder, Permissions::from_mode(0o755)).unwrap();
        }
        directory
    }

    fn mode(directory: &tempfile::TempDir, name: &str) -> u32 {
        directory.path().join(name).metadata().unwrap().mode() & 0o777
    }

    #[test]
    fn a_server_directory_becomes_private() {
        let directory = open_directory("log.lock");
        assert_eq!(make_private(directory.path()).unwrap(), MadePrivate::Now);
        for name in ["log-1.tql", "tokens.json", "output/1.1.log", "log.lock"] {
            assert_eq!(mode(&directory, name), 0o600, "{name}");
        }
        assert_eq!((mode(&directory, ""), mode(&directory, OUTPUT)), (0o700, 0o700));
        assert_eq!(make_private(directory.path()).unwrap(), MadePrivate::Already);
        assert_eq!(make_private(&directory.path().join("none")).unwrap(), MadePrivate::Already);
    }

    #[test]
    fn a_directory_with_other_files_stays_open() {
        let directory = open_directory("notes.txt");
        let elsewhere = open_directory("log.lock");
        symlink(elsewhere.path().join("log.lock"), directory.path().join("log-2.tql")).unwrap();
        assert_eq!(make_private(directory.path()).unwrap(), MadePrivate::FilesOnly);
        assert_eq!((mode(&directory, ""), mode(&directory, "notes.txt")), (0o755, 0o644));
        assert_eq!((mode(&directory, "log-1.tql"), mode(&directory, OUTPUT)), (0o600, 0o700));
        assert_eq!(mode(&elsewhere, "log.lock"), 0o644);
    }
}
