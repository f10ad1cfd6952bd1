//! Where chunks are stored: on the heap, or in a file that outlives the process.

use std::ops::Deref;

use super::chunk::Chunk;
use super::mapping::Extent;
use crate::sync::Arc;

/// Allocates chunks.
pub(crate) trait Backing: Send + Sync + std::fmt::Debug {
    /// Returns a zeroed chunk for the group of this number, or `None` to use the heap.
    ///
    /// Called under the lock of the group.
    fn chunk(&self, group: u32) -> Option<ChunkRef>;
}

/// A shared reference to a chunk.
#[derive(Debug, Clone)]
pub(crate) struct ChunkRef(Storage);

#[derive(Debug, Clone)]
enum Storage {
    Heap(Arc<Chunk>),
    /// A page of a mapped file.
    Mapped(Arc<Extent>, u32),
}

impl ChunkRef {
    pub(crate) fn on_heap() -> Self {
        Self(Storage::Heap(Arc::new(Chunk::new())))
    }

    /// The page of `extent` at `index`, as a chunk.
    ///
    /// # Panics
    /// If the extent has no such page.
    pub(crate) fn mapped(extent: &Arc<Extent>, index: u32) -> Self {
        assert!(index < extent.pages(), "page {index} of {}", extent.pages());
        Self(Storage::Mapped(Arc::clone(extent), index))
    }

    /// Whether both are the same chunk.
    pub(super) fn is(&self, other: &Self) -> bool {
        std::ptr::eq(&raw const **self, &raw const **other)
    }
}

impl Deref for ChunkRef {
    type Target = Chunk;

    #[inline]
    fn deref(&self) -> &Chunk {
        match &self.0 {
            Storage::Heap(chunk) => chunk,
            Storage::Mapped(extent, index) => extent.chunk(*index),
        }
    }
}
