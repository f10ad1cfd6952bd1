//! Starts a program as the caller of this process would have: in its place, or as a child.
#![allow(unsafe_code, reason = "code between fork and exec")]

use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::CommandExt;
use std::process::Command;

use super::inherited;
use crate::signal::{self, SignalSet};

#[cfg(target_os = "linux")]
pub(super) mod linux;

/// A program to start.
#[derive(Debug, Clone)]
pub struct Call<'a> {
    /// The program, and its arguments.
    pub words: &'a [OsString],
    /// Its `argv[0]`, if that is not the first word.
    pub name: Option<&'a OsStr>,
    /// What it gets besides the environment of this process.
    pub variables: Vec<(OsString, OsString)>,
}

/// Replaces this process with a program. Returns only if that fails.
pub fn replace(call: Call<'_>) -> io::Error {
    let Err(error) = or_as_script(call, |call| Err::<std::convert::Infallible, _>(execute(call)));
    error
}

/// Has the shell run a script without a `#!` line, as the `execvp` of each C library but musl does.
pub(super) fn or_as_script<T>(
    call: Call<'_>,
    start: impl Fn(Call<'_>) -> io::Result<T>,
) -> io::Result<T> {
    match start(call.clone()) {
        Err(error) if error.raw_os_error() == Some(libc::ENOEXEC) => {
            let shell = ["/bin/sh", "-c", r#"exec "$0" "$@""#].map(OsString::from);
            start(Call {
                words: &[&shell, call.words].concat(),
                name: None,
                variables: call.variables,
            })
        }
        started => started,
    }
}

fn execute(call: Call<'_>) -> io::Error {
    let restore = || {
        inherited::restore();
        Ok(())
    };
    let mut command = command(call);
    // SAFETY: there is no fork, and the closure only makes system calls.
    unsafe { command.pre_exec(restore) }.exec()
}

/// Starts a program with the signal `mask`, and with these signals `ignored`. The caller has blocked all signals.
pub(super) fn spawn(call: Call<'_>, mask: SignalSet, ignored: Vec<i32>) -> io::Result<i32> {
    let restore = move || {
        signal::numbers().for_each(|signal| _ = signal::reset(signal));
        ignored.iter().copied().for_each(signal::ignore);
        inherited::restore();
        mask.set_as_mask();
        Ok(())
    };
    let mut command = command(call);
    // SAFETY: the closure only makes system calls.
    let pid = unsafe { command.pre_exec(restore) }.spawn()?.id().cast_signed();
    super::table::marks::note(pid);
    Ok(pid)
}

fn command(Call { words, name, variables }: Call<'_>) -> Command {
    let mut command = Command::new(&words[0]);
    command.arg0(name.unwrap_or(&words[0])).args(&words[1..]).envs(variables);
    command
}
