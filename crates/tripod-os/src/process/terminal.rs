//! The controlling terminal, which one process group at a time can read.

#![allow(unsafe_code, reason = "a step between fork and exec, and the signal mask of a thread")]

use std::fs::File;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, RawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::ptr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use rustix::process::{Pid, getpid};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr};

use super::groups::{is_in_front, own_group};

/// The terminal of this process, to be given to its commands one after the other.
#[derive(Debug)]
pub struct Terminal {
    file: File,
    /// Its settings, such as whether it shows what is typed, from before the commands.
    settings: Option<Termios>,
    /// Who had it when the user suspended the run.
    suspended: Mutex<Option<Pid>>,
}

impl Terminal {
    /// # Errors
    /// If this process has none.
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

    /// Lets the process group of `command` read the terminal, from before it runs its program on.
    pub fn give_to(&self, command: &mut Command) {
        let terminal = self.file.as_raw_fd();
        let take = move || {
            set_reader(terminal, getpid());
            Ok(())
        };
        // SAFETY: between fork and exec it only makes system calls. The descriptor is open in the
        // child until exec.
        unsafe { command.pre_exec(take) };
    }

    /// Takes the terminal back.
    pub fn take_back(&self) {
        if let Some(own) = own_group().and_then(Pid::from_raw) {
            set_reader(self.file.as_raw_fd(), own);
        }
    }

    /// Undoes the settings of a command that has failed, which may have asked for a password.
    pub fn restore(&self) {
        if let Some(settings) = &self.settings {
            // A terminal that is gone needs none.
            let _ = tcsetattr(&self.file, OptionalActions::Drain, settings);
        }
    }

    /// Takes it back from a command that is suspended.
    pub fn suspend(&self) {
        let reader = tcgetpgrp(&self.file)
            .ok()
            .filter(|reader| Some(*reader) != own_group().and_then(Pid::from_raw));
        *self.lock() = reader;
        self.take_back();
    }

    /// Gives it to the command that was suspended, unless the run goes on in the background.
    pub fn resume(&self) {
        let is_ours = is_in_front(&self.file) == Some(true);
        if let Some(reader) = self.lock().take().filter(|_| is_ours) {
            set_reader(self.file.as_raw_fd(), reader);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<Pid>> {
        self.suspended.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Lets a process group read the terminal. A process that may not do so itself must block SIGTTOU for
/// that (tcsetpgrp(3)).
fn set_reader(terminal: RawFd, group: Pid) {
    let mut blocked = MaybeUninit::uninit();
    let mut before = MaybeUninit::uninit();
    // SAFETY: `sigemptyset` initialises the set that the next two calls read, and the first
    // `pthread_sigmask` the one that the second restores. Nothing is done if the group is gone.
    unsafe {
        libc::sigemptyset(blocked.as_mut_ptr());
        libc::sigaddset(blocked.as_mut_ptr(), libc::SIGTTOU);
        libc::pthread_sigmask(libc::SIG_BLOCK, blocked.as_ptr(), before.as_mut_ptr());
        libc::tcsetpgrp(terminal, group.as_raw_nonzero().get());
        libc::pthread_sigmask(libc::SIG_SETMASK, before.as_ptr(), ptr::null_mut());
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        self.take_back();
    }
}
