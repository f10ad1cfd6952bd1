//! Ends or suspends this process by a signal, so that its parent sees the signal and not an exit
//! code.

use std::process::ExitCode;

use rustix::process::{Resource, Rlimit, setrlimit};

use super::reaper::ExitStatus;
use crate::signal::{self, SignalSet};

/// Ends this process by the signal of `status`, or returns the exit code for it. A shell ends a
/// loop after Ctrl-C only if the command was killed by the signal.
pub fn end_with(status: ExitStatus) -> ExitCode {
    match status {
        ExitStatus::Code(code) => ExitCode::from(code),
        ExitStatus::Signal(signal) => {
            raise_default(signal);
            // The first process of a container is immune to its own signals.
            ExitCode::from(128 + u8::try_from(signal).unwrap_or(0))
        }
    }
}

/// Raises `signal` in this process with its default action. If the process survives, the call
/// returns with `signal` blocked and core dumps disabled.
pub fn raise_default(signal: i32) {
    // Disable core dumps: a dump of this process would overwrite the dump of the command.
    let _ = setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) });
    let previous = signal::reset(signal);
    signal::send(super::own_id(), signal);
    let set = SignalSet::of([signal]);
    set.unblock();
    set.block();
    previous.install(signal);
}
