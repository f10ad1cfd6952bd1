//! Signals, whose numbers differ between systems, and the signal mask of a thread.
#![allow(
    unsafe_code,
    reason = "signal masks and real-time signals are not offered by a safe crate"
)]

use std::sync::atomic::{AtomicU64, Ordering};

pub use libc::{
    SIGCHLD, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGPIPE, SIGQUIT, SIGSTOP, SIGTERM, SIGTSTP,
    SIGTTIN, SIGTTOU, SIGWINCH,
};
pub use rustix::process::Signal;

pub mod pipe;

/// A bit for each signal that ever had an [`SignalAction`] with a handler.
static HANDLED: AtomicU64 = AtomicU64::new(0);

fn bit(signal: i32) -> u64 {
    1_u64.rotate_left(signal.cast_unsigned())
}

/// Removes the handlers of all [`SignalAction`]s, as an exec would, and discards their pending
/// signals: a child gets the terminal's signals until it has left the process group. It writes to
/// no memory but its stack.
#[cfg(target_os = "linux")]
pub(crate) fn reset_handlers() {
    let handled = HANDLED.load(Ordering::SeqCst);
    for signal in numbers().filter(|signal| handled & bit(*signal) != 0) {
        if SignalAction::of(libc::SIG_IGN, 0).install(signal).0.sa_sigaction != libc::SIG_IGN {
            reset(signal);
        }
    }
}

/// Sends any signal, real-time ones too, to a process, or to a process group if `target` is
/// negative. The target may have ended, so errors are ignored.
pub fn send(target: i32, signal: i32) {
    // SAFETY: the call touches no memory.
    unsafe { libc::kill(target, signal) };
}

/// Lets this process learn how its children have ended. If its caller has ignored SIGCHLD, the
/// kernel would discard that.
pub fn keep_exit_statuses() {
    reset(SIGCHLD);
}

/// All signals of this system.
pub(crate) fn numbers() -> std::ops::RangeInclusive<i32> {
    cfg_select! {
        target_os = "linux" => 1..=libc::SIGRTMAX(),
        _ => 1..=31,
    }
}

/// Gives `signal` its default action, and returns the previous one.
pub(crate) fn reset(signal: i32) -> SignalAction {
    SignalAction::of(libc::SIG_DFL, 0).install(signal)
}

pub(crate) fn ignore(signal: i32) {
    SignalAction::of(libc::SIG_IGN, 0).install(signal);
}

/// Whether `signal` has arrived while it is blocked.
pub(crate) fn is_pending(signal: i32) -> bool {
    let SignalSet(mut set) = SignalSet::of([]);
    // SAFETY: the set is initialised, and valid for the length of both calls.
    unsafe { libc::sigpending(&raw mut set) == 0 && libc::sigismember(&raw const set, signal) == 1 }
}

/// The action that a process takes when a signal arrives.
pub(crate) struct SignalAction(libc::sigaction);

impl SignalAction {
    /// # Safety
    /// `handler` must be safe to run at any moment (signal-safety(7)).
    pub(crate) unsafe fn calling(
        handler: extern "C" fn(i32, *mut libc::siginfo_t, *mut libc::c_void),
    ) -> Self {
        Self::of(handler as libc::sighandler_t, libc::SA_SIGINFO | libc::SA_RESTART)
    }

    fn of(handler: libc::sighandler_t, flags: i32) -> Self {
        // SAFETY: all zeroes is a valid value of this plain C struct.
        let mut action: libc::sigaction = unsafe { std::mem::zeroed() };
        (action.sa_sigaction, action.sa_flags) = (handler, flags);
        Self(action)
    }

    /// Sets this action for `signal`, and returns the previous action. The actions of SIGKILL and
    /// SIGSTOP cannot be changed.
    pub(crate) fn install(&self, signal: i32) -> Self {
        if ![libc::SIG_DFL, libc::SIG_IGN].contains(&self.0.sa_sigaction) {
            HANDLED.fetch_or(bit(signal), Ordering::SeqCst);
        }
        let mut previous = Self::of(libc::SIG_DFL, 0);
        // SAFETY: both pointers are valid for the length of the call, and a handler is safe to run.
        unsafe { libc::sigaction(signal, &raw const self.0, &raw mut previous.0) };
        previous
    }
}

/// A set of signals. Its methods only make system calls, so a child may use them between fork and
/// exec.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SignalSet(libc::sigset_t);

impl SignalSet {
    pub(crate) fn of(signals: impl IntoIterator<Item = i32>) -> Self {
        // SAFETY: all zeroes is a valid value, and `sigemptyset` initialises it for any libc.
        let mut set: libc::sigset_t = unsafe { std::mem::zeroed() };
        // SAFETY: `set` is valid for writing.
        unsafe { libc::sigemptyset(&raw mut set) };
        for signal in signals {
            // SAFETY: `set` is initialised, and an invalid number is refused.
            unsafe { libc::sigaddset(&raw mut set, signal) };
        }
        Self(set)
    }

    pub(crate) fn as_raw(&self) -> *const libc::sigset_t {
        &raw const self.0
    }

    /// Blocks these signals in the calling thread, and returns its previous mask.
    pub(crate) fn block(self) -> Self {
        self.change_mask(libc::SIG_BLOCK)
    }

    pub(crate) fn unblock(self) {
        self.change_mask(libc::SIG_UNBLOCK);
    }

    /// Blocks exactly these signals in the calling thread.
    pub(crate) fn set_as_mask(self) {
        self.change_mask(libc::SIG_SETMASK);
    }

    fn change_mask(self, how: libc::c_int) -> Self {
        let mut previous = Self::of([]);
        // SAFETY: both pointers are valid for the length of the call, which fails only for an
        // unknown `how`.
        unsafe { libc::pthread_sigmask(how, &raw const self.0, &raw mut previous.0) };
        previous
    }

    /// Waits for one of these signals, which must be blocked.
    pub(crate) fn wait(self) -> i32 {
        let mut signal = 0;
        // SAFETY: both pointers are valid for the length of the call.
        while unsafe { libc::sigwait(&raw const self.0, &raw mut signal) } != 0 || signal == 0 {}
        signal
    }

    /// A non-blocking descriptor from which these signals can be read while they are blocked
    /// (signalfd(2)).
    #[cfg(target_os = "linux")]
    pub(crate) fn open_queue(self) -> std::io::Result<std::fs::File> {
        // SAFETY: the set is valid for reading.
        match unsafe {
            libc::signalfd(-1, &raw const self.0, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK)
        } {
            -1 => Err(std::io::Error::last_os_error()),
            // SAFETY: the descriptor is new, and nothing else owns it.
            descriptor => Ok(unsafe { std::os::fd::FromRawFd::from_raw_fd(descriptor) }),
        }
    }
}
