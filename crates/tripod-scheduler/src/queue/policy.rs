//! Decides which priority is polled next.

use std::time::Duration;

use tripod_model::Priority;

use crate::queue::nanos;

/// How the priorities share the threads that poll async tasks.
///
/// # Examples
/// ```
/// use tripod_scheduler::{Policy, TaskScheduler};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let scheduler = TaskScheduler::builder().policy(Policy::Weighted([1, 4, 16, 32, 64])).build()?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Policy {
    /// The highest priority always goes first, except for overdue tasks; the default.
    ///
    /// See [`max_wait`](crate::TaskSchedulerBuilder::max_wait).
    #[default]
    Strict,
    /// Each priority gets processor time in proportion to its weight, in the order of
    /// [`Priority::ALL`].
    ///
    /// This follows EEVDF: among the priorities with work, the next one is the one with the least
    /// time in proportion to its weight. Unused time is not saved up. So between two polls of a
    /// priority with weight `w` the others get at most `sum / w` times as much as it gets, plus one
    /// poll each. A weight of 0 counts as 1.
    Weighted([u32; Priority::ALL.len()]),
}

/// The polling time of each priority at one driver.
#[derive(Debug)]
pub(crate) struct PollingTimes {
    policy: Policy,
    /// For each priority, the time for which it was polled, divided by its weight.
    spent: [u64; Priority::COUNT],
    /// The lowest value of `spent` among the priorities that had work at the latest check.
    floor: u64,
    max_wait_ns: [u64; Priority::COUNT],
    /// When the woken tasks of a priority were last polled, or when there were none.
    served_ns: [u64; Priority::COUNT],
}

/// The factor by which `spent` is scaled, so that dividing by a weight keeps fractions of a
/// nanosecond.
const SCALE: u64 = 1 << 10;

impl PollingTimes {
    pub(crate) fn new(policy: Policy, max_wait: [Duration; Priority::COUNT]) -> Self {
        Self {
            policy,
            spent: [0; Priority::COUNT],
            floor: 0,
            max_wait_ns: max_wait.map(nanos),
            served_ns: [0; Priority::COUNT],
        }
    }

    /// Picks the row of the run queue to poll next, among those whose bits are set. Each priority
    /// has a row. The row above them has the overdue tasks, and always goes first.
    #[inline]
    pub(crate) fn pick(&mut self, rows: u8) -> usize {
        let top = 7 - rows.leading_zeros() as usize;
        match self.policy {
            Policy::Strict => top,
            Policy::Weighted(_) if top >= Priority::COUNT => top,
            Policy::Weighted(_) => self.least(rows),
        }
    }

    fn least(&mut self, rows: u8) -> usize {
        let busy = (0..Priority::COUNT).rev().filter(|level| rows & (1 << level) != 0);
        let mut least = (u64::MAX, 0);
        for level in busy {
            // A priority that had no work does not get the missed time back.
            self.spent[level] = self.spent[level].max(self.floor);
            least = least.min((self.spent[level], Priority::COUNT - level));
        }
        self.floor = least.0;
        Priority::COUNT - least.1
    }

    /// Adds the time of a poll to its priority.
    #[inline]
    pub(crate) fn charge(&mut self, level: usize, took_ns: u64) {
        if let Policy::Weighted(weights) = self.policy {
            // Add a nanosecond, so that a poll that is too short for the clock also has a cost.
            let cost = (took_ns + 1).saturating_mul(SCALE) / u64::from(weights[level].max(1));
            self.spent[level] = self.spent[level].saturating_add(cost);
        }
    }

    /// Returns a priority whose woken tasks have waited too long, because a higher priority keeps
    /// going first.
    ///
    /// `woken` has a bit for each priority with woken tasks, and `busy` for each priority at which
    /// tasks are being polled.
    pub(crate) fn overdue(&mut self, woken: u8, busy: u8, now: u64) -> Option<usize> {
        let top = 7_usize.checked_sub((woken | busy).leading_zeros() as usize);
        let mut found = None;
        for level in 0..Priority::COUNT {
            let is_passed = woken & (1 << level) != 0 && Some(level) != top;
            let waited = now.saturating_sub(self.served_ns[level]);
            if !is_passed {
                self.served_ns[level] = now;
            } else if waited > self.max_wait_ns[level] && found.is_none() {
                self.served_ns[level] = now;
                found = Some(level);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAITS: [Duration; Priority::COUNT] = [Duration::from_nanos(100); Priority::COUNT];

    #[test]
    fn strict_order_takes_the_highest() {
        let mut turns = PollingTimes::new(Policy::Strict, WAITS);
        assert_eq!([0b1, 0b101, 0b11111, 0b100001].map(|rows| turns.pick(rows)), [0, 2, 4, 5]);
    }

    #[test]
    fn weights_divide_the_time_whatever_the_length_of_polls() {
        let weights = [1, 4, 16, 32, 64];
        let mut turns = PollingTimes::new(Policy::Weighted(weights), WAITS);
        let mut time = [0_u64; Priority::COUNT];
        for _ in 0..200_000 {
            let level = turns.pick(0b11111);
            let took = [900, 50, 7, 300, 20][level];
            turns.charge(level, took);
            time[level] += took + 1;
        }
        let sum: u64 = time.iter().sum();
        for (level, weight) in weights.into_iter().enumerate() {
            let share = time[level] as f64 / sum as f64 / (f64::from(weight) / 117.0);
            assert!((0.95..1.05).contains(&share), "level {level} has {share} of its share");
        }
    }

    #[test]
    fn who_had_nothing_to_do_saves_nothing_up() {
        let mut turns = PollingTimes::new(Policy::Weighted([1; Priority::COUNT]), WAITS);
        for _ in 0..1000 {
            let level = turns.pick(0b10);
            turns.charge(level, 10);
        }
        let mut low = 0;
        for _ in 0..100 {
            let level = turns.pick(0b11);
            turns.charge(level, 10);
            low += usize::from(level == 0);
        }
        assert!((45..=55).contains(&low), "{low} of 100 polls");
    }

    #[test]
    fn a_passed_priority_is_overdue_after_its_time_and_then_waits_again() {
        let mut turns = PollingTimes::new(Policy::Strict, WAITS);
        assert_eq!(turns.overdue(0b10, 0, 1000), None, "the only one is the highest");
        assert_eq!(turns.overdue(0b11, 0, 1050), None);
        assert_eq!(turns.overdue(0b01, 0b10, 1101), Some(0));
        assert_eq!(turns.overdue(0b11, 0, 1150), None);
        assert_eq!(turns.overdue(0b11, 0, 1250), Some(0));
    }
}
