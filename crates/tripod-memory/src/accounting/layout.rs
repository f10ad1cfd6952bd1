//! The layout of a region: where the slots of a size class are.
//!
//! A region is a mapping aligned to [`REGION_ALIGN`]. Its first page holds the header; the slots
//! follow. Every slot starts within the first [`REGION_ALIGN`] bytes, so clearing the low bits of
//! its address gives the region. A *span* is the unit in which memory is committed and discarded:
//! whole pages that hold a whole number of slots.
//!
//! Offsets are in bytes from the start of the region. The proofs in `xtask/verify/proofs` compile
//! this file without its crate, so it imports only constants.

use std::ops::Range;

use crate::sys::{PAGE_BYTES_MIN, REGION_ALIGN};

/// The room for a header, and its alignment: one cache line.
pub(crate) const HEADER_BYTES: usize = 64;

const SLOT_ALIGN: usize = 16;

/// If the stride is at least this many pages, a span holds a single slot.
const ALONE_FROM_PAGES: usize = 4;

const SPAN_PAGES_MAX: usize = 8;

/// A span of a small class wastes less than `1 / WASTE_DIVISOR` of its bytes, if some number of
/// pages allows that. The default classes of 5, 6 and 7 eighths of a power of two then waste at
/// most 2.4 %. If exactly a sixteenth were allowed, half of them would waste that much.
const WASTE_DIVISOR: usize = 16;

/// Spans up to this size end within the first 2 MiB. Regions then have equal lengths, merge into
/// few kernel areas and fill whole huge pages. This costs less than a sixteenth of the address
/// space and no memory. A longer span with one slot only has to start within the first 2 MiB, so
/// that a region holds two slots of 1 MiB instead of one.
const INSIDE_UP_TO: usize = REGION_ALIGN / 16;

/// The start of the region, for any address in its first [`REGION_ALIGN`] bytes.
#[inline(always)]
pub(crate) const fn region_of(address: usize) -> usize {
    address & !(REGION_ALIGN - 1)
}

/// The address of the header, for any address in the first [`REGION_ALIGN`] bytes of its region.
///
/// The header's position within the first page depends on the region. At the same position in all
/// pages, headers would compete for a few cache lines with each other and with the first bytes of
/// all buffers.
#[inline(always)]
pub(crate) const fn header_of(address: usize) -> usize {
    let region_number = address / REGION_ALIGN;
    region_of(address) | (region_number * HEADER_BYTES % PAGE_BYTES_MIN)
}

/// The layout of all regions of a class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClassLayout {
    /// The page size for which this layout was computed.
    pub(crate) page_bytes: usize,
    /// The capacity of a buffer of the class.
    pub(crate) size_bytes: usize,
    /// The distance between two slots of a span.
    pub(crate) stride_bytes: usize,
    /// The unit of commit; whole pages.
    pub(crate) span_bytes: usize,
    pub(crate) slots_per_span: u32,
    /// Spans in a region.
    pub(crate) spans: u32,
    /// The length of the mapping with the header page: whole pages, at least [`REGION_ALIGN`].
    pub(crate) region_bytes: usize,
}

impl ClassLayout {
    /// The layout of the class of `size` bytes.
    ///
    /// Lengths do not overflow for any valid allocation size. The system may still refuse to map a
    /// region.
    ///
    /// # Panics
    /// If `size` is 0 or more than `isize::MAX`.
    pub(crate) fn of(page_bytes: usize, size: usize) -> Self {
        assert!(size > 0 && size <= isize::MAX as usize, "no class can have {size} bytes");
        let stride_bytes = size.next_multiple_of(SLOT_ALIGN);
        let is_alone = stride_bytes >= ALONE_FROM_PAGES * page_bytes;
        let span_bytes = if is_alone {
            (stride_bytes + page_bytes - 1) & !(page_bytes - 1)
        } else {
            small_span(page_bytes, stride_bytes)
        };
        let room = REGION_ALIGN - page_bytes;
        let spans = if is_alone && span_bytes > INSIDE_UP_TO {
            room.div_ceil(span_bytes)
        } else {
            room / span_bytes
        };
        Self {
            page_bytes,
            size_bytes: size,
            stride_bytes,
            span_bytes,
            slots_per_span: if is_alone { 1 } else { (span_bytes / stride_bytes) as u32 },
            spans: spans as u32,
            region_bytes: (page_bytes + spans * span_bytes).max(REGION_ALIGN),
        }
    }

    /// Slots in a region.
    pub(crate) fn slots(&self) -> u32 {
        self.spans * self.slots_per_span
    }

