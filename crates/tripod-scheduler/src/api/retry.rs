//! How often and when a failed task is retried.
//!
//! This module is pure: the caller passes in the randomness, and decides which errors are worth a
//! retry.

use std::time::Duration;

use crate::queue::nanos;

/// Sets how often a task is attempted, and how long it waits after a failure.
///
/// The wait is exponential with full jitter: a random time below a limit that doubles with each
/// failure, from `initial` up to `cap` (default: 100 ms and 1 min). Of the usual kinds of jitter
/// this one causes the least load on a shared service; see Marc Brooker, [Exponential Backoff and
/// Jitter](https://aws.amazon.com/blogs/architecture/exponential-backoff-and-jitter/), AWS
/// Architecture Blog, 2015.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_scheduler::Retry;
///
/// let retry = Retry::attempts(5).backoff(Duration::from_millis(50), Duration::from_secs(10));
/// // Any u64 will do as the random number; the greatest gives the longest wait.
/// assert!(retry.delay(1, u64::MAX) < Duration::from_millis(50));
/// assert!(retry.delay(3, u64::MAX) < Duration::from_millis(200));
/// assert!(retry.delay(1000, u64::MAX) < Duration::from_secs(10));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    attempts_max: u32,
    initial_ns: u64,
    cap_ns: u64,
    jitter: bool,
}

impl Retry {
    /// Allows `attempts` attempts, including the first. Both 1 and 0 mean no retry.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::Retry;
    ///
    /// assert_eq!(Retry::attempts(3).attempts_max(), 3);
    /// assert_eq!(Retry::attempts(0).attempts_max(), 1);
    /// ```
    #[must_use]
    pub const fn attempts(attempts: u32) -> Self {
        Self {
            attempts_max: if attempts == 0 { 1 } else { attempts },
            initial_ns: 100_000_000,
            cap_ns: 60_000_000_000,
            jitter: true,
        }
    }

    /// Sets the longest wait after the first failure, and the longest wait of all.
    ///
    /// With an `initial` of zero there is no wait. An `initial` above `cap` counts as `cap`. Times
    /// are limited to 584 years.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::Retry;
    ///
    /// let second = Duration::from_secs(1);
    /// let steady = Retry::attempts(10).backoff(second, second).no_jitter();
    /// assert_eq!(steady.delay(9, 0), second);
    /// ```
    #[must_use]
    pub fn backoff(self, initial: Duration, cap: Duration) -> Self {
        Self { initial_ns: nanos(initial), cap_ns: nanos(cap), ..self }
    }

    /// Always waits for the longest time, which makes tests deterministic. Tasks that fail together
    /// are then retried together.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::Retry;
    ///
    /// let retry = Retry::attempts(3).no_jitter();
    /// assert_eq!(retry.delay(1, 0), Duration::from_millis(100));
    /// assert_eq!(retry.delay(2, 0), Duration::from_millis(200));
    /// ```
    #[must_use]
    pub const fn no_jitter(self) -> Self {
        Self { jitter: false, ..self }
    }

    /// Returns the number of attempts, at least 1.
    ///
    /// # Examples
    /// ```
    /// use tripod_scheduler::Retry;
    ///
    /// let retry = Retry::attempts(3);
    /// let failed_attempts = 2;
    /// assert!(failed_attempts < retry.attempts_max(), "one more is left");
    /// ```
    #[must_use]
    pub const fn attempts_max(&self) -> u32 {
        self.attempts_max
    }

    /// Returns how long to wait after `failed_attempts` failures; 0 counts as 1.
    ///
    /// `random` must be uniformly distributed over `u64`, and new for each call. The result is
    /// uniformly distributed from zero to below `min(cap, initial * 2^(failed_attempts - 1))`. It
    /// never overflows.
    ///
    /// # Examples
    /// ```
    /// use std::time::Duration;
    /// use tripod_scheduler::Retry;
    ///
    /// let half = u64::MAX / 2 + 1;
    /// assert_eq!(Retry::attempts(3).delay(2, half), Duration::from_millis(100));
    /// ```
    #[must_use]
    pub fn delay(&self, failed_attempts: u32, random: u64) -> Duration {
        let doublings = failed_attempts.saturating_sub(1);
        let factor = 1u64.checked_shl(doublings).unwrap_or(u64::MAX);
        let longest_ns = self.initial_ns.saturating_mul(factor).min(self.cap_ns);
        if !self.jitter {
            return Duration::from_nanos(longest_ns);
        }
        // `random / 2^64` is the share of the longest wait.
        let delay_ns = (u128::from(longest_ns) * u128::from(random)) >> 64;
        Duration::from_nanos(delay_ns as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ten_thousand_tasks_that_fail_together_do_not_come_back_together() {
        let retry = Retry::attempts(10);
        for failed_attempts in 1..10 {
            let window = retry.no_jitter().delay(failed_attempts, 0);
            let mut hundredths = [0u32; 100];
            let mut random = fastrand::Rng::with_seed(failed_attempts.into());
            for _ in 0..10_000 {
                let delay = retry.delay(failed_attempts, random.u64(..));
                hundredths[(delay.as_nanos() * 100 / window.as_nanos()) as usize] += 1;
            }
            let fullest = hundredths.into_iter().max().unwrap_or(0);
            assert!(
                fullest < 200,
                "{fullest} of 10,000 within 1 % after {failed_attempts} failures"
            );
            assert!(hundredths.iter().all(|count| *count > 0), "{hundredths:?}");
        }
    }

    #[test]
    fn the_longest_wait_doubles_up_to_the_cap_and_stays_there() {
        let retry = Retry::attempts(u32::MAX).no_jitter();
        let longest_ms = |failed: u32| retry.delay(failed, 0).as_millis();
        assert_eq!([1, 2, 3, 9, 10].map(longest_ms), [100, 200, 400, 25_600, 51_200]);
        assert_eq!([11, 64, 65, 66, u32::MAX].map(longest_ms), [60_000; 5]);
        assert_eq!(longest_ms(0), longest_ms(1));
    }

    #[test]
    fn extreme_settings_saturate() {
        let ages = Retry::attempts(2).backoff(Duration::MAX, Duration::MAX);
        assert_eq!(ages.no_jitter().delay(u32::MAX, 0), Duration::from_nanos(u64::MAX));
        assert_eq!(ages.delay(u32::MAX, u64::MAX), Duration::from_nanos(u64::MAX - 1));

        let at_once = Retry::attempts(2).backoff(Duration::ZERO, Duration::MAX);
        assert_eq!(at_once.delay(u32::MAX, u64::MAX), Duration::ZERO);

        let cap = Duration::from_millis(3);
        let capped = Retry::attempts(2).backoff(Duration::from_secs(1), cap).no_jitter();
        assert_eq!(capped.delay(1, 0), cap);
    }
}
