//! The arithmetic of pages and aligned mappings.
//!
//! The proofs in `xtask/verify/proofs` compile this file alone, so it imports nothing.

/// The smallest page size of any system. Every page begins at a multiple of it.
pub const PAGE_BYTES_MIN: usize = 4096;

/// The alignment of mappings: the size of a huge page.
pub const REGION_ALIGN: usize = 2 << 20;

/// Whether Tripod can work with pages of this size: a power of two from 4 to 256 KiB.
pub const fn is_page_size(bytes: usize) -> bool {
    bytes.is_power_of_two() && PAGE_BYTES_MIN <= bytes && bytes <= REGION_ALIGN / 8
}

/// Whether a mapping of this length is possible: it must be whole pages, and with the padding for
/// alignment still a valid allocation size.
pub const fn is_mappable(len: usize, page_bytes: usize) -> bool {
    len > 0 && len & (page_bytes - 1) == 0 && len <= isize::MAX as usize - 2 * REGION_ALIGN
}

/// How many bytes to map so that `len` of them begin at a multiple of [`REGION_ALIGN`], wherever
/// the mapping lands.
pub const fn padded_len(len: usize, page_bytes: usize) -> usize {
    len + REGION_ALIGN - page_bytes
}

/// The unused bytes before and after the aligned part of a mapping of [`padded_len`] bytes at
/// `start`.
pub const fn padding(start: usize, page_bytes: usize) -> (usize, usize) {
    let before = start.wrapping_neg() % REGION_ALIGN;
    (before, REGION_ALIGN - page_bytes - before)
}

/// Like [`padded_len`], with at least one unused page on each side.
pub const fn guarded_len(len: usize) -> usize {
    len + REGION_ALIGN + PAGE_BYTES_MIN
}

/// The unused bytes before the aligned part of a mapping of [`guarded_len`] bytes at `start`.
pub const fn guard_before(start: usize) -> usize {
    REGION_ALIGN - start % REGION_ALIGN
}

/// The whole pages within `len` bytes at `start`: their offset from `start`, and their length,
/// which can be 0.
pub const fn whole_pages(start: usize, len: usize, page_bytes: usize) -> (usize, usize) {
    let skipped = start.wrapping_neg() & (page_bytes - 1);
    (skipped, len.saturating_sub(skipped) & !(page_bytes - 1))
}
