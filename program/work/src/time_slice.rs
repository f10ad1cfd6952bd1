//! How long a process may keep its loaded model or imports while other tasks need the memory. No
//! clock, lock or I/O.
//!
//! Without this, two models that do not fit together would be loaded again for nearly every task.

use std::time::{Duration, Instant};

use tripod::Priority;

/// Loaded memory that no task has used for this long may be given up for other tasks.
pub(crate) const UNUSED_AFTER: Duration = Duration::from_secs(1);
/// A slice lasts this many times as long as the loading took, but between `LENGTH_MIN` and
/// `LENGTH_MAX`.
const LOADING_TIME_FACTOR: u32 = 4;
const LENGTH_MIN: Duration = Duration::from_secs(10);
const LENGTH_MAX: Duration = Duration::from_secs(120);

#[derive(Debug, Clone, Copy)]
pub(crate) struct TimeSlice {
    /// The sequence number of the task with which the slice began, among all tasks that the worker
    /// has started.
    pub(crate) turn: u64,
    /// The priority of the latest task that has used the slice.
    pub(crate) priority: Priority,
    pub(crate) length: Duration,
    used: Instant,
    end: Instant,
}

impl TimeSlice {
    pub(crate) fn new(turn: u64, priority: Priority, loading: Duration, now: Instant) -> Self {
        let length = (loading * LOADING_TIME_FACTOR).clamp(LENGTH_MIN, LENGTH_MAX);
        Self { turn, priority, length, used: now, end: now + length }
    }

    pub(crate) fn note_use(&mut self, priority: Priority, now: Instant) {
        (self.priority, self.used) = (priority, now);
    }

    /// Ends the slice if a task with this priority is more urgent than the last task that used the
    /// slice.
    pub(crate) fn yield_to(&mut self, priority: Priority) {
        if priority > self.priority {
            self.end = self.used;
        }
    }

    pub(crate) fn lasts(&self, is_in_use: bool, now: Instant) -> bool {
        now < self.end && (is_in_use || now < self.used + UNUSED_AFTER)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slice_ends_with_its_time_without_use_or_for_a_higher_priority() {
        let start = Instant::now();
        let slice =
            |seconds| TimeSlice::new(1, Priority::Normal, Duration::from_secs(seconds), start);
        let length = |slice: TimeSlice, is_in_use| {
            (0..999)
                .take_while(|it| slice.lasts(is_in_use, start + Duration::from_secs(*it)))
                .count()
        };
        assert_eq!([0, 5, 3600].map(|seconds| length(slice(seconds), true)), [10, 20, 120]);
        assert_eq!(length(slice(5), false), 1);
        let lengths = [Priority::Normal, Priority::High].map(|priority| {
            let mut slice = slice(5);
            slice.yield_to(priority);
            length(slice, true)
        });
        assert_eq!(lengths, [20, 0]);
    }
}
