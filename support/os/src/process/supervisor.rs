//! The supervisor: forks the runner process, forwards signals to it, and outlives it.
//!
//! The runner process acts on signals only from the supervisor, as bytes on a pipe. The terminal
//! sends Ctrl-C to both processes, but `kill` signals only the supervisor; with the pipe, each
//! signal counts once. When the supervisor dies, the pipe closes. The runner process only records
//! the signals that reach it directly: such signals were sent to a whole process group or job.
#![allow(unsafe_code, reason = "fork, signal actions and wait are not offered by a safe crate")]

use std::fs::File;
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::process::ExitCode;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, getpid, kill_process, waitid};

use super::reaper::ExitStatus;
use super::{ending, table};
use crate::signal::{self, SignalAction, SignalSet};

/// The signals that the supervisor forwards.
const FORWARDED: [libc::c_int; 5] =
    [libc::SIGINT, libc::SIGTERM, libc::SIGHUP, libc::SIGQUIT, libc::SIGTSTP];

/// A bit for each signal that the runner process has received directly.
static RECEIVED: AtomicU32 = AtomicU32::new(0);

/// How long the children of a killed runner process may keep running before the supervisor kills
/// them.
static PATIENCE: OnceLock<Duration> = OnceLock::new();

/// If the runner process is killed, gives its children `time` to end by themselves, since they
/// clean up on other machines. Call it before [`split`].
pub fn let_children_finish(time: Duration) {
    PATIENCE.get_or_init(|| time);
}

/// The role of this process after the fork.
#[derive(Debug)]
pub enum ForkRole {
    /// The runner process, with the pipe for signals.
    Runner(OwnedFd),
    /// The supervisor, after the runner process has ended with this exit code.
    Supervisor(ExitCode),
}

/// Forks the runner process. In the supervisor, this returns when the runner process has ended.
///
/// Must be called while the process has a single thread.
///
/// # Errors
/// If the system refuses a pipe or a fork (for lack of processes or memory).
pub fn split() -> io::Result<ForkRole> {
    // If the parent process has ignored SIGCHLD, the end of a child would not be reported. And
    // macOS discards that signal unless it has a handler, even while it is blocked.
    record(libc::SIGCHLD);
    let (read_end, write_end): (OwnedFd, OwnedFd) =
        io::pipe().map(|ends| (ends.0.into(), ends.1.into()))?;
    let forwarded = FORWARDED.into_iter().filter(|signal| !is_ignored(*signal));
    let taken = SignalSet::of(forwarded.clone().chain([libc::SIGCHLD]));
    let original = taken.block();
    // A failure only matters after a `kill -9` of the runner process, whose commands then keep
    // running.
    let _ = become_subreaper();
    match fork()? {
        None => {
            signal::reset(libc::SIGCHLD);
            drop(write_end);
            forwarded.for_each(record);
            original.set_as_mask();
            if let Err(error) = become_subreaper() {
                tracing::warn!(%error,
                    "background processes of commands may escape timeouts and kills");
            }
            // Register the memory barrier now. Once there are more threads, the kernel takes some
            // 10 ms for it.
            #[cfg(feature = "memory")]
            crate::memory::register_barrier();
            Ok(ForkRole::Runner(read_end))
        }
        Some(pid) => {
            drop(read_end);
            let runner = Pid::from_raw(pid).expect("fork returns a positive id to the parent");
            Ok(ForkRole::Supervisor(supervise(runner, taken, &write_end)))
        }
    }
}

/// Returns the ID of the child, or `None` in the child. Must be called while the process has a
/// single thread.
pub fn fork() -> io::Result<Option<i32>> {
    // Parent and child both have to outlive a kill for memory.
    super::oom::step_back();
    // SAFETY: the process has one thread (the caller's promise), so all locks are free in the
    // child, and it may continue like any program.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        0 => Ok(None),
        child => Ok(Some(child)),
    }
}

/// Replaces the action of `signal` with one that sets its bit in [`RECEIVED`].
fn record(signal: libc::c_int) {
    extern "C" fn set_bit(signal: libc::c_int, _: *mut libc::siginfo_t, _: *mut libc::c_void) {
        RECEIVED.fetch_or(1 << signal, Ordering::SeqCst);
    }
    // SAFETY: the handler only changes an atomic.
    unsafe { SignalAction::calling(set_bit) }.install(signal);
}

/// Whether `signal` has reached the runner process directly: it was sent to the process group, as
/// by a terminal, or to every process of a job, and not to the supervisor alone.
pub fn has_reached_both(signal: libc::c_int) -> bool {
    RECEIVED.load(Ordering::SeqCst) & (1 << signal) != 0
}

/// Whether this process ignores `signal` now, for example because it was started under `nohup`.
pub fn is_ignored(signal: libc::c_int) -> bool {
    // SAFETY: all zeroes is a valid value of this plain C struct.
    let mut current: libc::sigaction = unsafe { std::mem::zeroed() };
    // SAFETY: a null second argument makes this a query, and `current` is valid for writing.
    let asked = unsafe { libc::sigaction(signal, std::ptr::null(), &raw mut current) };
    asked == 0 && current.sa_sigaction == libc::SIG_IGN
}

