//! Stripes in memory: reads, commits, scrubs and repairs them, from any number of threads.
//!
//! Whenever a stripe is not locked, P and Q match its committed data. So a commit never leaves the
//! other blocks unprotected. A commit copies the pool's data that it needs, checks the copies, and
//! uses only them, so a bit that flips meanwhile is not stored as correct data. Writers fill a
//! buffer beside the block until they commit.
//!
//! [`hold`](super::hold) defines who may access the memory. This module does not use budgets,
//! clocks or names.
#![allow(unsafe_code, reason = "memory that the lock of a stripe and the states of blocks guard")]

use std::mem::replace;
use std::ops::Deref;
use std::sync::PoisonError;

use super::checksum::{Binding, BlockChecksums, ChecksumCopies};
use super::hold::BlockLock;
use super::lanes::CHECKSUM_COPIES;
use super::pages::Pages;
use super::repair::{Members, RepairOutcome, Stripe};
use super::{BLOCK_BYTES, Block, Shape, parity};
use crate::sync::{AtomicU64, Mutex, MutexGuard, Ordering, Shadow};
use crate::sys::lost_pages::Watch;

#[cfg(all(test, loom))]
mod model;
#[cfg(all(test, not(loom)))]
mod tests;

#[derive(Debug)]
pub(super) struct Store {
    shape: Shape,
    /// A number that is unique among the pools of the process.
    number: u64,
    pages: Pages,
    /// One lock for each stripe, held to change the stripe or to read several of its blocks. It
    /// guards the set of lost data blocks, which count as zeroes in parity.
    locks: Box<[Mutex<Members>]>,
    /// The state of every member of every stripe.
    members: Box<[BlockState]>,
}

#[derive(Debug)]
struct BlockState {
    hold: BlockLock,
    generation: Generation,
    /// Stands for the block's bytes and checksums in a loom model.
    shadow: Shadow,
}

// SAFETY: a shadow is accessed according to `hold`, which loom checks.
#[cfg(loom)]
unsafe impl Sync for BlockState {}

/// The position of a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct BlockPosition {
    pub(super) stripe: usize,
    /// The member of the stripe: the data, then P, then Q.
    pub(super) lane: usize,
}

/// The right to use a block; there is one slot for each. Borrowing it allows reading the block, and
/// exclusive access allows writing, which the compiler checks.
#[derive(Debug)]
pub(super) struct Slot(BlockPosition);

impl Slot {
    /// Creates the slot for `place`. No other slot for the same place may exist.
    pub(super) fn new(place: BlockPosition) -> Self {
        Self(place)
    }

    pub(super) fn place(&self) -> BlockPosition {
        self.0
    }
}

impl Store {
    /// Maps memory for this number of zeroed stripes; `None` if the system refuses.
    pub(super) fn new(
        shape: Shape,
        stripes: usize,
        number: u64,
        survives_poison: bool,
    ) -> Option<Self> {
        let members = stripes * shape.members();
        let store = Self {
            shape,
            number,
            pages: Pages::new(shape, stripes, survives_poison)?,
            locks: (0..stripes).map(|_| Mutex::new(Members::default())).collect(),
            members: (0..members)
                .map(|_| BlockState {
                    hold: BlockLock::new(),
                    generation: Generation::new(),
                    shadow: Shadow::new(),
                })
                .collect(),
        };
        for stripe in 0..stripes {
            let _changes = store.lock(stripe);
            for lane in 0..shape.members() {
                store.put(BlockPosition { stripe, lane }, &[0; BLOCK_BYTES]);
            }
        }
        Some(store)
    }

    /// The bytes that such a store uses, including metadata.
    pub(super) fn bytes(shape: Shape, stripes: usize) -> usize {
        let books = size_of::<Mutex<Members>>() + shape.members() * size_of::<BlockState>();
        Pages::resident_bytes(shape, stripes) + books * stripes
    }

    pub(super) fn stripes(&self) -> usize {
        self.locks.len()
    }

