//! Reads from a terminal without echo, and restores the terminal before a signal ends or suspends
//! the process.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::AsFd;

use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};

use crate::fifo;
use crate::signal::{self, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SignalSet};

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
    _signals: HeldSignals,
}

impl<'a> HiddenInput<'a> {
    /// Turns the echo off and shows `prompt`, which must be printable.
    pub fn ask(mut terminal: &'a File, prompt: &str) -> io::Result<Self> {
        let signals = HeldSignals { previous_mask: SignalSet::of(HELD).block() };
        let before = tcgetattr(terminal)?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        // Disable echo before the prompt appears, and discard earlier input: it was visible, so it
        // is not the password.
        tcsetattr(terminal, OptionalActions::Flush, &silent)?;
        let input = Self { terminal, before, _signals: signals };
        write!(terminal, "{prompt}")?;
        Ok(input)
    }
}

impl Read for &HiddenInput<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        loop {
            let has_input =
                fifo::select(&[self.terminal.as_fd()], Some(fifo::SIGNAL_DELAY_MAX), None)[0];
            if HELD.into_iter().any(signal::is_pending) {
                return Err(SIGNALLED.into());
            }
            if has_input {
                return (&*self.terminal).read(bytes);
            }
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
/// In a process with several threads, another thread would receive them.
#[derive(Debug)]
struct HeldSignals {
    previous_mask: SignalSet,
}

impl Drop for HeldSignals {
    fn drop(&mut self) {
        self.previous_mask.set_as_mask();
    }
}
