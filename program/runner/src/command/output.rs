//! How a caller receives the output of a command.

use std::io;
use std::process::Stdio;

use super::outcome::CommandOutcome;

/// Standard output or standard error.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stream {
    Out,
    Err,
}

/// Stores the output of a command.
pub trait Output: Send + 'static {
    /// Is awaited when the command has its job slot and its memory. A caller that must know
    /// whether the command has begun, even after a crash, records that here. With `false`, the
    /// command does not start.
    fn may_start(&mut self) -> impl Future<Output = bool> + Send {
        std::future::ready(true)
    }

    /// Is called with the number of the command's job slot, before any output.
    fn started(&mut self, _slot: u32) {}

    /// Receives output from `stream` as soon as it was written.
    ///
    /// # Errors
    /// If the output cannot be stored. The rest is then dropped, and the command counts as failed.
    fn append(&mut self, stream: Stream, bytes: &[u8]) -> io::Result<()>;

    /// Waits until more output can be stored.
    fn ready(&mut self) -> impl Future<Output = ()> + Send {
        std::future::ready(())
    }

    /// Where that goes which a daemon writes to `stream` after the end of its command.
    fn late_destination(&self, _stream: Stream) -> Stdio {
        Stdio::null()
    }

    /// Is called when the command has ended, before the next one can start.
    fn ended(&mut self, _outcome: &CommandOutcome) {}
}
