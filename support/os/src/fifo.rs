//! Named pipes in a directory that other users may be able to write, and waiting for pipes.
//!
//! Only on Linux can the writing end of a named pipe report how many bytes the pipe holds, or that
//! its reader has gone. See `fifo_ioctl` and `filt_vnode_common` in XNU, and `pipe_ioctl` and
//! `pipe_poll` in FreeBSD. So inspect a pipe through a [`ReadingEnd`].
#![allow(unsafe_code, reason = "`rustix` has no pselect, and no mkfifo on macOS")]

use std::ffi::CString;
use std::fs::File;
use std::io::{self, ErrorKind, Write};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};
use std::os::unix::fs::{FileTypeExt, OpenOptionsExt};
use std::path::Path;
use std::ptr;
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{OFlags, Timestamps, UTIME_NOW, futimens};
use rustix::io::{FdFlags, fcntl_setfd};

use crate::private;
use crate::signal::SignalSet;

/// How often to check for a blocked signal during a wait that the signal cannot interrupt.
pub(crate) const SIGNAL_DELAY_MAX: Duration = Duration::from_millis(20);

/// An end of a pipe that is open only for reading, to look at the pipe. It counts as a reader while
/// it exists.
#[derive(Debug)]
pub struct ReadingEnd(File);

impl ReadingEnd {
    /// Opens one more end of `pipe`.
    pub fn of(pipe: &File) -> io::Result<Self> {
        Self::at(&private::path_of(pipe))
    }

    pub(crate) fn at(path: &Path) -> io::Result<Self> {
        let flags = libc::O_NONBLOCK | libc::O_NOCTTY;
        only_pipe(File::options().read(true).custom_flags(flags).open(path)?).map(Self)
    }

    /// How many bytes the pipe holds; 0 if that is unknown.
    pub fn unread_bytes(&self) -> u64 {
        crate::files::unread_bytes(&self.0)
    }

    /// Whether the pipe holds a byte. It must have a writer.
    pub fn is_readable(&self) -> bool {
        poll_ends(&[self.as_fd()], Some(Duration::ZERO))[0]
    }
}

impl AsFd for ReadingEnd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Creates a pipe that only this user can open, and opens it for reading and writing without
/// blocking.
pub fn create(path: &Path) -> io::Result<File> {
    let name = CString::new(path.as_os_str().as_encoded_bytes())?;
    // SAFETY: the call reads a C string.
    if unsafe { libc::mkfifo(name.as_ptr(), 0o600) } != 0 {
        return Err(io::Error::last_os_error());
    }
    only_pipe(open_no_link(path, true)?)
}

/// Opens a pipe for writing without blocking. That fails if nobody reads it.
pub fn open_writer(path: &Path) -> io::Result<File> {
    only_pipe(open_no_link(path, false)?)
}

/// Opens a file for writing, and perhaps reading. Follows no link, and does not block if the file
/// is a pipe.
pub fn open_no_link(path: &Path, reads: bool) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK | OFlags::NOCTTY;
    File::options().read(reads).write(true).custom_flags(flags.bits().cast_signed()).open(path)
}

fn only_pipe(file: File) -> io::Result<File> {
    if file.metadata()?.file_type().is_fifo() {
        Ok(file)
    } else {
        Err(ErrorKind::InvalidInput.into())
    }
}

/// Opens the reading and the writing end of `pipe` again, blocking, for children to inherit.
pub fn inheritable_ends(pipe: &File) -> io::Result<[File; 2]> {
    let open = |reads: bool| {
        let end = File::options().read(reads).write(!reads).open(private::path_of(pipe))?;
        fcntl_setfd(&end, FdFlags::empty())?;
        io::Result::Ok(end)
    };
    Ok([open(true)?, open(false)?])
}

