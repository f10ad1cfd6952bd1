//! Rate limits, by the generic cell rate algorithm of ITU-T I.371, with one number per limit.

use crate::command::Rate;
use crate::time::Timestamp;

/// The theoretical arrival time of the next start, if all starts were evenly spaced, in microseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RateLimiter(pub(super) u64);

impl RateLimiter {
    /// When the next task may start.
    pub(super) fn open_at(self, rate: Rate) -> Timestamp {
        Timestamp::from_ms(self.0.saturating_sub(ahead_us(rate)).div_ceil(1_000))
    }

    /// The number of tasks that may start `now`.
    pub(super) fn room(self, rate: Rate, now: Timestamp) -> u64 {
        let now_us = now.as_ms().saturating_mul(1_000);
        let rest_us = now_us.saturating_add(ahead_us(rate)).checked_sub(self.0.max(now_us));
        rest_us.map_or(0, |rest_us| rest_us / interval_us(rate) + 1)
    }

    /// Counts a task that starts `now`.
    pub(super) fn start(&mut self, rate: Rate, now: Timestamp) {
        self.0 = self.0.max(now.as_ms().saturating_mul(1_000)).saturating_add(interval_us(rate));
    }

    /// Refunds a start that was counted `ago_ms` ago. The limiter has recovered a part of it since then, so only the
    /// rest is refunded.
    pub(super) fn refund(&mut self, rate: Rate, ago_ms: u64) {
        self.0 =
            self.0.saturating_sub(interval_us(rate).saturating_sub(ago_ms.saturating_mul(1_000)));
    }

    /// Adjusts the state after the clock was ahead by `by_ms` and is now back at `now`.
    pub(super) fn set_back(&mut self, now: Timestamp, by_ms: u64) {
        let now_us = now.as_ms().saturating_mul(1_000);
        if self.0 > now_us {
            self.0 = self.0.saturating_sub(by_ms.saturating_mul(1_000)).max(now_us);
        }
    }

    /// When the past starts no longer have any effect.
    pub(super) fn idle_at(self) -> Timestamp {
        Timestamp::from_ms(self.0.div_ceil(1_000))
    }
}

fn period_us(rate: Rate) -> u64 {
    rate.period_ms.max(1).saturating_mul(1_000)
}

/// How much earlier than evenly spaced a start may be.
fn ahead_us(rate: Rate) -> u64 {
    period_us(rate) - interval_us(rate)
}

fn interval_us(rate: Rate) -> u64 {
    (period_us(rate) / u64::from(rate.tasks.max(1))).max(1)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn as_many_as_the_rate_says_start_at_once_and_then_one_each_interval() {
        let rate = Rate::new(10, Duration::from_secs(1));
        let mut rate_limiter = RateLimiter::default();
        let mut now = Timestamp::from_ms(5_000);
        let mut starts = Vec::new();
        while starts.len() < 13 {
            now = now.max(rate_limiter.open_at(rate));
            rate_limiter.start(rate, now);
            starts.push(now.as_ms());
        }
        assert_eq!(starts[..10], [5_000; 10]);
        assert_eq!(starts[10..], [5_100, 5_200, 5_300]);
    }

    #[test]
    fn there_is_room_for_as_many_as_may_start() {
        let rate = Rate::new(3, Duration::from_millis(10));
        let mut rate_limiter = RateLimiter::default();
        for now in (0..50).map(Timestamp::from_ms) {
            let room = rate_limiter.room(rate, now);
            for left in (0..room).rev() {
                assert!(rate_limiter.open_at(rate) <= now);
                rate_limiter.start(rate, now);
                assert_eq!(rate_limiter.room(rate, now), left);
            }
            assert!(rate_limiter.open_at(rate) > now);
        }
    }

    proptest::proptest! {
        #[test]
        fn refunds_never_let_more_begin_than_the_rate(
            tasks in 1..5u32,
            steps in proptest::collection::vec((0..30u64, 0..3u8), 0..200),
        ) {
            let rate = Rate::new(tasks, Duration::from_millis(60));
            let mut leased = RateLimiter::default();
            let mut begun = RateLimiter::default();
            let mut now = Timestamp::from_ms(1_000);
            let mut unstarted = Vec::new();
            for (pass_ms, step) in steps {
                now = now.plus_ms(pass_ms.saturating_sub(15));
                match step {
                    0 => unstarted.pop().into_iter().for_each(|at_ms: u64| leased.refund(rate, now.as_ms() - at_ms)),
                    _ if leased.open_at(rate) > now => {}
                    1 => {
                        leased.start(rate, now);
                        unstarted.push(now.as_ms());
                    }
                    _ => {
                        assert!(begun.open_at(rate) <= now, "the rate is exceeded");
                        leased.start(rate, now);
                        begun.start(rate, now);
                    }
                }
            }
        }
    }

    #[test]
    fn the_highest_rate_still_counts() {
        let rate = Rate::new(u32::MAX, Duration::from_millis(1));
        let mut rate_limiter = RateLimiter::default();
        rate_limiter.start(rate, Timestamp::MAX);
        assert!(rate_limiter.open_at(rate) > Timestamp::default());
    }
}
