//! Timers: durations, including those of cancelled work.

use std::borrow::Cow;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tripod_os::fast_clock::now_ns;

use crate::histogram::Histogram;

/// The label for the outcome of the measured work.
pub(crate) const OUTCOME_LABEL: &str = "outcome";
/// The values of the label `outcome`.
pub(crate) const OUTCOMES: [&str; 2] = ["completed", "cancelled"];

/// Measures durations in a histogram of seconds.
///
/// A timer has two series, which differ in the label `outcome`: `completed` for work that finished,
/// `cancelled` for a future that was dropped early or a guard that was dropped by a panic. So work
/// that is cancelled because it takes too long still appears in the metrics. The clock is the
/// processor's time stamp counter if that is steady.
///
/// # Examples
/// ```
/// # use tripod_metrics::MetricsCollector;
/// let metrics = MetricsCollector::new();
/// let timer = metrics.register_timer("run_seconds", "Runs.")?;
/// let answer = timer.time(|| 6 * 7);
/// {
///     let _running = timer.start(); // Stops when it goes out of scope.
/// }
/// assert_eq!(answer, 42);
/// assert_eq!(timer.completed().snapshot().count, 2);
/// # Ok::<(), tripod_metrics::RegisterError>(())
/// ```
#[derive(Debug, Clone)]
pub struct Timer {
    completed: Histogram,
    cancelled: Histogram,
}

impl Timer {
    pub(crate) fn new(completed: Histogram, cancelled: Histogram) -> Self {
        Self { completed, cancelled }
    }

    /// Starts a measurement, which is recorded when the returned guard is dropped.
    #[inline]
    pub fn start(&self) -> TimerGuard<'_> {
        TimerGuard { timer: Cow::Borrowed(self), started: now_ns(), is_recorded: false }
    }

    /// Runs `work` and records its duration, as cancelled if it panics.
    pub fn time<R>(&self, work: impl FnOnce() -> R) -> R {
        let running = self.start();
        let result = work();
        running.stop();
        result
    }

    /// Records the duration of a future from its first poll to its completion.
    ///
    /// If it is dropped earlier, the time until then is recorded as cancelled. A future that was
    /// never polled is not recorded.
    ///
    /// # Examples
    /// ```
    /// # use tripod_metrics::MetricsCollector;
    /// # let poll = |future: std::pin::Pin<&mut dyn Future<Output = ()>>| {
    /// #     let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    /// #     let _ = future.poll(&mut context);
    /// # };
    /// let metrics = MetricsCollector::new();
    /// let timer = metrics.register_timer("run_seconds", "Runs.")?;
    /// poll(Box::pin(timer.timed(async {})).as_mut());
    /// poll(Box::pin(timer.timed(std::future::pending())).as_mut()); // And is dropped.
    /// assert_eq!(timer.completed().snapshot().count, 1);
    /// assert_eq!(timer.cancelled().snapshot().count, 1);
    /// # Ok::<(), tripod_metrics::RegisterError>(())
    /// ```
    pub fn timed<F: Future>(&self, future: F) -> Timed<F> {
        Timed { future, timer: self.clone(), started: None }
    }

    /// Records a duration that was measured elsewhere.
    pub fn record(&self, duration: Duration) {
        self.completed.observe(duration.as_secs_f64());
    }

    /// The histogram of completed work, in seconds.
    #[must_use]
    pub fn completed(&self) -> &Histogram {
        &self.completed
    }

    /// The histogram of cancelled work, in seconds.
    #[must_use]
    pub fn cancelled(&self) -> &Histogram {
        &self.cancelled
    }
}

/// Measures until it is dropped. Created by [`Timer::start`] and
/// [`Family::start`](crate::Family::start).
#[derive(Debug)]
#[must_use = "a guard measures until it is dropped, so one that is not kept measures nothing"]
pub struct TimerGuard<'a> {
    timer: Cow<'a, Timer>,
    started: u64,
    is_recorded: bool,
}

impl TimerGuard<'_> {
    pub(crate) fn owning(timer: Timer) -> Self {
        Self { timer: Cow::Owned(timer), started: now_ns(), is_recorded: false }
    }

    /// Stops the measurement, records it and returns the duration.
    #[inline]
    pub fn stop(mut self) -> Duration {
        self.is_recorded = true;
        let nanoseconds = nanoseconds_since(self.started);
        self.timer.completed.observe(seconds(nanoseconds));
        Duration::from_nanos(nanoseconds)
    }
}

impl Drop for TimerGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        if self.is_recorded {
            return;
        }
        let taken = seconds(nanoseconds_since(self.started));
        if std::thread::panicking() {
            self.timer.cancelled.observe(taken);
        } else {
            self.timer.completed.observe(taken);
        }
    }
}

pin_project_lite::pin_project! {
    /// A future whose duration is recorded. Created by [`Timer::timed`].
    ///
    /// It may be dropped at any time; a drop between the first poll and completion is recorded as
    /// cancelled.
    #[must_use = "futures do nothing unless polled"]
    pub struct Timed<F> {
        #[pin]
        future: F,
        timer: Timer,
        // `None` before the first poll, and after completion.
        started: Option<u64>,
    }

    impl<F> PinnedDrop for Timed<F> {
        fn drop(this: Pin<&mut Self>) {
            if let Some(started) = this.started {
                this.timer.cancelled.observe(seconds(nanoseconds_since(started)));
            }
        }
    }
}

impl<F: Future> Future for Timed<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        let this = self.project();
        let started = *this.started.get_or_insert_with(now_ns);
        let result = this.future.poll(context);
        if result.is_ready() {
            *this.started = None;
            this.timer.completed.observe(seconds(nanoseconds_since(started)));
        }
        result
    }
}

impl<F> std::fmt::Debug for Timed<F> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Timed").field("timer", &self.timer).finish_non_exhaustive()
    }
}

/// The nanoseconds since `started`. Returns 0 if the clock went back when the thread moved to
/// another processor.
#[inline]
fn nanoseconds_since(started: u64) -> u64 {
    now_ns().saturating_sub(started)
}

#[inline]
fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 * 1e-9
}