/// Forwards signals until the runner process has ended.
fn supervise(runner: Pid, taken: SignalSet, channel: &OwnedFd) -> ExitCode {
    let _ = rustix::io::ioctl_fionbio(channel, true);
    detach_stdio();
    loop {
        match taken.wait() {
            libc::SIGCHLD => {
                if let Some(status) = reap(runner) {
                    return finish(status);
                }
                // On Ctrl-Z, the runner process stops itself, perhaps only after the user has
                // resumed the job. It must not stay stopped while this process is running.
                if has_stopped(runner) {
                    let _ = kill_process(runner, Signal::CONT);
                }
            }
            libc::SIGTSTP => {
                let _ = rustix::io::write(channel, &[byte_of(libc::SIGTSTP)]);
                // The runner process takes its progress bar away before it stops, and the shell
                // must not write earlier.
                wait_until_stopped(runner);
                // Stops this process, so that the shell takes over, until SIGCONT arrives.
                let _ = kill_process(getpid(), Signal::STOP);
                let _ = kill_process(runner, Signal::CONT);
            }
            // The pipe is full only after thousands of unread signals, so a lost one does no harm.
            // A closed pipe means that the runner process has ended.
            signal => {
                let _ = rustix::io::write(channel, &[byte_of(signal)]);
            }
        }
    }
}

/// The byte that represents a signal on the pipe.
fn byte_of(signal: libc::c_int) -> u8 {
    u8::try_from(signal).expect("the forwarded signals are below 32")
}

/// Makes this process adopt its orphaned descendants. Must be called while it has a single thread.
pub fn become_subreaper() -> io::Result<()> {
    table::spare_present_children();
    // Older gVisor refuses, and so do some emulators of other architectures.
    on_linux! {
        if rustix::process::set_child_subreaper(Some(getpid())).is_ok() {
            return Ok(());
        }
    }
    table::marks::begin()
}

/// Redirects standard input and output to `/dev/null`. Only the child then holds the original
/// streams, so other programs see them close when the child closes them.
pub fn detach_stdio() {
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        let _ = rustix::stdio::dup2_stdin(null.as_fd());
        let _ = rustix::stdio::dup2_stdout(null.as_fd());
    }
}

/// Leaves the caller's session and directory, and closes all descriptors. The process must not use
/// any of them later.
pub(super) fn become_daemon() {
    super::groups::start_session();
    let _ = std::env::set_current_dir("/");
    for descriptor in table::own_descriptors() {
        // SAFETY: the caller never uses or closes a descriptor again.
        unsafe { libc::close(descriptor) };
    }
}

/// Returns the exit code of the runner process, and kills its processes if it was killed. If the
/// runner process has ended by SIGINT, as it does after Ctrl-C, this process ends by SIGINT too.
fn finish(status: libc::c_int) -> ExitCode {
    let is_orderly = !libc::WIFSIGNALED(status) || libc::WTERMSIG(status) == libc::SIGINT;
    let deadline =
        Instant::now() + PATIENCE.get().copied().filter(|_| !is_orderly).unwrap_or_default();
    while Instant::now() < deadline && !table::started_descendants().is_empty() {
        std::thread::sleep(Duration::from_millis(10));
    }
    let stopped = if is_orderly { 0 } else { table::kill_all_descendants() };
    while reap_any().is_some() {}
    if is_orderly {
        super::oom::spare_descendants();
    }
    match ExitStatus::from_raw(status) {
        ExitStatus::Signal(signal) if signal != libc::SIGINT => {
            let _ = writeln!(
                io::stderr(),
                "tripod: killed by signal {signal}; killed its {stopped} running processes"
            );
            ExitCode::from(128 + u8::try_from(signal).unwrap_or(0))
        }
        status => ending::end_with(status),
    }
}

/// Reaps all ended children; returns the status of the runner process if it has ended.
fn reap(runner: Pid) -> Option<libc::c_int> {
    while let Some((pid, status)) = reap_any() {
        if pid == runner.as_raw_pid() {
            return Some(status);
        }
    }
    None
}

/// Waits until a process is suspended or has ended, but only briefly, because the runner process of
/// a server does not suspend itself.
fn wait_until_stopped(pid: Pid) {
    const POLL_EVERY: Duration = Duration::from_millis(2);
    const TIMEOUT: Duration = Duration::from_millis(200);
    let options = WaitIdOptions::STOPPED
        | WaitIdOptions::EXITED
        | WaitIdOptions::NOHANG
        | WaitIdOptions::NOWAIT;
    let start = Instant::now();
    while matches!(waitid(WaitId::Pid(pid), options), Ok(None)) && start.elapsed() < TIMEOUT {
        std::thread::sleep(POLL_EVERY);
    }
}

fn has_stopped(pid: Pid) -> bool {
    let options = WaitIdOptions::STOPPED | WaitIdOptions::NOHANG;
    matches!(waitid(WaitId::Pid(pid), options), Ok(Some(_)))
}

fn reap_any() -> Option<(libc::pid_t, libc::c_int)> {
    let mut status = 0;
    // SAFETY: `status` is valid for writing for the length of the call.
    let pid = unsafe { libc::waitpid(-1, &raw mut status, libc::WNOHANG) };
    (pid > 0).then_some((pid, status))
}
