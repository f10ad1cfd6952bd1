//! Runs the command of `tripod seal -- COMMAND`.
//!
//! The command runs as it would before a `|`: in the same process group, so that it can use the
//! terminal and gets Ctrl-C, and with the same standard input and standard error.
//!
//! The exception is a pipe as standard input, if a file is to be replaced. The command might pass
//! on the data of a program that has failed. But cron and ssh give every command a pipe, so that
//! alone is no error. The command gets another pipe with one byte, and must leave that unread.

use std::ffi::{OsStr, OsString};
use std::io::{self, PipeReader, Write};
use std::os::unix::fs::FileTypeExt;
use std::process::{Command, Stdio};

use tripod_batch::named_files::substitution_in;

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
    if !may_read_pipe && arguments.iter().any(|word| substitution_in(word).is_some()) {
        return Err(FileError::CommandReadsPipe { name });
    }
    tripod_os::signal::keep_exit_statuses();
    let mut command = Command::new(program);
    let has_pipe =
        tripod_os::files::file_type(io::stdin()).is_some_and(|it| it.is_fifo() || it.is_socket());
    let probe = (has_pipe && !may_read_pipe).then(probe).transpose().map_err(cannot_run)?;
    if let Some(probe) = &probe {
        command.stdin(probe.try_clone().map_err(cannot_run)?);
    }
    let mut child = command.args(arguments).stdout(Stdio::piped()).spawn().map_err(cannot_run)?;
    let read = read(Input::of_command(&name, child.stdout.take().expect("it is piped")));
    let status = child.wait().map_err(cannot_run);
    if probe.is_some_and(|probe| tripod_os::files::unread_bytes(probe) == 0) {
        return Err(FileError::CommandReadsPipe { name });
    }
    match (read?, status?) {
        (read, status) if status.success() => Ok(read),
        (_, status) => Err(FileError::CommandFailed { name, status }),
    }
}

/// A pipe with one byte in it.
fn probe() -> io::Result<PipeReader> {
    let (reader, mut writer) = io::pipe()?;
    writer.write_all(b"\n").map(|()| reader)
}