    /// The addresses of a block and its checksums, for tests that damage them.
    pub(super) fn addresses(&self, place: BlockPosition) -> (usize, [usize; CHECKSUM_COPIES]) {
        let BlockPosition { stripe, lane } = place;
        let sums = |copy_index| self.pages.sums(copy_index, stripe, lane).addr().get();
        (self.pages.block(stripe, lane).addr().get(), std::array::from_fn(sums))
    }

    /// Returns the bytes of a block if they are correct: in place, or as a copy if pages can be
    /// replaced.
    #[inline]
    pub(super) fn read<'a>(&'a self, slot: &'a Slot) -> Option<Bytes<'a>> {
        if self.pages.survives_poison() {
            return self.read_copy(slot).map(|copy| Bytes::Copy(Box::new(copy)));
        }
        let place = slot.place();
        let shared = self.share(place);
        let binding = self.binding(place);
        // SAFETY: this thread is a reader of the block, which also allows reading its checksums.
        let first = unsafe { self.pages.sums(0, place.stripe, place.lane).as_ref() };
        let is_right = first.accepts(&shared, binding) || self.checksums(place).accept(&shared);
        is_right.then_some(Bytes::InPlace(shared))
    }

    /// Returns a copy of a block if the copy is correct.
    pub(super) fn read_copy(&self, slot: &Slot) -> Option<Block> {
        let _shared = self.share(slot.place());
        let _watch = self.pages.watch();
        self.copy_if_right(slot.place())
    }

