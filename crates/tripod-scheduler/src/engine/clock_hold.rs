//! Keeps tokio's paused clock from jumping ahead while blocking or compute tasks are at work.
//!
//! tokio does not advance a paused clock while a `spawn_blocking` runs. So one such job, the
//! *holder*, lasts for as long as our own threads have work. But a task may itself wait for the
//! clock, for example for its timeout. That cannot be told from work, so the holder gives up after
//! some real time. Each time it does, its patience is halved, which bounds the time that a test can
//! lose.
//!
//! No loom model pauses the clock, so this module uses the locks of the standard library.

use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

use crate::engine::job::Jobs;
use crate::engine::panics::catch;

/// How long the first holder waits for any task to begin or end.
const PATIENCE: Duration = Duration::from_secs(3);
/// Tasks may follow each other until a timer fires. So the clock is held at one instant for at most
/// this many times the patience.
const PATIENCES_PER_INSTANT: u32 = 4;

#[derive(Debug, Default)]
pub(crate) struct ClockHold {
    is_enabled: AtomicBool,
    state: Mutex<State>,
    changed: Condvar,
    /// Creates the holder, which calls [`hold`](Self::hold).
    pub(crate) jobs: Jobs,
}

#[derive(Debug, Default)]
struct State {
    has_holder: bool,
    is_over: bool,
    /// How many threads are at work, without those on which a holder has given up.
    working: usize,
    changes: u64,
    /// How often a holder has given up.
    expiries: u32,
    /// The instant at which the clock was last held, and for how long.
    held_at: Option<tokio::time::Instant>,
    held_for: Duration,
}

/// Counts a thread as at work until it is dropped.
pub(crate) struct Work<'a> {
    hold: &'a ClockHold,
    expiries: u32,
}

impl State {
    fn patience(&self) -> Duration {
        PATIENCE / 2_u32.saturating_pow(self.expiries)
    }

    /// How long the holder may wait for the next change, while the paused clock shows `now`.
    fn time_left(&mut self, now: tokio::time::Instant) -> Duration {
        if self.held_at.replace(now) != Some(now) {
            self.held_for = Duration::ZERO;
        }
        (self.patience() * PATIENCES_PER_INSTANT).saturating_sub(self.held_for).min(self.patience())
    }
}

impl ClockHold {
    /// Turns the hold on, because the clock is paused. Until then, it does nothing.
    pub(crate) fn enable(&self) {
        self.is_enabled.store(true, Relaxed);
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enabled.load(Relaxed)
    }

    /// Starts a holder unless there is one, because a task is about to run.
    pub(crate) fn begin(&self, runtime: &Handle) {
        if !self.is_enabled.load(Relaxed) {
            return;
        }
        let Some(job) = self.jobs.next() else { return };
        let mut state = self.change();
        if !state.has_holder && !state.is_over && !state.patience().is_zero() {
            // Spawn under the lock, so that no other caller returns before the clock is held. tokio
            // panics if the system refuses a thread.
            state.has_holder = catch(|| runtime.spawn_blocking(job)).is_ok();
        }
    }

    /// Counts this thread as at work. The count must last from before it takes a task until it has
    /// woken the handle.
    pub(crate) fn work(&self) -> Option<Work<'_>> {
        let mut state = self.is_enabled.load(Relaxed).then(|| self.change())?;
        state.working += 1;
        Some(Work { hold: self, expiries: state.expiries })
    }

    /// Blocks until no thread is at work and no task is about to run, or until the patience is used
    /// up.
    pub(crate) fn hold(&self, is_any_about_to_run: impl Fn() -> bool) {
        let mut state = loop {
            let began = Instant::now();
            let seen = self.lock().changes;
            let is_expected = is_any_about_to_run();
            let mut state = self.lock();
            if state.is_over || (state.changes == seen && state.working == 0 && !is_expected) {
                break state;
            }
            let left = state.time_left(tokio::time::Instant::now());
            let waited =
                self.changed.wait_timeout_while(state, left, |state| state.changes == seen);
            let (mut state, _) = waited.unwrap_or_else(PoisonError::into_inner);
            state.held_for += began.elapsed();
            if state.changes == seen || left.is_zero() {
                (state.working, state.expiries) = (0, state.expiries + 1);
                break state;
            }
        };
        state.has_holder = false;
    }

    /// Ends the holder for good, because a runtime that ends would wait for it.
    pub(crate) fn end(&self) {
        self.change().is_over = true;
    }

    /// Locks the state, and makes the holder look at it afterwards.
    fn change(&self) -> MutexGuard<'_, State> {
        let mut state = self.lock();
        state.changes += 1;
        self.changed.notify_one();
        state
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Work<'_> {
    fn drop(&mut self) {
        let mut state = self.hold.change();
        state.working -= usize::from(state.expiries == self.expiries);
    }
}
