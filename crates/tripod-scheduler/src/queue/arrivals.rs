//! Tasks in order of arrival.
//!
//! A task gets the next ticket, and can leave from any place. Slots are stored side by side, so the
//! next tasks are known in advance, and a task that leaves touches no other task. The structure
//! guarantees that
//!
//! - finding the first task, joining and leaving cost O(1);
//! - counting the tasks before another one costs O(tickets / 1024);
//! - a task that leaves from the middle leaves a gap, and gaps are closed when there are more of
//!   them than tasks.

use std::collections::VecDeque;

use super::slots::NONE;

const BLOCK_BITS: u32 = 10;
const BLOCK: usize = 1 << BLOCK_BITS;

/// Gaps are the places of tasks that have left from the middle of the queue. Once there are this
/// many more gaps than tasks, the tasks are moved together.
const GAPS_FREE: usize = 4 * BLOCK;

#[derive(Debug)]
struct Block {
    /// The task's slot for each ticket of this block; [`NONE`] for tasks that have left.
    slots: [u32; BLOCK],
    /// How many tickets of this block are gaps, left by tasks that have gone while an earlier task
    /// remains.
    gaps: usize,
}

/// A queue of tasks in order of arrival. It is empty by default.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// The blocks of tickets, beginning with the block that contains the ticket `first`.
    blocks: VecDeque<Box<Block>>,
    /// The ticket of the first task, if there is one. Tickets may wrap.
    first: u32,
    /// How many tickets there are from the first task to the last.
    tickets: usize,
    /// How many of these tickets are gaps.
    gaps: usize,
    /// An emptied block that is kept for reuse.
    spare: Option<Box<Block>>,
    latest_ns: u64,
}

impl Arrivals {
    pub(super) fn len(&self) -> usize {
        self.tickets - self.gaps
    }

    /// Returns when the latest task joined, even if it has left.
    #[inline]
    pub(super) fn latest_ns(&self) -> u64 {
        self.latest_ns
    }

    #[inline]
    pub(super) fn first(&self) -> Option<u32> {
        (self.tickets > 0).then(|| self.slot(0))
    }

    /// Returns the task that is `ahead` tickets behind the first, if there is such a task.
    #[inline]
    pub(super) fn soon(&self, ahead: usize) -> Option<u32> {
        (self.tickets > ahead).then(|| self.slot(ahead)).filter(|slot| *slot != NONE)
    }

    /// Appends a task, and returns its ticket. `now` must not be less than
    /// [`latest_ns`](Self::latest_ns).
    #[inline]
    pub(super) fn push(&mut self, slot: u32, now: u64) -> u32 {
        let (block, place) = self.place(self.tickets);
        if block == self.blocks.len() {
            let empty = || Box::new(Block { slots: [NONE; BLOCK], gaps: 0 });
            self.blocks.push_back(self.spare.take().unwrap_or_else(empty));
        }
        self.blocks[block].slots[place] = slot;
        self.latest_ns = now;
        self.tickets += 1;
        self.first.wrapping_add(self.tickets as u32 - 1)
    }

    /// Takes out the task with this ticket. If there are many gaps, the others get new tickets:
    /// `renew` is called with each slot and its ticket.
    #[inline]
    pub(super) fn leave(&mut self, ticket: u32, renew: impl FnMut(u32, u32)) {
        let index = self.index(ticket);
        if index == 0 {
            self.drop_first();
            return self.skip_gaps();
        }
        let (block, place) = self.place(index);
        let block = &mut *self.blocks[block];
        debug_assert_ne!(block.slots[place], NONE, "ticket {ticket} has left before");
        block.slots[place] = NONE;
        block.gaps += 1;
        self.gaps += 1;
        if self.gaps > self.len() + GAPS_FREE {
            self.remove_gaps(renew);
        }
    }

    /// Takes out the first task.
    #[inline]
    pub(super) fn pop(&mut self) -> Option<u32> {
        let first = self.first()?;
        self.drop_first();
        self.skip_gaps();
        Some(first)
    }

    #[inline]
    fn skip_gaps(&mut self) {
        while self.gaps > 0 && self.tickets > 0 && self.slot(0) == NONE {
            self.blocks[0].gaps -= 1;
            self.gaps -= 1;
            self.drop_first();
        }
    }

    #[inline]
    fn drop_first(&mut self) {
        self.first = self.first.wrapping_add(1);
        self.tickets -= 1;
        if self.first.is_multiple_of(BLOCK as u32) {
            self.spare = self.blocks.pop_front();
        }
    }

    #[cold]
    fn remove_gaps(&mut self, mut renew: impl FnMut(u32, u32)) {
        let members: Vec<u32> = (0..self.tickets).map(|index| self.slot(index)).collect();
        let latest_ns = self.latest_ns;
        *self = Self::default();
        for slot in members.into_iter().filter(|slot| *slot != NONE) {
            renew(slot, self.push(slot, latest_ns));
        }
    }

