//! Starts a program. It can replace this process, or run as a child with the streams of this
//! process's caller or with streams of its own.
#![allow(unsafe_code, reason = "code between fork and exec")]

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, PipeWriter};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::{cgroup, inherited, leaks};
use crate::signal::{self, SignalSet};

#[cfg(target_os = "linux")]
pub(super) mod linux;

/// A program to start.
#[derive(Debug, Clone)]
pub struct ProgramStart<'a> {
    /// The program, and its arguments.
    pub words: &'a [OsString],
    /// Its `argv[0]`, if that is not the first word.
    pub name: Option<&'a OsStr>,
    /// The variables that the program gets in addition to the environment of this process.
    pub variables: Vec<(OsString, OsString)>,
}

/// A program to start with streams of its own.
#[derive(Debug)]
pub struct Redirected {
    /// `words`, `name` and `variables` have the same meaning as in a [`ProgramStart`].
    pub words: Vec<OsString>,
    pub name: OsString,
    pub variables: Vec<(OsString, OsString)>,
    /// Variables of this process that the program does not inherit.
    pub withheld: &'static [&'static str],
    pub directory: Option<PathBuf>,
    /// `None` for empty input.
    pub stdin: Option<File>,
    pub stdout: PipeWriter,
    pub stderr: PipeWriter,
    /// The [entrance](cgroup::CommandGroup::entrance) of the control group to run in.
    pub group: Option<File>,
}

impl Redirected {
    /// Starts the program in a new process group, and returns its ID. Blocks until the child
    /// executes the program.
    pub fn spawn(self) -> io::Result<i32> {
        // `execvpe` would search the PATH of this process.
        on_linux!(if !self.variables.iter().any(|(name, _)| name == "PATH") {
            return linux::spawn_redirected(self);
        });
        id_of(self.into_command().process_group(0).spawn())
    }

    /// Converts this to a standard `Command`, for a caller that has more to set up. That starts
    /// more slowly than `spawn`.
    pub fn into_command(self) -> Command {
        let Self { words, name, variables, .. } = self;
        let mut command =
            command(ProgramStart { words: &words, name: Some(&name), variables: Vec::new() });
        for name in self.withheld {
            command.env_remove(name);
        }
        command.envs(variables).stdout(self.stdout).stderr(self.stderr);
        command.stdin(self.stdin.map_or_else(Stdio::null, Stdio::from));
        if let Some(directory) = self.directory {
            command.current_dir(directory);
        }
        leaks::prevent(&mut command);
        if let Some(entrance) = self.group {
            // SAFETY: the closure only makes a system call.
            unsafe { command.pre_exec(move || cgroup::enter(&entrance)) };
        }
        command
    }
}

/// The process ID of a spawned child. The handle is dropped, because other code waits for the
/// child.
pub fn id_of(child: io::Result<std::process::Child>) -> io::Result<i32> {
    Ok(child?.id().cast_signed())
}

/// Replaces this process with a program. Returns only if that fails.
pub fn replace(call: ProgramStart<'_>) -> io::Error {
    let Err(error) = or_as_script(call, |call| Err::<std::convert::Infallible, _>(execute(call)));
    error
}

