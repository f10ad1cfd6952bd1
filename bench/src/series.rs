//! Samples of one result, and the alternation of contenders.
//!
//! This module does not read the clock.

use std::time::Duration;

use crate::target::Target;

/// Fewer rounds have no interval.
const ROUNDS_MIN: u32 = 6;
/// How often the rounds are doubled. Each look at the intervals is another chance of a wrong
/// verdict.
const DOUBLINGS_MAX: u32 = 2;

/// The times of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Measurement {
    /// The wall time.
    pub(crate) wall: Duration,
    /// The user and system time of the process and of all descendants that were waited for.
    pub(crate) cpu: Duration,
}

/// The samples of one result; never empty.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Series {
    by_round: Vec<f64>,
    sorted: Vec<f64>,
}

impl Series {
    /// Takes the samples in the order of their rounds.
    ///
    /// # Panics
    /// If there are none, or one is not finite.
    pub(crate) fn new(samples: impl IntoIterator<Item = f64>) -> Self {
        let mut samples: Vec<f64> = samples.into_iter().collect();
        assert!(!samples.is_empty(), "a series has a sample");
        assert!(samples.iter().all(|sample| sample.is_finite()), "{samples:?}");
        let by_round = samples.clone();
        samples.sort_by(f64::total_cmp);
        Self { by_round, sorted: samples }
    }

    /// One series for each figure of the rounds.
    pub(crate) fn each<const N: usize>(rounds: &[[f64; N]]) -> [Self; N] {
        std::array::from_fn(|index| Self::new(rounds.iter().map(|round| round[index])))
    }

    /// The ratio in each round, which a drift of the machine does not change.
    pub(crate) fn over(&self, other: &Self) -> Self {
        Self::new(self.by_round.iter().zip(&other.by_round).map(|(own, other)| own / other))
    }

    /// Two samples between which the true median lies with a confidence of 95 % or more, for any
    /// distribution (the sign test). Unbounded for fewer than [`ROUNDS_MIN`] samples.
    pub(crate) fn interval(&self) -> [f64; 2] {
        let count = self.sorted.len();
        // The chances that exactly and at most `below` samples are below the median.
        let mut log_exactly = -(count as f64);
        let mut at_most = 0.0;
        let is_unlikely = |&below: &usize| {
            at_most += log_exactly.exp2();
            log_exactly += ((count - below) as f64 / (below + 1) as f64).log2();
            at_most <= 0.025
        };
        match (0..count).take_while(is_unlikely).last() {
            Some(outside) => [self.sorted[outside], self.sorted[count - 1 - outside]],
            None => [f64::NEG_INFINITY, f64::INFINITY],
        }
    }

    /// The middle sample; for an even number, the mean of the two middle ones.
    pub(crate) fn median(&self) -> f64 {
        let low = (self.sorted.len() - 1) / 2;
        let high = self.sorted.len() / 2;
        f64::midpoint(self.sorted[low], self.sorted[high])
    }

    /// The smallest sample that a `share` of all samples do not exceed; 0.99 for the 99th
    /// percentile.
    pub(crate) fn percentile(&self, share: f64) -> f64 {
        let rank = (self.sorted.len() as f64 * share).ceil() as usize;
        self.sorted[rank.clamp(1, self.sorted.len()) - 1]
    }

    pub(crate) fn min(&self) -> f64 {
        self.sorted[0]
    }

    pub(crate) fn max(&self) -> f64 {
        self.sorted[self.sorted.len() - 1]
    }

    /// The distance from the smallest to the largest sample, relative to the median, as a measure
    /// of reliability.
    pub(crate) fn spread(&self) -> f64 {
        let range = self.max() - self.min();
        if range == 0.0 { 0.0 } else { range / self.median() }
    }
}

/// Takes `rounds` measurements of each of `competitors`, alternating.
///
/// Each round starts with the second contender of the previous one, so that a drift of the machine
/// and the position in a round affect all equally. Returns one list per contender.
///
/// While a target of `judge` is undecided, it doubles the rounds of the contenders on which that
/// target depends. A run with too few rounds for an interval is meant to be quick, and gets no
/// more. Returns the targets too.
///
/// # Errors
/// The first error of `measure`, which ends the measurement.
pub(crate) fn until_decided<M, E>(
    competitors: usize,
    rounds: u32,
    mut measure: impl FnMut(usize) -> Result<M, E>,
    judge: impl Fn(&[Vec<M>]) -> Vec<Target>,
) -> Result<(Vec<Vec<M>>, Vec<Target>), E> {
    let mut taken: Vec<Vec<M>> = (0..competitors).map(|_| Vec::new()).collect();
    let mut next = 0..rounds as usize;
    let mut active = Vec::from_iter(0..competitors);
    let rounds_max = if rounds < ROUNDS_MIN { next.end } else { next.end << DOUBLINGS_MAX };
    loop {
        for round in next.clone() {
            for competitor in (0..active.len()).map(|turn| active[(round + turn) % active.len()]) {
                taken[competitor].push(measure(competitor)?);
            }
        }
        let targets = judge(&taken);
        if next.end == rounds_max || targets.iter().all(Target::is_decided) {
            return Ok((taken, targets));
        }
        // A target depends on a contender if it changes without the later samples of that one.
        active.retain(|&competitor| {
            let later = taken[competitor].split_off(1);
            let without = judge(&taken);
            taken[competitor].extend(later);
            targets.iter().any(|target| !target.is_decided() && !without.contains(target))
        });
        next = next.end..2 * next.end;
    }
}

