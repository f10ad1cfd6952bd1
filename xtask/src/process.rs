//! Runs other programs. If a program fails, the error includes its command line.

use std::ffi::OsString;
use std::process::{Command, Stdio};

use crate::error::TaskError;

/// Runs a command to its end, with its output on the terminal.
pub(crate) fn run(command: &mut Command) -> Result<(), TaskError> {
    output(command.stdout(Stdio::inherit())).map(drop)
}

/// Runs a command to its end and returns its standard output. Its standard error goes to the
/// terminal.
pub(crate) fn output(command: &mut Command) -> Result<Vec<u8>, TaskError> {
    let words: Vec<OsString> =
        [command.get_program()].into_iter().chain(command.get_args()).map(Into::into).collect();
    let line = words.join(" ".as_ref()).to_string_lossy().into_owned();
    match command.stdin(Stdio::null()).stderr(Stdio::inherit()).output() {
        Ok(output) if output.status.success() => Ok(output.stdout),
        Ok(_) => Err(TaskError::Failed { command: line }),
        Err(source) => Err(TaskError::Start { command: line, source }),
    }
}
