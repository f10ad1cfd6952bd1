//! The room for the tag behind an allocation.
//!
//! The proofs in `xtask/verify/proofs` compile this file alone, so it imports nothing.

pub(crate) const TAG_BYTES: usize = size_of::<u32>();

/// `size` plus a tag; `None` if that is too large for an allocation. `size` and `align` are those
/// of a valid layout.
#[inline]
pub(crate) const fn size_with_tag(size: usize, align: usize) -> Option<usize> {
    let size = size + TAG_BYTES;
    if size <= isize::MAX as usize + 1 - align { Some(size) } else { None }
}
