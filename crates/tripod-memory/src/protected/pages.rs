//! The memory of a pool's blocks and checksums, which [`Lanes`] lays out.
//!
//! The system mostly assigns physical pages in the order in which they are touched, so the pages
//! are first touched lane by lane. Unused memory is never touched and only costs address space.
#![allow(unsafe_code, reason = "several threads access manually mapped memory")]

use std::ptr::NonNull;

use super::checksum::BlockChecksums;
use super::lanes::{CHECKSUM_COPIES, Lanes, SUMS_BYTES};
use super::{BLOCK_BYTES, Block, Shape};
use crate::sys::lost_pages::{Watch, Watched};
use crate::sys::{self, Base, page_bytes};

const _: () =
    assert!(size_of::<BlockChecksums>() == SUMS_BYTES && align_of::<BlockChecksums>() <= 8);

#[derive(Debug)]
pub(super) struct Pages {
    base: Base,
    lanes: Lanes,
    /// Present if pages that the hardware has lost are replaced. A replacement can happen at any
    /// time, so blocks cannot be borrowed then.
    watched: Option<Watched>,
}

impl Pages {
    /// Maps zeroed memory for this number of stripes; `None` if the system refuses.
    pub(super) fn new(shape: Shape, stripes: usize, survives_poison: bool) -> Option<Self> {
        let lanes = Lanes::new(shape.members(), stripes, page_bytes());
        let len = lanes.len();
        let base = Base::new(sys::map(len)?);
        // SAFETY: a watch borrows the pages, so they stay mapped. The store lends no block of pages
        // that survive poison.
        let watched =
            survives_poison.then(|| unsafe { Watched::new(base.get().addr().get(), len) });
        let pages = Self { base, lanes, watched };
        for lane in 0..shape.members() {
            for stripe in 0..stripes {
                // SAFETY: nothing else refers to the memory yet.
                unsafe { pages.block(stripe, lane).cast::<u8>().write_volatile(0) };
            }
        }
        Some(pages)
    }

    /// The bytes that a pool with this shape and number of stripes touches, and that are therefore
    /// resident.
    pub(super) fn resident_bytes(shape: Shape, stripes: usize) -> usize {
        let members = shape.members() * stripes;
        shape.members() * (stripes * BLOCK_BYTES).next_multiple_of(page_bytes())
            + CHECKSUM_COPIES * (members * SUMS_BYTES).next_multiple_of(page_bytes())
    }

    #[inline]
    pub(super) fn block(&self, stripe: usize, lane: usize) -> NonNull<Block> {
        let offset = self.lanes.block(stripe, lane);
        // SAFETY: the offset is within the mapping (proof `blocks_are_apart_and_inside`).
        unsafe { self.base.get().add(offset) }.cast()
    }

    #[inline]
    pub(super) fn sums(
        &self,
        copy_index: usize,
        stripe: usize,
        lane: usize,
    ) -> NonNull<BlockChecksums> {
        let offset = self.lanes.sums(copy_index, self.lanes.member(stripe, lane));
        // SAFETY: the block's number is in range (proof `members_are_numbered_in_order`), so the
        // offset is within the mapping (proof `checksums_are_apart_and_inside`).
        unsafe { self.base.get().add(offset) }.cast()
    }

    /// Moves a block to new, zeroed memory, and makes its old page inaccessible until the process
    /// ends. Returns false, and changes nothing, if the system does not support that or if one page
    /// holds several blocks.
    ///
    /// # Safety
    /// No other thread accesses the block.
    pub(super) unsafe fn replace(&self, stripe: usize, lane: usize) -> bool {
        // SAFETY: the block is a whole page, to which the caller has exclusive access.
        page_bytes() == BLOCK_BYTES && unsafe { sys::retire_page(self.block(stripe, lane).cast()) }
    }

    /// The stripe and lane of the block at an address; `None` if there is none.
    pub(super) fn place_of(&self, address: usize) -> Option<(usize, usize)> {
        self.lanes.place_of(address.checked_sub(self.base.get().addr().get())?)
    }

    #[inline]
    pub(super) fn survives_poison(&self) -> bool {
        self.watched.is_some()
    }

    /// Announces that this thread copies from the pages and checks the copy. Lost pages are
    /// replaced meanwhile, if the pool supports that.
    #[inline]
    pub(super) fn watch(&self) -> Option<Watch<'_>> {
        // SAFETY: the store keeps a watch only in local variables, and runs no code of the user
        // meanwhile.
        self.watched.as_ref().map(|watched| unsafe { watched.watch() })
    }

    /// The addresses of lost pages that were replaced since the last call.
    pub(super) fn take_replaced(&self) -> impl Iterator<Item = usize> {
        self.watched.iter().flat_map(Watched::take_replaced)
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        // SAFETY: it came from `map` with this length, and all references into it borrow from
        // `self`.
        unsafe { sys::unmap(self.base.get(), self.lanes.len()) };
    }
}