    /// Adds a reader.
    #[inline]
    fn share(&self, place: BlockPosition) -> BlockReadGuard<'_> {
        while !self.member(place).hold.share() {
            // The block is being changed. Wait for the stripe's lock, which is held until the
            // change is complete.
            drop(self.lock(place.stripe));
        }
        BlockReadGuard { store: self, place }
    }

    /// Stores `block` in a slot and updates parity; returns damage that was found meanwhile.
    pub(super) fn commit(&self, slot: &mut Slot, block: &Block) -> RepairOutcome {
        let (mut lost, _watch) = self.lock(slot.place().stripe);
        self.release(slot);
        self.commit_locked(slot.place(), block, &mut lost)
    }

    /// Resets the count of a slot's readers to 0. The caller has exclusive access, so any reader
    /// that is still counted was leaked.
    pub(super) fn release(&self, slot: &mut Slot) {
        self.member(slot.place()).hold.forget_readers();
    }

    /// Writes a block and updates parity. The caller has locked the stripe and excluded readers.
    fn commit_locked(
        &self,
        place: BlockPosition,
        block: &Block,
        lost: &mut Members,
    ) -> RepairOutcome {
        let (mut change, mut parity, outcome) =
            self.old_parts(place, *lost).unwrap_or_else(|| self.repaired_parts(place, lost));
        // Parity changes by the difference between the old and the new block.
        parity::add_times(1, block, &mut change);
        for (index, (sum, weight)) in
            parity.iter_mut().zip([1, parity::weight(place.lane)]).enumerate()
        {
            parity::add_times(weight, &change, sum);
            self.put(BlockPosition { lane: self.shape.data + index, ..place }, sum);
        }
        self.put(place, block);
        lost.remove(place.lane);
        outcome
    }

    /// Returns the old block as it counts in parity, and the old parity blocks; `None` if any of
    /// them is damaged.
    fn old_parts(
        &self,
        place: BlockPosition,
        lost: Members,
    ) -> Option<(Block, Vec<Block>, RepairOutcome)> {
        let Shape { data, parity } = self.shape;
        let right = |lane| self.copy_if_right(BlockPosition { lane, ..place });
        let is_nothing = lost.has(place.lane) || parity == 0;
        let old = if is_nothing { [0; BLOCK_BYTES] } else { right(place.lane)? };
        let parity = (data..data + parity).map(right).collect::<Option<_>>()?;
        Some((old, parity, RepairOutcome::default()))
    }

    /// Repairs the stripe, and then returns the old block and the old parity blocks, as
    /// [`old_parts`](Self::old_parts) does.
    #[cold]
    fn repaired_parts(
        &self,
        place: BlockPosition,
        lost: &mut Members,
    ) -> (Block, Vec<Block>, RepairOutcome) {
        let (mut stripe, mut outcome) = self.repair_locked(place.stripe, lost);
        // The old bytes are about to be replaced, so their damage does not matter.
        outcome.forget(place.lane);
        let parity = stripe.blocks.split_off(self.shape.data);
        let old = if lost.has(place.lane) { [0; BLOCK_BYTES] } else { stripe.blocks[place.lane] };
        (old, parity, outcome)
    }

    /// Checks and repairs a whole stripe; returns a copy of the result, and the damage that was
    /// found.
    pub(super) fn repair(&self, stripe: usize) -> (Stripe, RepairOutcome) {
        let (mut lost, _watch) = self.lock(stripe);
        self.repair_locked(stripe, &mut lost)
    }

    /// Repairs a stripe that the caller has locked. A damaged block that is being read in place is
    /// left unchanged, and is repaired later.
    fn repair_locked(&self, stripe: usize, lost: &mut Members) -> (Stripe, RepairOutcome) {
        let places = (0..self.shape.members()).map(|lane| BlockPosition { stripe, lane });
        let mut copy = Stripe {
            shape: self.shape,
            blocks: places.clone().map(|place| self.copy(place)).collect(),
            checksums: places.clone().map(|place| self.checksums(place)).collect(),
            lost: *lost,
        };
        let mut outcome = copy.repair();
        let is_other_parity = replace(lost, copy.lost) != copy.lost;
        for place in places.filter(|place| !copy.lost.has(place.lane)) {
            let is_right = copy.checksums[place.lane].agree()
                && !outcome.damaged.has(place.lane)
                && !(is_other_parity && place.lane >= self.shape.data);
            if is_right {
                continue;
            }
            let hold = &self.member(place).hold;
            if hold.begin_change() {
                self.put(place, &copy.blocks[place.lane]);
                hold.end_change();
            } else {
                outcome.repaired.remove(place.lane);
            }
        }
        (copy, outcome)
    }

    /// Moves a block to other memory, and makes its old page inaccessible. False if the block is
    /// being read or damaged, or the system refuses.
    pub(super) fn replace_page(&self, place: BlockPosition) -> bool {
        let _changes = self.lock(place.stripe);
        let hold = &self.member(place).hold;
        if !hold.begin_change() {
            return false;
        }
        let is_replaced = self.copy_if_right(place).is_some_and(|block| {
            // SAFETY: the stripe is locked, and readers are excluded.
            let is_replaced = unsafe { self.pages.replace(place.stripe, place.lane) };
            if is_replaced {
                self.put(place, &block);
            }
            is_replaced
        });
        hold.end_change();
        is_replaced
    }

    /// The places of pages that were lost and replaced since the last call; `None` for a page with
    /// checksums.
    pub(super) fn take_replaced(&self) -> impl Iterator<Item = Option<BlockPosition>> {
        let place = |(stripe, lane)| BlockPosition { stripe, lane };
        self.pages.take_replaced().map(move |page| self.pages.place_of(page).map(place))
    }

    /// Writes a new generation of a block, and its checksums. The stripe is locked, and readers are
    /// excluded.
    fn put(&self, place: BlockPosition, block: &Block) {
        self.member(place).shadow.write();
        self.member(place).generation.advance();
        let sums = BlockChecksums::new(block, self.binding(place));
        // SAFETY: the caller excludes all other threads.
        unsafe { self.pages.block(place.stripe, place.lane).write(*block) };
        for copy_index in 0..CHECKSUM_COPIES {
            // SAFETY: as above; the same rules apply to a block's checksums.
            unsafe { self.pages.sums(copy_index, place.stripe, place.lane).write(sums) };
        }
    }

    fn copy_if_right(&self, place: BlockPosition) -> Option<Block> {
        let copy = self.copy(place);
        self.checksums(place).accept(&copy).then_some(copy)
    }

    /// Copies a block without checking it. The caller has locked the stripe, or is a reader of the
    /// block.
    fn copy(&self, place: BlockPosition) -> Block {
        self.member(place).shadow.read();
        // SAFETY: in both cases no thread changes it.
        unsafe { self.pages.block(place.stripe, place.lane).read() }
    }

    /// Copies a block's checksums. The caller has locked the stripe, or is a reader of the block.
    fn checksums(&self, place: BlockPosition) -> ChecksumCopies {
        self.member(place).shadow.read();
        let copies = std::array::from_fn(|copy_index| {
            // SAFETY: in both cases no thread changes them.
            unsafe { self.pages.sums(copy_index, place.stripe, place.lane).read() }
        });
        ChecksumCopies { copies, binding: self.binding(place) }
    }

    #[inline]
    fn binding(&self, place: BlockPosition) -> Binding {
        let index = self.index(place);
        Binding::new(self.number, index as u32, self.members[index].generation.get())
    }

    #[inline]
    fn index(&self, place: BlockPosition) -> usize {
        place.stripe * self.shape.members() + place.lane
    }

    #[inline]
    fn member(&self, place: BlockPosition) -> &BlockState {
        &self.members[self.index(place)]
    }

    /// Locks a stripe. While the result is held, the stripe can be read even if the hardware has
    /// lost its pages.
    fn lock(&self, stripe: usize) -> (MutexGuard<'_, Members>, Option<Watch<'_>>) {
        // Changes do not panic halfway, so a poisoned lock is safe to use.
        let guard = self.locks[stripe].lock().unwrap_or_else(PoisonError::into_inner);
        (guard, self.pages.watch())
    }
}