    /// Where slot `index` begins.
    pub(crate) fn slot_offset(&self, index: u32) -> usize {
        debug_assert!(index < self.slots());
        let within = (index % self.slots_per_span) as usize;
        self.span_offset(self.span_of_slot(index)) + within * self.stride_bytes
    }

    /// The slot that begins at `offset`, if one does.
    pub(crate) fn slot_at(&self, offset: usize) -> Option<u32> {
        let behind = offset.checked_sub(self.page_bytes)?;
        let span = behind / self.span_bytes;
        let within = behind % self.span_bytes;
        let slot = within / self.stride_bytes;
        let rest = within % self.stride_bytes;
        let exists = span < self.spans as usize && slot < self.slots_per_span as usize && rest == 0;
        exists.then(|| span as u32 * self.slots_per_span + slot as u32)
    }

    pub(crate) fn span_of_slot(&self, index: u32) -> u32 {
        index / self.slots_per_span
    }

    /// The slots of the spans in `spans`.
    pub(crate) fn slots_of(&self, spans: Range<u32>) -> Range<u32> {
        spans.start * self.slots_per_span..spans.end * self.slots_per_span
    }

    /// Where span `span` begins; for `span == spans`, where the last one ends.
    pub(crate) fn span_offset(&self, span: u32) -> usize {
        self.page_bytes + span as usize * self.span_bytes
    }
}

