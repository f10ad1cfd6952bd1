//! Asks for a password on the terminal, even if standard input is redirected.

use std::fs::File;
use std::io;

use tripod::memory::sealed::{Password, PasswordError};
use tripod_os::hidden_input::{HiddenInput, SIGNALLED};
use tripod_text::printable::one_line;

/// Prints `what` and reads a line without echo.
///
/// If the user interrupts or suspends the prompt, the terminal is restored; after a resume, the
/// prompt is shown again.
pub(super) fn ask(what: &str) -> Result<Password, PasswordError> {
    let terminal = File::options().read(true).write(true).open("/dev/tty").map_err(|error| {
        io::Error::new(error.kind(), "no terminal to ask for it; use --password-file")
    })?;
    loop {
        let input = HiddenInput::ask(&terminal, &format!("{}: ", one_line(what)))?;
        match Password::read(&input) {
            Err(PasswordError::Read(error)) if error.kind() == SIGNALLED => {}
            answer => return answer,
        }
    }
}
