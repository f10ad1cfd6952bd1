//! The memory of a pool's blocks and checksums.
//!
//! ```text
//! lane 0   data 0 of stripe 0, 1, 2 ...   | unused up to 2 MiB and a page
//! lane 1   data 1 of stripe 0, 1, 2 ...   |
//! ...      ...
//! lane 17  Q of stripe 0, 1, 2 ...        |
//! sums     of all members of stripe 0, 1, 2 ..., three times, as far apart
//! ```
//!
//! A *lane* holds the same member of every stripe. Members of a stripe are more than 2 MiB apart, so no huge page
//! contains two of them. The page between lanes keeps the members of a stripe from using the same cache sets. The
//! system mostly assigns physical pages in the order in which they are touched, so the pages are first touched lane by
//! lane. Unused memory is never touched and only costs address space.
#![allow(unsafe_code, reason = "several threads access manually mapped memory")]

use std::ptr::NonNull;

use super::checksum::Sums;
use super::{BLOCK_BYTES, Block, Shape};
use crate::sys::lost_pages::{Watch, Watched};
use crate::sys::{self, Base, REGION_ALIGN, page_bytes};

/// The number of copies of the checksums.
pub(super) const CHECKSUM_COPIES: usize = 3;

#[derive(Debug)]
pub(super) struct Pages {
    base: Base,
    lanes: usize,
    stripes: usize,
    /// The distance in bytes between two lanes. `sums_stride` is the distance between two tables of checksums.
    lane_stride: usize,
    sums_stride: usize,
    len: usize,
    /// Present if pages that the hardware has lost are replaced. A replacement can happen at any time, so blocks cannot
    /// be borrowed then.
    watched: Option<Watched>,
}

impl Pages {
    /// Maps zeroed memory for this number of stripes; `None` if the system refuses.
    pub(super) fn new(shape: Shape, stripes: usize, survives_poison: bool) -> Option<Self> {
        let lanes = shape.members();
        let stride = |bytes: usize| bytes.next_multiple_of(REGION_ALIGN) + page_bytes();
        let lane_stride = stride(stripes * BLOCK_BYTES);
        let sums_stride = stride(lanes * stripes * size_of::<Sums>());
        let len = lanes * lane_stride + CHECKSUM_COPIES * sums_stride;
        let base = Base::new(sys::map(len)?);
        let watched = survives_poison.then(|| Watched::new(base.get().addr().get(), len));
        let pages = Self { base, lanes, stripes, lane_stride, sums_stride, len, watched };
        for lane in 0..lanes {
            for stripe in 0..stripes {
                // SAFETY: nothing else refers to the memory yet.
                unsafe { pages.block(stripe, lane).cast::<u8>().write_volatile(0) };
            }
        }
        Some(pages)
    }

    /// The bytes that a pool with this shape and number of stripes touches, and that are therefore resident.
    pub(super) fn resident_bytes(shape: Shape, stripes: usize) -> usize {
        let members = shape.members() * stripes;
        shape.members() * (stripes * BLOCK_BYTES).next_multiple_of(page_bytes())
            + CHECKSUM_COPIES * (members * size_of::<Sums>()).next_multiple_of(page_bytes())
    }

    #[inline]
    pub(super) fn block(&self, stripe: usize, lane: usize) -> NonNull<Block> {
        assert!(stripe < self.stripes && lane < self.lanes);
        let offset = lane * self.lane_stride + stripe * BLOCK_BYTES;
        // SAFETY: the check above keeps it within the lane, and so within the mapping.
        unsafe { self.base.get().add(offset) }.cast()
    }

    #[inline]
    pub(super) fn sums(&self, copy_index: usize, stripe: usize, lane: usize) -> NonNull<Sums> {
        assert!(copy_index < CHECKSUM_COPIES && stripe < self.stripes && lane < self.lanes);
        let offset = self.lanes * self.lane_stride
            + copy_index * self.sums_stride
            + (stripe * self.lanes + lane) * size_of::<Sums>();
        // SAFETY: within the table, as above.
        unsafe { self.base.get().add(offset) }.cast()
    }

    /// Moves a block to new, zeroed memory, and makes its old page inaccessible until the process ends. Returns false,
    /// and changes nothing, if the system does not support that or if one page holds several blocks.
    ///
    /// # Safety
    /// No other thread accesses the block.
    pub(super) unsafe fn replace(&self, stripe: usize, lane: usize) -> bool {
        // SAFETY: the block is a whole page, to which the caller has exclusive access.
        page_bytes() == BLOCK_BYTES && unsafe { sys::retire_page(self.block(stripe, lane).cast()) }
    }

    /// The stripe and lane of the block at an address; `None` if there is none.
    pub(super) fn place_of(&self, address: usize) -> Option<(usize, usize)> {
        let offset = address.checked_sub(self.base.get().addr().get())?;
        let lane = offset / self.lane_stride;
        let stripe = offset % self.lane_stride / BLOCK_BYTES;
        (lane < self.lanes && stripe < self.stripes).then_some((stripe, lane))
    }

    #[inline]
    pub(super) fn survives_poison(&self) -> bool {
        self.watched.is_some()
    }

    /// Announces that this thread copies from the pages and checks the copy. Lost pages are replaced meanwhile, if
    /// the pool supports that.
    #[inline]
    pub(super) fn watch(&self) -> Option<Watch<'_>> {
        self.watched.as_ref().map(Watched::watch)
    }

    /// The addresses of lost pages that were replaced since the last call.
    pub(super) fn take_replaced(&self) -> impl Iterator<Item = usize> {
        self.watched.iter().flat_map(Watched::take_replaced)
    }
}

impl Drop for Pages {
    fn drop(&mut self) {
        // SAFETY: it came from `map` with this length, and all references into it borrow from `self`.
        unsafe { sys::unmap(self.base.get(), self.len) };
    }
}
