//! Limits the retries of a kind of task to a share of its load.
//!
//! With this limit, clients that wait for a failing service do not keep it overloaded with their
//! retries. The counts are kept per second in a ring of fixed size.

/// The length of the window in seconds, including the current second.
const WINDOW_S: u64 = 10;

/// The length of the ring in seconds, one more than the window; `forget_until` explains why.
const RING_S: u64 = WINDOW_S + 1;

const NANOS_PER_S: u64 = 1_000_000_000;

/// Limits the retries of a kind of task to a share of its first attempts.
///
/// In the 10 s before any retry the number of retries is at most `share_percent` of the first
/// attempts in these 10 s, plus `floor_per_s` for each second. The idea comes from Finagle, which
/// uses 20 % and 10 per second: see [Retry
/// Budgets](https://finagle.github.io/blog/2016/02/08/retry-budgets).
#[derive(Clone, Debug)]
pub(crate) struct RetryBudget {
    share_percent: u32,
    floor_per_s: u32,
    /// The counts of second `s` are at `s % RING_S`.
    ring: [Counts; RING_S as usize],
    /// The latest second so far.
    newest_s: u64,
    /// The sum of attempts over the window, and of retries over the ring.
    recent: Counts,
}

#[derive(Clone, Copy, Debug, Default)]
struct Counts {
    attempts: u64,
    retries: u64,
}

impl RetryBudget {
    /// Allows `share_percent` retries per 100 first attempts, plus `floor_per_s` retries each
    /// second, so that a quiet kind can retry.
    ///
    /// All values are valid: 200 % allows two retries for each task, and zero for both allows none.
    #[must_use]
    pub(crate) const fn new(share_percent: u32, floor_per_s: u32) -> Self {
        const NONE: Counts = Counts { attempts: 0, retries: 0 };
        Self {
            share_percent,
            floor_per_s,
            ring: [NONE; RING_S as usize],
            newest_s: 0,
            recent: NONE,
        }
    }

    /// Counts the first attempt of a task.
    ///
    /// `now_ns` counts from any fixed moment, which is the same for all calls. If it is earlier
    /// than in a previous call, that call's time is used.
    pub(crate) fn note_attempt(&mut self, now_ns: u64) {
        let slot = self.advance(now_ns);
        self.ring[slot].attempts += 1;
        self.recent.attempts += 1;
    }

    /// Counts one more retry if the budget allows it; false if not.
    ///
    /// `now_ns` is as for [`note_attempt`](Self::note_attempt).
    #[must_use]
    pub(crate) fn try_retry(&mut self, now_ns: u64) -> bool {
        let slot = self.advance(now_ns);
        let share = self.recent.attempts.saturating_mul(u64::from(self.share_percent)) / 100;
        let floor = u64::from(self.floor_per_s) * WINDOW_S;
        let granted = self.recent.retries < share.saturating_add(floor);
        if granted {
            self.ring[slot].retries += 1;
            self.recent.retries += 1;
        }
        granted
    }

    /// Forgets counts that are too old at `now_ns`, and returns the slot of the current second.
    fn advance(&mut self, now_ns: u64) -> usize {
        let now_s = now_ns / NANOS_PER_S;
        if now_s > self.newest_s {
            self.forget_until(now_s);
        }
        slot(self.newest_s)
    }

    /// Clears the counts that are too old at `now_s`. The current second has only begun, so the
    /// window covers 9 to 10 s and the ring 10 to 11 s. Attempts are summed over the window and
    /// retries over the ring. Both err towards fewer retries, so the limit holds for exactly 10 s.
    #[cold]
    fn forget_until(&mut self, now_s: u64) {
        let passed_s = (now_s - self.newest_s).min(RING_S);
        for second in now_s - passed_s + 1..=now_s {
            self.ring[slot(second)] = Counts::default();
        }
        self.newest_s = now_s;
        self.recent.retries = self.ring.iter().map(|counts| counts.retries).sum();
        // In a ring, the oldest second follows the newest.
        let oldest = self.ring[slot(now_s + 1)];
        let attempts: u64 = self.ring.iter().map(|counts| counts.attempts).sum();
        self.recent.attempts = attempts - oldest.attempts;
    }
}

fn slot(second: u64) -> usize {
    (second % RING_S) as usize
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const WINDOW_NS: u64 = WINDOW_S * NANOS_PER_S;

    /// Counts the `times_ns` in the 10 s before `now_ns`.
    fn recent(times_ns: &[u64], now_ns: u64) -> u64 {
        times_ns.iter().filter(|time_ns| **time_ns + WINDOW_NS > now_ns).count() as u64
    }

    proptest! {
        #[test]
        fn retries_stay_within_share_and_floor_in_the_window_of_any_retry(
            share_percent in 0u32..250,
            floor_per_s in 0u32..3,
            steps in prop::collection::vec((0u64..700_000_000, 0u8..4, any::<bool>()), 1..400),
        ) {
            let mut budget = RetryBudget::new(share_percent, floor_per_s);
            let mut now_ns = 0;
            let mut attempts_ns = vec![];
            let mut retries_ns = vec![];
            for (pause_ns, attempts, long_pause) in steps {
                now_ns += if long_pause { pause_ns } else { pause_ns / 100 };
                for _ in 0..attempts {
                    budget.note_attempt(now_ns);
                    attempts_ns.push(now_ns);
                }
                while budget.try_retry(now_ns) {
                    retries_ns.push(now_ns);
                    let allowed = recent(&attempts_ns, now_ns) * u64::from(share_percent) / 100
                        + u64::from(floor_per_s) * WINDOW_S;
                    prop_assert!(recent(&retries_ns, now_ns) <= allowed);
                }
            }
        }
    }

    #[test]
    fn a_steady_load_gets_its_share_and_an_outage_no_more() {
        let mut budget = RetryBudget::new(20, 0);
        let granted = (0..100_000u64).filter(|task| {
            let now_ns = task * 1_000_000;
            budget.note_attempt(now_ns);
            budget.try_retry(now_ns)
        });
        let granted = granted.count();
        assert!((17_000..=20_000).contains(&granted), "{granted} retries for 100,000 failures");
    }

    #[test]
    fn a_quiet_kind_gets_the_floor_again_when_its_window_has_passed() {
        let mut budget = RetryBudget::new(20, 1);
        let mut granted_at_s =
            |second: u64| (0..100).filter(|_| budget.try_retry(second * NANOS_PER_S)).count();
        assert_eq!([0, 5, 10, 11, 1_000_000].map(&mut granted_at_s), [10, 0, 0, 10, 10]);
    }

    #[test]
    fn a_time_that_goes_back_counts_as_the_newest() {
        let mut budget = RetryBudget::new(100, 0);
        budget.note_attempt(60 * NANOS_PER_S);
        budget.note_attempt(0);
        let granted = (0..100).rev().filter(|second| budget.try_retry(second / 2 * NANOS_PER_S));
        assert_eq!(granted.count(), 2);
        assert_eq!(budget.newest_s, 60);
    }

    #[test]
    fn extreme_settings_and_times_saturate() {
        let mut budget = RetryBudget::new(u32::MAX, u32::MAX);
        budget.recent.attempts = u64::MAX - 1;
        assert!(budget.try_retry(0));
        budget.note_attempt(u64::MAX);
        assert!(budget.try_retry(u64::MAX));
        assert!(!RetryBudget::new(0, 0).try_retry(u64::MAX));
    }
}
