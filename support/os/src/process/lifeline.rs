//! Lets the kernel kill a process group when this process ends, even by SIGKILL.
//!
//! The group holds the reading end of a pipe, and only this process the writing end. When a pipe
//! loses its last writer, the kernel signals the owner of a reading end that has `O_ASYNC`
//! (fcntl(2)). Only Linux lets that signal be SIGKILL; elsewhere a lifeline does nothing.
#![allow(unsafe_code, reason = "no safe crate sets the owner and the signal of a descriptor")]

use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::{AsFd, AsRawFd, BorrowedFd};

use rustix::io::{FdFlags, fcntl_setfd};

/// Dropping it kills the group too.
#[derive(Debug)]
pub struct Lifeline {
    _writer: PipeWriter,
    reader: PipeReader,
}

impl Lifeline {
    pub fn new() -> io::Result<Self> {
        io::pipe().map(|(reader, _writer)| Self { _writer, reader })
    }

    /// The end that a process of the group has to keep open.
    pub fn end(&self) -> BorrowedFd<'_> {
        self.reader.as_fd()
    }

    /// Calls `spawn`, whose child inherits the [end](Self::end).
    pub fn pass_on<T>(&self, spawn: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
        fcntl_setfd(&self.reader, FdFlags::empty())?;
        let spawned = spawn();
        // This fails only for a closed descriptor.
        let _ = fcntl_setfd(&self.reader, FdFlags::CLOEXEC);
        spawned
    }

    /// Names the process group to kill. A group that has ended already is ignored.
    pub fn tie_to(&self, group: i32) {
        const F_SETSIG: i32 = 10;
        if crate::portable::is_selected() {
            return;
        }
        let steps =
            [(libc::F_SETOWN, -group), (F_SETSIG, libc::SIGKILL), (libc::F_SETFL, libc::O_ASYNC)];
        let _ = steps.into_iter().all(|(command, value)| {
            // SAFETY: the descriptor is open, and these commands take a plain number.
            unsafe { libc::fcntl(self.reader.as_raw_fd(), command, value) == 0 }
        });
    }
}
