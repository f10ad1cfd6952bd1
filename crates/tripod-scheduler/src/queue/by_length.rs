//! Tasks in order of expected length, and of arrival where that is similar.
//!
//! The shortest task is found from the set of lengths in use, the oldest from the first task of
//! each length. So both searches cost the same for ten tasks and for a million.

use tripod_model::Magnitude;

use super::NEVER;
use super::arrivals::Arrivals;
use super::slots::Slots;

/// A task can overtake the oldest task only if it is expected to take at most half as long, which
/// is this many steps of length. Otherwise small changes of a mean would let newer tasks overtake
/// older tasks of the same kind, without any gain.
const OVERTAKE_STEPS_MIN: usize = 4;

/// A sort key that is greater than the queueing time of every task.
const LAST: (u64, u32) = (NEVER, u32::MAX);

#[derive(Debug)]
pub(super) struct ByLength {
    queues: [Option<Box<Arrivals>>; Magnitude::COUNT],
    /// When the first task of each length was queued, and its number among the tasks that were
    /// queued at the same time.
    firsts: [(u64, u32); Magnitude::COUNT],
    /// A bit for each length that has tasks.
    occupied: u128,
}

impl Default for ByLength {
    fn default() -> Self {
        Self {
            queues: [const { None }; Magnitude::COUNT],
            firsts: [LAST; Magnitude::COUNT],
            occupied: 0,
        }
    }
}

impl ByLength {
    pub(super) fn is_empty(&self) -> bool {
        self.occupied == 0
    }

    /// Appends a task to the queue of its length, and returns its ticket.
    pub(super) fn push(&mut self, slot: u32, length: Magnitude, queued: (u64, u32)) -> u32 {
        let index = length.index();
        let queue = self.queues[index].get_or_insert_default();
        let ticket = queue.push(slot, queued.0.max(queue.latest_ns()));
        if self.occupied & (1 << index) == 0 {
            self.occupied |= 1 << index;
            self.firsts[index] = queued;
        }
        ticket
    }

    pub(super) fn remove<P>(&mut self, slots: &mut Slots<P>, length: Magnitude, ticket: u32) {
        let index = length.index();
        let Some(queue) = &mut self.queues[index] else { return };
        queue.leave(ticket, |slot, ticket| slots[slot].ticket = ticket);
        match queue.first() {
            Some(first) => self.firsts[index] = slots[first].queued(),
            None => {
                self.occupied &= !(1 << index);
                self.firsts[index] = LAST;
            }
        }
    }

    /// Returns the shortest task, or the oldest if it was queued before `late_ns` or is expected to
    /// take only a little longer. With a `late_ns` of 0 the result is always the shortest.
    pub(super) fn first(&self, late_ns: u64) -> Option<u32> {
        let shortest = self.occupied.trailing_zeros() as usize;
        let (oldest, queued_ns) = self.oldest()?;
        let lead = if late_ns == 0 { 0 } else { OVERTAKE_STEPS_MIN };
        let is_passed = queued_ns >= late_ns && oldest >= shortest + lead;
        let next = if is_passed { shortest } else { oldest };
        self.queues[next].as_ref()?.first()
    }

    /// Returns the length of the oldest task, and when that task was queued.
    fn oldest(&self) -> Option<(usize, u64)> {
        let mut oldest = None;
        let mut first = LAST;
        let mut rest = self.occupied;
        while rest != 0 {
            let index = rest.trailing_zeros() as usize;
            rest &= rest - 1;
            if self.firsts[index] < first {
                (oldest, first) = (Some(index), self.firsts[index]);
            }
        }
        Some((oldest?, first.0))
    }

    /// Returns how many tasks were queued before `queued` and are expected to take longer than
    /// `length`. Without a `length`, because the task is not queued any more, all lengths count.
    pub(super) fn passed<P>(
        &self,
        slots: &Slots<P>,
        length: Option<Magnitude>,
        queued: (u64, u32),
    ) -> u64 {
        let longer = length.map_or(0, |length| length.index() + 1);
        let queues = self.queues[longer..].iter().flatten();
        queues.map(|queue| queue.count_while(|slot| slots[slot].queued() < queued)).sum()
    }

    /// Returns how many tasks are expected to take less time than this task, or equally long and
    /// arrived earlier.
    pub(super) fn before(&self, length: Magnitude, ticket: u32) -> u64 {
        let shorter = self.queues[..length.index()].iter().flatten();
        let shorter: usize = shorter.map(|queue| queue.len()).sum();
        let queue = self.queues[length.index()].as_ref();
        shorter as u64 + queue.map_or(0, |queue| queue.before(ticket))
    }
}
