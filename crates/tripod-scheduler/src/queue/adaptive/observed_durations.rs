//! The real durations of tasks, by expected length.
//!
//! Forecasts can be biased, and the tasks that wait longest are often the ones whose forecast was
//! too long. So the simulations use the real durations of earlier tasks with a similar forecast.

use tripod_model::Magnitude;

/// The mean follows a change within about this many tasks.
const TASKS_IN_MEAN: u64 = 100;

/// How many adjacent steps on the scale of expected durations share one mean, so that each mean has
/// enough tasks.
const STEPS: usize = 2;
const CLASSES: usize = Magnitude::COUNT / STEPS;

fn class(length: Magnitude) -> usize {
    length.index() / STEPS
}

#[derive(Debug)]
pub(super) struct ObservedDurations {
    /// How many tasks of each class have ended, and their total run time. The last element is for
    /// all tasks.
    count: [u64; CLASSES + 1],
    sum_ns: [u64; CLASSES + 1],
}

impl Default for ObservedDurations {
    fn default() -> Self {
        Self { count: [0; CLASSES + 1], sum_ns: [0; CLASSES + 1] }
    }
}

impl ObservedDurations {
    /// Returns the mean duration of tasks with this expected length. If there were few such tasks,
    /// the result is close to the mean of all tasks.
    pub(super) fn ns(&self, length: Magnitude) -> u64 {
        let class = class(length);
        self.sum_ns[class].saturating_add(self.mean_ns()) / (self.count[class] + 1)
    }

    /// Returns the mean duration of all tasks, or one second if no task has ended yet.
    pub(super) fn mean_ns(&self) -> u64 {
        self.sum_ns[CLASSES].checked_div(self.count[CLASSES]).unwrap_or(1_000_000_000)
    }

    pub(super) fn note(&mut self, length: Magnitude, ran_ns: u64) {
        for set in [class(length), CLASSES] {
            let count = &mut self.count[set];
            let sum_ns = &mut self.sum_ns[set];
            if *count == TASKS_IN_MEAN {
                *sum_ns -= *sum_ns / TASKS_IN_MEAN;
                *count -= 1;
            }
            *count += 1;
            *sum_ns = sum_ns.saturating_add(ran_ns);
        }
    }
}
