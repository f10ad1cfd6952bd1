//! Operations on open files that the standard library does not offer.

use std::fs::{File, FileType};
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileExt;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::fs::{Mode, fstatvfs};
use rustix::io::retry_on_intr;

/// The type of the file behind a descriptor, such as standard input.
pub fn file_type(descriptor: impl AsFd) -> Option<FileType> {
    let file = File::from(descriptor.as_fd().try_clone_to_owned().ok()?);
    Some(file.metadata().ok()?.file_type())
}

/// How many bytes a pipe, a socket or a regular file has ready to be read; 0 if that is unknown.
pub fn unread_bytes(descriptor: impl AsFd) -> u64 {
    rustix::io::ioctl_fionread(descriptor).unwrap_or(0)
}

/// Reads what a pipe holds now, without waiting for more. It must have no other reader.
///
/// # Errors
/// If the read fails.
pub fn read_unread(pipe: impl AsFd) -> io::Result<Vec<u8>> {
    let mut bytes = vec![0; unread_bytes(&pipe) as usize];
    if !bytes.is_empty() {
        let len = rustix::io::read(pipe, &mut bytes[..])?;
        bytes.truncate(len);
    }
    Ok(bytes)
}

/// Creates a file without a path: on Linux in memory, elsewhere in the directory for temporary
/// files.
pub fn nameless() -> io::Result<File> {
    on_linux!(
        return Ok(rustix::fs::memfd_create("tripod", rustix::fs::MemfdFlags::CLOEXEC)?.into())
    );
    tempfile::tempfile().map_err(|error| {
        use io::ErrorKind::{NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
        // Callers recognise a shortage of descriptors by its code.
        if !matches!(error.kind(), NotADirectory | NotFound | PermissionDenied | ReadOnlyFilesystem)
        {
            return error;
        }
        let folder = std::env::temp_dir();
        io::Error::new(
            error.kind(),
            format!("cannot create a file in {} (TMPDIR): {error}", folder.display()),
        )
    })
}

/// Returns a new handle that reads a [`nameless`] file from its beginning, independently of other
/// readers. Outside Linux the file is copied for this.
pub fn reopen(file: &File) -> io::Result<File> {
    on_linux!(return File::open(crate::private::path_of(file)));
    let copy = nameless()?;
    let mut chunk = vec![0; 256 << 10];
    let mut offset = 0;
    while let len @ 1.. = file.read_at(&mut chunk, offset)? {
        copy.write_all_at(&chunk[..len], offset)?;
        offset += len as u64;
    }
    Ok(copy)
}

/// The umask of this process.
pub fn umask() -> u32 {
    let status = crate::kernel_file::read("/proc/self/status").unwrap_or_default();
    let shown = status.lines().find_map(|line| line.strip_prefix("Umask:"));
    shown.and_then(|mask| u32::from_str_radix(mask.trim(), 8).ok()).unwrap_or_else(|| {
        // umask(2) returns the mask only when it sets a new one. A file that another thread creates
        // meanwhile becomes private.
        let mask = rustix::process::umask(Mode::RWXG | Mode::RWXO);
        rustix::process::umask(mask);
        mask.bits() as _
    })
}

pub fn set_umask(mask: u32) {
    rustix::process::umask(Mode::from_bits_truncate(mask as _));
}

/// Whether the file system of `file` has no block left for ordinary users.
pub fn is_disk_full(file: &File) -> bool {
    free_bytes(file) == Some(0)
}

/// The space that ordinary users have left on the file system of `file`; `None` if the file system
/// reports no size.
pub fn free_bytes(file: &File) -> Option<u64> {
    let disk = fstatvfs(file).ok().filter(|disk| disk.f_blocks > 0)?;
    Some(disk.f_bavail.saturating_mul(disk.f_frsize))
}

/// Whether programs can run from `folder`, which a mount with `noexec` forbids. The folder must be
/// writable.
pub fn allows_programs(folder: &std::path::Path) -> io::Result<bool> {
    let probe = tempfile::NamedTempFile::new_in(folder)?;
    rustix::fs::fchmod(probe.as_file(), Mode::RWXU)?;
    Ok(rustix::fs::access(probe.path(), rustix::fs::Access::EXEC_OK).is_ok())
}

/// Whether `error` comes from symbolic links that lead to each other.
pub fn is_link_loop(error: &io::Error) -> bool {
    error.raw_os_error() == Some(libc::ELOOP)
}

/// Sets the times of `file` to now, by the clock of its file system.
pub fn touch(file: &File) -> io::Result<()> {
    let now = rustix::fs::Timespec { tv_sec: 0, tv_nsec: rustix::fs::UTIME_NOW };
    let times = rustix::fs::Timestamps { last_access: now, last_modification: now };
    Ok(rustix::fs::futimens(file, &times)?)
}

/// Whether `error` means that the file system has no locks, like Lustre without the option `flock`,
/// or NFS without its lock daemon.
pub fn lacks_locks(error: &io::Error) -> bool {
    let codes = [libc::ENOLCK, libc::ENOSYS, libc::EOPNOTSUPP, libc::ENOTSUP];
    error.raw_os_error().is_some_and(|code| codes.contains(&code))
}

/// Waits for the exclusive lock of `file`, if its file system has locks.
pub fn lock_if_possible(file: &File) -> io::Result<()> {
    file.lock().or_else(|error| if lacks_locks(&error) { Ok(()) } else { Err(error) })
}

/// Makes reads and writes fail instead of waiting, for all processes that share the open file.
pub fn set_nonblocking(descriptor: impl AsFd) -> io::Result<()> {
    Ok(rustix::io::ioctl_fionbio(descriptor, true)?)
}

/// Waits for room in a descriptor that another program may have made non-blocking, where a write
/// would fail.
#[derive(Debug)]
pub struct BlockingWriter<W>(pub W);

impl<W: AsFd> BlockingWriter<W> {
    fn when_ready<T>(&mut self, write: impl Fn(&mut W) -> io::Result<T>) -> io::Result<T> {
        loop {
            match write(&mut self.0) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    retry_on_intr(|| poll(&mut [PollFd::new(&self.0, PollFlags::OUT)], None))?;
                }
                written => return written,
            }
        }
    }
}

impl<W: AsFd + Write> Write for BlockingWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.when_ready(|to| to.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        self.when_ready(W::flush)
    }
}

/// Raises this process's limit on open files to `count`, or to the hard limit if that is lower.
pub fn raise_open_limit(count: u64) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.map(|current| current.max(count).min(maximum.unwrap_or(u64::MAX)));
    let _ = setrlimit(Resource::Nofile, Rlimit { current, maximum });
}

/// Whether `path` is on a network file system, which may show the new files of other machines late.
/// False outside Linux.
pub fn is_on_network(path: &std::path::Path) -> bool {
    const KINDS: [&str; 9] =
        ["9p", "beegfs", "ceph", "cifs", "fuse", "gpfs", "lustre", "nfs", "smb"];
    let above = crate::mounts::parse(crate::mounts::own()).filter(|it| path.starts_with(&it.point));
    let nearest = above.max_by_key(|mount| mount.point.as_os_str().len());
    nearest.is_some_and(|mount| KINDS.iter().any(|kind| mount.kind.starts_with(kind)))
}
