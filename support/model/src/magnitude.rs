//! Nanoseconds or bytes on a logarithmic scale.
//!
//! The scale has four steps for each doubling, from 2^16 (66 µs, 64 KiB) to 2^48 (78 h, 256 TiB).
//! Smaller and larger numbers count as the first and the last step. This is as precise as forecasts
//! are, and the steps fit into one word of bits.

/// A step of a logarithmic scale of nanoseconds or bytes, with four steps for each doubling.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Magnitude(u8);

/// The first step begins at two to this power.
const FIRST_BITS: u32 = 16;

impl Magnitude {
    /// The number of steps.
    pub const COUNT: usize = 128;

    /// Returns the step that contains a number.
    #[inline]
    pub fn of(number: u64) -> Self {
        let number = number.max(1 << FIRST_BITS);
        let doublings = number.ilog2();
        let quarter = (number >> (doublings - 2)) & 3;
        let step = u64::from(doublings - FIRST_BITS) * 4 + quarter;
        Self(step.min(Self::COUNT as u64 - 1) as u8)
    }

    /// Returns the position on the scale, below [`COUNT`](Self::COUNT).
    #[inline]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    /// Returns the smallest number that belongs to this step.
    #[inline]
    pub fn least(self) -> u64 {
        let quarters = 4 + u64::from(self.0 % 4);
        quarters << (FIRST_BITS + u32::from(self.0 / 4) - 2)
    }
}

/// A histogram of recent numbers. When one count is full, all counts are halved, so old numbers
/// lose weight.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Spread([u8; Magnitude::COUNT]);

impl Default for Spread {
    fn default() -> Self {
        Self([0; Magnitude::COUNT])
    }
}

impl Spread {
    /// Adds a number.
    pub fn note(&mut self, number: u64) {
        let index = Magnitude::of(number).index();
        if self.0[index] == u8::MAX {
            self.fade();
        }
        self.0[index] += 1;
    }

    /// Halves all counts.
    pub(crate) fn fade(&mut self) {
        self.0.iter_mut().for_each(|count| *count /= 2);
    }

    /// Returns the quantile `q` (0 to 1) of the recorded numbers, or 0 if there are none. The
    /// result is up to 25 % too high.
    pub fn quantile(&self, q: f64) -> u64 {
        let total: u32 = self.0.iter().map(|count| u32::from(*count)).sum();
        let wanted = (q * f64::from(total)).ceil() as u32;
        let mut seen = 0;
        for (step, count) in (0..).zip(self.0) {
            seen += u32::from(count);
            if count > 0 && seen >= wanted {
                return Magnitude(step + 1).least();
            }
        }
        0
    }

    /// Returns the counts, one for each step.
    pub(crate) fn as_bytes_mut(&mut self) -> &mut [u8; Magnitude::COUNT] {
        &mut self.0
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn steps_rise_by_a_quarter_at_most() {
        let mut last = Magnitude::of(0);
        assert_eq!((last.index(), last.least()), (0, 1 << FIRST_BITS));
        for index in 1..Magnitude::COUNT {
            let next = Magnitude(index as u8);
            assert_eq!(
                (Magnitude::of(next.least()), Magnitude::of(next.least() - 1)),
                (next, last)
            );
            let growth = next.least() as f64 / last.least() as f64;
            assert!((1.1..=1.25).contains(&growth), "{growth} at {index}");
            last = next;
        }
        assert_eq!(Magnitude::of(u64::MAX), last);
    }

    proptest! {
        #[test]
        fn a_quantile_is_at_most_a_quarter_too_high(
            mut numbers in prop::collection::vec((1_u64 << 16)..(1 << 47), 1..250),
            q in 0.01_f64..1.0,
        ) {
            let mut spread = Spread::default();
            numbers.iter().for_each(|number| spread.note(*number));
            numbers.sort_unstable();
            let exact = numbers[(q * numbers.len() as f64).ceil() as usize - 1];
            let found = spread.quantile(q);
            prop_assert!(exact <= found && found as f64 <= exact as f64 * 1.25 + 1.0, "{exact} {found}");
        }
    }
}
