//! The time of a scheduler, in nanoseconds since it was built.
//!
//! The time is read for every poll, so it comes from the [`fast_clock`]. Once tokio's clock is
//! paused, the scheduler follows tokio's clock, so that tests can advance it.

use std::time::{Duration, Instant, SystemTime};

use tripod_os::fast_clock;

use crate::queue::nanos;
use crate::sync::{AtomicBool, Ordering};

#[derive(Debug)]
pub(crate) struct Clock {
    source: TimeSource,
    /// Whether tokio's clock was paused after the scheduler was built, in which case `source` is
    /// ignored.
    is_paused: AtomicBool,
    /// The moment of nanosecond 0. The next two fields hold the same moment on tokio's clock and on
    /// the system clock.
    epoch: Instant,
    tokio_epoch: tokio::time::Instant,
    system_epoch: SystemTime,
}

#[derive(Debug)]
enum TimeSource {
    Counter {
        begin_ns: u64,
    },
    Tokio,
    /// Always returns the same time: a loom model must be deterministic, and Miri has no counter.
    #[cfg(any(loom, miri))]
    Still,
}

impl TimeSource {
    #[cfg(any(loom, miri))]
    fn choose() -> Self {
        Self::Still
    }

    #[cfg(not(any(loom, miri)))]
    fn choose() -> Self {
        if is_tokio_paused() {
            return Self::Tokio;
        }
        Self::Counter { begin_ns: fast_clock::now_ns() }
    }
}

impl Clock {
    pub(crate) fn new() -> Self {
        let source = TimeSource::choose();
        let tokio_epoch = tokio::time::Instant::now();
        let system_epoch = SystemTime::now();
        let epoch = tokio_epoch.into_std();
        let is_paused = AtomicBool::new(false);
        Self { source, is_paused, epoch, tokio_epoch, system_epoch }
    }

    #[inline]
    pub(crate) fn now_ns(&self) -> u64 {
        match &self.source {
            TimeSource::Counter { .. } if self.is_paused.load(Ordering::Relaxed) => {
                nanos(self.tokio_epoch.elapsed())
            }
            TimeSource::Counter { begin_ns } => fast_clock::now_ns().saturating_sub(*begin_ns),
            TimeSource::Tokio => nanos(self.tokio_epoch.elapsed()),
            #[cfg(any(loom, miri))]
            TimeSource::Still => 0,
        }
    }

    /// Whether the time comes from tokio's clock, because that was found paused.
    #[inline]
    pub(crate) fn follows_tokio(&self) -> bool {
        matches!(self.source, TimeSource::Tokio) || self.is_paused.load(Ordering::Relaxed)
    }

    pub(crate) fn instant(&self, ns: u64) -> Instant {
        self.epoch.checked_add(Duration::from_nanos(ns)).unwrap_or(self.epoch)
    }

    /// Notes that a sleep of `slept` on tokio's clock, begun at `begin_ns`, has ended. If much less
    /// time has passed on this clock, tokio's clock must be paused, and is followed from now on.
    pub(crate) fn note_sleep(&self, begin_ns: u64, slept: Duration) {
        let passed_ns = self.now_ns().saturating_sub(begin_ns);
        if matches!(self.source, TimeSource::Counter { .. }) && passed_ns < nanos(slept) / 2 {
            self.is_paused.store(true, Ordering::Relaxed);
        }
    }

    /// Returns the time of the system clock. While tokio's clock is paused, the result advances
    /// with that clock instead.
    pub(crate) fn system_now(&self) -> SystemTime {
        match self.source {
            TimeSource::Counter { .. } if !self.is_paused.load(Ordering::Relaxed) => {
                SystemTime::now()
            }
            _ => self.system_epoch + Duration::from_nanos(self.now_ns()),
        }
    }

    /// Returns the time at which `after` has passed since `now_ns`.
    pub(crate) fn add(now_ns: u64, after: Duration) -> u64 {
        now_ns.saturating_add(nanos(after))
    }

    /// Converts an instant to the scheduler's time. An instant from before the scheduler was built
    /// becomes 0.
    pub(crate) fn at(&self, instant: Instant) -> u64 {
        nanos(instant.saturating_duration_since(self.epoch))
    }
}

/// Like [`is_tokio_paused`], but takes only a few readings if tokio's clock shows the real time.
pub(crate) fn has_tokio_stopped() -> bool {
    let before = Instant::now();
    let shown = tokio::time::Instant::now().into_std();
    !(before..=Instant::now()).contains(&shown) && is_tokio_paused()
}

/// Whether tokio's clock is paused: it then returns the same time twice.
fn is_tokio_paused() -> bool {
    let real = Instant::now();
    let shown = tokio::time::Instant::now();
    while real.elapsed() < Duration::from_micros(1) {
        std::hint::spin_loop();
    }
    tokio::time::Instant::now() == shown
}

#[cfg(all(test, not(any(loom, miri))))]
mod tests {
    use tripod_testing::wait_until;

    use super::*;
    use crate::queue::NEVER;

    #[tokio::test(start_paused = true)]
    async fn a_paused_clock_is_followed() {
        let clock = Clock::new();
        assert_eq!(clock.now_ns(), 0);
        tokio::time::advance(Duration::from_secs(3600)).await;
        assert_eq!(clock.now_ns(), 3_600_000_000_000);
    }

    #[test]
    fn a_running_clock_runs_as_the_system_s() {
        let clock = Clock::new();
        let begin = clock.now_ns();
        let real = Instant::now();
        wait_until(|| real.elapsed() >= Duration::from_millis(2));
        let counted = clock.now_ns() - begin;
        let passed = nanos(real.elapsed());
        assert!(counted >= 1_900_000 && counted <= passed + 1_000_000, "{counted} of {passed}");
    }

    #[test]
    fn a_time_that_is_too_long_never_comes() {
        assert_eq!(Clock::add(5, Duration::MAX), NEVER);
    }
}
