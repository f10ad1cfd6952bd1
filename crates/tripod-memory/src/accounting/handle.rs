//! The word in which a buffer keeps all but its address.
//!
//! ```text
//! | entry: 8 bits | node: 12 | class: 7 | length: 37 |
//! ```
//!
//! The *node* is the buffer's budget, and the *entry* is its manager's index in the tables of
//! threads. Together they are the *tag*, which all buffers of a budget share.
//!
//! The proofs in `xtask/verify/proofs` compile this file alone, so it imports nothing.

const CLASS_SHIFT: u32 = 37;
const NODE_SHIFT: u32 = 44;
const ENTRY_SHIFT: u32 = 56;

/// The longest possible buffer, 128 GiB less one byte.
pub(crate) const LEN_MAX: usize = (1 << CLASS_SHIFT) - 1;

/// The highest number of size classes, one less than a power of two. It is lower under loom, whose
/// models have no room for many classes.
pub(crate) const CLASSES_MAX: usize = if cfg!(loom) { 15 } else { 127 };

/// The class number that means "no class": for a buffer with its own mapping, or if a lookup has no
/// single answer.
pub(crate) const NO_CLASS: usize = CLASSES_MAX;

/// The highest node number.
pub(crate) const NODE_MAX: usize = (1 << (ENTRY_SHIFT - NODE_SHIFT)) - 1;

#[inline(always)]
pub(crate) const fn tag(entry: u8, node: usize) -> u64 {
    debug_assert!(node <= NODE_MAX);
    (entry as u64) << ENTRY_SHIFT | (node as u64) << NODE_SHIFT
}

#[inline(always)]
pub(crate) const fn pack(tag: u64, class: usize, len: usize) -> u64 {
    debug_assert!(len <= LEN_MAX && class <= NO_CLASS);
    tag | (class as u64) << CLASS_SHIFT | len as u64
}

#[inline(always)]
pub(crate) const fn with_len(packed: u64, len: usize) -> u64 {
    debug_assert!(len <= LEN_MAX);
    packed & !(LEN_MAX as u64) | len as u64
}

#[inline(always)]
pub(crate) const fn len(packed: u64) -> usize {
    packed as usize & LEN_MAX
}

#[inline(always)]
pub(crate) const fn class(packed: u64) -> usize {
    (packed >> CLASS_SHIFT) as usize & NO_CLASS
}

/// The node of a tag or of a packed word.
#[inline(always)]
pub(crate) const fn node(packed: u64) -> usize {
    (packed >> NODE_SHIFT) as usize & NODE_MAX
}

/// The entry of a tag or of a packed word.
#[inline(always)]
pub(crate) const fn entry(packed: u64) -> u8 {
    (packed >> ENTRY_SHIFT) as u8
}
