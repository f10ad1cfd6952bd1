//! The files that a process has open, and its locks on them (proc_pid_fdinfo(5)).
//!
//! Only /proc is read, so a file system that hangs cannot block the caller. Outside Linux, and for
//! a process that the kernel hides from this user, the list is empty.

use std::fs;
use std::path::{Path, PathBuf};

use crate::kernel_file;

/// How many descriptors of a process are read. A server may have thousands of sockets.
const DESCRIPTORS_MAX: usize = 256;
/// The byte that a writer of SQLite locks while it waits for the readers to leave ("The Lock-Byte
/// Page" in SQLite's description of its file format).
const SQLITE_PENDING_BYTE: &str = "1073741824";

/// A descriptor that refers to a name in the file system.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OpenFile {
    pub descriptor: i32,
    pub path: PathBuf,
    pub access: Access,
    /// The offset of the next read or write. With [`Access::Append`], it is 0 until the first
    /// write.
    pub position: u64,
    /// The strongest lock that is held through this descriptor.
    pub lock: Option<HeldLock>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    ReadAndWrite,
    Append,
}

/// A lock of `flock` or `fcntl`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeldLock {
    Shared,
    Exclusive,
    /// An exclusive lock whose holder cannot go on until all shared locks on the file are gone.
    AwaitsReaders,
}

/// The files that the process `pid` has open, without pipes, sockets, devices and the kernel's own
/// files.
pub fn of(pid: i32) -> Vec<OpenFile> {
    matching(pid, is_of_user)
}

/// The open files of `pid` whose paths are wanted.
pub(super) fn matching(pid: i32, is_wanted: fn(&Path) -> bool) -> Vec<OpenFile> {
    if crate::portable::is_selected() {
        return Vec::new();
    }
    let read = |link: fs::DirEntry| {
        let descriptor = link.file_name().to_str()?.parse().ok()?;
        let path = fs::read_link(link.path()).ok().filter(|path| is_wanted(path))?;
        let info = kernel_file::read(format!("/proc/{pid}/fdinfo/{descriptor}")).ok()?;
        let mut file = parse(descriptor, path, &info)?;
        // gVisor tells no locks.
        if crate::host::is_gvisor() && file.access == Access::ReadAndWrite {
            file.lock = Some(HeldLock::Exclusive);
        }
        Some(file)
    };
    let links = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    links.take(DESCRIPTORS_MAX).filter_map(read).collect()
}

/// Whether `path`, as /proc shows it, is that of a file which has lost its name.
pub(super) fn is_deleted(path: &Path) -> bool {
    path.as_os_str().as_encoded_bytes().ends_with(b" (deleted)")
}

/// What a descriptor of `pid` refers to: a path, or a name such as `pipe:[4711]`.
pub fn target(pid: i32, descriptor: i32) -> Option<PathBuf> {
    fs::read_link(format!("/proc/{pid}/fd/{descriptor}")).ok()
}

/// Whether the real `path` can be that of a file that keeps a user's data.
pub fn is_of_user(path: &Path) -> bool {
    let is_of_kernel = ["/dev", "/proc", "/sys"].iter().any(|top| path.starts_with(top));
    let text = path.as_os_str().as_encoded_bytes();
    path.is_absolute()
        && (!is_of_kernel || path.starts_with("/dev/shm"))
        && !is_deleted(path)
        // Each JVM locks a file of counters there, and opens those of other JVMs without waiting
        // for them.
        && !text.starts_with(b"/tmp/hsperfdata_")
}

fn parse(descriptor: i32, path: PathBuf, info: &str) -> Option<OpenFile> {
    let values = |key| info.lines().filter_map(move |line| line.strip_prefix(key)).map(str::trim);
    let flags = i32::from_str_radix(values("flags:").next()?, 8).ok()?;
    let access = match flags & (libc::O_WRONLY | libc::O_RDWR) {
        libc::O_RDONLY => Access::Read,
        _ if flags & libc::O_APPEND != 0 => Access::Append,
        libc::O_WRONLY => Access::Write,
        _ => Access::ReadAndWrite,
    };
    let position = values("pos:").next().and_then(|text| text.parse().ok()).unwrap_or(0);
    let lock = values("lock:").filter_map(parse_lock).max();
    Some(OpenFile { descriptor, path, access, position, lock })
}

/// Parses a line of proc_locks(5), such as `1: POSIX ADVISORY WRITE 42 fe:00:77 0 EOF`.
fn parse_lock(line: &str) -> Option<HeldLock> {
    match Vec::from_iter(line.split_ascii_whitespace())[..] {
        [.., "WRITE", _, _, SQLITE_PENDING_BYTE, _] => Some(HeldLock::AwaitsReaders),
        [.., "WRITE", _, _, _, _] => Some(HeldLock::Exclusive),
        [.., "READ", _, _, _, _] => Some(HeldLock::Shared),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use std::fs::File;
    use std::io::Write;

    use super::*;

    #[test]
    fn the_kernel_tells_access_position_and_locks() {
        if crate::portable::is_selected() {
            return tripod_testing::skip("kernel support for /proc");
        }
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().canonicalize().unwrap().join("a b");
        let seen = || {
            let own = of(crate::process::own_id()).into_iter().filter(|file| file.path == path);
            Vec::from_iter(own.map(|file| (file.access, file.position, file.lock)))
        };
        fs::write(&path, "old").unwrap();
        let mut file = File::options().append(true).open(&path).unwrap();
        assert_eq!(seen(), [(Access::Append, 0, None)]);
        file.write_all(b"new").unwrap();
        file.lock().unwrap();
        assert_eq!(seen(), [(Access::Append, 6, Some(HeldLock::Exclusive))]);
        fs::remove_file(&path).unwrap();
        assert_eq!(seen(), []);
    }

    #[test]
    fn a_writer_of_sqlite_shows_that_it_waits_for_readers() {
        let info = "pos:\t0\nflags:\t02500002\nmnt_id:\t23\n\
            lock:\t1: POSIX  ADVISORY  READ 42 fe:00:77 1073741826 1073742335\n\
            lock:\t2: POSIX  ADVISORY  WRITE 42 fe:00:77 1073741824 1073741825\n";
        let file = parse(3, "/all.db".into(), info).unwrap();
        assert_eq!((file.access, file.lock), (Access::ReadAndWrite, Some(HeldLock::AwaitsReaders)));
    }
}
