//! The bounds with which an exponential histogram appears in formats that have only classic
//! buckets.
//!
//! Queries add up buckets with equal bounds, over many series, processes and scrapes. Such a sum is
//! right only if every series has the same bounds from its first scrape on. So the bounds depend on
//! the name of the family alone: 0, and each power of two in a range that suits the name's unit.
//!
//! A series with values outside that range gets further powers of two. They only divide the lowest
//! and the highest of the fixed buckets, so sums at the fixed bounds stay exact. A series with
//! negative values gets the same bounds with a minus sign. The other series have no values below
//! these bounds, so sums do not miss them.

use std::ops::RangeInclusive;

use crate::exponential::{Distribution, EXPONENT_MAX};
use crate::histogram::by_powers_of_two;
use crate::snapshot::HistogramSnapshot;

/// The exponents of the bounds that every series of the family `name` has.
fn fixed_exponents(name: &str) -> RangeInclusive<i32> {
    match name.rsplit('_').next() {
        // From a microsecond to 12 days.
        Some("seconds") => -20..=20,
        // Up to 16 TiB.
        Some("bytes") => 0..=44,
        // From 15 microseconds in seconds, to 39 hours in nanoseconds.
        _ => -16..=47,
    }
}

/// The classic buckets of a series of the family `name`.
#[cfg(any(all(test, not(loom)), feature = "history", feature = "http", feature = "remote-write"))]
pub(crate) fn of_snapshot(
    name: &str,
    histogram: &crate::snapshot::ExponentialSnapshot,
) -> HistogramSnapshot {
    let distribution = Distribution {
        zero: histogram.zero_count,
        positive: histogram.positive.clone(),
        negative: histogram.negative.clone(),
        sum: histogram.sum,
    };
    of_distribution(name, &distribution, histogram.schema)
}

/// The classic buckets of a series of the family `name`.
pub(crate) fn of_distribution(
    name: &str,
    distribution: &Distribution,
    schema: i8,
) -> HistogramSnapshot {
    let own = by_powers_of_two(distribution, schema);
    let negative = (!distribution.negative.is_empty()).then(|| powers(name, &own, -1.0).rev());
    let bounds = negative.into_iter().flatten().chain([0.0]).chain(powers(name, &own, 1.0));
    let mut own_buckets = own.buckets.iter().peekable();
    let mut count = 0;
    let with_count = |bound: f64| {
        while let Some((_, up_to)) = own_buckets.next_if(|(own_bound, _)| *own_bound <= bound) {
            count = *up_to;
        }
        (bound, count)
    };
    let buckets = bounds.chain([f64::INFINITY]).map(with_count).collect();
    HistogramSnapshot { buckets, ..own }
}

/// The bounds with this `sign`, from 0 outwards: the fixed ones, and both ends of each bucket of
/// `own`.
fn powers(
    name: &str,
    own: &HistogramSnapshot,
    sign: f64,
) -> impl DoubleEndedIterator<Item = f64> + use<> {
    let (mut lowest, mut highest) = fixed_exponents(name).into_inner();
    let magnitudes = own.buckets.iter().map(|(bound, _)| bound * sign);
    for magnitude in magnitudes.filter(|magnitude| magnitude.is_finite() && *magnitude > 0.0) {
        let upper_end = magnitude.log2().round() as i32;
        let lower_end = upper_end - sign as i32;
        lowest = lowest.min(upper_end).min(lower_end);
        highest = highest.max(upper_end).max(lower_end);
    }
    // The outermost bucket also counts values beyond its bound.
    (lowest..=highest.min(EXPONENT_MAX - 1)).map(move |exponent| sign * f64::from(exponent).exp2())
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests;
