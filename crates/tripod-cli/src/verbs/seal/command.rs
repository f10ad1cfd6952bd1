//! Runs the command of `tripod seal -- COMMAND`.
//!
//! The command runs as it would before a `|`: in the same process group, so that it can use the
//! terminal and gets Ctrl-C, and with the same standard input and standard error.
//!
//! The exception is a pipe as standard input, if a file is to be replaced. The command might pass on
//! the data of a program that has failed. But cron and ssh give every command a pipe, so the pipe
//! itself is no error: as under nohup, the command gets an input that cannot be read.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileTypeExt;
use std::process::{Command, Stdio};

use super::FileError;
use super::input::Input;

/// Passes the command's standard output to `read`, and returns its result if the command succeeds.
///
/// If `read` fails, the command finds its pipe closed, and is still waited for.
pub(super) fn read_output<T>(
    program: &OsStr,
    arguments: &[OsString],
    may_read_pipe: bool,
    read: impl FnOnce(Input) -> Result<T, FileError>,
) -> Result<T, FileError> {
    let name = program.display().to_string();
    let cannot_run = |error| FileError::Run { name: name.clone(), error };
    tripod_os::signal::keep_exit_statuses();
    let mut command = Command::new(program);
    let has_pipe =
        tripod_os::files::file_type(io::stdin()).is_some_and(|it| it.is_fifo() || it.is_socket());
    let lacks_input = has_pipe && !may_read_pipe;
    if lacks_input {
        command.stdin(File::options().write(true).open("/dev/null").map_err(cannot_run)?);
    }
    let mut child = command.args(arguments).stdout(Stdio::piped()).spawn().map_err(cannot_run)?;
    let read = read(Input::of_command(&name, child.stdout.take().expect("it is piped")));
    let status = child.wait().map_err(cannot_run);
    match (read?, status?) {
        (read, status) if status.success() => Ok(read),
        (_, status) => Err(FileError::CommandFailed { name, status, lacks_input }),
    }
}
