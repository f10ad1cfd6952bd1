//! Reads from a terminal without echo, and restores the terminal before a signal ends or suspends the process.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SignalSet};

/// The signals that usually end or suspend a program.
const HELD: [i32; 5] = [SIGINT, SIGTERM, SIGHUP, SIGQUIT, SIGTSTP];

/// The error with which a read ends after a signal.
pub const SIGNALLED: ErrorKind = ErrorKind::WouldBlock;

/// Reads from a terminal whose echo is off until this is dropped.
#[derive(Debug)]
pub struct HiddenInput<'a> {
    terminal: &'a File,
    before: Termios,
    /// Dropped last, after the terminal is restored.
    signals: HeldSignals,
}

impl<'a> HiddenInput<'a> {
    /// Shows `prompt`, which must be printable.
    pub fn ask(mut terminal: &'a File, prompt: &str) -> io::Result<Self> {
        let signals = HeldSignals::new()?;
        let before = tcgetattr(terminal)?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        // Disable echo before the prompt appears, and discard earlier input: it was visible, so it
        // is not the password.
        tcsetattr(terminal, OptionalActions::Flush, &silent)?;
        let input = Self { terminal, before, signals };
        write!(terminal, "{prompt}")?;
        Ok(input)
    }
}

impl Read for &HiddenInput<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut both = [
            PollFd::new(&self.signals.arrivals, PollFlags::IN),
            PollFd::new(self.terminal, PollFlags::IN),
        ];
        poll(&mut both, None)?;
        if both[0].revents().is_empty() {
            (&*self.terminal).read(bytes)
        } else {
            Err(SIGNALLED.into())
        }
    }
}

impl Drop for HiddenInput<'_> {
    fn drop(&mut self) {
        let _ = tcsetattr(self.terminal, OptionalActions::Now, &self.before);
        // The line feed of the user was not echoed either.
        let _ = writeln!(&*self.terminal);
    }
}

/// Blocks the signals in this thread until dropped; then they take effect.
///
/// `arrivals` is readable when a signal has arrived. In a process with several
/// threads, another thread would receive them.
#[derive(Debug)]
struct HeldSignals {
    arrivals: File,
    previous_mask: SignalSet,
}

impl HeldSignals {
    fn new() -> io::Result<Self> {
        let held = SignalSet::of(HELD);
        Ok(Self { arrivals: held.open_queue()?, previous_mask: held.block() })
    }
}

impl Drop for HeldSignals {
    fn drop(&mut self) {
        self.previous_mask.set_as_mask();
    }
}
