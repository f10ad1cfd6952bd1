//! Continues a paused command if this process is killed.
//!
//! SIGKILL to a process group ends all of Tripod's processes at once, but not the command's
//! processes that have left the group. They would stay stopped for ever, with their locks. So a
//! guard process in a session of its own waits for Tripod to die, and then continues them.
#![allow(unsafe_code, reason = "fork is not offered by a safe crate")]

use std::collections::BTreeSet;
use std::io::{self, PipeReader, PipeWriter, Read, Write};

use crate::signal::{self, SIGCONT};

/// How many processes a guard can remember.
const PROCESSES_MAX: usize = 1 << 16;

/// A guard process that continues paused processes if this process is killed. When this value is
/// dropped, the guard ends without doing anything.
#[derive(Debug)]
pub struct PauseGuard {
    pid: i32,
    /// Carries the ID of each process to guard, the negative ID of each process to forget, and at
    /// last 0.
    line: PipeWriter,
    guarded: BTreeSet<i32>,
}

impl PauseGuard {
    /// Starts a guard. It has a session of its own, so the command's tree takes it for a daemon
    /// and does not pause it.
    pub fn start() -> io::Result<Self> {
        let ((messages, line), (mut started, starting)) = (io::pipe()?, io::pipe()?);
        let mut pids = Vec::with_capacity(PROCESSES_MAX);
        // SAFETY: the child only makes system calls, so it needs no lock that another thread may
        // have held.
        match unsafe { libc::fork() } {
            -1 => Err(io::Error::last_os_error()),
            0 => {
                super::groups::start_session();
                drop((line, starting));
                if follow(messages, &mut pids).is_err() {
                    pids.iter().rev().for_each(|pid| signal::send(*pid, SIGCONT));
                }
                // SAFETY: it ends the child without running any code of the parent.
                unsafe { libc::_exit(0) }
            }
            pid => {
                drop(starting);
                let _ = started.read_exact(&mut [0]);
                Ok(Self { pid, line, guarded: BTreeSet::new() })
            }
        }
    }

    /// Guards exactly these processes from now on. Each has to come after its parent.
    pub fn cover(&mut self, pids: &[i32]) {
        let old = std::mem::replace(&mut self.guarded, pids.iter().copied().collect());
        let gone = old.difference(&self.guarded).map(|pid| -pid);
        let new = pids.iter().copied().filter(|pid| !old.contains(pid));
        let _ = self.line.write_all(&Vec::from_iter(gone.chain(new).flat_map(i32::to_ne_bytes)));
    }
}

/// Keeps `pids` up to date without allocating, until the guard is dismissed. Fails if the other
/// process has died.
fn follow(mut messages: PipeReader, pids: &mut Vec<i32>) -> io::Result<()> {
    loop {
        let mut bytes = [0; 4];
        messages.read_exact(&mut bytes)?;
        match i32::from_ne_bytes(bytes) {
            0 => return Ok(()),
            gone @ ..0 => pids.retain(|pid| *pid != -gone),
            new if pids.len() < PROCESSES_MAX => pids.push(new),
            _ => {}
        }
    }
}

impl Drop for PauseGuard {
    fn drop(&mut self) {
        if self.line.write_all(&[0; 4]).is_ok() {
            // The user may have stopped the guard, together with all other processes of its name.
            signal::send(self.pid, SIGCONT);
            super::reaper::wait_for(self.pid);
        }
    }
}
