//! Signals as data, and the line between the stand-in and the watcher.
#![allow(unsafe_code, reason = "fork, signal masks and signalfd are not offered by a safe crate")]

use std::fs::File;
use std::io::{self, PipeReader, PipeWriter, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, FromRawFd};
use std::os::unix::process::CommandExt;
use std::process::Command;

use rustix::process::{Pid, Signal, getppid, set_parent_process_death_signal};
use tripod_os::process::reaper::ExitStatus;

/// All signals of this process, which are blocked and read from a descriptor. After a fork, each process reads its own.
#[derive(Debug)]
pub(super) struct Signals {
    queue: File,
    /// The mask that the caller has given us.
    original: libc::sigset_t,
}

impl Signals {
    /// Must be called while the process has a single thread.
    pub(super) fn take_all() -> io::Result<Self> {
        // If the caller has ignored SIGCHLD, the end of a child would not be reported.
        // SAFETY: the default action involves no handler.
        unsafe { libc::signal(libc::SIGCHLD, libc::SIG_DFL) };
        let (mut all, mut original) = (empty_set(), empty_set());
        // SAFETY: `all` is valid for writing.
        unsafe { libc::sigfillset(&raw mut all) };
        // SAFETY: `all` is valid for reading.
        let descriptor =
            unsafe { libc::signalfd(-1, &raw const all, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) };
        if descriptor < 0 {
            return Err(io::Error::last_os_error());
        }
        // SAFETY: both pointers are valid for the length of the call.
        unsafe { libc::sigprocmask(libc::SIG_BLOCK, &raw const all, &raw mut original) };
        // SAFETY: the descriptor is new, and nothing else owns it.
        Ok(Self { queue: unsafe { File::from_raw_fd(descriptor) }, original })
    }

    /// The next pending signal, and the process that has sent it.
    pub(super) fn next(&self) -> Option<(i32, i32)> {
        let mut info = [0; size_of::<libc::signalfd_siginfo>()];
        (&self.queue).read_exact(&mut info).ok()?;
        let field =
            |offset: usize| info[offset..].first_chunk().map(|bytes| i32::from_ne_bytes(*bytes));
        field(std::mem::offset_of!(libc::signalfd_siginfo, ssi_signo))
            .zip(field(std::mem::offset_of!(libc::signalfd_siginfo, ssi_pid)))
    }

    /// Gives `command` the caller's mask, and lets the kernel kill it if this process ends first.
    pub(super) fn prepare(&self, command: &mut Command) {
        let (original, parent) = (self.original, rustix::process::getpid());
        let prepare = move || {
            let _ = set_parent_process_death_signal(Some(Signal::KILL));
            // SAFETY: `original` is valid for reading, and a null third argument asks for nothing back.
            unsafe {
                libc::sigprocmask(libc::SIG_SETMASK, &raw const original, std::ptr::null_mut())
            };
            if getppid() == Some(parent) { Ok(()) } else { Err(io::ErrorKind::BrokenPipe.into()) }
        };
        // SAFETY: between fork and exec it only makes system calls.
        unsafe { command.pre_exec(prepare) };
    }
}

impl AsFd for Signals {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.queue.as_fd()
    }
}

fn empty_set() -> libc::sigset_t {
    // SAFETY: all zeroes is a valid value, and `sigemptyset` initialises it for any libc.
    let mut set: libc::sigset_t = unsafe { std::mem::zeroed() };
    // SAFETY: `set` is valid for writing.
    unsafe { libc::sigemptyset(&raw mut set) };
    set
}

/// Sends any signal, real-time ones too, to a process, or to a group if `target` is negative.
pub(super) fn send(target: i32, signal: i32) {
    // SAFETY: the call touches no memory.
    unsafe { libc::kill(target, signal) };
}

/// What the two processes tell each other.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Message {
    /// From the stand-in: it has received this signal.
    Received(i32),
    /// From the watcher: the command was stopped by this signal.
    Stopped(i32),
    /// From the stand-in: it was stopped likewise, and runs again.
    Continued,
    Ended(ExitStatus),
}

/// One end of the line.
#[derive(Debug)]
pub(super) struct Line {
    incoming: PipeReader,
    outgoing: PipeWriter,
}

/// The two results of [`fork`].
#[derive(Debug)]
pub(super) enum Forked {
    Parent(Pid, Line),
    Child(Line),
}

/// Must be called while the process has a single thread.
pub(super) fn fork() -> io::Result<Forked> {
    let (down, up) = (io::pipe()?, io::pipe()?);
    // SAFETY: the process has one thread (the caller's promise), so the child may continue like any program.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        pid => Ok(match Pid::from_raw(pid) {
            Some(child) => Forked::Parent(child, Line { incoming: up.0, outgoing: down.1 }),
            None => Forked::Child(Line { incoming: down.0, outgoing: up.1 }),
        }),
    }
}

impl Line {
    pub(super) fn send(&self, message: Message) {
        let byte = |signal: i32| u8::try_from(signal).expect("there are fewer signals");
        let bytes = match message {
            Message::Received(signal) => [0, byte(signal)],
            Message::Stopped(signal) => [1, byte(signal)],
            Message::Continued => [2, 0],
            Message::Ended(ExitStatus::Signal(signal)) => [3, byte(signal)],
            Message::Ended(ExitStatus::Code(code)) => [4, code],
        };
        // The end of the other process is noticed by reading.
        let _ = (&self.outgoing).write_all(&bytes);
    }

    /// Blocks until there is a message; `None` if the other process has ended.
    pub(super) fn receive(&self) -> Option<Message> {
        let mut bytes = [0; 2];
        (&self.incoming).read_exact(&mut bytes).ok()?;
        Some(match bytes {
            [0, signal] => Message::Received(signal.into()),
            [1, signal] => Message::Stopped(signal.into()),
            [2, _] => Message::Continued,
            [3, signal] => Message::Ended(ExitStatus::Signal(signal.into())),
            [_, code] => Message::Ended(ExitStatus::Code(code)),
        })
    }
}

impl AsFd for Line {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.incoming.as_fd()
    }
}