    /// Returns how many tasks are before the one with this ticket.
    pub(super) fn before(&self, ticket: u32) -> u64 {
        self.members_before(self.index(ticket))
    }

    /// Returns how many tasks are before the first task for which `is_before` is false. `is_before`
    /// must be true for all earlier tasks, and false for all later tasks.
    pub(super) fn count_while(&self, is_before: impl Fn(u32) -> bool) -> u64 {
        let mut low = 0;
        let mut high = self.tickets;
        while low < high {
            let middle = low.midpoint(high);
            let member = (middle..high).find(|index| self.slot(*index) != NONE);
            match member {
                Some(index) if is_before(self.slot(index)) => low = index + 1,
                _ => high = middle,
            }
        }
        self.members_before(low)
    }

    fn members_before(&self, index: usize) -> u64 {
        let (block, place) = self.place(index);
        let whole: usize = self.blocks.range(..block).map(|block| block.gaps).sum();
        // Places before the first task do not count as gaps.
        let begin = if block == 0 { self.place(0).1 } else { 0 };
        let rest = self.blocks.get(block).map_or(0, |block| {
            block.slots[begin..place].iter().filter(|slot| **slot == NONE).count()
        });
        (index - whole - rest) as u64
    }

    #[inline]
    fn index(&self, ticket: u32) -> usize {
        ticket.wrapping_sub(self.first) as usize
    }

    /// Returns the block of the ticket that is `index` tickets behind the first, and its place
    /// within that block.
    #[inline]
    fn place(&self, index: usize) -> (usize, usize) {
        let place = self.first as usize % BLOCK + index;
        (place >> BLOCK_BITS, place % BLOCK)
    }

    #[inline]
    fn slot(&self, index: usize) -> u32 {
        let (block, place) = self.place(index);
        self.blocks[block].slots[place]
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Copy, Debug)]
    enum Step {
        Join(u32),
        /// This many tasks leave, starting at this position.
        Leave(usize, usize),
    }

    fn step() -> impl Strategy<Value = Step> {
        prop_oneof![
            (1..6000_u32).prop_map(Step::Join),
            (any::<usize>(), 1..6000_usize).prop_map(|(from, many)| Step::Leave(from, many)),
            (1..3000_usize).prop_map(|many| Step::Leave(0, many)),
        ]
    }

    /// A plain list of members. The slot and the time of each equal its number.
    #[derive(Default)]
    struct Plain {
        members: Vec<u32>,
        tickets: HashMap<u32, u32>,
        joined: u32,
    }

    fn check(arrivals: &Arrivals, plain: &Plain) {
        let members = &plain.members;
        assert_eq!((arrivals.len(), arrivals.first()), (members.len(), members.first().copied()));
        for (rank, member) in members.iter().enumerate().step_by(97) {
            assert_eq!(arrivals.before(plain.tickets[member]), rank as u64);
            assert_eq!(arrivals.count_while(|slot| slot < *member), rank as u64);
        }
        assert_eq!(arrivals.count_while(|_| true), members.len() as u64);
    }

    #[test]
    fn who_stays_for_long_holds_no_memory_for_those_who_come_and_go() {
        let mut arrivals = Arrivals::default();
        let mut ticket = arrivals.push(0, 0);
        for slot in 1..1_000_000 {
            let joined = arrivals.push(slot, 0);
            arrivals.leave(joined, |slot, new| {
                assert_eq!(slot, 0);
                ticket = new;
            });
        }
        assert_eq!((arrivals.len(), arrivals.first(), arrivals.before(ticket)), (1, Some(0), 0));
        assert!(arrivals.blocks.len() <= GAPS_FREE / BLOCK + 1, "{} blocks", arrivals.blocks.len());
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]
        #[test]
        #[ignore = "slow"]
        fn members_and_ranks_are_those_of_a_plain_list(
            first in prop_oneof![Just(0), Just(u32::MAX - 2000)],
            steps in prop::collection::vec(step(), 1..30),
        ) {
            let mut arrivals = Arrivals { first, ..Arrivals::default() };
            let mut plain = Plain::default();
            for step in steps {
                match step {
                    Step::Join(many) => {
                        for slot in plain.joined..plain.joined + many {
                            plain.tickets.insert(slot, arrivals.push(slot, u64::from(slot)));
                            plain.members.push(slot);
                        }
                        plain.joined += many;
                    }
                    Step::Leave(from, many) => {
                        let from = from % plain.members.len().max(1);
                        let end = plain.members.len().min(from + many);
                        for slot in plain.members.drain(from..end) {
                            let ticket = plain.tickets[&slot];
                            arrivals.leave(ticket, |slot, new| _ = plain.tickets.insert(slot, new));
                        }
                    }
                }
                check(&arrivals, &plain);
            }
        }
    }
}
