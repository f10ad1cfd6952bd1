//! The terminal of a command that runs in its caller's job, as under `tripod share`.

use std::fs::File;
use std::io::{self, IsTerminal};

use rustix::process::Pid;
use rustix::termios::{LocalModes, tcgetattr, tcgetpgrp, tcsetpgrp};

use super::groups::{group_of, is_in_foreground, own_group};
use crate::signal::{self, SIGCONT};

#[derive(Debug)]
pub struct JobTerminal {
    file: File,
    /// The process group to which the terminal was lent.
    lent: Option<i32>,
}

impl JobTerminal {
    /// Opens the controlling terminal; `None` if no standard stream is a terminal. In that case the
    /// caller may still have a terminal, and may itself be reading it key by key.
    pub fn open() -> Option<Self> {
        let is_used =
            io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal();
        is_used.then(|| File::open("/dev/tty").ok()).flatten().map(|file| Self { file, lent: None })
    }

    /// Whether the command with these processes reads the terminal key by key, as editors, pagers
    /// and `ssh` do.
    pub fn is_interactive(&self, pids: &[i32]) -> bool {
        let Some(foreground) = self.foreground() else { return false };
        let is_raw = || {
            tcgetattr(&self.file).is_ok_and(|modes| !modes.local_modes.contains(LocalModes::ICANON))
        };
        // If a process of the command leads the foreground group, the command may contain a shell,
        // which would mistake a pause for Ctrl-Z.
        pids.contains(&foreground) || (Some(foreground) == own_group() && is_raw())
    }

    /// Lends the terminal to a `command` that has made a process group of its own, as `timeout`
    /// does. If the shell had started the command directly, its group would be in the foreground
    /// already. Returns whether the terminal was lent.
    pub fn lend(&mut self, command: i32) -> bool {
        let may = group_of(command) == Some(command) && is_in_foreground(&self.file) == Some(true);
        let is_lent = may && self.give_to(command);
        if is_lent {
            self.lent = Some(command);
            signal::send(-command, SIGCONT);
        }
        is_lent
    }

    /// The process group in the foreground.
    fn foreground(&self) -> Option<i32> {
        tcgetpgrp(&self.file).ok().map(Pid::as_raw_pid)
    }

    fn give_to(&self, group: i32) -> bool {
        Pid::from_raw(group).is_some_and(|group| tcsetpgrp(&self.file, group).is_ok())
    }
}

impl Drop for JobTerminal {
    fn drop(&mut self) {
        if self.lent.is_some()
            && self.foreground() == self.lent
            && let Some(own) = own_group()
        {
            self.give_to(own);
        }
    }
}
