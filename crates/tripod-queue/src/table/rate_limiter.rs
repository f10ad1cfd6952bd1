//! Rate limits: no period has more starts than the rate says.
//!
//! Each start takes a slot in the [`Window`], which is free again a period later. For example, at
//! 10 a minute, ten tasks start at once. Their slots are 6 s apart, so the next tasks start after
//! about 60 s, 66 s, 72 s and so on. A second burst would be allowed too, but a small delay of the
//! first one would then put 20 starts into one minute.
//!
//! Below level 7 (see `Action::level`), the limit is the generic cell rate algorithm of ITU-T
//! I.371, with one number. It allows up to twice the rate in the first period.

mod window;

use crate::command::Rate;
use crate::time::Timestamp;
use window::Window;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RateLimiter {
    /// When the past starts no longer have any effect, in microseconds since 1970. Below level 7,
    /// this is the theoretical arrival time of the next start.
    pub(super) idle_at_us: u64,
    /// It is empty below level 7.
    pub(super) window: Window,
}

impl RateLimiter {
    pub(super) fn idle_from(idle_at_us: u64) -> Self {
        Self { idle_at_us, window: Window::default() }
    }

    /// When the next task may start.
    pub(super) fn open_at(&self, rate: Rate) -> Timestamp {
        let open_at_us = if self.window.is_empty() {
            self.idle_at_us.saturating_sub(ahead_us(rate))
        } else {
            let slot_us = self.window.newest_but(tasks(rate) - 1, interval_us(rate));
            slot_us.map_or(0, |us| us.saturating_add(hold_us(rate))).min(self.idle_at_us)
        };
        Timestamp::from_ms(open_at_us.div_ceil(1_000))
    }

    /// The number of tasks that may start `now`.
    pub(super) fn room(&self, rate: Rate, now: Timestamp) -> u64 {
        let now_us = us(now);
        if self.window.is_empty() {
            let rest_us =
                now_us.saturating_add(ahead_us(rate)).checked_sub(self.idle_at_us.max(now_us));
            return rest_us.map_or(0, |rest_us| (rest_us / interval_us(rate) + 1).min(tasks(rate)));
        }
        let taken = self.window.count_from(counted_from_us(rate, now_us), interval_us(rate));
        tasks(rate).saturating_sub(if now_us < self.idle_at_us { taken } else { 0 })
    }

    /// Counts a task that starts `now`.
    pub(super) fn start(&mut self, rate: Rate, now: Timestamp, has_level_7: bool) {
        let (now_us, interval_us) = (us(now), interval_us(rate));
        if !has_level_7 {
            self.idle_at_us = self.idle_at_us.max(now_us).saturating_add(interval_us);
            return;
        }
        if now_us >= self.idle_at_us {
            self.window = Window::default();
        } else if self.window.is_empty() {
            let earlier_starts = (self.idle_at_us - now_us).div_ceil(interval_us);
            self.window = Window::of(now_us, earlier_starts.min(tasks(rate)));
        }
        self.window.remove_before(counted_from_us(rate, now_us), interval_us);
        self.window.add(now_us, interval_us);
        // With the extra interval, a task that has waited for the end of the period does not begin
        // another burst.
        self.idle_at_us = now_us.saturating_add(hold_us(rate)).saturating_add(interval_us);
    }

    /// Refunds a start that was counted `ago_ms` ago.
    pub(super) fn refund(&mut self, rate: Rate, now: Timestamp, ago_ms: u64) {
        let (ago_us, interval_us) = (ago_ms.saturating_mul(1_000), interval_us(rate));
        if self.window.is_empty() {
            // The limiter has recovered a part of the start since then.
            self.idle_at_us = self.idle_at_us.saturating_sub(interval_us.saturating_sub(ago_us));
        } else if ago_us < hold_us(rate) && us(now) < self.idle_at_us {
            self.window.remove_one(us(now).saturating_sub(ago_us), us(now), interval_us);
            if self.window.is_empty() {
                self.idle_at_us = 0;
            }
        }
    }

    /// Adjusts the state after the clock was ahead by `by_ms` and is now back at `now`.
    pub(super) fn set_back(&mut self, now: Timestamp, by_ms: u64) {
        let by_us = by_ms.saturating_mul(1_000);
        if self.idle_at_us > us(now) {
            self.idle_at_us = self.idle_at_us.saturating_sub(by_us).max(us(now));
        }
        self.window.set_back(by_us);
    }

    /// When the past starts no longer have any effect.
    pub(super) fn idle_at(&self) -> Timestamp {
        Timestamp::from_ms(self.idle_at_us.div_ceil(1_000))
    }
}

fn us(time: Timestamp) -> u64 {
    time.as_ms().saturating_mul(1_000)
}

fn tasks(rate: Rate) -> u64 {
    rate.tasks.max(1).into()
}

fn period_us(rate: Rate) -> u64 {
    rate.period_ms.max(1).saturating_mul(1_000)
}

/// The time of the oldest slot that is not free again at `now_us`.
fn counted_from_us(rate: Rate, now_us: u64) -> u64 {
    now_us.saturating_add(1).saturating_sub(hold_us(rate))
}

/// How long a slot stays taken. A task begins a moment after its lease, and the moments differ. So
/// the slot is held a fiftieth longer than the period, but at most a quarter of a second: by then
/// `tripod work` has begun a task or returned it.
fn hold_us(rate: Rate) -> u64 {
    period_us(rate).saturating_add((period_us(rate) / 50).min(250_000))
}