/// Sets the modification time of a named pipe, and writes to it. On FreeBSD, a write alone does not
/// update that time (`pipe_stat`).
pub fn write_with_time(mut pipe: &File, bytes: &[u8]) -> io::Result<usize> {
    if bytes.is_empty() {
        return Ok(0);
    }
    // Setting both times to `UTIME_NOW` needs only write permission, not ownership.
    let now = Timespec { tv_sec: 0, tv_nsec: UTIME_NOW };
    let _ = futimens(pipe, &Timestamps { last_access: now, last_modification: now });
    pipe.write(bytes)
}

/// Waits until one of `ends` can be read or has lost its other end, and returns which ones. A
/// signal or the `timeout` ends the wait as well.
pub fn wait_for_any(ends: &[BorrowedFd<'_>], timeout: Option<Duration>) -> Vec<bool> {
    // On macOS, `poll` misses that a named pipe has lost its writers.
    if crate::portable::is_selected() {
        select(ends, timeout, None)
    } else {
        poll_ends(ends, timeout)
    }
}

fn poll_ends(ends: &[BorrowedFd<'_>], timeout: Option<Duration>) -> Vec<bool> {
    let mut polled: Vec<_> = ends.iter().map(|end| PollFd::new(end, PollFlags::IN)).collect();
    let timeout = timeout.and_then(|timeout| Timespec::try_from(timeout).ok());
    let _ = poll(&mut polled, timeout.as_ref());
    polled.iter().map(|end| !end.revents().is_empty()).collect()
}

/// Waits until one of `ends` is readable or `timeout` has passed, and returns for each whether it
/// is readable. `mask` is the signal mask during the wait. Unlike `poll`, this can wait for a
/// terminal on macOS.
pub(crate) fn select(
    ends: &[BorrowedFd<'_>],
    timeout: Option<Duration>,
    mask: Option<SignalSet>,
) -> Vec<bool> {
    let numbers = || ends.iter().map(AsRawFd::as_raw_fd);
    let count = numbers().max().map_or(0, |highest| highest + 1);
    if count as usize > libc::FD_SETSIZE {
        let for_signals = mask.map(|_| SIGNAL_DELAY_MAX);
        return poll_ends(ends, timeout.into_iter().chain(for_signals).min());
    }
    let timeout = timeout.map(|time| libc::timespec {
        tv_sec: time.as_secs() as _,
        tv_nsec: time.subsec_nanos() as _,
    });
    let timeout = timeout.as_ref().map_or(ptr::null(), ptr::from_ref);
    let mask = mask.as_ref().map_or(ptr::null(), SignalSet::as_raw);
    // SAFETY: all zeroes is an empty set, which has room for these numbers. Each pointer is null or
    // valid.
    unsafe {
        let mut set: libc::fd_set = std::mem::zeroed();
        numbers().for_each(|number| libc::FD_SET(number, &raw mut set));
        let ready =
            libc::pselect(count, &raw mut set, ptr::null_mut(), ptr::null_mut(), timeout, mask);
        numbers().map(|number| ready > 0 && libc::FD_ISSET(number, &raw const set)).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use super::*;

    #[test]
    fn bytes_are_counted_at_an_end_that_cannot_write() {
        let folder = tempfile::tempdir().unwrap();
        let mut pipe = create(&folder.path().join("pipe")).unwrap();
        let end = ReadingEnd::of(&pipe).unwrap();
        assert!((&end.0).write(b"+").is_err());
        assert_eq!((end.is_readable(), end.unread_bytes()), (false, 0));
        pipe.write_all(b"+++").unwrap();
        assert_eq!((end.is_readable(), end.unread_bytes()), (true, 3));
    }

    #[test]
    fn the_time_of_a_pipe_does_not_depend_on_the_write() {
        let folder = tempfile::tempdir().unwrap();
        let pipe = create(&folder.path().join("pipe")).unwrap();
        let modified = || pipe.metadata().unwrap().modified().unwrap();
        pipe.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        write_with_time(&pipe, b"").unwrap();
        assert_eq!(modified(), SystemTime::UNIX_EPOCH);
        write_with_time(&ReadingEnd::of(&pipe).unwrap().0, b"+").unwrap_err();
        assert!(modified() > SystemTime::UNIX_EPOCH);
    }
}