/// Calls `start`, and retries with `/bin/sh` if the program is a script without a `#!` line. The
/// `execvp` of every C library but musl does the same.
pub(super) fn or_as_script<T>(
    call: ProgramStart<'_>,
    start: impl Fn(ProgramStart<'_>) -> io::Result<T>,
) -> io::Result<T> {
    match start(call.clone()) {
        Err(error) if error.raw_os_error() == Some(libc::ENOEXEC) => {
            let shell = ["/bin/sh", "-c", r#"exec "$0" "$@""#].map(OsString::from);
            start(ProgramStart {
                words: &[&shell, call.words].concat(),
                name: None,
                variables: call.variables,
            })
        }
        started => started,
    }
}

fn execute(call: ProgramStart<'_>) -> io::Error {
    let restore = || {
        inherited::restore();
        Ok(())
    };
    let mut command = command(call);
    // SAFETY: there is no fork, and the closure only makes system calls.
    unsafe { command.pre_exec(restore) }.exec()
}

/// Starts a program with the signal `mask`, and with these signals `ignored`. The caller has
/// blocked all signals.
pub(super) fn spawn(call: ProgramStart<'_>, mask: SignalSet, ignored: Vec<i32>) -> io::Result<i32> {
    let restore = move || {
        signal::numbers().for_each(|signal| _ = signal::reset(signal));
        ignored.iter().copied().for_each(signal::ignore);
        inherited::restore();
        mask.set_as_mask();
        Ok(())
    };
    let mut command = command(call);
    // SAFETY: the closure only makes system calls.
    let pid = id_of(unsafe { command.pre_exec(restore) }.spawn())?;
    super::table::marks::note(pid);
    Ok(pid)
}

fn command(ProgramStart { words, name, variables }: ProgramStart<'_>) -> Command {
    let mut command = Command::new(&words[0]);
    command.arg0(name.unwrap_or(&words[0])).args(&words[1..]).envs(variables);
    command
}

/// Raises the niceness of this thread to `least`, unless it is higher or the system refuses. It
/// only makes system calls.
pub(super) fn raise_niceness(least: i32) {
    let niceness = rustix::process::getpriority_process(None).unwrap_or(0);
    let _ = rustix::process::setpriority_process(None, niceness.max(least));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sorted lines that a program prints, which must be the same when the standard library
    /// starts it.
    fn output(words: &[&str], change: fn(&mut Redirected)) -> Result<Vec<String>, io::ErrorKind> {
        let by_std = |child: Redirected| id_of(child.into_command().process_group(0).spawn());
        let [own, expected] = [Redirected::spawn, by_std].map(|spawn| {
            let (reader, stdout) = io::pipe().unwrap();
            let mut child = Redirected {
                words: words.iter().map(OsString::from).collect(),
                name: words[0].into(),
                variables: Vec::new(),
                withheld: &[],
                directory: None,
                stdin: None,
                stderr: stdout.try_clone().unwrap(),
                stdout,
                group: None,
            };
            change(&mut child);
            let pid = spawn(child).map_err(|error| error.kind())?;
            let text = io::read_to_string(reader).unwrap();
            crate::process::reaper::wait_for(pid);
            let mut lines = Vec::from_iter(text.lines().map(str::to_owned));
            lines.sort();
            Ok(lines)
        });
        assert_eq!(own, expected);
        own
    }

    #[test]
    fn the_last_value_of_a_variable_counts() {
        let mut lines = output(&["env"], |child| {
            let variables = [("HOME", "1"), ("NEW", "2"), ("HOME", "3")];
            child.variables = variables.map(|(name, value)| (name.into(), value.into())).into();
            child.withheld = &["CARGO", "NEW"];
        })
        .unwrap();
        lines.retain(|line| ["HOME=", "NEW=", "CARGO="].iter().any(|name| line.starts_with(name)));
        assert_eq!(lines, ["HOME=3", "NEW=2"]);
    }

    #[test]
    fn a_child_has_its_directory_streams_and_group_and_dies_of_a_closed_pipe() {
        let script = "pwd -P; cat; kill -0 -$$ && echo group >&2; kill -PIPE $$; echo alive";
        let lines = output(&["sh", "-c", script], |child| child.directory = Some("/".into()));
        assert_eq!(lines.unwrap(), ["/", "group"]);
    }

    #[test]
    fn a_start_fails_with_its_cause() {
        let missing = Err(io::ErrorKind::NotFound);
        assert_eq!(output(&["/no/program"], |_| {}), missing);
        assert_eq!(output(&["true"], |child| child.directory = Some("/no/place".into())), missing);
        assert_eq!(
            output(&["true"], |it| it.variables.push(("PATH".into(), "/no".into()))),
            missing
        );
        assert_eq!(output(&["true", "a\0"], |_| {}), Err(io::ErrorKind::InvalidInput));
    }
}
