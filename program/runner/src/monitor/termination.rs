//! The one way in which a command is ended: for memory, at its timeout, or because it was
//! cancelled.
//!
//! All processes are stopped, get SIGTERM, and continue. So they get the signal at the same moment,
//! and the reader of a pipe cannot take the death of its writer for the end of its input. SIGKILL
//! follows when their time is up.
//!
//! A lone process is not stopped. The kernel gives a stopped process's signal to whichever thread
//! continues first, and Python wakes from a sleep only if its main thread gets the signal.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tripod_machine::tuning::{CLEAN_UP_BYTES, CLEAN_UP_TIME};
use tripod_os::process::tree::Tree;
use tripod_os::signal::{self, SIGCONT, Signal};

#[derive(Debug)]
pub(super) struct Termination {
    /// The signals that are still to be sent before SIGKILL, each with the time to wait after it.
    signals: VecDeque<(Signal, Duration)>,
    /// When the next signal is due.
    due: Instant,
    /// If memory is short, SIGKILL comes at this time at the latest, or when the command grows
    /// beyond this size.
    clean_up_limits: Option<(Instant, u64)>,
}

impl Termination {
    pub(super) fn new(signals: &[(Signal, Duration)], now: Instant) -> Self {
        Self { signals: signals.iter().copied().collect(), due: now, clean_up_limits: None }
    }

    /// Limits the time and the memory for cleaning up, because others need the `used_bytes` of the
    /// command.
    pub(super) fn hurry(&mut self, used_bytes: u64, now: Instant) {
        self.clean_up_limits = Some((now + CLEAN_UP_TIME, used_bytes + CLEAN_UP_BYTES));
    }

    /// Makes SIGKILL due.
    pub(super) fn cut_short(&mut self, now: Instant) {
        self.signals.clear();
        self.due = self.due.min(now);
    }

    /// Sends the signal that is due. SIGKILL is repeated, for processes that were being forked.
    /// Returns for how long SIGKILL has been due.
    pub(super) fn advance(&mut self, tree: &mut Tree, now: Instant) -> Duration {
        if self.clean_up_limits.is_some_and(|(end, bytes)| now >= end || tree.used_bytes() > bytes)
        {
            self.cut_short(now);
        }
        if now >= self.due {
            let Some((signal, time)) = self.signals.pop_front() else {
                tree.kill();
                return now - self.due;
            };
            // The last measurement may be old, so a new one has to confirm it.
            let is_lone =
                tree.pids().len() <= 1 && tree.measure(now).is_ok() && tree.pids().len() <= 1;
            if !is_lone {
                tree.suspend(now);
                // After an error, the processes of the last measurement are used.
                let _ = tree.measure(now);
            }
            // A process that escapes this signal gets SIGKILL later.
            let _ = tree.signal(signal);
            tree.resume(now);
            // The signal may have ended the shell already, and its programs can no longer be found
            // below it.
            tree.pids().iter().for_each(|pid| signal::send(*pid, SIGCONT));
            self.due = now + time;
        }
        // On every call: SIGCONT can miss a process, and the tree may have been paused since.
        tree.resume(now);
        Duration::ZERO
    }
}
