//! Turns signals into bytes on a pipe, for a process that has threads and no supervisor.

use std::io::{self, PipeReader, PipeWriter};
use std::os::fd::OwnedFd;
use std::sync::OnceLock;

use super::SignalAction;

/// The pipe to which signal handlers write. Both ends stay open, since a handler may run at any
/// time.
static PIPE: OnceLock<(PipeReader, PipeWriter)> = OnceLock::new();

/// Catches `signals` from now on, and returns a pipe that gets the number of each. A process has
/// one such pipe.
pub fn catch(signals: &[i32]) -> io::Result<OwnedFd> {
    let (reader, writer) = io::pipe()?;
    crate::files::set_nonblocking(&writer)?;
    let reader = PIPE.get_or_init(|| (reader, writer)).0.try_clone()?;
    // SAFETY: the handler only reads a value that no longer changes, and calls write(2).
    let action = unsafe { SignalAction::calling(write_number) };
    for signal in signals {
        action.install(*signal);
    }
    Ok(reader.into())
}

extern "C" fn write_number(signal: i32, _: *mut libc::siginfo_t, _: *mut libc::c_void) {
    if let Some((_, writer)) = PIPE.get() {
        // The pipe is full only if its reader has stopped reading.
        let _ = rustix::io::write(writer, &[signal as u8]);
    }
}