/// How many rounds the contenders had, as in "6" or "6 to 24".
pub(crate) fn rounds_of<M>(taken: &[Vec<M>]) -> String {
    let counts = || taken.iter().map(Vec::len);
    let least = counts().min().unwrap_or(0);
    let most = counts().max().unwrap_or(0);
    if least == most { most.to_string() } else { format!("{least} to {most}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn alternate<M, E>(
        competitors: usize,
        rounds: u32,
        measure: impl FnMut(usize) -> Result<M, E>,
    ) -> Result<Vec<Vec<M>>, E> {
        until_decided(competitors, rounds, measure, |_| Vec::new()).map(|(taken, _)| taken)
    }

    #[track_caller]
    fn check(samples: &[f64], median: f64, min: f64, max: f64, spread: f64) {
        let series = Series::new(samples.iter().copied());
        assert_eq!((series.median(), series.min(), series.max()), (median, min, max));
        assert!((series.spread() - spread).abs() < 1e-12, "{}", series.spread());
    }

    #[test]
    fn the_median_does_not_depend_on_the_order_or_on_an_outlier() {
        check(&[3.0, 1.0, 2.0], 2.0, 1.0, 3.0, 1.0);
        check(&[900.0, 2.0, 10.0, 8.0, 9.0], 9.0, 2.0, 900.0, 898.0 / 9.0);
        check(&[4.0, 1.0, 3.0, 2.0], 2.5, 1.0, 4.0, 3.0 / 2.5);
        check(&[5.0], 5.0, 5.0, 5.0, 0.0);
        check(&[0.0, 0.0], 0.0, 0.0, 0.0, 0.0);
    }

    #[test]
    fn an_interval_has_the_ranks_of_the_sign_test() {
        let interval = |count: u32| Series::new((1..=count).rev().map(f64::from)).interval();
        for (count, rank) in [(6, 1), (8, 1), (9, 2), (12, 3), (20, 6), (100, 40)] {
            assert_eq!(interval(count), [rank, count + 1 - rank].map(f64::from));
        }
        assert_eq!(interval(ROUNDS_MIN - 1), [f64::NEG_INFINITY, f64::INFINITY]);
    }

    #[test]
    fn rounds_are_added_until_the_interval_decides() {
        let run = |rounds, samples: &[f64]| {
            let mut samples = samples.iter().copied().cycle();
            let judge =
                |taken: &[Vec<f64>]| vec![Target::at_most("x", Series::new(taken[0].clone()), 1.0)];
            let (taken, targets) =
                until_decided(1, rounds, |_| samples.next().ok_or(()), judge).unwrap();
            let cells = targets[0].cells();
            format!("{}: {} {}", taken[0].len(), cells[1], cells[3])
        };
        assert_eq!(run(6, &[1.1, 1.3]), "6: 1.200 (1.100 to 1.300) MISSED");
        assert_eq!(run(6, &[9.0, 0.5, 0.5, 0.5, 0.5, 0.5]), "12: 0.500 (0.500 to 0.500) met");
        assert_eq!(run(6, &[0.7, 1.1]), "24: 0.900 (0.700 to 1.100) undecided");
        assert_eq!(run(3, &[0.5]), "3: 0.500 (few rounds) undecided");
    }

    #[test]
    fn only_the_contenders_of_an_undecided_target_get_more_rounds() {
        let mut samples =
            [[9.0, 8.0], [0.9, 1.1], [1.0, 1.0], [5.0, 6.0]].map(|it| it.into_iter().cycle());
        let judge = |taken: &[Vec<f64>]| {
            let series = |index: usize| Series::new(taken[index].clone());
            [0, 2].map(|rival| Target::at_most("x", series(1).over(&series(rival)), 1.0)).into()
        };
        let (taken, _) =
            until_decided(4, 6, |index| samples[index].next().ok_or(()), judge).unwrap();
        assert_eq!(Vec::from_iter(taken.iter().map(Vec::len)), [6, 24, 24, 6]);
        assert_eq!([rounds_of(&taken), rounds_of(&taken[..1])], ["6 to 24", "6"]);
    }

    #[test]
    fn a_percentile_is_a_sample_that_so_many_do_not_pass() {
        let series = Series::new((1..=300).map(f64::from));
        for (share, sample) in [(0.0, 1.0), (0.5, 150.0), (0.99, 297.0), (1.0, 300.0)] {
            assert_eq!(series.percentile(share), sample, "{share}");
        }
        assert_eq!(Series::new([7.0]).percentile(0.99), 7.0);
    }

    #[test]
    #[should_panic(expected = "a series has a sample")]
    fn no_samples_are_no_series() {
        Series::new([]);
    }

    #[test]
    #[should_panic(expected = "NaN")]
    fn a_sample_is_a_number() {
        Series::new([1.0, f64::NAN]);
    }

    #[test]
    fn the_first_of_a_round_changes_and_each_list_is_one_competitors() {
        let mut order = Vec::new();
        let taken = alternate(3, 4, |competitor| {
            order.push(competitor);
            let wall = Duration::from_secs(competitor as u64);
            Ok::<_, ()>(Measurement { wall, cpu: Duration::ZERO })
        });
        assert_eq!(order, [0, 1, 2, 1, 2, 0, 2, 0, 1, 0, 1, 2]);
        for (competitor, list) in taken.unwrap().iter().enumerate() {
            let walls: Vec<u64> = list.iter().map(|m| m.wall.as_secs()).collect();
            assert_eq!(walls, [competitor as u64; 4]);
        }
    }

    #[test]
    fn the_first_error_ends_the_rounds() {
        let mut calls = 0;
        let taken = alternate(2, 5, |competitor| {
            calls += 1;
            Err::<Measurement, _>(competitor)
        });
        assert_eq!((taken, calls), (Err(0), 1));
    }
}
