//! The header in the first page of a region, which identifies the owner of its buffers.
//!
//! A region begins at a multiple of 2 MiB, and each buffer begins within its first 2 MiB. So the
//! address of a buffer is enough to find its header. The header is written once, before the first
//! buffer of the region is handed out.
#![allow(unsafe_code, reason = "the header is found from the address of a buffer")]

use std::ptr::NonNull;

use crate::accounting::layout::{HEADER_BYTES, header_of, region_of};
use crate::engine::Engine;
use crate::engine::pointers::EnginePtr;

/// Data that all buffers of a region share.
#[derive(Debug)]
#[repr(align(64))]
pub(crate) struct RegionHeader {
    engine: EnginePtr,
    /// The region's number in its arena.
    pub(crate) region: u32,
    /// The capacity of a buffer in bytes.
    pub(crate) capacity: usize,
}

const _: () = assert!(
    size_of::<RegionHeader>() == HEADER_BYTES && align_of::<RegionHeader>() == HEADER_BYTES
);

impl RegionHeader {
    pub(crate) fn new(engine: &Engine, region: u32, capacity: usize) -> Self {
        Self { engine: EnginePtr::new(engine), region, capacity }
    }

    /// The first byte of the region, for any pointer into its first 2 MiB.
    pub(crate) fn base(slot: NonNull<u8>) -> NonNull<u8> {
        NonNull::new(slot.as_ptr().map_addr(region_of)).expect("no region begins at address 0")
    }

    /// Writes the header of the region at `base`.
    ///
    /// # Safety
    /// `base` is the first byte of a region. Its first page is writable, and nothing else uses it.
    pub(crate) unsafe fn write(self, base: NonNull<u8>) {
        let place = base.as_ptr().map_addr(header_of);
        // SAFETY: the place is aligned and within the first page (proof
        // `header_is_in_the_first_page`). The caller guarantees that the page is writable and
        // unused.
        unsafe { place.cast::<Self>().write(self) };
    }

    /// The header of the region that `slot` is in.
    ///
    /// # Safety
    /// `slot` is the start of a buffer, and its region stays mapped while the result is used.
    #[inline(always)]
    pub(crate) unsafe fn of<'a>(slot: NonNull<u8>) -> &'a Self {
        let pointer = slot.as_ptr().map_addr(header_of);
        // SAFETY: a buffer begins within the first 2 MiB of its region: in a size class by proof
        // `large_slots_are_inside` and test `small_slots_are_inside`, and otherwise at
        // `first_slot`. So this is the place of `write` (proof `header_is_in_the_first_page`). The
        // header was written before the buffer was handed out, and is never written again.
        unsafe { &*pointer.cast::<Self>() }
    }

    /// The engine that the region belongs to.
    #[inline(always)]
    pub(crate) fn engine(&self) -> EnginePtr {
        self.engine
    }
}

#[cfg(test)]
mod tests;
