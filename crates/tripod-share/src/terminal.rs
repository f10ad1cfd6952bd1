//! The terminal of the command, as the watcher sees it.

use std::fs::File;
use std::io::{self, IsTerminal};

use rustix::process::{Pid, Signal, kill_process_group};
use rustix::termios::{LocalModes, tcgetattr, tcgetpgrp, tcsetpgrp};
use tripod_os::process::groups::{group_of, is_in_front, own_group};

#[derive(Debug)]
pub(super) struct Terminal {
    file: File,
    /// The process group to which we have given it.
    lent: Option<Pid>,
}

impl Terminal {
    /// `None` if no standard stream is a terminal. The caller may still have one, and read it key by key itself.
    pub(super) fn open() -> Option<Self> {
        let is_used =
            io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal();
        is_used.then(|| File::open("/dev/tty").ok()).flatten().map(|file| Self { file, lent: None })
    }

    /// Whether the command with these processes reads it key by key, as editors, pagers and `ssh` do.
    pub(super) fn is_interactive(&self, pids: &[i32]) -> bool {
        let Ok(front) = tcgetpgrp(&self.file) else { return false };
        let is_raw = || {
            tcgetattr(&self.file).is_ok_and(|modes| !modes.local_modes.contains(LocalModes::ICANON))
        };
        // A shell among its processes would take a pause for Ctrl-Z.
        pids.contains(&front.as_raw_pid()) || (Some(front) == own_group() && is_raw())
    }

    /// Gives it to a `command` that has made a process group of its own, as `timeout` does. Without us, that would have
    /// been the group of the job already. Returns whether it was lent.
    pub(super) fn lend(&mut self, command: Pid) -> bool {
        let may = group_of(command) == Some(command) && is_in_front(&self.file) == Some(true);
        let is_lent = may && tcsetpgrp(&self.file, command).is_ok();
        if is_lent {
            self.lent = Some(command);
            let _ = kill_process_group(command, Signal::CONT);
        }
        is_lent
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        if self.lent.is_some() && tcgetpgrp(&self.file).ok() == self.lent {
            let _ = own_group().map(|own| tcsetpgrp(&self.file, own));
        }
    }
}
