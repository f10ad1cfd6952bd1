//! How fast a command grows, and so how long it takes at least to use up some memory.
//!
//! One sample without growth does not mean that growth has stopped: when commands use every
//! processor, most of them pause for a few milliseconds only because another one runs. So the
//! expected growth rate fades over a tenth of a second, and a command counts as idle only after a
//! quarter of a second without growth.

use std::time::Duration;

/// The expected growth rate is `GROWTH_SAFETY` times the observed rate, within two bounds. The
/// upper bound is the rate at which one processor can touch memory. The lower bound is the rate of
/// a command that begins to grow.
const GROWTH_BYTES_PER_SECOND_MAX: u64 = 4 << 30;
const GROWTH_BYTES_PER_SECOND_MIN: u64 = 256 << 20;
const GROWTH_SAFETY: u64 = 4;
/// After this time, the remembered growth rate has fallen to less than a half.
const FADES_IN: Duration = Duration::from_millis(100);
/// A command that has not grown for this long is no longer expected to grow.
const IDLE_AFTER: Duration = Duration::from_millis(250);

/// How fast a command grows while it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct GrowthRate {
    /// The fastest observed growth, reduced by its age.
    bytes_per_second: u64,
    still_for: Duration,
}

impl GrowthRate {
    /// The rate of a command that starts or resumes: it is expected to grow fast.
    pub(super) const FRESH: Self =
        Self { bytes_per_second: GROWTH_BYTES_PER_SECOND_MAX, still_for: Duration::ZERO };

    /// Records that the command grew by `grown_bytes` in the time `over`.
    pub(super) fn observe(&mut self, grown_bytes: u64, over: Duration) {
        let over_nanos = over.as_nanos().max(1);
        let observed = saturate(u128::from(grown_bytes) * 1_000_000_000 / over_nanos);
        let fades_in_nanos = FADES_IN.as_nanos();
        let before = u128::from(self.bytes_per_second);
        let faded = saturate(before * fades_in_nanos / (fades_in_nanos + over_nanos));
        self.bytes_per_second = observed.min(GROWTH_BYTES_PER_SECOND_MAX).max(faded);
        self.still_for = if grown_bytes > 0 { Duration::ZERO } else { self.still_for + over };
    }

    /// How soon the command may have grown by `slack_bytes`; `None` if it has stopped growing.
    pub(super) fn time_to_grow(self, slack_bytes: u64) -> Option<Duration> {
        if self.still_for >= IDLE_AFTER {
            return None;
        }
        let expected_growth = self
            .bytes_per_second
            .saturating_mul(GROWTH_SAFETY)
            .clamp(GROWTH_BYTES_PER_SECOND_MIN, GROWTH_BYTES_PER_SECOND_MAX);
        let nanos = u128::from(slack_bytes) * 1_000_000_000 / u128::from(expected_growth);
        Some(Duration::from_nanos(saturate(nanos)))
    }
}

fn saturate(number: u128) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const TICK: Duration = Duration::from_millis(10);

    /// The growth rate of a new command after it grew by these amounts, one per tick.
    fn after(growth: impl IntoIterator<Item = u64>) -> GrowthRate {
        let mut growth_rate = GrowthRate::FRESH;
        for grown_bytes in growth {
            growth_rate.observe(grown_bytes, TICK);
        }
        growth_rate
    }

    /// The same, long after its start.
    fn steadily(grown_bytes: u64) -> GrowthRate {
        after(std::iter::repeat_n(grown_bytes, 100))
    }

    #[test]
    fn a_fresh_command_is_expected_to_grow_as_fast_as_a_processor_can() {
        let time = |slack_bytes| GrowthRate::FRESH.time_to_grow(slack_bytes);
        assert_eq!(time(128 * MIB), Some(Duration::from_nanos(31_250_000)));
        assert_eq!(time(0), Some(Duration::ZERO));
    }

    #[test]
    fn slow_growth_gives_more_time_but_a_burst_is_always_expected() {
        // 100 MiB/s, times four for safety.
        assert_eq!(steadily(MIB).time_to_grow(4 * MIB), Some(TICK));
        // 4 KiB per tick: the minimum rate applies.
        assert_eq!(steadily(4096).time_to_grow(4 * MIB), Some(Duration::from_nanos(15_625_000)));
        assert_eq!(steadily(1 << 40).time_to_grow(40 * MIB), Some(Duration::from_nanos(9_765_625)));
    }

    // Between two samples 1.4 ms apart, no command may have had a processor to grow on.
    #[test]
    fn a_command_that_waits_for_a_processor_still_counts_as_growing() {
        let fast = std::iter::repeat_n(10 * MIB, 100);
        assert_eq!(steadily(10 * MIB).time_to_grow(40 * MIB), Some(TICK));
        let time = after(fast.clone().chain([0])).time_to_grow(40 * MIB).unwrap();
        assert!(time < TICK * 5 / 4, "{time:?}");
        // Also after several turns of others, but it is given more time.
        let time = after(fast.chain([0; 20])).time_to_grow(4 * MIB).unwrap();
        assert!(time > TICK / 5 && time < TICK, "{time:?}");
    }

    #[test]
    fn growth_has_stopped_after_a_quarter_of_a_second_however_often_it_is_sampled() {
        for ticks in [1, 5, 25] {
            let mut growth_rate = steadily(MIB);
            let tick = TICK * 25 / ticks;
            for _ in 1..ticks {
                growth_rate.observe(0, tick);
            }
            assert!(growth_rate.time_to_grow(MIB).unwrap() < TICK, "{growth_rate:?}");
            growth_rate.observe(0, tick);
            assert_eq!(growth_rate.time_to_grow(MIB), None);
            growth_rate.observe(1, tick);
            assert!(growth_rate.time_to_grow(MIB).unwrap() < TICK, "{growth_rate:?}");
        }
    }

    #[test]
    fn a_growth_seen_in_no_time_is_no_division_by_zero() {
        let mut growth_rate = steadily(0);
        growth_rate.observe(u64::MAX, Duration::ZERO);
        assert_eq!(growth_rate.time_to_grow(0), Some(Duration::ZERO));
    }
}
