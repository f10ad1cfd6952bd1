//! The slots of the recent starts under a rate limit. Times are in microseconds.
//!
//! A slot lies at the time of its start, or an interval after the previous slot if that is later.
//! So slots form runs, and a burst of a million starts is one run. No slot is ever earlier than its
//! start, which is what keeps the limit.

use crate::codec::{Decode, DecodeError, Encode, record};

/// Beyond this number of runs, the two closest ones are joined.
const RUNS_MAX: usize = 32;

/// The runs of slots, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::table) struct Window(Vec<Run>);

/// Slots that are one interval apart. There is at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Run {
    first_us: u64,
    count: u64,
}

record!(Run { first_us, count });

impl Run {
    fn slot_us(self, index: u64, interval_us: u64) -> u64 {
        self.first_us.saturating_add(index.saturating_mul(interval_us))
    }

    /// Where the next slot of this run would be.
    fn end_us(self, interval_us: u64) -> u64 {
        self.slot_us(self.count, interval_us)
    }

    fn count_before(self, time_us: u64, interval_us: u64) -> u64 {
        time_us.saturating_sub(self.first_us).div_ceil(interval_us).min(self.count)
    }

    /// The slots from `index` on.
    fn rest(self, index: u64, interval_us: u64) -> Self {
        Self { first_us: self.slot_us(index, interval_us), count: self.count - index }
    }
}

impl Window {
    pub(super) fn of(first_us: u64, count: u64) -> Self {
        Self(vec![Run { first_us, count }])
    }

    pub(in crate::table) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The time of the slot after which there are `newer` more.
    pub(super) fn newest_but(&self, mut newer: u64, interval_us: u64) -> Option<u64> {
        for run in self.0.iter().rev() {
            match newer.checked_sub(run.count) {
                Some(rest) => newer = rest,
                None => return Some(run.slot_us(run.count - 1 - newer, interval_us)),
            }
        }
        None
    }

    pub(super) fn count_from(&self, time_us: u64, interval_us: u64) -> u64 {
        let counts = self.0.iter().map(|run| run.count - run.count_before(time_us, interval_us));
        counts.fold(0, u64::saturating_add)
    }

    pub(super) fn add(&mut self, now_us: u64, interval_us: u64) {
        match self.0.last_mut() {
            Some(last) if last.end_us(interval_us) >= now_us => {
                last.count = last.count.saturating_add(1)
            }
            _ => self.0.push(Run { first_us: now_us, count: 1 }),
        }
        self.tidy(interval_us);
    }

    pub(super) fn remove_before(&mut self, time_us: u64, interval_us: u64) {
        for run in &mut self.0 {
            *run = run.rest(run.count_before(time_us, interval_us), interval_us);
        }
        self.tidy(interval_us);
    }

    /// Removes the slot of a start at `started_us`. That slot is not known, but it is the first one
    /// from that time on, or a later one. All slots from `now_us` on are later than any start, so
    /// the last of them can go instead.
    pub(super) fn remove_one(&mut self, started_us: u64, now_us: u64, interval_us: u64) {
        let mut earlier =
            self.0.iter().map(|run| (*run, run.count_before(started_us, interval_us))).enumerate();
        let Some((place, (run, index))) = earlier.find(|(_, (run, count))| *count < run.count)
        else {
            return;
        };
        if run.slot_us(index, interval_us) >= now_us {
            self.0.last_mut().expect("a run was found").count -= 1;
        } else {
            self.0[place].count = index;
            self.0.insert(place + 1, run.rest(index + 1, interval_us));
        }
        self.tidy(interval_us);
    }

    pub(super) fn set_back(&mut self, by_us: u64) {
        self.0.iter_mut().for_each(|run| run.first_us = run.first_us.saturating_sub(by_us));
    }

    /// Drops the empty runs. If too many are left, moves one forward until it joins the next.
    fn tidy(&mut self, interval_us: u64) {
        self.0.retain(|run| run.count > 0);
        if self.0.len() > RUNS_MAX {
            let gap_us = |place: usize| {
                self.0[place + 1].first_us.saturating_sub(self.0[place].end_us(interval_us))
            };
            let delay = |place: &usize| gap_us(*place).saturating_mul(self.0[*place].count);
            let place = (0..self.0.len() - 1).min_by_key(delay).unwrap_or(0);
            self.0[place].first_us = self.0[place].first_us.saturating_add(gap_us(place));
            let next = self.0.remove(place + 1);
            self.0[place].count = self.0[place].count.saturating_add(next.count);
        }
    }
}

impl Encode for Window {
    fn encode(&self, out: &mut Vec<u8>) {
        self.0.encode(out);
    }
}

impl Decode for Window {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let runs = Some(Vec::<Run>::decode(input)?).filter(|all| all.iter().all(|it| it.count > 0));
        runs.map(Self).ok_or(DecodeError::Invalid("rate limit"))
    }
}
