//! Random choices from a seed, for the generators of samples and queries.

use fastrand::Rng;

/// `TRIPOD_SEED`, or else a fixed seed.
pub(crate) fn seed_from_environment() -> u64 {
    std::env::var("TRIPOD_SEED").ok().and_then(|seed| seed.parse().ok()).unwrap_or(20_261_124)
}

pub(crate) trait Choices {
    /// Returns true with a probability of `percent`.
    fn chance(&mut self, percent: u64) -> bool;

    fn pick<'a, T: ?Sized>(&mut self, choices: &[&'a T]) -> &'a T;
}

impl Choices for Rng {
    fn chance(&mut self, percent: u64) -> bool {
        self.u64(..100) < percent
    }

    fn pick<'a, T: ?Sized>(&mut self, choices: &[&'a T]) -> &'a T {
        choices[self.usize(..choices.len())]
    }
}
