//! Starts children that borrow the parent's memory until they execute their program.
//!
//! [`std::process::Command`] can enter a control group, or ask to be killed when the parent dies,
//! only after a fork, which copies this process. Otherwise it uses `posix_spawn`, after copying and
//! sorting the environment. glibc's `posix_spawn` then maps a stack, and makes two system calls for
//! each of 64 signals.
#![allow(unsafe_code, reason = "clone and exec are not offered by a safe crate")]

use std::ffi::{CString, OsStr, OsString, c_char, c_int, c_void};
use std::fs::File;
use std::os::fd::AsFd;
use std::os::unix::ffi::OsStrExt;
use std::sync::LazyLock;
use std::{env, io, ptr};

use rustix::process::{Signal, chdir, getppid, set_parent_process_death_signal, setpgid};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};

use super::{ProgramStart, Redirected};
use crate::process::{cgroup, inherited};
use crate::signal::{self, SignalSet};

/// The environment of this process, as pairs of a name and its `NAME=VALUE` entry. It is read once,
/// since only the portable code sets a variable later.
static ENVIRONMENT: LazyLock<Vec<(OsString, CString)>> = LazyLock::new(|| {
    let with_entry =
        |(name, value): (OsString, OsString)| entry(&name, &value).ok().map(|entry| (name, entry));
    env::vars_os().filter_map(with_entry).collect()
});

/// The arguments for the child's exec. The parent prepares them, because the child must not
/// allocate.
struct ExecRequest<'a> {
    program: CString,
    words: Vec<*const c_char>,
    environment: Vec<*const c_char>,
    prepare: &'a dyn Fn() -> io::Result<()>,
    /// Why the program could not be executed.
    error: Option<io::Error>,
}

/// Starts a program that dies with this process, with the signal `mask`. The caller has blocked all
/// signals.
pub(crate) fn spawn(
    call: ProgramStart<'_>,
    mask: SignalSet,
    group: Option<&File>,
    least_niceness: Option<i32>,
) -> io::Result<i32> {
    let parent = crate::process::own_id();
    let prepare = || {
        let _ = set_parent_process_death_signal(Some(Signal::KILL));
        // If entering the control group fails, the command is measured like a process that has left
        // its group.
        let _ = group.map(cgroup::enter);
        least_niceness.into_iter().for_each(super::raise_niceness);
        inherited::restore();
        mask.set_as_mask();
        // The parent may have died before the death signal was set.
        let is_alive = getppid().is_some_and(|now| now.as_raw_pid() == parent);
        if is_alive { Ok(()) } else { Err(io::ErrorKind::Interrupted.into()) }
    };
    // SAFETY: the closure only makes system calls, and the signals are blocked.
    unsafe { start(&call, &[], &prepare) }
}

/// Starts a program in a process group of its own, with the standard streams, directory and control
/// group that `child` gives. Returns its process ID. This implements [`Redirected::spawn`] on
/// Linux.
pub(super) fn spawn_redirected(child: Redirected) -> io::Result<i32> {
    let Redirected { words, name, variables, withheld, directory, stdin, stdout, stderr, group } =
        child;
    let directory = directory.map(|path| c_string(path.as_os_str())).transpose()?;
    let stdin = stdin.map_or_else(|| File::open("/dev/null"), Ok)?;
    let mask = SignalSet::of(signal::numbers()).block();
    let prepare = || {
        // None of these descriptors is 0, 1 or 2 itself, because Rust opens the standard streams
        // before `main`.
        dup2_stdin(stdin.as_fd())?;
        dup2_stdout(stdout.as_fd())?;
        dup2_stderr(stderr.as_fd())?;
        directory.as_deref().map(chdir).transpose()?;
        setpgid(None, None)?;
        group.as_ref().map(cgroup::enter).transpose()?;
        signal::reset_handlers();
        signal::reset(libc::SIGPIPE);
        mask.set_as_mask();
        Ok(())
    };
    let call = ProgramStart { words: &words, name: Some(&name), variables };
    // SAFETY: the closure only makes system calls, and the signals are blocked.
    let started = unsafe { start(&call, withheld, &prepare) };
    mask.set_as_mask();
    started
}

/// Starts a child that calls `prepare`, and then executes the program without the `withheld`
/// variables of this process.
///
/// # Safety
/// All signals are blocked. `prepare` neither allocates nor takes a lock, and unblocks no signal
/// that has a handler.
unsafe fn start(
    ProgramStart { words, name, variables }: &ProgramStart<'_>,
    withheld: &[&str],
    prepare: &dyn Fn() -> io::Result<()>,
) -> io::Result<i32> {
    let is_set_from = |name, from: usize| variables[from..].iter().any(|(other, _)| other == name);
    let added = (1..).zip(variables).filter(|(next, (name, _))| !is_set_from(name, *next));
    let added = added.map(|(_, (name, value))| entry(name, value));
    let added = added.collect::<io::Result<Vec<_>>>()?;
    let kept = ENVIRONMENT
        .iter()
        .filter(|(name, _)| !is_set_from(name, 0) && !withheld.iter().any(|other| name == other));
    let arguments = words[1..].iter().map(OsString::as_os_str);
    let arguments = [name.unwrap_or(&words[0])].into_iter().chain(arguments).map(c_string);
    let arguments = arguments.collect::<io::Result<Vec<_>>>()?;
    let mut request = ExecRequest {
        program: c_string(&words[0])?,
        words: pointers(&arguments),
        environment: pointers(kept.map(|(_, entry)| entry).chain(&added)),
        prepare,
        error: None,
    };
    // 64 KiB, and room for the arguments, which `execvpe` copies there for a script without `#!`.
    let mut stack = Vec::<u128>::with_capacity(4096 + words.len());
    let top = stack.spare_capacity_mut().as_mut_ptr_range().end;
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
    // SAFETY: this thread sleeps until the child has executed the program or ended, so the stack
    // and `request` are the child's alone. No signal handler runs there.
    let pid = unsafe { libc::clone(execute, top.cast(), flags, (&raw mut request).cast()) };
    if pid < 0 {
        return Err(io::Error::last_os_error());
    }
    let Some(error) = request.error else { return Ok(pid) };
    crate::process::reaper::wait_for(pid);
    Err(error)
}

fn c_string(text: &OsStr) -> io::Result<CString> {
    Ok(CString::new(text.as_bytes())?)
}

fn entry(name: &OsStr, value: &OsStr) -> io::Result<CString> {
    Ok(CString::new([name.as_bytes(), b"=", value.as_bytes()].concat())?)
}

fn pointers<'a>(texts: impl IntoIterator<Item = &'a CString>) -> Vec<*const c_char> {
    texts.into_iter().map(|text| text.as_ptr()).chain([ptr::null()]).collect()
}

/// Runs in the child, and returns only if the program cannot be executed.
extern "C" fn execute(request: *mut c_void) -> c_int {
    // SAFETY: `start` passes its `ExecRequest`, and does not use it meanwhile.
    let ExecRequest { program, words, environment, prepare, error } =
        unsafe { &mut *request.cast::<ExecRequest<'_>>() };
    *error = prepare().err().or_else(|| {
        // SAFETY: both lists end with a null pointer, and their strings live until `start` returns.
        unsafe { libc::execvpe(program.as_ptr(), words.as_ptr(), environment.as_ptr()) };
        Some(io::Error::last_os_error())
    });
    127
}
