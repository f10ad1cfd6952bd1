//! Starts a child that dies with this process.
//!
//! [`std::process::Command`] can ask for that death only after a fork, which copies this process and takes a tenth of the time
//! of `tripod-share -- true`. Here the child borrows the parent's memory until it executes the program, as in
//! `posix_spawn`.
#![allow(unsafe_code, reason = "clone and exec are not offered by a safe crate")]

use std::collections::BTreeMap;
use std::ffi::{CString, c_char, c_int, c_void};
use std::fs::File;
use std::os::unix::ffi::OsStrExt;
use std::{env, io, ptr};

use rustix::process::{Signal, getppid, set_parent_process_death_signal};

use super::Call;
use crate::process::inherited;
use crate::signal::SignalSet;

/// What the child needs, prepared by the parent because the child must not allocate.
struct ExecRequest<'a> {
    program: CString,
    words: Vec<*const c_char>,
    environment: Vec<*const c_char>,
    mask: SignalSet,
    parent: i32,
    /// The entrance of the control group to run in.
    group: Option<&'a File>,
    /// Why the program could not be executed.
    error: Option<io::Error>,
}

/// Starts a program with the signal `mask`. The caller has blocked all signals.
pub(crate) fn spawn(
    Call { words, name, variables }: Call<'_>,
    mask: SignalSet,
    group: Option<&File>,
) -> io::Result<i32> {
    let environment: BTreeMap<_, _> = env::vars_os().chain(variables).collect();
    let environment = environment
        .iter()
        .map(|(name, value)| CString::new([name.as_bytes(), b"=", value.as_bytes()].concat()));
    let environment = environment.collect::<Result<Vec<_>, _>>()?;
    let mut words =
        words.iter().map(|word| CString::new(word.as_bytes())).collect::<Result<Vec<_>, _>>()?;
    let program = words[0].clone();
    if let Some(name) = name {
        words[0] = CString::new(name.as_bytes())?;
    }
    let list =
        |texts: &[CString]| texts.iter().map(|text| text.as_ptr()).chain([ptr::null()]).collect();
    let parent = crate::process::own_id();
    let mut request = ExecRequest {
        program,
        words: list(&words),
        environment: list(&environment),
        mask,
        parent,
        group,
        error: None,
    };
    // 64 KiB, and room for the arguments, which `execvpe` copies there for a script without `#!`.
    let mut stack = Vec::<u128>::with_capacity(4096 + words.len());
    let top = stack.spare_capacity_mut().as_mut_ptr_range().end;
    let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
    // SAFETY: this thread sleeps until the child has executed the program or ended, so the stack and `request` are the
    // child's alone. No signal handler runs there while the signals are blocked.
    let pid = unsafe { libc::clone(execute, top.cast(), flags, (&raw mut request).cast()) };
    if pid < 0 {
        return Err(io::Error::last_os_error());
    }
    let Some(error) = request.error else { return Ok(pid) };
    crate::process::reaper::wait_for(pid);
    Err(error)
}

/// Runs in the child, and returns only if the program cannot be executed.
extern "C" fn execute(request: *mut c_void) -> c_int {
    // SAFETY: `spawn` passes its `ExecRequest`, and does not use it meanwhile.
    let request = unsafe { &mut *request.cast::<ExecRequest<'_>>() };
    let _ = set_parent_process_death_signal(Some(Signal::KILL));
    // If that fails, the command is measured as one that has left its group.
    let _ = request.group.map(crate::process::cgroup::enter);
    inherited::restore();
    request.mask.set_as_mask();
    // The parent may have died before the kernel knew what to do then.
    if getppid().is_some_and(|parent| parent.as_raw_pid() == request.parent) {
        // SAFETY: both lists end with a null pointer, and their strings live until `spawn` returns.
        unsafe {
            libc::execvpe(
                request.program.as_ptr(),
                request.words.as_ptr(),
                request.environment.as_ptr(),
            )
        };
        request.error = Some(io::Error::last_os_error());
    }
    127
}
