//! Detects that tasks take longer or shorter than before, by a two-sided CUSUM (Page 1954) of the
//! logarithms of their durations.

use super::codec::Codec;

/// This many standard deviations are subtracted from each deviation, so that small deviations are
/// ignored.
const SLACK: f32 = 0.5;
/// Once the deviations in one direction add up to more than this, the normal duration counts as
/// changed. That happens by chance once in a few thousand tasks.
const ALARM: f32 = 8.0;
/// How many tasks must have ended before a change of their normal duration can be detected.
const COUNT_MIN: u32 = 10;
const COUNT_MAX: u32 = 200;

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Drift {
    count: u32,
    mean: f32,
    variance: f32,
    up: f32,
    down: f32,
}

impl Drift {
    /// Adds the logarithm of a duration. If the normal duration has changed, resets the detector
    /// and returns true.
    pub(super) fn note(&mut self, ln: f32) -> bool {
        if self.count >= COUNT_MIN {
            // The limit prevents a single outlier from counting as a change.
            let deviation = ((ln - self.mean) / self.variance.sqrt().max(0.05)).clamp(-3.0, 3.0);
            self.up = (self.up + deviation - SLACK).max(0.0);
            self.down = (self.down - deviation - SLACK).max(0.0);
            if self.up.max(self.down) > ALARM {
                *self = Self::default();
                return true;
            }
        }
        self.count = (self.count + 1).min(COUNT_MAX);
        let share = 1.0 / self.count as f32;
        let off = ln - self.mean;
        self.mean += share * off;
        self.variance += share * (off * (ln - self.mean) - self.variance);
        false
    }

    pub(super) fn code(&mut self, codec: &mut impl Codec) {
        let Self { count, mean, variance, up, down } = self;
        codec.u32(count);
        [mean, variance, up, down].into_iter().for_each(|number| codec.f32(number));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Durations around `ln`, scattered by `width`.
    fn scattered(ln: f32, width: f32) -> impl Iterator<Item = f32> {
        (0_u32..).map(move |n| {
            ln + width * ((n.wrapping_mul(2_654_435_761) >> 16) as f32 / 65536.0 - 0.5)
        })
    }

    #[test]
    fn a_tenfold_change_is_noticed_within_some_tasks_and_chance_is_not() {
        let mut drift = Drift::default();
        assert!(!scattered(0.0, 3.0).take(2000).any(|ln| drift.note(ln)));
        let after = scattered(2.3, 3.0).take(50).position(|ln| drift.note(ln));
        assert!(after.is_some_and(|after| after < 15), "{after:?}");
    }
}
