//! Signals, whose numbers differ between systems, and the signal mask of a thread.
#![allow(
    unsafe_code,
    reason = "signal masks and real-time signals are not offered by a safe crate"
)]

use std::fs::File;
use std::io;
use std::os::fd::FromRawFd;

pub use libc::{
    SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGPIPE, SIGQUIT, SIGSTOP, SIGTERM, SIGTSTP,
    SIGTTIN, SIGTTOU, SIGWINCH,
};
pub use rustix::process::Signal;

/// Sends any signal, real-time ones too, to a process, or to a process group if `target` is negative. The target may
/// have ended, so errors are ignored.
pub fn send(target: i32, signal: i32) {
    // SAFETY: the call touches no memory.
    unsafe { libc::kill(target, signal) };
}

/// Gives `signal` its default action.
pub(crate) fn reset(signal: i32) {
    // SAFETY: the default action involves no handler.
    unsafe { libc::signal(signal, libc::SIG_DFL) };
}

/// A set of signals. Its methods only make system calls, so a child may use them between fork and exec.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SignalSet(libc::sigset_t);

impl SignalSet {
    pub(crate) fn of(signals: impl IntoIterator<Item = i32>) -> Self {
        // SAFETY: all zeroes is a valid value, and `sigemptyset` initialises it for any libc.
        let mut set: libc::sigset_t = unsafe { std::mem::zeroed() };
        // SAFETY: `set` is valid for writing.
        unsafe { libc::sigemptyset(&raw mut set) };
        for signal in signals {
            // SAFETY: `set` is initialised, and an invalid number is refused.
            unsafe { libc::sigaddset(&raw mut set, signal) };
        }
        Self(set)
    }

    pub(crate) fn all() -> Self {
        Self::of(1..=libc::SIGRTMAX())
    }

    /// Blocks these signals in the calling thread, and returns its previous mask.
    pub(crate) fn block(self) -> Self {
        self.change_mask(libc::SIG_BLOCK)
    }

    pub(crate) fn unblock(self) {
        self.change_mask(libc::SIG_UNBLOCK);
    }

    /// Blocks exactly these signals in the calling thread.
    pub(crate) fn set_as_mask(self) {
        self.change_mask(libc::SIG_SETMASK);
    }

    fn change_mask(self, how: libc::c_int) -> Self {
        let mut previous = Self::of([]);
        // SAFETY: both pointers are valid for the length of the call, which fails only for an unknown `how`.
        unsafe { libc::pthread_sigmask(how, &raw const self.0, &raw mut previous.0) };
        previous
    }

    /// Waits for one of these signals, which must be blocked.
    pub(crate) fn wait(self) -> i32 {
        // SAFETY: the set is valid for reading, and a null second argument asks for no details.
        let wait = || unsafe { libc::sigwaitinfo(&raw const self.0, std::ptr::null_mut()) };
        std::iter::repeat_with(wait).find(|signal| *signal > 0).expect("the calls do not end")
    }

    /// A non-blocking descriptor from which these signals can be read while they are blocked (signalfd(2)).
    pub(crate) fn open_queue(self) -> io::Result<File> {
        // SAFETY: the set is valid for reading.
        match unsafe {
            libc::signalfd(-1, &raw const self.0, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK)
        } {
            -1 => Err(io::Error::last_os_error()),
            // SAFETY: the descriptor is new, and nothing else owns it.
            descriptor => Ok(unsafe { File::from_raw_fd(descriptor) }),
        }
    }
}
