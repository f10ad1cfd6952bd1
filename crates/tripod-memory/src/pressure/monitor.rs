//! Samples the memory pressure on demand and publishes it.
//!
//! The collector takes the samples. Reading the system takes about 0.1 ms, so that happens at most
//! once a second, and only while there is a subscription or a query within the last minute. A query
//! returns the latest sample. If that is older than a second, the budget is sampled again, but not
//! the system.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::classifier::PressureClassifier;
use super::subscription::Publisher;
use super::{Pressure, PressureSubscription, Readings, SystemMemory};
use crate::sync::try_lock::TryLock;

/// The interval between samples.
const EVERY: Duration = Duration::from_secs(1);

/// How long sampling continues after a query.
const SAMPLING_AFTER_QUERY: Duration = Duration::from_secs(60);

/// The state of the budget that is classified.
#[derive(Clone, Copy, Debug)]
pub(crate) struct BudgetUse {
    pub(crate) used_bytes: u64,
    pub(crate) limit_bytes: u64,
    pub(crate) waiting: usize,
    pub(crate) overdraft_bytes: u64,
}

/// The current level of memory pressure, and the means to sample it again.
#[derive(Debug)]
pub(crate) struct PressureMonitor {
    publisher: Publisher,
    state: Mutex<MonitorState>,
    /// Held while a sample is classified and published, so that an older one is not published
    /// later. Wakers, which are user code, run meanwhile.
    lock: TryLock,
    /// Whether there was a query since the last sample.
    was_queried: AtomicBool,
    /// Whether the background collector knows that samples are needed.
    is_watched: AtomicBool,
    /// Wakes the background collector.
    wake: fn(),
}

#[derive(Debug)]
struct MonitorState {
    classifier: PressureClassifier,
    system: SystemMemory,
    readings: Readings,
    read_at: Option<Instant>,
    sampled_at: Option<Instant>,
    interest_ends: Option<Instant>,
}

impl PressureMonitor {
    pub(crate) fn new(system: SystemMemory, limit_bytes: u64, wake: fn()) -> Self {
        let state = MonitorState {
            classifier: PressureClassifier::default(),
            system,
            readings: Readings::default(),
            read_at: None,
            sampled_at: None,
            interest_ends: None,
        };
        Self {
            publisher: Publisher::new(Pressure { limit_bytes, ..Pressure::default() }),
            state: Mutex::new(state),
            lock: TryLock::default(),
            was_queried: AtomicBool::new(false),
            is_watched: AtomicBool::new(false),
            wake,
        }
    }

    fn state(&self) -> MutexGuard<'_, MonitorState> {
        // No user code runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn system(&self) -> SystemMemory {
        self.state().system.clone()
    }

    /// Takes a full sample if samples are needed. Only for the collector.
    pub(crate) fn sample(&self, now: Instant, budget: impl FnOnce() -> BudgetUse) {
        let Some(_guard) = self.lock.try_lock() else { return };
        if self.is_of_interest(now) {
            let budget = budget();
            let pressure = self.state().classify(now, budget, true);
            self.publisher.publish(pressure);
        }
    }

    /// Returns the latest pressure. If the latest sample is outdated, it samples the budget again
    /// first.
    pub(crate) fn current(&self, now: Instant, budget: impl FnOnce() -> BudgetUse) -> Pressure {
        let is_old = |at: Instant| now.saturating_duration_since(at) >= EVERY;
        let sampled_at = self.state().sampled_at;
        if sampled_at.is_none_or(is_old)
            && let Some(_guard) = self.lock.try_lock()
        {
            let budget = budget();
            let pressure = self.state().classify(now, budget, false);
            self.publisher.publish(pressure);
        }
        // Register the query only after sampling. It wakes the collector, which could otherwise
        // take the lock first and leave the first query without a sample.
        self.latest()
    }

    /// Makes the next query sample the budget.
    pub(crate) fn outdate(&self) {
        self.state().sampled_at = None;
    }

    /// Returns the latest pressure. This counts as a query.
    pub(crate) fn latest(&self) -> Pressure {
        self.note_interest();
        self.publisher.current()
    }

    /// Creates a subscription that has seen the current level.
    pub(crate) fn subscribe(&self) -> PressureSubscription {
        let subscription = self.publisher.subscribe();
        self.note_interest();
        subscription
    }

    fn note_interest(&self) {
        self.was_queried.store(true, Ordering::SeqCst);
        if !self.is_watched.swap(true, Ordering::SeqCst) {
            (self.wake)();
        }
    }

    /// After how long to sample again; `None` if samples are not needed until a wake-up.
    pub(crate) fn interval(&self, now: Instant) -> Option<Duration> {
        // This comes before the check: a query in between is either seen by the check or wakes the
        // collector.
        self.is_watched.store(false, Ordering::SeqCst);
        let is_of_interest = self.is_of_interest(now);
        if is_of_interest {
            self.is_watched.store(true, Ordering::SeqCst);
        }
        is_of_interest.then_some(EVERY)
    }

    pub(crate) fn has_subscribers(&self) -> bool {
        self.publisher.has_subscribers()
    }

    pub(crate) fn end(&self) {
        self.publisher.end();
    }

    /// How often a subscriber's waker has panicked.
    pub(crate) fn panics(&self) -> u64 {
        self.publisher.panics()
    }

    fn is_of_interest(&self, now: Instant) -> bool {
        let mut state = self.state();
        if self.was_queried.swap(false, Ordering::SeqCst) {
            state.interest_ends = now.checked_add(SAMPLING_AFTER_QUERY);
        }
        self.publisher.has_subscribers() || state.interest_ends.is_some_and(|ends| now < ends)
    }
}

impl MonitorState {
    fn classify(&mut self, now: Instant, budget: BudgetUse, may_read: bool) -> Pressure {
        let is_due = |at: Instant| now.saturating_duration_since(at) >= EVERY;
        if may_read && self.read_at.is_none_or(is_due) {
            self.readings = self.system.read();
            self.read_at = Some(now);
        }
        self.sampled_at = Some(now);
        self.classifier.classify(now, budget, &self.readings)
    }
}
