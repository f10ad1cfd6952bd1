//! Ends or stops this process by a signal, so that its parent sees the signal and not an exit code.
#![allow(unsafe_code, reason = "signal actions and masks are not offered by a safe crate")]

use std::process::ExitCode;

use rustix::process::{Resource, Rlimit, setrlimit};

use super::reaper::ExitStatus;
use crate::signal;

/// Ends this process by the signal of `status`, or returns the exit code for it. A shell ends a loop after Ctrl-C
/// only if the command was killed by the signal.
pub fn end_with(status: ExitStatus) -> ExitCode {
    match status {
        ExitStatus::Code(code) => ExitCode::from(code),
        ExitStatus::Signal(signal) => {
            suffer(signal);
            // The first process of a container is immune to its own signals.
            ExitCode::from(128 + u8::try_from(signal).unwrap_or(0))
        }
    }
}

/// Lets the default action of `signal` happen to this process. Returns if that does not end it.
pub fn suffer(signal: i32) {
    // A core of this process would replace that of the command.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    let set = signal::set_of([signal]);
    // SAFETY: the default action involves no handler.
    unsafe { libc::signal(signal, libc::SIG_DFL) };
    signal::send(super::own_id(), signal);
    for how in [libc::SIG_UNBLOCK, libc::SIG_BLOCK] {
        // SAFETY: `set` is valid for reading, and a null third argument asks for nothing back.
        unsafe { libc::sigprocmask(how, &raw const set, std::ptr::null_mut()) };
    }
}
