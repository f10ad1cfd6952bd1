//! Finds the best concurrency for tasks that wait for an external service, from the gradient of
//! their latency.
//!
//! While the service has capacity, tasks take as long as a single one would: the *floor*. Beyond
//! that they queue at the service, and more concurrency gains nothing. So the limit follows the
//! ratio of the floor to the current latency, as in Netflix's `Gradient2Limit` and Envoy's gradient
//! controller. The floor is measured by lowering the limit: if latency does not improve, no task
//! had to wait. Every decrease for high latency is such a trial, and there are periodic ones as
//! well.
//!
//! The algorithm needs constant space, and uses no clock and no randomness. `bench/results` has
//! measurements. The limit settles slightly above the best one, and too low where durations vary
//! widely.

mod window;

use std::time::Duration;

use window::LatencyWindow;

/// The default initial limit, the same as in Netflix's library.
const START: u32 = 20;
/// Latencies up to this many times the floor (the latency without queueing) count as noise. A
/// higher latency lowers the limit. Envoy needed this much at Lyft (envoy#9038).
const NOISE_FACTOR: f64 = 1.25;
/// In one step, the limit never falls below this share of its value, so that one bad moment has
/// little effect. Netflix does the same.
const FALL_MAX: f64 = 0.5;
/// Failures up to this share do not affect the limit.
const FAILURES_USUAL: f64 = 0.1;
/// The limit falls once this many failures beyond the usual share have accumulated.
const FAILURES_MAX: f64 = 5.0;
/// After too many failures the limit falls to this share of its value, as in Netflix's `AIMDLimit`.
const BACK_OFF: f64 = 0.9;
/// After this many windows of measurements, the floor (the latency without queueing) is measured
/// again. In total a steady service loses 2 % of the throughput of the best fixed limit
/// (`tripod-bench adaptive`).
const PROBE_WINDOWS: u32 = 50;

/// An ended task, as reported to a [`ConcurrencyLimit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample {
    /// When the task ended, relative to a fixed moment.
    pub ended: Duration,
    /// How long the task ran.
    pub ran: Duration,
    /// How many tasks were running when the task ended, including the task itself.
    pub running: u32,
    /// Whether the task succeeded. Several errors or timeouts count as a sign of too much
    /// concurrency.
    pub is_success: bool,
}

/// A trial with a lower limit, to see whether tasks become faster.
#[derive(Clone, Copy, Debug)]
struct Trial {
    /// The limit before the trial, and its latency.
    tasks: f64,
    latency_s: f64,
    /// Whether to lower the limit further if tasks become faster.
    goes_on: bool,
}

/// A concurrency limit that adapts to a database, a disk or a web service.
///
/// Pass it to [`KindLimits::adaptive`](crate::KindLimits::adaptive), or report each ended task
/// yourself. The limit rises by about its square root while it is fully used and tasks are as fast
/// as with little concurrency. It falls when tasks are slower, or when more than a tenth of them
/// fail. It does not change while fewer tasks run than it allows. The limit compares tasks with
/// each other, so they should be similar.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_scheduler::adaptive::{ConcurrencyLimit, Sample};
///
/// let mut limit = ConcurrencyLimit::between(1, 200);
/// assert_eq!(limit.current(), 20);
/// // A service that takes 50 ms, regardless of the load.
/// for millis in 0..10_000 {
///     let ended = Duration::from_millis(millis);
///     let ran = Duration::from_millis(50);
///     limit.note_end(Sample { ended, ran, running: limit.current(), is_success: true });
/// }
/// assert_eq!(limit.current(), 200);
/// ```
#[derive(Clone, Debug)]
#[must_use = "a limit holds where it is asked for"]
pub struct ConcurrencyLimit {
    least: u32,
    most: u32,
    /// The current limit, with its fraction.
    tasks: f64,
    /// How long tasks take when none has to wait.
    floor_s: Option<f64>,
    window: LatencyWindow,
    trial: Option<Trial>,
    /// Full windows since the floor was last measured.
    windows: u32,
    /// Failures beyond the usual share.
    failures: f64,
    /// Whether there were too many failures since `floor_s` was last measured. If so, the limit
    /// rises by only one task at a time.
    is_careful: bool,
}

