//! How much memory later commands may take while an earlier one waits. Runs, the ledger and
//! `tripod work` share this rule.
//!
//! The first waiting command must be able to start once the commands that were ahead of it have
//! ended. So the commands that overtake it may together hold only what it does not need.
//!
//! For example, the budget is 1,000 MiB. A running command holds 500 MiB, and the next one needs
//! 700 MiB. Small commands may then use 300 MiB, although 500 MiB are free.

/// How much a further command may take without delaying the first waiting command, which needs
/// `first_bytes`. `beside` has the memory of the running commands whose end the first is not to
/// wait for: at least those that have overtaken it.
pub fn spare_bytes(budget_bytes: u64, first_bytes: u64, beside: impl Iterator<Item = u64>) -> u64 {
    beside.fold(budget_bytes.saturating_sub(first_bytes), u64::saturating_sub)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overtakers_share_what_the_first_does_not_need() {
        let spare = |beside: &[u64]| spare_bytes(1000, 700, beside.iter().copied());
        assert_eq!([spare(&[]), spare(&[100, 50]), spare(&[200, 200])], [300, 150, 0]);
        assert_eq!(spare_bytes(1000, 1200, [].into_iter()), 0);
    }

    #[test]
    fn the_first_command_fits_whenever_its_seniors_end_although_small_ones_keep_coming() {
        const BUDGET: u64 = 1000;
        for seed in 0..200 {
            let mut random = fastrand::Rng::with_seed(seed);
            let first_bytes = random.u64(1..=BUDGET);
            let mut overtakers: Vec<u64> = Vec::new();
            for _ in 0..100 {
                overtakers.retain(|_| random.u8(..10) > 0);
                let new_bytes = random.u64(1..200);
                if new_bytes <= spare_bytes(BUDGET, first_bytes, overtakers.iter().copied()) {
                    overtakers.push(new_bytes);
                }
                assert!(first_bytes + overtakers.iter().sum::<u64>() <= BUDGET, "seed {seed}");
            }
        }
    }
}
