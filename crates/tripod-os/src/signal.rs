//! Signals, whose numbers differ between systems.
#![allow(
    unsafe_code,
    reason = "sets of signals and real-time signals are not offered by a safe crate"
)]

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

pub(crate) fn set_of(signals: impl IntoIterator<Item = i32>) -> libc::sigset_t {
    // SAFETY: all zeroes is a valid value, and `sigemptyset` initialises it for any libc.
    let mut set: libc::sigset_t = unsafe { std::mem::zeroed() };
    // SAFETY: `set` is valid for writing.
    unsafe { libc::sigemptyset(&raw mut set) };
    for signal in signals {
        // SAFETY: `set` is initialised, and an invalid number is refused.
        unsafe { libc::sigaddset(&raw mut set, signal) };
    }
    set
}
