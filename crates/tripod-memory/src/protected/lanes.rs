//! Where the blocks and checksums of a pool are within its mapping.
//!
//! ```text
//! lane 0   data 0 of stripe 0, 1, 2 ...   | unused up to 2 MiB and a page
//! lane 1   data 1 of stripe 0, 1, 2 ...   |
//! ...      ...
//! lane 17  Q of stripe 0, 1, 2 ...        |
//! sums     of all members of stripe 0, 1, 2 ..., three times, as far apart
//! ```
//!
//! A *lane* holds the same member of every stripe. Members of a stripe are more than 2 MiB apart,
//! so no huge page contains two of them. The page between lanes keeps the members of a stripe from
//! using the same cache sets.
//!
//! The proofs in `xtask/verify/proofs` compile this file without its crate, so it imports only a
//! constant.

use crate::sys::REGION_ALIGN;

/// The bytes of a block: one page, which is the unit that hardware loses and a kernel can replace.
///
/// The size is smaller in a loom model, whose threads have little memory.
pub const BLOCK_BYTES: usize = if cfg!(loom) { 512 } else { 4096 };

/// The bytes of the checksums of one block.
pub(crate) const SUMS_BYTES: usize = 40;

/// The number of copies of the checksums.
pub(crate) const CHECKSUM_COPIES: usize = 3;

/// The widest stripe has 32 blocks of data and 2 of parity.
pub(crate) const LANES_MAX: usize = 34;

/// With more stripes, the number of a block would not fit into 32 bits.
pub(crate) const STRIPES_MAX: usize = u32::MAX as usize / LANES_MAX;

/// Places are in bytes from the start of the mapping.
#[derive(Debug)]
pub(crate) struct Lanes {
    lanes: usize,
    stripes: usize,
    /// The distance between two lanes.
    lane_stride: usize,
    /// The distance between two tables of checksums.
    sums_stride: usize,
}

impl Lanes {
    /// # Panics
    /// If there are more than [`LANES_MAX`] lanes or [`STRIPES_MAX`] stripes.
    pub(crate) fn new(lanes: usize, stripes: usize, page_bytes: usize) -> Self {
        assert!(lanes <= LANES_MAX && stripes <= STRIPES_MAX);
        let stride = |bytes: usize| bytes.next_multiple_of(REGION_ALIGN) + page_bytes;
        let lane_stride = stride(stripes * BLOCK_BYTES);
        let sums_stride = stride(lanes * stripes * SUMS_BYTES);
        Self { lanes, stripes, lane_stride, sums_stride }
    }

    /// The length of the mapping.
    pub(crate) fn len(&self) -> usize {
        self.lanes * self.lane_stride + CHECKSUM_COPIES * self.sums_stride
    }

    /// # Panics
    /// If there is no such block.
    #[inline]
    pub(crate) fn block(&self, stripe: usize, lane: usize) -> usize {
        assert!(stripe < self.stripes && lane < self.lanes);
        lane * self.lane_stride + stripe * BLOCK_BYTES
    }

    /// The number of blocks, with those of parity.
    pub(crate) fn members(&self) -> usize {
        self.lanes * self.stripes
    }

    /// The number of a block, counted stripe by stripe.
    ///
    /// # Panics
    /// If there is no such block.
    #[inline]
    pub(crate) fn member(&self, stripe: usize, lane: usize) -> usize {
        assert!(stripe < self.stripes && lane < self.lanes);
        stripe * self.lanes + lane
    }

    /// The checksums of the block with the number `member`.
    ///
    /// # Panics
    /// If there is no such copy or block.
    #[inline]
    pub(crate) fn sums(&self, copy_index: usize, member: usize) -> usize {
        assert!(copy_index < CHECKSUM_COPIES && member < self.members());
        self.lanes * self.lane_stride + copy_index * self.sums_stride + member * SUMS_BYTES
    }

    /// The stripe and lane of the block at `offset`; `None` if there is none.
    pub(crate) fn place_of(&self, offset: usize) -> Option<(usize, usize)> {
        let lane = offset / self.lane_stride;
        let stripe = offset % self.lane_stride / BLOCK_BYTES;
        (lane < self.lanes && stripe < self.stripes).then_some((stripe, lane))
    }
}
