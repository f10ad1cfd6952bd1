//! Where a bit or a range of bits is within an array of words.
//!
//! The proofs in `xtask/verify/proofs` compile this file alone, so it imports nothing.

/// The word of a bit, and the bit's position in that word.
pub(crate) const fn split(bit: u32) -> (usize, u32) {
    ((bit / 64) as usize, bit % 64)
}

/// The first word that overlaps `start..end`, the mask of the range's bits in that word, and where
/// the rest of the range starts. The range must not be empty.
pub(crate) fn first_word(start: u32, end: u32) -> (usize, u64, u32) {
    let (word, at) = split(start);
    let count = (64 - at).min(end - start);
    (word, u64::MAX >> (64 - count) << at, start + count)
}
