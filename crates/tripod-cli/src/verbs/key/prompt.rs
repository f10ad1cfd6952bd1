//! Asks for a password on the terminal, even if standard input is redirected.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};

use rustix::event::{PollFd, PollFlags, poll};
use rustix::termios::{LocalModes, OptionalActions, Termios, tcgetattr, tcsetattr};
use tripod::memory::sealed::{Password, PasswordError};
use tripod_text::printable::one_line;

use self::signals::HeldSignals;

mod signals;

/// Prints `what` and reads a line without echo.
///
/// If the user interrupts or suspends the prompt, the terminal is restored; after a resume, the
/// prompt is shown again.
pub(super) fn ask(what: &str) -> Result<Password, PasswordError> {
    let terminal = File::options().read(true).write(true).open("/dev/tty").map_err(|error| {
        io::Error::new(error.kind(), "no terminal to ask for it; use --password-file")
    })?;
    loop {
        let question = Question::put(&terminal, what)?;
        match Password::read(&question) {
            Err(PasswordError::Read(error)) if error.kind() == SIGNAL => {}
            answer => return answer,
        }
    }
}

/// The error with which a read ends after a signal.
const SIGNAL: ErrorKind = ErrorKind::WouldBlock;

/// Disables the echo of the terminal until dropped.
struct Question<'a> {
    terminal: &'a File,
    before: Termios,
    /// Dropped last, after the terminal is restored.
    signals: HeldSignals,
}

impl<'a> Question<'a> {
    fn put(mut terminal: &'a File, what: &str) -> io::Result<Self> {
        let signals = HeldSignals::new()?;
        let before = tcgetattr(terminal)?;
        let mut silent = before.clone();
        silent.local_modes.remove(LocalModes::ECHO);
        // Disable echo before the prompt appears, and discard earlier input: it was visible, so it
        // is not the password.
        tcsetattr(terminal, OptionalActions::Flush, &silent)?;
        let question = Self { terminal, before, signals };
        write!(terminal, "{}: ", one_line(what))?;
        Ok(question)
    }
}

impl Read for &Question<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let mut both =
            [PollFd::new(&self.signals, PollFlags::IN), PollFd::new(self.terminal, PollFlags::IN)];
        poll(&mut both, None)?;
        if both[0].revents().is_empty() {
            (&*self.terminal).read(bytes)
        } else {
            Err(SIGNAL.into())
        }
    }
}

impl Drop for Question<'_> {
    fn drop(&mut self) {
        let _ = tcsetattr(self.terminal, OptionalActions::Now, &self.before);
        // The line feed of the user was not echoed either.
        let _ = writeln!(&*self.terminal);
    }
}
