//! Measures the latency of tasks while the limit stays the same.

use std::time::Duration;

use super::Sample;

/// The fewest tasks in a window.
const TASKS_MIN: u32 = 10;
/// A window needs more tasks until the error of its latency is at most this share, which is about
/// half of the variation that counts as noise.
const ERROR_MAX: f64 = 0.1;
/// A window with this many tasks no longer has to reach `ERROR_MAX`, which it may never do if
/// latencies vary widely.
const TASKS_MAX: u32 = 200;

/// Statistics of the tasks that have ended since the last decision about the limit.
///
/// A task counts only if it began after that decision, and after the number of running tasks had
/// fallen within the limit. It is unknown what earlier tasks waited for (envoy#11579). The first
/// tasks to end, as many as the limit, are skipped as well, because they are short and began
/// together.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LatencyWindow {
    /// When the window began; `None` while more tasks run than the limit allows.
    began: Option<Duration>,
    left_out: u32,
    tasks: u32,
    /// The mean of the logarithms of the durations, which a few very long tasks hardly affect.
    mean: f64,
    squares: f64,
    running_max: u32,
}

impl LatencyWindow {
    /// Adds an ended task. Returns false if the task says nothing about the current limit.
    pub(super) fn note(&mut self, sample: &Sample, limit: u32) -> bool {
        let Some(began) = self.began else {
            if sample.running <= limit.saturating_add(1) {
                self.began = Some(sample.ended);
            }
            return false;
        };
        if sample.ended.saturating_sub(sample.ran) < began {
            return false;
        }
        self.running_max = self.running_max.max(sample.running);
        if self.left_out < limit {
            self.left_out += 1;
        } else if sample.is_success {
            self.add(sample.ran.as_secs_f64().max(1e-9).ln());
        }
        true
    }

    fn add(&mut self, ln: f64) {
        self.tasks += 1;
        let off = ln - self.mean;
        self.mean += off / f64::from(self.tasks);
        self.squares += off * (ln - self.mean);
    }

    /// Whether there are enough tasks for a decision.
    pub(super) fn is_full(&self, limit: u32) -> bool {
        let tasks = f64::from(self.tasks);
        let is_sure = self.squares <= (tasks * ERROR_MAX).powi(2) || self.tasks >= TASKS_MAX;
        self.tasks >= limit.max(TASKS_MIN) && is_sure
    }

    /// Returns the geometric mean of the durations.
    pub(super) fn latency_s(&self) -> f64 {
        self.mean.exp()
    }

    /// Whether the number of running tasks has reached `limit` during this window, or nearly.
    pub(super) fn has_reached(&self, limit: u32) -> bool {
        f64::from(self.running_max) >= 0.9 * f64::from(limit)
    }
}