/// Returns the length in bytes of a span for slots of `stride` bytes. It has the fewest pages that
/// waste less than a sixteenth. If no number of pages achieves that, it has the number that wastes
/// the smallest share.
fn small_span(page_bytes: usize, stride: usize) -> usize {
    let lengths = (1..=SPAN_PAGES_MAX).map(|pages| pages * page_bytes);
    let fitting = lengths.filter(|&len| stride <= len && len <= REGION_ALIGN - page_bytes);
    let thrifty = fitting.clone().find(|&len| len % stride * WASTE_DIVISOR < len);
    // The numbers are below 2^30, so the shares are compared by cross-multiplication.
    let least = |best: usize, len: usize| {
        if (len % stride) * best < (best % stride) * len { len } else { best }
    };
    thrifty.or_else(|| fitting.reduce(least)).expect("a small stride fits four pages")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::geometry::is_page_size;

    const KIB: usize = 1 << 10;
    /// The page sizes of Linux.
    const PAGES: [usize; 3] = [4 * KIB, 16 * KIB, 64 * KIB];

    #[track_caller]
    fn check_on(page_bytes: usize, size: usize, pages: usize, slots_per_span: u32, spans: u32) {
        let layout = ClassLayout::of(page_bytes, size);
        assert_eq!(
            (layout.span_bytes, layout.slots_per_span, layout.spans),
            (pages * page_bytes, slots_per_span, spans),
            "{size}"
        );
    }

    #[track_caller]
    fn check(size: usize, pages: usize, slots_per_span: u32, spans: u32) {
        check_on(4096, size, pages, slots_per_span, spans);
    }

    #[test]
    fn larger_pages_hold_more_slots_and_not_more_waste() {
        check_on(16 * KIB, 64, 1, 256, 127);
        check_on(16 * KIB, 16 * KIB, 1, 1, 127);
        check_on(16 * KIB, 20 * KIB, 5, 4, 25);
        check_on(16 * KIB, 64 * KIB, 4, 1, 31);
        check_on(64 * KIB, 16 * KIB, 1, 4, 31);
        check_on(64 * KIB, 160 * KIB, 5, 2, 6);
        check_on(64 * KIB, 1 << 20, 16, 1, 2);
    }

    #[test]
    fn spans_are_few_pages_with_little_waste() {
        check(1, 1, 256, 511);
        check(64, 1, 64, 511);
        check(80, 1, 51, 511);
        check(1280, 5, 16, 102);
        check(1536, 3, 8, 170);
        check(1792, 4, 9, 127);
        check(4096, 1, 1, 511);
        check(5120, 5, 4, 102);
        check(8192, 2, 1, 255);
        // No span of up to 8 pages wastes less than a sixteenth. The best has 7 pages and wastes a
        // seventh.
        check((12 << 10) + 16, 7, 2, 73);
    }

    #[test]
    fn from_16_kib_on_a_span_is_one_slot() {
        check(16 << 10, 4, 1, 127);
        check((16 << 10) + 1, 5, 1, 102);
        check(128 << 10, 32, 1, 15);
        check(160 << 10, 40, 1, 13);
        check(1 << 20, 256, 1, 2);
        check(2 << 20, 512, 1, 1);
        check(64 << 20, 16 << 10, 1, 1);
    }

    /// The proof `large_slots_are_inside` covers the sizes from 2 MiB.
    #[test]
    #[cfg_attr(miri, ignore = "nothing unsafe here, and slow")]
    fn small_slots_are_inside() {
        for page_bytes in (0..usize::BITS).map(|bit| 1 << bit).filter(|&bytes| is_page_size(bytes))
        {
            for size in 1..REGION_ALIGN {
                let layout = ClassLayout::of(page_bytes, size);
                assert!(layout.slots() > 0, "a region has a slot: {layout:?}");
                let last = layout.slot_offset(layout.slots() - 1);
                assert!(last < REGION_ALIGN && last + size <= layout.region_bytes, "{layout:?}");
                assert!(size <= layout.stride_bytes, "{layout:?}");
                let slots_bytes = layout.slots_per_span as usize * layout.stride_bytes;
                assert!(slots_bytes <= layout.span_bytes, "{layout:?}");
                assert!(layout.span_offset(layout.spans) <= layout.region_bytes, "{layout:?}");
            }
        }
    }

    /// Every size up to 20,000, every page multiple to 4 MiB, and around each power of two.
    fn sizes() -> impl Iterator<Item = usize> {
        let powers = (1..63).flat_map(|bit| [(1 << bit) - 1, 1 << bit, (1 << bit) + 1]);
        (1..20_000).chain((1..1024).map(|page| page * 4096)).chain(powers)
    }

    #[test]
    #[cfg_attr(miri, ignore = "nothing unsafe here, and slow")]
    fn every_layout_keeps_the_rules() {
        for (page_bytes, size) in
            PAGES.into_iter().flat_map(|page| sizes().map(move |size| (page, size)))
        {
            let layout = ClassLayout::of(page_bytes, size);
            assert!(layout.stride_bytes >= size && layout.stride_bytes - size < 16, "{layout:?}");
            assert_eq!(layout.span_bytes % page_bytes, 0, "{layout:?}");
            assert!(layout.spans > 0 && layout.slots_per_span > 0, "{layout:?}");
            let last = layout.slot_offset(layout.slots() - 1);
            assert!(last < REGION_ALIGN, "starts within the first 2 MiB: {layout:?}");
            assert!(last + size <= layout.region_bytes, "{layout:?}");
            assert!(layout.region_bytes >= REGION_ALIGN, "{layout:?}");
            assert_eq!(layout.region_bytes % page_bytes, 0, "{layout:?}");
            if size >= REGION_ALIGN {
                assert_eq!(layout.slots(), 1, "{layout:?}");
            }
            if layout.span_bytes <= 128 << 10 {
                assert_eq!(layout.region_bytes, REGION_ALIGN, "{layout:?}");
            }
        }
    }

    #[test]
    #[cfg_attr(miri, ignore = "nothing unsafe here, and slow")]
    fn slots_are_found_by_their_offsets_and_stay_within_their_spans() {
        let sizes = [1, 64, 80, 1280, 1536, 1792, 4096, 5120, 12_304, 16_384, 20_000, 1 << 20];
        for (page_bytes, size) in PAGES.into_iter().flat_map(|page| sizes.map(|size| (page, size)))
        {
            let layout = ClassLayout::of(page_bytes, size);
            assert_eq!(layout.slot_at(0), None);
            for index in 0..layout.slots() {
                let offset = layout.slot_offset(index);
                assert_eq!(layout.slot_at(offset), Some(index));
                assert_eq!(layout.slot_at(offset + 1), None);
                let span = layout.span_of_slot(index);
                assert!(layout.slots_of(span..span + 1).contains(&index));
                assert!(offset >= layout.span_offset(span));
                assert!(offset + layout.stride_bytes <= layout.span_offset(span + 1));
            }
            assert_eq!(layout.slot_at(layout.span_offset(layout.spans)), None);
        }
    }

    #[test]
    #[cfg_attr(miri, ignore = "nothing unsafe here, and slow")]
    fn powers_of_two_are_aligned_at_their_size_up_to_a_page() {
        for (page_bytes, bit) in
            PAGES.into_iter().flat_map(|page| (0..27).map(move |bit| (page, bit)))
        {
            let layout = ClassLayout::of(page_bytes, 1 << bit);
            let align = (1_usize << bit).min(page_bytes);
            assert!((0..layout.slots()).all(|slot| layout.slot_offset(slot).is_multiple_of(align)));
        }
    }

    #[test]
    fn the_largest_size_does_not_overflow() {
        let layout = ClassLayout::of(4096, isize::MAX as usize);
        assert_eq!(layout.slots(), 1);
        assert!(layout.region_bytes > isize::MAX as usize);
    }

    #[test]
    #[should_panic(expected = "no class can have 0 bytes")]
    fn a_class_without_bytes_is_refused() {
        ClassLayout::of(4096, 0);
    }
}
