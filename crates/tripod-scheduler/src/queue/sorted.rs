//! An ordered set that can count the members before a given one.
//!
//! Members are stored in blocks, so inserting or removing one moves at most a few hundred others.
//! Counting adds up whole blocks.

use std::collections::VecDeque;

/// The maximum number of members in a block. A larger block is split.
const BLOCK_MAX: usize = 256;

#[derive(Debug)]
pub(super) struct Sorted<T> {
    /// The members, in blocks. No block is empty, and all members of a block are less than the
    /// members of the next block.
    blocks: VecDeque<VecDeque<T>>,
}

impl<T> Default for Sorted<T> {
    fn default() -> Self {
        Self { blocks: VecDeque::new() }
    }
}

impl<T: Ord + Copy> Sorted<T> {
    pub(super) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    pub(super) fn first(&self) -> Option<T> {
        self.blocks.front()?.front().copied()
    }

    /// Returns the block that contains `member`, or would contain it.
    fn block_of(&self, member: &T) -> usize {
        self.blocks.partition_point(|block| block.back() < Some(member))
    }

    /// Adds a member that is not in the set yet.
    pub(super) fn insert(&mut self, member: T) {
        let number = self.block_of(&member).min(self.blocks.len().saturating_sub(1));
        let Some(block) = self.blocks.get_mut(number) else {
            return self.blocks.push_back(VecDeque::from([member]));
        };
        block.insert(block.partition_point(|other| *other < member), member);
        if block.len() > BLOCK_MAX {
            let upper = block.split_off(BLOCK_MAX / 2);
            self.blocks.insert(number + 1, upper);
        }
    }

    /// Removes a member that must be in the set.
    pub(super) fn remove(&mut self, member: T) {
        let number = self.block_of(&member);
        let block = &mut self.blocks[number];
        let removed = block.remove(block.partition_point(|other| *other < member));
        debug_assert!(removed == Some(member), "only members are removed");
        if block.is_empty() {
            self.blocks.remove(number);
        } else if block.len() < BLOCK_MAX / 8 {
            self.join_next(number);
        }
    }

    /// Merges a small block with the next one, if that leaves room for more.
    fn join_next(&mut self, number: usize) {
        let len = |number: usize| self.blocks.get(number).map_or(BLOCK_MAX, VecDeque::len);
        if len(number) + len(number + 1) <= BLOCK_MAX / 2
            && let Some(mut next) = self.blocks.remove(number + 1)
        {
            self.blocks[number].append(&mut next);
        }
    }

    /// Returns how many members are less than `limit`, which need not be a member.
    pub(super) fn rank(&self, limit: T) -> u64 {
        let number = self.block_of(&limit);
        let whole: usize = self.blocks.range(..number).map(VecDeque::len).sum();
        let part = self.blocks.get(number);
        (whole + part.map_or(0, |block| block.partition_point(|other| *other < limit))) as u64
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]
        #[test]
        #[ignore = "slow"]
        fn members_and_ranks_are_those_of_a_plain_set(
            steps in prop::collection::vec((any::<bool>(), 0..5_000_u32, 1..2_000_u32), 1..40),
        ) {
            let mut sorted = Sorted::default();
            let mut plain = BTreeSet::new();
            for (joins, first, count) in steps {
                // 7919 is prime, so the members come in an irregular order.
                for member in (0..count).map(|step| (first + step * 7919) % 5_000) {
                    if joins && plain.insert(member) {
                        sorted.insert(member);
                    } else if !joins && plain.remove(&member) {
                        sorted.remove(member);
                    }
                }
                prop_assert_eq!(sorted.first(), plain.first().copied());
                prop_assert!(sorted.blocks.iter().all(|block| (1..=BLOCK_MAX).contains(&block.len())));
                for limit in (0..5_000).step_by(97) {
                    prop_assert_eq!(sorted.rank(limit), plain.range(..limit).count() as u64);
                }
            }
            let members: Vec<u32> = sorted.blocks.into_iter().flatten().collect();
            prop_assert_eq!(members, plain.into_iter().collect::<Vec<_>>());
        }
    }
}
