//! The bounds of classic buckets, and the search for the bucket of a value.
//!
//! Positive floats have the same order as their bits. So the highest bits of a value select a
//! *slice* of the range. Slices are so narrow that each contains at most one bound. A table has one
//! number for each slice. Adding that number to a value replaces the value's highest bits by the
//! count of bounds below the slice. The lower bits carry over exactly if the value is above the
//! slice's own bound. So a search takes one load and no branch. If bounds are too close to each
//! other for a small table, binary search is used.

/// The most entries in the search table, which takes eight bytes for each, per family. Bounds that
/// would need more use binary search instead.
const SLICES_MAX: u64 = 4096;

/// Upper bounds, finite and strictly ascending; the bucket up to +Inf is implied.
#[derive(Debug, Clone)]
pub(crate) struct Bounds {
    finite: Vec<f64>,
    slices: Slices,
}

#[derive(Debug, Clone, Default)]
struct Slices {
    /// The highest value of the first bucket, and the lowest value of the last bucket. A search
    /// clamps its value to this range.
    range: (f64, f64),
    /// The number of low bits of a value that do not take part in selecting its slice.
    shift: u32,
    /// The highest bits of the first slice.
    first: u64,
    /// For each slice, the number that a search adds to the bits of a value. Empty if binary search
    /// is used instead.
    addends: Box<[u64]>,
}

impl PartialEq for Bounds {
    fn eq(&self, other: &Self) -> bool {
        self.finite == other.finite
    }
}

impl Bounds {
    /// `finite` must be strictly ascending.
    pub(crate) fn new(finite: Vec<f64>) -> Self {
        Self { slices: Slices::new(&finite).unwrap_or_default(), finite }
    }

    /// The bounds without +Inf.
    pub(crate) fn finite(&self) -> &[f64] {
        &self.finite
    }

    /// The number of buckets, including the one up to +Inf.
    pub(crate) fn buckets(&self) -> usize {
        self.finite.len() + 1
    }

    /// The first bucket whose bound is not less than `value`, which is not NaN.
    #[inline]
    pub(crate) fn bucket_of(&self, value: f64) -> usize {
        let Slices { range: (low, high), shift, first, ref addends } = self.slices;
        // Each of these comparisons compiles to one instruction. `max` and `min` need more.
        let clamped = if value > low { value } else { low };
        let bits = if clamped < high { clamped } else { high }.to_bits();
        match addends.get(((bits >> shift) - first) as usize) {
            Some(addend) => (bits.wrapping_add(*addend) >> shift) as usize,
            None => {
                std::hint::cold_path();
                self.finite.partition_point(|bound| *bound < value)
            }
        }
    }
}

impl Slices {
    /// Builds the search table. Returns `None` if a bound is not positive, or the table would be
    /// too long.
    fn new(bounds: &[f64]) -> Option<Self> {
        const MANTISSA_BITS: u32 = 52;
        let range = (*bounds.first().filter(|first| **first > 0.0)?, bounds.last()?.next_up());
        (0..=MANTISSA_BITS).rev().find_map(|shift| {
            let slice = |bound: f64| bound.to_bits() >> shift;
            let first = slice(range.0);
            let last = slice(range.1);
            let is_apart = bounds.windows(2).all(|pair| slice(pair[0]) < slice(pair[1]));
            if !is_apart || last - first >= SLICES_MAX {
                return None;
            }
            let end_of = |high_bits: u64| ((high_bits + 1) << shift) - 1;
            let addends = (first..=last).map(|own| {
                let below = bounds.partition_point(|bound| slice(*bound) < own);
                let bound = bounds.get(below).map_or(u64::MAX, |bound| bound.to_bits());
                end_of(below as u64).wrapping_sub(bound.min(end_of(own)))
            });
            Some(Self { range, shift, first, addends: addends.collect() })
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[track_caller]
    fn check(finite: &[f64], value: f64) {
        let expected = finite.partition_point(|bound| *bound < value);
        let found = Bounds::new(finite.to_vec()).bucket_of(value);
        assert_eq!(found, expected, "{value:e} among {finite:?}");
    }

    #[test]
    fn a_value_falls_below_the_first_bound_that_is_not_less() {
        let many: Vec<f64> = (1..500).map(f64::from).collect();
        let near = [1.0, 1.0_f64.next_up(), 1e300];
        let signed = [-1.0, 0.0, 1.0];
        let lists: [&[f64]; 5] =
            [&crate::histogram::DEFAULT_BUCKETS, &many, &near, &signed, &[f64::MAX]];
        for list in lists {
            let ends = [f64::NEG_INFINITY, -5.0, -0.0, 0.0, f64::MIN_POSITIVE, f64::INFINITY];
            let about = list.iter().flat_map(|b| [b.next_down(), *b, b.next_up(), b * 1.5]);
            about.chain(ends).for_each(|value| check(list, value));
        }
    }

    #[test]
    fn usual_bounds_have_a_small_table_and_odd_ones_have_none() {
        let length = |bounds: &[f64]| Slices::new(bounds).map(|slices| slices.addends.len());
        assert!(length(&crate::histogram::DEFAULT_BUCKETS).is_some_and(|length| length < 100));
        assert_eq!(length(&[1.0, 1.0_f64.next_up()]), Some(3));
        assert_eq!(length(&[1.0, 1.0_f64.next_up(), 1e300]), None);
        assert_eq!(length(&[-1.0, 1.0]), None);
    }

    proptest! {
        #[test]
        fn values_at_bounds_that_have_a_table(
            mut bounds in proptest::collection::vec(0.001..1000.0_f64, 1..12),
            scale in proptest::sample::select(vec![1e-320, 1.0, 1e305]),
            between in 0.0..1100.0_f64,
        ) {
            bounds.iter_mut().for_each(|bound| *bound *= scale);
            bounds.sort_by(f64::total_cmp);
            bounds.dedup();
            let about = bounds.iter().flat_map(|b| [b.next_down(), *b, b.next_up()]);
            about.chain([between * scale]).for_each(|value| check(&bounds, value));
        }

        #[test]
        fn any_value_among_any_bounds(
            mut bounds in proptest::collection::vec(proptest::num::f64::NORMAL, 1..40),
            values in proptest::collection::vec(proptest::num::f64::ANY, 20),
        ) {
            bounds.sort_by(f64::total_cmp);
            bounds.dedup();
            values.into_iter().filter(|value| !value.is_nan()).for_each(|v| check(&bounds, v));
        }
    }
}
