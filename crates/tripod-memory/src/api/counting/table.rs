//! A table that only grows, and that an allocator can read without a lock.

use std::sync::OnceLock;

/// The length of the first chunk. Each further one is twice as long.
const FIRST_LEN: u64 = 16;

pub(super) struct ChunkedArray<T>([OnceLock<Box<[T]>>; 29]);

impl<T: Default> ChunkedArray<T> {
    pub(super) const fn new() -> Self {
        Self([const { OnceLock::new() }; 29])
    }

    #[inline]
    pub(super) fn get(&self, index: u32) -> Option<&T> {
        let (chunk, offset) = locate(index);
        self.0[chunk].get()?.get(offset)
    }

    /// Returns an entry, and allocates its chunk if the chunk does not exist yet.
    pub(super) fn get_or_add(&self, index: u32) -> &T {
        let (chunk, offset) = locate(index);
        &self.0[chunk].get_or_init(|| (0..FIRST_LEN << chunk).map(|_| T::default()).collect())
            [offset]
    }
}

#[inline]
fn locate(index: u32) -> (usize, usize) {
    let position = u64::from(index) + FIRST_LEN;
    ((position.ilog2() - FIRST_LEN.ilog2()) as usize, (position - (1 << position.ilog2())) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_index_has_a_place_of_its_own() {
        assert_eq!(
            [0, 15, 16, 47, 48, u32::MAX].map(locate),
            [(0, 0), (0, 15), (1, 0), (1, 31), (2, 0), (28, 15)]
        );
    }
}
