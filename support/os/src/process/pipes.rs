//! The pipes that processes have open, named or not, and ways to move much data through a pipe.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::fd::AsFd;

pub use super::pipe_end::Pipe;
use super::pipe_end::PipeEnd;
#[cfg(target_os = "freebsd")]
use crate::process::freebsd::{pipe_ends, unread_bytes};
#[cfg(target_os = "macos")]
use crate::process::macos::{pipe_ends, unread_bytes};
#[cfg(target_os = "linux")]
use linux::{pipe_ends, unread_bytes};

#[cfg(target_os = "linux")]
mod linux;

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

/// The pipe ends that a set of processes holds open.
#[derive(Debug, Default)]
pub struct Ends {
    pub read: BTreeMap<Pipe, ReadEnd>,
    pub written: BTreeSet<Pipe>,
}

#[derive(Debug)]
pub struct ReadEnd {
    pid: i32,
    descriptor: i32,
    /// Whether the pipe counts as input of the command: it is the standard input of the first
    /// process, or a named pipe. Other pipes do not count, since a shell also opens them for a
    /// moment, as for `$(...)`.
    pub is_input: bool,
}

impl Ends {
    /// The pipe ends of `pids`. Processes that have ended, or belong to another user, contribute
    /// none.
    pub fn of(pids: &[i32]) -> Self {
        let mut ends = Self::default();
        for (index, pid) in pids.iter().enumerate() {
            for PipeEnd { descriptor, pipe, is_named, is_written, .. } in pipe_ends(*pid) {
                if is_written {
                    ends.written.insert(pipe);
                } else {
                    let is_input = is_named || (index == 0 && descriptor == 0);
                    ends.read
                        .entry(pipe)
                        .or_insert(ReadEnd { pid: *pid, descriptor, is_input })
                        .is_input |= is_input;
                }
            }
        }
        ends
    }
}

/// The named pipes that `pid` has open for reading, even if it also writes to them.
pub(super) fn named_inputs(pid: i32) -> BTreeMap<Pipe, ReadEnd> {
    let inputs = pipe_ends(pid).filter(|end| end.is_named && end.is_read);
    inputs
        .map(|end| (end.pipe, ReadEnd { pid, descriptor: end.descriptor, is_input: true }))
        .collect()
}

impl ReadEnd {
    /// How much is in the pipe; 0 if that is unknown.
    pub fn unread_bytes(&self) -> u64 {
        unread_bytes(self.pid, self.descriptor).unwrap_or(0)
    }
}
