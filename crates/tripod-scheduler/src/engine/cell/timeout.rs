//! A time limit in four bytes, so that a small task stays small.

use crate::queue::NEVER;

const UNIT_SHIFT: u32 = 30;
const COUNT_MAX: u64 = (1 << UNIT_SHIFT) - 1;
/// The length of each unit in nanoseconds.
const UNITS: [u64; 4] = [1, 1_000, 1_000_000, 1_000_000_000];

/// A time limit that is exact to the nanosecond up to a second. Longer limits are rounded up to
/// microseconds, from 17 minutes on to milliseconds, and from 12 days on to seconds. More than 34
/// years count as no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Timeout(u32);

impl Timeout {
    pub(super) const NONE: Self = Self(u32::MAX);

    pub(super) fn new(ns: u64) -> Self {
        let fits = |unit: &usize| ns.div_ceil(UNITS[*unit]) < COUNT_MAX;
        let unit = (0..UNITS.len()).find(fits);
        unit.map_or(Self::NONE, |unit| {
            Self((unit as u32) << UNIT_SHIFT | ns.div_ceil(UNITS[unit]) as u32)
        })
    }

    #[inline]
    pub(super) fn ns(self) -> u64 {
        if self == Self::NONE {
            return NEVER;
        }
        (u64::from(self.0) & COUNT_MAX) * UNITS[(self.0 >> UNIT_SHIFT) as usize]
    }
}

#[cfg(all(test, not(loom)))]
mod tests {
    use super::*;

    #[test]
    fn what_people_ask_for_is_exact_and_the_rest_is_a_millionth_longer_at_most() {
        let second = 1_000_000_000;
        for exact in [0, 1, second - 1, second, 90 * second, 3600 * second, 30 * 86_400 * second] {
            assert_eq!(Timeout::new(exact).ns(), exact);
        }
        for odd in [1_073_741_824, 7 * second + 1, 86_400 * second + 1, 400 * 86_400 * second + 1] {
            let kept = Timeout::new(odd).ns();
            assert!((odd..odd + odd / 1_000_000 + 1).contains(&kept), "{odd} became {kept}");
        }
        assert_eq!(Timeout::new(40 * 365 * 86_400 * second).ns(), NEVER);
        assert_eq!(Timeout::new(NEVER).ns(), NEVER);
    }
}
