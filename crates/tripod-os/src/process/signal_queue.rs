//! Receives signals as data, for a process that passes them on.
#![allow(unsafe_code, reason = "signal masks and signalfd are not offered by a safe crate")]

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::{AsFd, BorrowedFd, FromRawFd};

use crate::signal::set_of;

/// All signals of this process, which are blocked and read from a descriptor. After a fork, each process reads its own.
#[derive(Debug)]
pub struct SignalQueue {
    queue: File,
    /// The mask that the caller has given this process.
    original: libc::sigset_t,
}

impl SignalQueue {
    /// Must be called while the process has a single thread.
    pub fn take_all() -> io::Result<Self> {
        // If the caller has ignored SIGCHLD, the end of a child would not be reported.
        // SAFETY: the default action involves no handler.
        unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
        let (mut all, mut original) = (set_of([]), set_of([]));
        // SAFETY: `all` is valid for writing.
        unsafe { libc::sigfillset(&raw mut all) };
        // SAFETY: `all` is valid for reading.
        let descriptor =
            unsafe { libc::signalfd(-1, &raw const all, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) };
        if descriptor < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: both pointers are valid for the length of the call.
        unsafe { libc::sigprocmask(libc::SIG_BLOCK, &raw const all, &raw mut original) };
        // SAFETY: the descriptor is new, and nothing else owns it.
        Ok(Self { queue: unsafe { File::from_raw_fd(descriptor) }, original })
    }

    /// The next pending signal, and the process that has sent it.
    pub fn pop(&self) -> Option<(i32, i32)> {
        let mut info = [0; size_of::<libc::signalfd_siginfo>()];
        (&self.queue).read_exact(&mut info).ok()?;
        let field =
            |offset: usize| info[offset..].first_chunk().map(|bytes| i32::from_ne_bytes(*bytes));
        field(std::mem::offset_of!(libc::signalfd_siginfo, ssi_signo))
            .zip(field(std::mem::offset_of!(libc::signalfd_siginfo, ssi_pid)))
    }

    /// Starts a program with these additional `variables`, and returns its process ID. The program gets the caller's
    /// mask, and the kernel kills it if this process ends first.
    pub fn spawn(
        &self,
        words: &[OsString],
        variables: Vec<(OsString, OsString)>,
    ) -> io::Result<i32> {
        super::launch::spawn(words, variables, self.original)
    }
}

impl AsFd for SignalQueue {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.queue.as_fd()
    }
}
