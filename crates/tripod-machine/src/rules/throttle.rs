//! How many commands a run may have at once while other programs leave little memory.
//!
//! The [queue](super::queue) decides on one start at a time, and asking it takes as long as a short command runs. So
//! a run applies the same [supply](Supply) as a limit on the number of its commands. One command may always run, so the
//! run makes progress.

use std::num::NonZeroUsize;
use std::time::Duration;

use super::readings::{STALLED_PERCENT, Supply};
use super::{Entry, LedgerView};

/// What must happen before another command starts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Shortage {
    /// This number of bytes must be free.
    Free(u64),
    /// Memory pressure must drop.
    Stalls,
}

#[derive(Debug)]
pub struct Throttle {
    jobs: usize,
    /// The budget of the machine when the run began.
    budget_bytes: u64,
    /// The most commands to run at once.
    limit: usize,
    /// Whether the machine is short of memory, so that commands run one at a time.
    is_short: bool,
    /// Why a command that is otherwise ready cannot start.
    shortage: Option<Shortage>,
    updated: Duration,
    /// How long commands were delayed.
    delay: Duration,
}

impl Throttle {
    /// A throttle for up to `jobs` commands, on a machine with this budget.
    pub fn new(jobs: NonZeroUsize, budget_bytes: u64) -> Self {
        Self {
            jobs: jobs.get(),
            budget_bytes,
            limit: jobs.get(),
            is_short: false,
            shortage: None,
            updated: Duration::ZERO,
            delay: Duration::ZERO,
        }
    }

    /// Updates the limit for a run with so many `running` commands. `next_bytes` is the need of the next command:
    /// `Some(0)` if the need is unknown, `None` if no command is ready.
    pub fn update(&mut self, ledger: &LedgerView, running: usize, next_bytes: Option<u64>) {
        let readings = ledger.readings;
        if self.shortage.is_some() {
            self.delay += readings.now.saturating_sub(self.updated);
        }
        self.updated = readings.now;
        let supply = readings.supply(readings.group, self.budget_bytes);
        let unallocated_bytes: u64 =
            ledger.holders_in(readings.group).map(Entry::unallocated_bytes).sum();
        let shortage = self.find_shortage(supply);
        self.is_short = shortage.is_some();
        // Without a known need there is no limit.
        let more = supply.room_bytes(unallocated_bytes).checked_div(next_bytes.unwrap_or(0));
        let fitting = running
            .saturating_add(more.and_then(|more| more.try_into().ok()).unwrap_or(usize::MAX));
        // The limit rises by one at a time, because a new command needs a while to allocate its memory.
        self.limit =
            if self.is_short { 1 } else { (self.limit + 1).min(self.jobs).min(fitting).max(1) };
        self.shortage = next_bytes.filter(|_| running >= self.limit).map(|next_bytes| {
            shortage.unwrap_or(Shortage::Free(
                next_bytes.saturating_add(unallocated_bytes + supply.floor_bytes),
            ))
        });
    }

    /// A shortage ends only at twice the memory and half the stalls at which it began, so that the limit does not flap.
    fn find_shortage(&self, supply: Supply) -> Option<Shortage> {
        if supply.is_short(if self.is_short { supply.floor_bytes } else { 0 }) {
            return Some(Shortage::Free(2 * supply.floor_bytes));
        }
        let still_stalls = self.is_short && supply.stalled_percent >= STALLED_PERCENT / 2;
        (supply.is_stalled() || still_stalls).then_some(Shortage::Stalls)
    }

    /// The most commands to run at once.
    pub fn places(&self) -> usize {
        self.limit
    }

    /// Whether the machine is short of memory.
    pub fn is_braking(&self) -> bool {
        self.is_short
    }

    /// Why a command that is otherwise ready cannot start.
    pub fn shortage(&self) -> Option<Shortage> {
        self.shortage
    }

    /// For how long there was a [shortage](Self::shortage) in all.
    pub fn delay(&self) -> Duration {
        self.delay
    }
}

impl std::fmt::Display for Shortage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Free(bytes) => write!(f, "until {} are free", tripod_text::units::Size(*bytes)),
            Self::Stalls => f.write_str("until memory pressure drops"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rules::Readings;
    use crate::rules::tests::{MIB, available, runs};

    const TICK: Duration = Duration::from_millis(100);

    /// A machine on which 1,000 MiB were available, so that the floor is 100 MiB.
    fn throttle(jobs: usize) -> Throttle {
        Throttle::new(NonZeroUsize::new(jobs).unwrap(), 800 * MIB)
    }

    impl Throttle {
        /// How many commands may run after an update with these running ones.
        fn see(&mut self, readings: Readings, running: &[Entry], next_mib: Option<u64>) -> usize {
            let ledger = LedgerView::new(
                running.to_vec(),
                Readings { now: self.updated + TICK, ..readings },
            );
            self.update(&ledger, running.len(), next_mib.map(|mib| mib * MIB));
            self.limit
        }
    }

    #[test]
    fn the_floor_fits_the_machine() {
        let floor_mib = |budget_mib| available(0).supply(0, budget_mib * MIB).floor_bytes / MIB;
        assert_eq!([80, 640, 16_000, 400_000].map(floor_mib), [32, 80, 2000, 4096]);
    }

    #[test]
    fn a_short_machine_runs_one_at_a_time_until_there_is_plenty() {
        let mut throttle = throttle(4);
        let mut see = |mib| throttle.see(available(mib), &[runs(1, 0, 0)], Some(0));
        assert_eq!([100, 99, 199].map(&mut see), [4, 1, 1]);
        assert_eq!([200; 4].map(&mut see), [2, 3, 4, 4]);
        assert_eq!((throttle.shortage(), throttle.delay()), (None, 2 * TICK));
        throttle.see(available(99), &[runs(1, 0, 0)], Some(0));
        assert_eq!(throttle.shortage(), Some(Shortage::Free(200 * MIB)));
    }

    #[test]
    fn a_machine_that_stalls_is_short_whatever_is_free() {
        let mut throttle = throttle(4);
        let places = [9, 10, 5, 4].map(|stalled_percent| {
            throttle.see(Readings { stalled_percent, ..available(900) }, &[runs(1, 0, 0)], Some(0))
        });
        assert_eq!(places, [4, 1, 1, 2]);
    }

    #[test]
    fn no_more_commands_start_than_fit_by_their_known_needs() {
        let mut throttle = throttle(8);
        assert_eq!(throttle.see(available(1000), &[], Some(300)), 3);
        assert_eq!(throttle.shortage(), None);
        let just_begun = [runs(1, 300, 100), runs(2, 300, 0), runs(3, 300, 0)];
        assert_eq!(throttle.see(available(900), &just_begun, Some(300)), 3);
        assert_eq!(throttle.shortage(), Some(Shortage::Free(1200 * MIB)));
        assert_eq!(throttle.see(available(900), &just_begun, None), 4, "the cap holds the next up");
        assert_eq!(throttle.shortage(), None);
        assert_eq!(throttle.see(available(900), &[], Some(5000)), 1, "one always may");
        assert_eq!(throttle.shortage(), None);
    }
}
