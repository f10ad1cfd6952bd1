//! Identifies a pipe, and moves much data through one.

use std::fs::File;
use std::os::fd::AsFd;

#[cfg(target_os = "freebsd")]
use crate::process::freebsd::pipe_ends;
#[cfg(target_os = "macos")]
use crate::process::macos::pipe_ends;

/// Enlarges a pipe that carries much data, so that its two sides wake each other less often. The
/// system may refuse.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the option"))]
pub fn enlarge(pipe: impl AsFd) {
    on_linux!(let _ = rustix::pipe::fcntl_setpipe_size(pipe, 1 << 20));
}

/// Lets the kernel pass up to `bytes` from the position of `file` to `pipe` without a copy, and
/// returns how many it has passed. The caller writes the rest, and so learns of any error. That
/// rest is everything if `pipe` is not a pipe, and outside Linux.
///
/// The pipe refers to the pages of the file, so they must not change until they are read.
/// `sendfile` would also accept a regular file as target, but would overwrite what other writers of
/// that open file add meanwhile.
#[cfg_attr(not(target_os = "linux"), allow(unused_variables, reason = "only Linux has the call"))]
pub fn splice(file: &File, pipe: impl AsFd, bytes: u64) -> u64 {
    on_linux! {
        use rustix::pipe::{SpliceFlags, splice};
        let mut left_bytes = bytes;
        while let len @ 1.. = left_bytes.min(1 << 30) as usize
            && let Ok(len @ 1..) = splice(file, None, &pipe, None, len, SpliceFlags::empty())
        {
            left_bytes -= len as u64;
        }
        return bytes - left_bytes
    }
    0
}

/// The inode of `end` if it is a pipe. Both ends have the same inode.
#[cfg(target_os = "linux")]
pub fn inode(end: impl AsFd) -> Option<u64> {
    let stat = rustix::fs::fstat(end).ok()?;
    (stat.st_mode & libc::S_IFMT == libc::S_IFIFO).then_some(stat.st_ino)
}

#[cfg(not(target_os = "linux"))]
pub fn inode(end: impl std::os::fd::AsRawFd) -> Option<u64> {
    Some(pipe_ends(super::own_id()).find(|it| it.descriptor == end.as_raw_fd())?.pipe.1)
}
