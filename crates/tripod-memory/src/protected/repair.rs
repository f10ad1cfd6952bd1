//! Finds and repairs damage in a copy of a stripe.
//!
//! This code is pure, and owns the bytes and checksums that are passed to it. A result counts only
//! if it matches the block's checksum, so damage is never replaced by other wrong bytes.

use std::mem::replace;

use super::checksum::{ChecksumCopies, SECTOR_BYTES, SECTORS};
use super::parity::{self, Lost};
use super::{BLOCK_BYTES, Block, Shape};

/// A copy of all members of a stripe: data, then P and Q if they exist.
#[derive(Debug)]
pub(super) struct Stripe {
    pub(super) shape: Shape,
    pub(super) blocks: Vec<Block>,
    pub(super) checksums: Vec<ChecksumCopies>,
    /// Data that is permanently lost: it counts as zeroes in parity, so that the other blocks stay
    /// protected.
    pub(super) lost: Members,
}

/// A set of members of a stripe, one bit each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Members(pub(super) u64);

impl Members {
    pub(super) fn has(self, member: usize) -> bool {
        self.0 >> member & 1 == 1
    }

    pub(super) fn count(self) -> u64 {
        u64::from(self.0.count_ones())
    }

    pub(super) fn iter(self) -> impl Iterator<Item = usize> {
        (0..64).filter(move |&member| self.has(member))
    }

    pub(super) fn remove(&mut self, member: usize) {
        self.0 &= !(1 << member);
    }

    fn insert(&mut self, member: usize) {
        self.0 |= 1 << member;
    }

    fn without(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }
}

impl FromIterator<usize> for Members {
    fn from_iter<I: IntoIterator<Item = usize>>(members: I) -> Self {
        members.into_iter().fold(Self::default(), |mut all, member| {
            all.insert(member);
            all
        })
    }
}

/// The result of a repair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RepairOutcome {
    /// Members whose bytes were damaged.
    pub(super) damaged: Members,
    /// The damaged members that were repaired in the pool's memory, and not only in a copy.
    pub(super) repaired: Members,
    /// The damaged members that could not be repaired. All of them are data blocks.
    pub(super) left: Members,
}

impl RepairOutcome {
    /// Removes a member from all three sets.
    pub(super) fn forget(&mut self, member: usize) {
        for members in [&mut self.damaged, &mut self.repaired, &mut self.left] {
            members.remove(member);
        }
    }
}

impl Stripe {
    /// Repairs as much as possible. Afterwards parity always matches the data.
    pub(super) fn repair(&mut self) -> RepairOutcome {
        let is_damaged = |&member: &usize| !self.checksums[member].accept(&self.blocks[member]);
        let mut damaged: Members = (0..self.blocks.len()).filter(is_damaged).collect();
        let lost = self.lost;
        let found = self.take_out(lost);
        let mut left = damaged.without(lost);
        self.repair_members(&mut left);
        for (member, block) in found {
            self.blocks[member] = block;
        }
        let is_data = Members((1 << self.shape.data) - 1);
        self.lost = Members((left.0 | lost.0 & damaged.0) & is_data.0);
        let changed = self.renew_parity();
        if self.lost == lost {
            // No data was newly lost or restored, so a parity block that had to change was damaged,
            // even if it matched its checksums.
            damaged.0 |= changed.0;
        }
        RepairOutcome { damaged, repaired: damaged.without(self.lost), left: self.lost }
    }

    /// Replaces `members` with zeroes; returns their old contents.
    fn take_out(&mut self, members: Members) -> Vec<(usize, Block)> {
        let take_out = |member: usize| replace(&mut self.blocks[member], [0; BLOCK_BYTES]);
        members.iter().zip(members.iter().map(take_out)).collect()
    }

