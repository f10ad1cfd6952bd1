//! Receives signals as data, for a process that passes them on.
//!
//! All signals are blocked. Linux offers them on a descriptor. Elsewhere a handler records them,
//! and they are let through only within the calls of [`SignalQueue`].
#![allow(unsafe_code, reason = "signal actions and signalfd are not offered by a safe crate")]

use std::ffi::{c_int, c_void};
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use super::cgroup::CommandGroup;
use super::launch::{self, ProgramStart};
use super::supervisor::is_ignored;
use crate::fifo;
use crate::signal::{self, SignalAction, SignalSet};

const NO_SENDER: i32 = -1;

/// For each signal number, the process ID of the sender if the signal was caught and not yet taken.
/// Only one thread uses the array, so Relaxed is enough.
static SENDERS: [AtomicI32; 129] = [const { AtomicI32::new(NO_SENDER) }; _];

/// All signals of this process. After a fork, each process reads its own.
#[derive(Debug)]
pub struct SignalQueue {
    /// A signalfd, or `None` if the handler is used.
    queue: Option<File>,
    /// The mask that the caller has given this process.
    original: SignalSet,
    /// The signals that were ignored before they got the handler.
    ignored: Vec<i32>,
}

impl SignalQueue {
    /// Blocks all signals and queues them from now on. Must be called while the process has a
    /// single thread.
    pub fn take_all() -> io::Result<Self> {
        // If the caller has ignored SIGCHLD, the end of a child would not be reported.
        signal::reset(libc::SIGCHLD);
        let all = SignalSet::of(signal::numbers());
        on_linux!(
            return Ok(Self {
                queue: Some(all.open_queue()?),
                original: all.block(),
                ignored: Vec::new()
            })
        );
        let original = all.block();
        let ignored = signal::numbers().filter(|signal| is_ignored(*signal)).collect();
        // SAFETY: the handler only changes an atomic.
        let action = unsafe { SignalAction::calling(record) };
        signal::numbers().for_each(|signal| _ = action.install(signal));
        Ok(Self { queue: None, original, ignored })
    }

    /// The next pending signal, and the process that has sent it.
    pub fn pop(&self) -> Option<(i32, i32)> {
        on_linux!(return read(self.queue.as_ref()?));
        let all = SignalSet::of(signal::numbers());
        all.unblock();
        all.block();
        let signal = first_caught()?;
        Some((signal as i32, SENDERS[signal].swap(NO_SENDER, Ordering::Relaxed)))
    }

    /// Waits until a signal arrives, one of `ends` can be read, or `timeout` has passed. Returns
    /// whether the first of `ends` can be read.
    pub fn wait_beside(&self, ends: &[BorrowedFd<'_>], timeout: Option<Duration>) -> bool {
        let ready = match &self.queue {
            Some(queue) => fifo::wait_for_any(&[ends, &[queue.as_fd()]].concat(), timeout),
            None => fifo::select(
                ends,
                first_caught().map_or(timeout, |_| Some(Duration::ZERO)),
                Some(SignalSet::of([])),
            ),
        };
        !ends.is_empty() && ready[0]
    }

    /// Starts a program, and returns its process ID. The program gets the caller's mask, and Linux
    /// kills it if this process ends first.
    #[cfg_attr(
        not(target_os = "linux"),
        allow(unused_variables, reason = "there are no control groups")
    )]
    pub fn spawn(
        &self,
        call: ProgramStart<'_>,
        group: Option<&CommandGroup>,
        least_niceness: Option<i32>,
    ) -> io::Result<i32> {
        on_linux! {
            let entrance = group.map(CommandGroup::entrance).transpose()?;
            return launch::or_as_script(call, |call| launch::linux::spawn(call, self.original, entrance.as_ref(), least_niceness))
        }
        least_niceness.into_iter().for_each(launch::raise_niceness);
        launch::spawn(call, self.original, self.ignored.clone())
    }
}

extern "C" fn record(signal: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: the system passes a valid pointer, and any bytes are a valid number.
    let sender = unsafe { (*info).si_pid() };
    SENDERS[signal as usize].store(sender.max(0), Ordering::Relaxed);
}

fn first_caught() -> Option<usize> {
    SENDERS.iter().position(|sender| sender.load(Ordering::Relaxed) != NO_SENDER)
}

#[cfg(target_os = "linux")]
fn read(mut queue: impl io::Read) -> Option<(i32, i32)> {
    let mut info = [0; size_of::<libc::signalfd_siginfo>()];
    queue.read_exact(&mut info).ok()?;
    let field =
        |offset: usize| info[offset..].first_chunk().map(|bytes| i32::from_ne_bytes(*bytes));
    field(std::mem::offset_of!(libc::signalfd_siginfo, ssi_signo))
        .zip(field(std::mem::offset_of!(libc::signalfd_siginfo, ssi_pid)))
}