/// The bytes of a block, which were correct when they were checked.
#[derive(Debug)]
pub(super) enum Bytes<'a> {
    InPlace(BlockReadGuard<'a>),
    Copy(Box<Block>),
}

impl Deref for Bytes<'_> {
    type Target = Block;

    #[inline]
    fn deref(&self) -> &Block {
        match self {
            Self::InPlace(shared) => shared,
            Self::Copy(block) => block,
        }
    }
}

/// A block that is read in place. It cannot change while this exists.
#[derive(Debug)]
pub(super) struct BlockReadGuard<'a> {
    store: &'a Store,
    place: BlockPosition,
}

impl Deref for BlockReadGuard<'_> {
    type Target = Block;

    #[inline]
    fn deref(&self) -> &Block {
        self.store.member(self.place).shadow.read();
        // SAFETY: the block is not changed while this reader exists.
        unsafe { self.store.pages.block(self.place.stripe, self.place.lane).as_ref() }
    }
}

impl Drop for BlockReadGuard<'_> {
    #[inline]
    fn drop(&mut self) {
        self.store.member(self.place).hold.unshare();
    }
}

/// How often a block was written, by a commit or a repair, to detect stale contents. It has 21
/// bits, stored three times in one word, so that a majority corrects a flipped bit.
///
/// Changed only while readers are excluded, so [`BlockLock`](super::hold) orders the accesses.
#[derive(Debug)]
struct Generation(AtomicU64);

impl Generation {
    const BITS: u32 = 21;

    fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    #[inline]
    fn get(&self) -> u32 {
        let word = self.0.load(Ordering::Relaxed);
        let second = word >> Self::BITS;
        let third = word >> (2 * Self::BITS);
        let vote = word & second | second & third | word & third;
        vote as u32 & ((1 << Self::BITS) - 1)
    }

    fn advance(&self) {
        let next = u64::from(self.get() + 1) & ((1 << Self::BITS) - 1);
        let word = next | next << Self::BITS | next << (2 * Self::BITS);
        self.0.store(word, Ordering::Relaxed);
    }
}
