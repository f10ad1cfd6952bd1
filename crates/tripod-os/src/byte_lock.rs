//! Locks on ranges of a file, so that one descriptor can hold many locks.
//!
//! They belong to the open file description (fcntl(2)): a forked process shares them, and the kernel releases them when
//! the last one has ended. Nothing here waits.
#![allow(unsafe_code, reason = "locks of open file descriptions are not offered by a safe crate")]

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::fd::AsRawFd;

/// Locks `count` bytes, which need not exist. Returns false if another description has a lock on one.
///
/// # Errors
/// Those of the system, such as on a file system without locks.
pub fn lock(file: &File, first: usize, count: usize) -> io::Result<bool> {
    set(file, libc::F_WRLCK as _, first, count)
}

/// Releases the locks on `count` bytes. If that fails, they last until the file is closed.
pub fn unlock(file: &File, first: usize, count: usize) {
    let _ = set(file, libc::F_UNLCK as _, first, count);
}

fn set(file: &File, kind: libc::c_short, first: usize, count: usize) -> io::Result<bool> {
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut lock: libc::flock = unsafe { std::mem::zeroed() };
    (lock.l_type, lock.l_whence) = (kind, libc::SEEK_SET as _);
    (lock.l_start, lock.l_len) = (first as _, count as _);
    // SAFETY: the descriptor is open, and `lock` is valid for reading during the call.
    if unsafe { libc::fcntl(file.as_raw_fd(), libc::F_OFD_SETLK, &raw const lock) } == 0 {
        return Ok(true);
    }
    let error = io::Error::last_os_error();
    if error.kind() == ErrorKind::WouldBlock { Ok(false) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_is_locked_by_one_description_at_a_time() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let [one, other] = [(); 2].map(|()| file.reopen().unwrap());
        let lock = |file, byte| lock(file, byte, 1).unwrap();
        assert_eq!([lock(&one, 7), lock(&other, 7), lock(&other, 8)], [true, false, true]);
        unlock(&one, 7, 1);
        assert!(lock(&other, 7));
    }
}