    /// Repairs members in `left`, first by parity, then by correcting single flipped bits. Each
    /// repaired block may allow repairing another one, so this repeats while there is progress.
    fn repair_members(&mut self, left: &mut Members) {
        let p = Members(1 << self.shape.data);
        while *left != Members::default() {
            let before = *left;
            // P may be wrong although it matches its checksums; Q alone can restore one block.
            for distrusted in [Members::default(), p] {
                self.restore(left, distrusted, |checksums, block| checksums.damaged_sectors(block));
                // The sector sums of a stale block match its bytes, so it has to be restored as a
                // whole.
                self.restore(left, distrusted, |_, _| u8::MAX);
            }
            self.correct_bit_flip(left);
            self.restore_by_agreement(left);
            if *left == before {
                break;
            }
        }
    }

    /// Recomputes the sectors in `lost` from parity, column by column and without using members in
    /// `distrusted`. Keeps the blocks that are correct afterwards.
    fn restore(
        &mut self,
        left: &mut Members,
        distrusted: Members,
        lost: impl Fn(&ChecksumCopies, &Block) -> u8,
    ) {
        if self.shape.parity == 0 || left.0 == 0 {
            return;
        }
        let lost: Vec<(usize, u8)> = left
            .iter()
            .map(|member| (member, lost(&self.checksums[member], &self.blocks[member])))
            .collect();
        let touched = Members(left.0 | distrusted.0);
        let before: Vec<_> = touched.iter().map(|member| (member, self.blocks[member])).collect();
        for sector in 0..SECTORS {
            let members = lost.iter().filter(|(_, sectors)| sectors >> sector & 1 == 1);
            let members: Members = members.map(|(member, _)| *member).collect();
            if members != Members::default() {
                self.restore_sector(sector, Members(members.0 | distrusted.0));
            }
        }
        for (member, before) in before {
            if self.checksums[member].accept(&self.blocks[member]) {
                left.remove(member);
            } else {
                self.blocks[member] = before;
            }
        }
    }

    fn restore_sector(&mut self, sector: usize, members: Members) {
        let Shape { data, parity } = self.shape;
        let start = sector * SECTOR_BYTES;
        let mut column: Vec<&mut [u8]> =
            self.blocks.iter_mut().map(|block| &mut block[start..start + SECTOR_BYTES]).collect();
        // If too many are lost, the block is unchanged and not accepted.
        let _is_restored = Lost { members: members.0, data, parity }.restore(&mut column);
    }

    fn correct_bit_flip(&mut self, left: &mut Members) {
        for member in left.iter() {
            if let Some(repaired) = self.checksums[member].correct_bit_flip(&self.blocks[member]) {
                self.blocks[member] = *repaired;
                left.remove(member);
            }
        }
    }

    /// Restores a single block that matches no checksum, such as a stale one with stale sums, from
    /// P if Q gives the same result.
    fn restore_by_agreement(&mut self, left: &mut Members) {
        if left.count() != 1 || self.shape.parity < 2 {
            return;
        }
        let before = self.blocks.clone();
        (0..SECTORS).for_each(|sector| self.restore_sector(sector, *left));
        if self.renew_parity() == Members::default() {
            *left = Members::default();
        } else {
            self.blocks = before;
        }
    }

    /// Recomputes parity from the data; returns the members that were wrong.
    fn renew_parity(&mut self) -> Members {
        let Shape { data, parity } = self.shape;
        if parity == 0 {
            return Members::default();
        }
        let zeroes = [0; BLOCK_BYTES];
        let counted = |member| if self.lost.has(member) { &zeroes } else { &self.blocks[member] };
        let mut p = [0; BLOCK_BYTES];
        let mut q = [0; BLOCK_BYTES];
        parity::encode(&(0..data).map(counted).collect::<Vec<_>>(), &mut p, &mut q);
        let mut changed = Members::default();
        for (member, right) in (data..data + parity).zip([p, q]) {
            if self.blocks[member] != right {
                self.blocks[member] = right;
                changed.insert(member);
            }
        }
        changed
    }
}

#[cfg(test)]
#[cfg(not(loom))]
mod tests;
