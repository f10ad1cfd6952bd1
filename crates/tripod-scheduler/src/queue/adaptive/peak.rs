//! The maximum of recent numbers, in constant space.
//!
//! The maximum is taken over means of several numbers in a row. Waiting times rise and fall slowly,
//! so an outlier is more often an error of the estimate than a longer wait.

use std::collections::VecDeque;

/// How many numbers form a mean.
const RUN: u32 = 25;
/// How many means are forgotten at once.
const BLOCK: u32 = 10;
const BLOCKS: usize = 8;

/// The highest mean of about the latest 2,000 numbers.
#[derive(Debug, Default)]
pub(super) struct Peak {
    /// The sum and the count of the incomplete mean.
    sum: u128,
    count: u32,
    /// The highest mean of each block, the latest last.
    blocks: VecDeque<u64>,
    /// How many means are in the latest block.
    means: u32,
    highest: u64,
}

impl Peak {
    pub(super) fn get(&self) -> u64 {
        self.highest
    }

    pub(super) fn note(&mut self, number: u64) {
        self.sum += u128::from(number);
        self.count += 1;
        if self.count == RUN {
            self.add((self.sum / u128::from(RUN)) as u64);
            (self.sum, self.count) = (0, 0);
        }
    }

    fn add(&mut self, mean: u64) {
        if self.means == 0 {
            if self.blocks.len() > BLOCKS {
                self.blocks.pop_front();
                self.highest = self.blocks.iter().copied().max().unwrap_or(0);
            }
            self.blocks.push_back(0);
        }
        if let Some(latest) = self.blocks.back_mut() {
            *latest = mean.max(*latest);
        }
        self.highest = self.highest.max(mean);
        self.means = (self.means + 1) % BLOCK;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peak_is_remembered_for_two_thousand_numbers() {
        let mut peak = Peak::default();
        (0..RUN).for_each(|_| peak.note(9));
        for number in RUN..2000 {
            peak.note(5);
            assert_eq!(peak.get(), 9, "after {number}");
        }
        (0..=BLOCK * RUN + RUN).for_each(|_| peak.note(5));
        assert_eq!(peak.get(), 5);
    }

    #[test]
    fn a_single_number_that_sticks_out_counts_little() {
        let mut peak = Peak::default();
        (0..RUN - 1).for_each(|_| peak.note(10));
        peak.note(260);
        assert_eq!(peak.get(), 20);
    }
}
