//! Holds back signals while the terminal is in a temporary state.
#![allow(unsafe_code, reason = "signalfd and signal masks are not offered by a safe crate")]

use std::io;
use std::mem::zeroed;
use std::os::fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd};
use std::ptr::null_mut;

/// The signals that usually end or suspend a program.
const HELD: [libc::c_int; 5] =
    [libc::SIGINT, libc::SIGTERM, libc::SIGHUP, libc::SIGQUIT, libc::SIGTSTP];

/// Blocks the signals in this thread until dropped; then they take effect.
///
/// Its descriptor ([`AsFd`]) is readable when a signal has arrived. In a process with several
/// threads, another thread would receive them.
pub(super) struct HeldSignals {
    before: libc::sigset_t,
    arrivals: OwnedFd,
}

impl HeldSignals {
    pub(super) fn new() -> io::Result<Self> {
        // SAFETY: all zeroes is a valid value, and `sigemptyset` initialises it for any libc.
        let (mut held, mut before): (libc::sigset_t, libc::sigset_t) = unsafe { zeroed() };
        // SAFETY: `held` is valid for writing.
        unsafe { libc::sigemptyset(&raw mut held) };
        for signal in HELD {
            // SAFETY: `held` is initialised and the signal is a valid number.
            unsafe { libc::sigaddset(&raw mut held, signal) };
        }
        // SAFETY: `held` is valid for reading.
        let arrivals = unsafe { libc::signalfd(-1, &raw const held, libc::SFD_CLOEXEC) };
        if arrivals < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: it was opened above, and no other code uses it.
        let arrivals = unsafe { OwnedFd::from_raw_fd(arrivals) };
        // SAFETY: both sets are valid for the length of the call.
        let failed =
            unsafe { libc::sigprocmask(libc::SIG_BLOCK, &raw const held, &raw mut before) };
        if failed == 0 { Ok(Self { before, arrivals }) } else { Err(io::Error::last_os_error()) }
    }
}

impl AsFd for HeldSignals {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.arrivals.as_fd()
    }
}

impl Drop for HeldSignals {
    fn drop(&mut self) {
        // SAFETY: `before` is valid for reading, and a null third argument asks for nothing back.
        unsafe { libc::sigprocmask(libc::SIG_SETMASK, &raw const self.before, null_mut()) };
    }
}
