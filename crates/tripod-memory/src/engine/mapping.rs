//! Mapping, discarding and unmapping regions.
#![allow(unsafe_code, reason = "system calls on memory that the engine owns")]

use std::ptr::NonNull;

use super::Engine;
use crate::accounting::arena::DiscardedSpans;
use crate::engine::header::RegionHeader;
use crate::sys::{self, Base};

impl Engine {
    /// Maps `len` bytes; if the system refuses, returns idle memory and tries again.
    pub(super) fn map_or_trim(&self, len: usize) -> Option<Base> {
        let mapped = sys::map(len).or_else(|| {
            self.trim();
            sys::map(len)
        });
        mapped.map(Base::new)
    }
}

/// Where the first slot of a region begins: after the page of the header.
pub(super) fn first_slot() -> usize {
    sys::page_bytes()
}

/// Writes the header of a new region; returns where its first slot begins.
pub(super) fn begin(base: Base, header: RegionHeader) -> NonNull<u8> {
    // SAFETY: the mapping is new and at least a page long, so nothing else uses its first page.
    unsafe { header.write(base.get()) };
    // SAFETY: a region is longer than its first page.
    unsafe { base.get().add(first_slot()) }
}

/// Unmaps the region of `len` bytes whose only slot begins at `slot`.
pub(super) fn end(slot: NonNull<u8>, len: usize) {
    unmap(Base::new(RegionHeader::base(slot)), len);
}

/// Unmaps a region of which no slot is in use.
pub(super) fn unmap(base: Base, len: usize) {
    // SAFETY: a region is unmapped once, by the caller that removed it from its arena, and none of
    // its slots is in use.
    unsafe { sys::unmap(base.get(), len) };
}

/// Discards the memory of spans; they read as zeroes afterwards.
pub(super) fn discard(leaving: &DiscardedSpans) {
    discard_part(leaving, 0, leaving.len_bytes);
}

/// Discards `len` bytes of a run of spans, starting at the offset `from`. They read as zeroes
/// afterwards.
pub(super) fn discard_part(leaving: &DiscardedSpans, from: usize, len: usize) {
    debug_assert!(from + len <= leaving.len_bytes);
    // SAFETY: leaving spans are within their region (proof `large_slots_are_inside`, test
    // `small_slots_are_inside`).
    let start = unsafe { leaving.base.get().add(leaving.offset + from) };
    // SAFETY: no slot of leaving spans is in use, and the holder of the `DiscardedSpans` owns them.
    unsafe { sys::discard(start, len) };
}

/// Requests huge pages for a region whose spans are all committed.
pub(super) fn collapse(base: Base, len: usize) -> bool {
    // SAFETY: advice about huge pages never changes contents.
    unsafe { sys::prefer_huge(base.get(), len) };
    // SAFETY: as above.
    unsafe { sys::collapse(base.get(), len) }
}

/// The header of the region that `slot` is in.
#[inline(always)]
pub(crate) fn header(slot: NonNull<u8>) -> &'static RegionHeader {
    // SAFETY: every slot that the engine sees is the start of a buffer that is in use or was just
    // returned, so its region is mapped. The header is not used after the slot is back in its
    // arena.
    unsafe { RegionHeader::of(slot) }
}

/// The slot at `offset` bytes in a region.
pub(super) fn slot(base: Base, offset: usize) -> NonNull<u8> {
    // SAFETY: offsets of slots are within their region (proof `large_slots_are_inside`, test
    // `small_slots_are_inside`).
    unsafe { base.get().add(offset) }
}
