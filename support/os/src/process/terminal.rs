//! The controlling terminal, which one process group at a time can read.

#![allow(unsafe_code, reason = "a step between fork and exec")]

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, getpid};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};

use super::groups::{is_in_foreground, own_group};
use crate::signal::SignalSet;

/// Whether this process has a controlling terminal. It loses the terminal when the terminal hangs
/// up.
pub fn is_present() -> bool {
    File::open("/dev/tty").map_or_else(|error| super::is_shortage(&error), |_| true)
}

/// The terminal of this process, to be given to its commands one after the other.
#[derive(Debug)]
pub struct Terminal {
    file: File,
    /// The terminal's settings, such as echo, as they were before the first command.
    settings: Option<Termios>,
    /// The foreground process group when the user suspended the run.
    suspended: Mutex<Option<Pid>>,
}

impl Terminal {
    /// Opens the controlling terminal, and saves its settings.
    ///
    /// # Errors
    /// If this process has no controlling terminal.
    pub fn open() -> io::Result<Self> {
        let file = File::options().read(true).write(true).open("/dev/tty")?;
        let settings = tcgetattr(&file).ok();
        Ok(Self { file, settings, suspended: Mutex::default() })
    }

    /// A descriptor for the standard input of a command.
    ///
    /// # Errors
    /// If there are no descriptors left.
    pub fn input(&self) -> io::Result<File> {
        self.file.try_clone()
    }

    /// Puts the process group of `command` in the foreground before it executes its program.
    pub fn give_to(&self, command: &mut Command) {
        let terminal = self.file.as_raw_fd();
        let take = move || {
            set_foreground(terminal, getpid());
            Ok(())
        };
        // SAFETY: between fork and exec it only makes system calls. The descriptor is open in the
        // child until exec.
        unsafe { command.pre_exec(take) };
    }

    /// Takes the terminal back.
    pub fn take_back(&self) {
        if let Some(own) = own_group().and_then(Pid::from_raw) {
            set_foreground(self.file.as_raw_fd(), own);
        }
    }

    /// Restores the terminal's settings after a command has failed. The command may have turned the
    /// echo off to ask for a password.
    pub fn restore(&self) {
        if let Some(settings) = &self.settings {
            // An error means that the terminal is gone, and then it needs no settings.
            let _ = tcsetattr(&self.file, OptionalActions::Drain, settings);
        }
    }

    /// Takes the terminal back from a command that is suspended.
    pub fn suspend(&self) {
        let reader = tcgetpgrp(&self.file)
            .ok()
            .filter(|reader| Some(*reader) != own_group().and_then(Pid::from_raw));
        *self.lock() = reader;
        self.take_back();
    }

    /// Gives the terminal to the command that was suspended, unless the run continues in the
    /// background.
    pub fn resume(&self) {
        let is_ours = is_in_foreground(&self.file) == Some(true);
        if let Some(reader) = self.lock().take().filter(|_| is_ours) {
            set_foreground(self.file.as_raw_fd(), reader);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Pid>> {
        self.suspended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Makes `group` the foreground process group. A caller in the background must block SIGTTOU for
/// that (tcsetpgrp(3)).
fn set_foreground(terminal: RawFd, group: Pid) {
    let mask = SignalSet::of([libc::SIGTTOU]).block();
    // SAFETY: the call takes numbers. Nothing is done if the group is gone.
    unsafe { libc::tcsetpgrp(terminal, group.as_raw_nonzero().get()) };
    mask.set_as_mask();
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}
