//! Decides when commands may start: not while the run is stopping, and not too soon after each
//! other.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::Notify;

#[derive(Debug, Default)]
pub struct Gate {
    is_closed: AtomicBool,
    /// Wakes the commands that wait for their start when the gate closes.
    closed: Notify,
    interval: Duration,
    /// The earliest time of the next start.
    next: Mutex<Option<Instant>>,
    /// Held while a command starts, if they start one after the other.
    turn: Option<tokio::sync::Mutex<()>>,
}

impl Gate {
    /// Creates a gate that keeps `interval` between two starts. With `in_order`, a command starts
    /// only after the previous one has started. Otherwise several commands start at once, which is
    /// faster.
    pub fn new(interval: Duration, in_order: bool) -> Self {
        Self { interval, turn: in_order.then(tokio::sync::Mutex::default), ..Self::default() }
    }

    /// Returns the lock to hold while a command starts, if commands start in order.
    pub async fn start(&self) -> Option<tokio::sync::MutexGuard<'_, ()>> {
        match &self.turn {
            Some(turn) => Some(turn.lock().await),
            None => None,
        }
    }

    /// Lets no more commands start. If the failure of a command ends the run, call this before that
    /// command's task ends, or the next command could start in between.
    pub fn close(&self) {
        // Relaxed is enough: the next command starts only after this thread has taken the
        // scheduler's lock.
        self.is_closed.store(true, Ordering::Relaxed);
        self.closed.notify_waiters();
    }

    pub fn reopen(&self) {
        self.is_closed.store(false, Ordering::SeqCst);
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    /// Waits until the gate is closed.
    pub async fn until_closed(&self) {
        let closed = self.closed.notified();
        if !self.is_closed() {
            closed.await;
        }
    }

    /// Waits until the caller may start; false if it may not.
    pub async fn enter(&self) -> bool {
        let closed = self.closed.notified();
        if let Some(start) = self.schedule(Instant::now())
            && !self.is_closed()
        {
            let _ = tokio::time::timeout_at(start.into(), closed).await;
        }
        !self.is_closed()
    }

    /// Books the next start time, and returns it; `None` if the caller may start now.
    fn schedule(&self, now: Instant) -> Option<Instant> {
        if self.interval.is_zero() {
            return None;
        }
        let mut next = self.next.lock().unwrap_or_else(PoisonError::into_inner);
        let start = next.map_or(now, |next| next.max(now));
        *next = Some(start + self.interval);
        (start > now).then_some(start)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn closing_ends_the_wait_for_a_start() {
        let gate = Gate::new(Duration::from_secs(3600), false);
        assert!(gate.enter().await, "the first starts at once");
        let both = async { tokio::join!(gate.enter(), async { gate.close() }) };
        let both = tokio::time::timeout(Duration::from_secs(60), both).await;
        assert_eq!(both.expect("an hour is not waited for"), (false, ()));
        assert!(!gate.enter().await);
    }

    #[test]
    fn starts_keep_the_interval_even_after_a_pause() {
        let second = Duration::from_secs(1);
        let gate = Gate::new(second, false);
        let now = Instant::now();
        assert_eq!(gate.schedule(now), None);
        assert_eq!(gate.schedule(now), Some(now + second));
        assert_eq!(gate.schedule(now), Some(now + 2 * second));
        let later = now + 10 * second;
        assert_eq!([gate.schedule(later), gate.schedule(later)], [None, Some(later + second)]);
    }
}
