//! The process group and the session of a process.
//!
//! The leader of a group or session may be outside this PID namespace, as after `unshare` or
//! `nsenter`. The kernel then returns the ID 0, which the functions of `rustix` assume never
//! happens.

#![allow(unsafe_code, reason = "system calls without pointers")]

use std::os::fd::AsFd;

use rustix::process::{Pid, test_kill_process_group};
use rustix::termios::tcgetpgrp;

/// The process group of `pid`; `None` if the process is gone, or the group has no ID in this PID
/// namespace.
pub fn group_of(pid: i32) -> Option<i32> {
    // SAFETY: it takes and returns a number.
    Some(unsafe { libc::getpgid(pid) }).filter(|group| *group > 0)
}

pub fn own_group() -> Option<i32> {
    group_of(0)
}

/// Whether a process is left in `group`.
pub fn has_members(group: i32) -> bool {
    Pid::from_raw(group).is_some_and(|group| test_kill_process_group(group).is_ok())
}

/// The session of `pid`; `None` if the process is gone, or the session has no ID in this PID
/// namespace.
pub(super) fn session_of(pid: i32) -> Option<i32> {
    // SAFETY: it takes and returns a number.
    Some(unsafe { libc::getsid(pid) }).filter(|session| *session > 0)
}

/// Whether `pid` is in a different session than this process.
pub fn has_left_session(pid: i32) -> bool {
    session_of(pid).is_some_and(|theirs| Some(theirs) != session_of(0))
}

/// Whether the group of this process may read a terminal; `None` if that is unknown.
pub fn is_in_foreground(terminal: impl AsFd) -> Option<bool> {
    tcgetpgrp(terminal).ok().map(|foreground| Some(foreground.as_raw_pid()) == own_group())
}

/// Makes this process the leader of a new session, unless it leads a process group. It only makes a
/// system call.
pub(super) fn start_session() {
    // `rustix` relies on getting the ID of the session, but gVisor returns 0.
    // SAFETY: the call takes nothing, and returns a number.
    unsafe { libc::setsid() };
}
