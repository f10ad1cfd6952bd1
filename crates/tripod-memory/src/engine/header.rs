//! The header in the first page of a region, which identifies the owner of its buffers.
//!
//! A region begins at a multiple of [`REGION_ALIGN`], and each buffer begins within that many bytes, so the address
//! of a buffer is enough to find its header. The header is written once, before the first buffer of the region is
//! handed out.
//!
//! The header's position within the page depends on the region. At the same position in all pages, headers would
//! compete for a few cache lines with each other and with the first bytes of all buffers.
#![allow(unsafe_code, reason = "the header is found from the address of a buffer")]

use std::ptr::NonNull;

use crate::engine::Engine;
use crate::engine::pointers::EnginePtr;
use crate::sys::REGION_ALIGN;

/// Data that all buffers of a region share.
#[derive(Debug)]
#[repr(align(64))]
pub(crate) struct Header {
    engine: EnginePtr,
    /// The region's number in its arena.
    pub(crate) region: u32,
    /// The capacity of a buffer in bytes.
    pub(crate) capacity: usize,
}

impl Header {
    pub(crate) fn new(engine: &Engine, region: u32, capacity: usize) -> Self {
        Self { engine: EnginePtr::new(engine), region, capacity }
    }

    /// The first byte of the region, for any pointer into its first [`REGION_ALIGN`] bytes.
    pub(crate) fn base(slot: NonNull<u8>) -> NonNull<u8> {
        slot.map_addr(|address| {
            // No region begins at address 0.
            address
                .get()
                .checked_sub(address.get() % REGION_ALIGN)
                .and_then(|base| base.try_into().ok())
                .unwrap_or(address)
        })
    }

    /// Writes the header of the region at `base`.
    ///
    /// # Safety
    /// `base` is the first byte of a region. Its first page is writable, and nothing else uses it.
    pub(crate) unsafe fn write(self, base: NonNull<u8>) {
        let place = base.map_addr(|address| address | offset(address.get()));
        // SAFETY: the offset keeps the header within the first page, at a multiple of its alignment; the caller
        // guarantees that the page is writable and unused.
        unsafe { place.cast::<Self>().write(self) };
    }

    /// The header of the region that `slot` is in.
    ///
    /// # Safety
    /// `slot` is the start of a buffer, and its region stays mapped while the result is used.
    #[inline(always)]
    pub(crate) unsafe fn of<'a>(slot: NonNull<u8>) -> &'a Self {
        let pointer = slot.as_ptr().map_addr(|address| {
            let base = address & !(REGION_ALIGN - 1);
            base | offset(address)
        });
        // SAFETY: a buffer begins within REGION_ALIGN bytes of its region's base, where a header was written before
        // the buffer was handed out. It is never written again.
        unsafe { &*pointer.cast::<Self>() }
    }

    /// The engine that the region belongs to.
    #[inline(always)]
    pub(crate) fn engine(&self) -> EnginePtr {
        self.engine
    }
}

/// The offset of the header in the first page of the region around `address`.
#[inline(always)]
const fn offset(address: usize) -> usize {
    // The low bits of the region's number, times the size of a cache line.
    (address / REGION_ALIGN * 64) % 4096
}