/// How much earlier than evenly spaced a start may be, below level 7.
fn ahead_us(rate: Rate) -> u64 {
    period_us(rate) - interval_us(rate)
}

fn interval_us(rate: Rate) -> u64 {
    (period_us(rate) / tasks(rate)).max(1)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// The times at which tasks start that are due at `due_ms`, with a worker for each.
    fn starts_ms(rate: Rate, has_level_7: bool, due_ms: impl IntoIterator<Item = u64>) -> Vec<u64> {
        let (mut limiter, mut now) = (RateLimiter::default(), Timestamp::default());
        let start = |due_ms| {
            now = now.max(Timestamp::from_ms(due_ms)).max(limiter.open_at(rate));
            limiter.start(rate, now, has_level_7);
            now.as_ms()
        };
        due_ms.into_iter().map(start).collect()
    }

    #[test]
    fn a_burst_is_followed_by_a_pause_and_then_by_even_starts() {
        let rate = Rate::new(10, Duration::from_secs(1));
        let starts = starts_ms(rate, true, [5_000; 21]);
        assert_eq!(starts[..10], [5_000; 10]);
        assert_eq!(starts[10..20], Vec::from_iter((6_020..7_000).step_by(100)));
        assert_eq!(starts[20], 7_040);
    }

    #[test]
    fn an_old_log_is_replayed_without_the_pause() {
        let starts = starts_ms(Rate::new(10, Duration::from_secs(1)), false, [5_000; 13]);
        assert_eq!(starts[9..], [5_000, 5_100, 5_200, 5_300]);
    }

    #[test]
    fn tasks_well_within_the_rate_never_wait() {
        let rate = Rate::new(1_000, Duration::from_secs(86_400));
        let batches = Vec::from_iter((0..5_000).map(|task| 1 + task / 1_000 * 86_500_000));
        let pairs = Vec::from_iter((0..5_000).map(|task| 1 + task / 2 * 400_000));
        for due_ms in [batches, pairs] {
            assert_eq!(starts_ms(rate, true, due_ms.clone()), due_ms);
        }
    }

    #[test]
    fn declined_tasks_do_not_delay_the_others() {
        let rate = Rate::new(10, Duration::from_secs(60));
        let mut limiter = RateLimiter::default();
        (0..5).for_each(|_| limiter.start(rate, Timestamp::from_ms(100_000), true));
        for now_ms in (100_100..110_000).step_by(100) {
            limiter.start(rate, Timestamp::from_ms(now_ms), true);
            limiter.refund(rate, Timestamp::from_ms(now_ms + 50), 50);
        }
        assert_eq!(limiter.room(rate, Timestamp::from_ms(110_000)), 5);
        assert_eq!(limiter.room(rate, Timestamp::from_ms(160_250)), 6);
    }

    #[test]
    fn there_is_room_for_as_many_as_may_start() {
        let rate = Rate::new(3, Duration::from_millis(10));
        for has_level_7 in [false, true] {
            let mut limiter = RateLimiter::default();
            for now in (100..150).map(Timestamp::from_ms) {
                for left in (0..limiter.room(rate, now)).rev() {
                    assert!(limiter.open_at(rate) <= now);
                    limiter.start(rate, now, has_level_7);
                    assert_eq!(limiter.room(rate, now), left);
                }
                assert!(limiter.open_at(rate) > now);
            }
        }
    }

    proptest::proptest! {
        #[test]
        fn no_period_has_more_starts_than_the_rate(
            tasks in proptest::sample::select(vec![1, 2, 3, 7, 100]),
            steps in proptest::collection::vec((0..30u64, 0..4u8, 0..5usize), 0..600),
        ) {
            let period_ms = 15 * u64::from(tasks);
            let rate = Rate::new(tasks, Duration::from_millis(period_ms));
            let mut limiter = RateLimiter::default();
            let mut now = Timestamp::from_ms(10_000);
            let (mut unstarted, mut begun) = (Vec::new(), Vec::new());
            for (pass_ms, step, which) in steps {
                now = now.plus_ms(pass_ms.saturating_sub(15) * if which == 0 { 8 } else { 1 });
                assert_eq!(limiter.room(rate, now) > 0, limiter.open_at(rate) <= now);
                if step == 0 && which < unstarted.len() {
                    let at_ms: u64 = unstarted.remove(unstarted.len() - 1 - which);
                    limiter.refund(rate, now, now.as_ms() - at_ms);
                } else if limiter.open_at(rate) <= now {
                    limiter.start(rate, now, true);
                    if step == 1 { &mut unstarted } else { &mut begun }.push(now.as_ms());
                }
            }
            begun.extend(unstarted);
            begun.sort_unstable();
            for starts in begun.windows(tasks as usize + 1) {
                assert!(starts[tasks as usize] - starts[0] >= period_ms, "too many starts: {starts:?}");
            }
        }
    }

    #[test]
    fn the_highest_rate_still_counts() {
        let rate = Rate::new(u32::MAX, Duration::from_millis(1));
        let mut limiter = RateLimiter::default();
        limiter.start(rate, Timestamp::from_ms(7), true);
        assert_eq!(limiter.room(rate, Timestamp::from_ms(7)), u64::from(u32::MAX) - 1);
        limiter.start(rate, Timestamp::MAX, true);
    }
}