impl ConcurrencyLimit {
    /// Creates a limit between `least` and `most`; 0 counts as 1. It starts at 20, or at the
    /// nearest allowed number.
    ///
    /// For short periods the limit drops below `least`, to measure how long tasks take when none
    /// has to wait. With equal bounds it never changes.
    pub fn between(least: u32, most: u32) -> Self {
        let least = least.max(1);
        let limit = Self {
            least,
            most: most.max(least),
            tasks: 0.0,
            floor_s: None,
            window: LatencyWindow::default(),
            trial: None,
            windows: 0,
            failures: 0.0,
            is_careful: false,
        };
        limit.starting_at(START)
    }

    /// Sets the initial limit, such as the last one of an earlier run; default: 20.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::adaptive::ConcurrencyLimit;
    /// assert_eq!(ConcurrencyLimit::between(1, 200).starting_at(64).current(), 64);
    /// ```
    pub fn starting_at(mut self, tasks: u32) -> Self {
        self.tasks = f64::from(tasks.clamp(self.least, self.most));
        self
    }

    /// Returns how many tasks may run at once now.
    #[must_use]
    pub fn current(&self) -> u32 {
        self.tasks as u32
    }

    /// Learns from a task that ended, and returns how many may run at once from now on.
    pub fn note_end(&mut self, sample: Sample) -> u32 {
        let limit = self.current();
        if self.window.note(&sample, limit) {
            let excess = f64::from(u8::from(!sample.is_success)) - FAILURES_USUAL;
            self.failures = (self.failures + excess).max(0.0);
            if self.failures >= FAILURES_MAX {
                self.back_off();
            } else if self.window.is_full(limit) {
                self.decide();
            } else {
                return limit;
            }
            self.window = LatencyWindow::default();
            if self.trial.is_none() {
                self.tasks = self.tasks.clamp(self.least.into(), self.most.into());
            }
        }
        self.current()
    }

    /// Lowers the limit because of failures, and lets it rise only slowly afterwards.
    fn back_off(&mut self) {
        self.failures = 0.0;
        self.is_careful = true;
        self.trial = None;
        self.tasks *= BACK_OFF;
    }

    /// Updates the limit after a full window.
    fn decide(&mut self) {
        let latency_s = self.window.latency_s();
        if let Some(trial) = self.trial.take() {
            self.judge(trial, latency_s);
        } else if self.window.has_reached(self.current()) {
            self.windows += 1;
            match self.floor_s {
                Some(floor_s) if self.windows < PROBE_WINDOWS => self.follow(floor_s, latency_s),
                _ => self.probe(latency_s),
            }
        }
    }

    /// Adjusts the limit by comparing the current latency with `floor_s`, the latency without
    /// queueing. Tries a lower limit if tasks are clearly slower, and raises the limit if few tasks
    /// queue at the service.
    fn follow(&mut self, floor_s: f64, latency_s: f64) {
        let gradient = floor_s / latency_s;
        // The number of tasks that wait at the service, by Little's law. A few tasks should wait,
        // so that the service is never idle.
        let waiting = self.tasks * (1.0 - gradient);
        let allowance = self.tasks.sqrt();
        if gradient > NOISE_FACTOR {
            self.floor_s = Some(latency_s);
        }
        if gradient * NOISE_FACTOR < 1.0 {
            let fewer = (self.tasks * gradient.max(FALL_MAX)).max(self.least.into());
            self.try_fewer(fewer, latency_s, false);
        } else if waiting < allowance {
            self.tasks += if self.is_careful { 1.0 } else { allowance };
        }
    }

    /// Starts to measure the latency without queueing: the limit is halved for as long as tasks
    /// become faster.
    fn probe(&mut self, latency_s: f64) {
        self.windows = 0;
        self.is_careful = false;
        if self.least == self.most || self.current() == 1 {
            self.floor_s = Some(latency_s);
        } else {
            self.try_fewer((self.tasks / 2.0).floor(), latency_s, true);
        }
    }

    fn try_fewer(&mut self, fewer: f64, latency_s: f64, goes_on: bool) {
        if fewer < self.tasks {
            self.trial = Some(Trial { tasks: self.tasks, latency_s, goes_on });
            self.tasks = fewer;
        }
    }

    /// Ends a trial. Restores the earlier limit unless the trial shows that tasks had to wait under
    /// that limit.
    fn judge(&mut self, before: Trial, latency_s: f64) {
        // If all tasks had waited, latency would fall with the limit; if none had, it would not
        // change. The threshold is halfway between these two cases.
        let is_faster = latency_s < before.latency_s * (self.tasks / before.tasks).sqrt();
        if !is_faster {
            self.floor_s = Some(latency_s);
            self.tasks = before.tasks;
        } else if before.goes_on {
            self.probe(latency_s);
        }
    }
}
