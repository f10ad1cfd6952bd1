//! Converts exponential histograms to a lower resolution, and to the bucket encoding of Prometheus.
#![cfg_attr(
    not(any(feature = "http", feature = "remote-write")),
    allow(dead_code, reason = "OTLP needs only `reduce_to_width`")
)]

use crate::snapshot::ExponentialSnapshot;

/// The lowest schema that Prometheus supports, in which bounds differ by a factor of 65,536.
const SCHEMA_MIN: i8 = -4;

impl ExponentialSnapshot {
    /// Halves the resolution until there are at most `buckets_max` buckets, positive and negative
    /// ones together, or until schema -4, the lowest, is reached.
    ///
    /// Count, sum, zero bucket and exemplars do not change. Each halving merges pairs of adjacent
    /// buckets, so only resolution is lost.
    #[must_use]
    pub(crate) fn reduce_to(mut self, buckets_max: usize) -> Self {
        while self.positive.len() + self.negative.len() > buckets_max && self.schema > SCHEMA_MIN {
            self.halve();
        }
        self
    }

    /// Halves the resolution until each sign has at most `width_max` buckets, including empty ones
    /// in between; for formats that write empty buckets.
    ///
    /// The result may have a schema below -4, which such formats support.
    #[cfg(feature = "otlp")]
    pub(crate) fn reduce_to_width(mut self, width_max: i32) -> Self {
        let is_wide = |buckets: &[(i32, u64)]| match (buckets.first(), buckets.last()) {
            (Some((first, _)), Some((last, _))) => {
                i64::from(*last) - i64::from(*first) >= width_max.into()
            }
            _ => false,
        };
        while is_wide(&self.positive) || is_wide(&self.negative) {
            self.halve();
        }
        self
    }

    fn halve(&mut self) {
        self.schema -= 1;
        join_pairs(&mut self.positive);
        join_pairs(&mut self.negative);
    }
}

/// Merges bucket `i` into bucket ⌈i/2⌉ of the next lower schema.
fn join_pairs(buckets: &mut Vec<(i32, u64)>) {
    for (index, _) in buckets.iter_mut() {
        // This form does not overflow for the highest index.
        *index = (*index >> 1) + (*index & 1);
    }
    buckets.dedup_by(|(index, count), (kept_index, kept_count)| {
        let is_same = index == kept_index;
        *kept_count += if is_same { *count } else { 0 };
        is_same
    });
}

/// Buckets in the encoding of Prometheus: runs of adjacent buckets, and each count as the
/// difference from the previous one.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Spans {
    /// For each run: its distance from the end of the previous run (from index 0 for the first
    /// run), and its length.
    pub(crate) spans: Vec<(i32, u32)>,
    pub(crate) deltas: Vec<i64>,
}

/// Gaps of up to this many empty buckets are written out, since a new run takes more bytes.
const GAP_MAX: i64 = 2;

/// Converts buckets to the encoding of Prometheus. `buckets` must be ascending by index, and none
/// may be empty.
pub(crate) fn spans(buckets: &[(i32, u64)]) -> Spans {
    let mut result = Spans::default();
    let mut next_index = 0_i64;
    let mut last_count = 0_u64;
    for &(index, count) in buckets {
        let gap = i64::from(index) - next_index;
        next_index = i64::from(index) + 1;
        match result.spans.last_mut() {
            Some((_, length)) if gap <= GAP_MAX => {
                *length += gap as u32 + 1;
                for _ in 0..gap {
                    result.deltas.push(0_u64.wrapping_sub(std::mem::take(&mut last_count)) as i64);
                }
            }
            // Only the first run can begin more than 2^31 buckets away, and no double is that
            // small.
            _ => result.spans.push((i32::try_from(gap).unwrap_or(i32::MAX), 1)),
        }
        result.deltas.push(count.wrapping_sub(last_count) as i64);
        last_count = count;
    }
    result
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn histogram(schema: i8, positive: Vec<(i32, u64)>) -> ExponentialSnapshot {
        let count = positive.iter().map(|(_, count)| count).sum();
        ExponentialSnapshot { schema, positive, count, ..ExponentialSnapshot::default() }
    }

    #[test]
    fn halving_joins_the_buckets_below_a_common_bound() {
        // At schema 1, buckets 1 and 2 end at 2^0.5 and 2, which is within (1, 2] of schema 0.
        let fine = histogram(1, vec![(-2, 1), (-1, 2), (0, 4), (1, 8), (2, 16), (3, 32)]);
        let coarse = fine.reduce_to(4);
        assert_eq!(coarse.schema, 0);
        assert_eq!(coarse.positive, [(-1, 1), (0, 6), (1, 24), (2, 32)]);
        assert_eq!(coarse.count, 63);
    }

    #[test]
    fn the_coarsest_schema_is_the_end() {
        let wide = histogram(-3, vec![(i32::MIN, 1), (0, 1), (i32::MAX, 1)]);
        let coarse = wide.reduce_to(0);
        assert_eq!(coarse.schema, -4);
        assert_eq!(coarse.positive, [(i32::MIN / 2, 1), (0, 1), (1 << 30, 1)]);
    }

    #[test]
    fn small_gaps_are_filled_and_large_ones_start_a_run() {
        let found = spans(&[(-3, 5), (-2, 7), (1, 4), (10, 4)]);
        assert_eq!(found.spans, [(-3, 5), (8, 1)]);
        assert_eq!(found.deltas, [5, 2, -7, 0, 4, 0]);
        assert_eq!(spans(&[]), Spans::default());
    }

    proptest! {
        #[test]
        fn as_many_values_lie_below_each_bound_that_is_left(
            buckets in prop::collection::btree_map(-200..200_i32, 1..1000_u64, 1..100),
            buckets_max in 1..40_usize,
        ) {
            let fine = histogram(8, buckets.into_iter().collect());
            let coarse = fine.clone().reduce_to(buckets_max);
            prop_assert!(coarse.positive.len() <= buckets_max || coarse.schema == SCHEMA_MIN);
            let below = |buckets: &[(i32, u64)], end: i32| -> u64 {
                buckets.iter().filter(|(index, _)| *index <= end).map(|(_, count)| count).sum()
            };
            for (index, _) in &coarse.positive {
                // The same bound as a power of the finer schema's base.
                let same_bound = index << (fine.schema - coarse.schema);
                let expected = below(&fine.positive, same_bound);
                prop_assert_eq!(below(&coarse.positive, *index), expected);
            }
        }

        #[test]
        fn spans_say_the_same_as_the_buckets(
            buckets in prop::collection::btree_map(-60..60_i32, 1..1000_u64, 0..30),
        ) {
            let buckets: Vec<(i32, u64)> = buckets.into_iter().collect();
            let Spans { spans, deltas } = spans(&buckets);
            let mut index = 0;
            let mut count = 0;
            let mut deltas = deltas.into_iter();
            let mut found = Vec::new();
            for (offset, length) in spans {
                index += offset;
                for _ in 0..length {
                    count += deltas.next().unwrap();
                    found.push((index, count as u64));
                    index += 1;
                }
            }
            found.retain(|(_, count)| *count > 0);
            prop_assert_eq!(found, buckets);
            prop_assert_eq!(deltas.next(), None);
        }
    }
}
