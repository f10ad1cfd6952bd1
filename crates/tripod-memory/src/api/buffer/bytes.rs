//! Buffers and the crate `bytes`: [`BufMut`] appends to a buffer, and [`Bytes`] can own one.
#![allow(unsafe_code, reason = "`BufMut` is an unsafe trait")]

use std::ops::RangeBounds;

use ::bytes::buf::UninitSlice;
use ::bytes::{BufMut, Bytes};

use super::Buffer;

impl Buffer {
    /// Converts a part of the buffer into `Bytes`. The part is copied only if it would otherwise
    /// keep too much memory alive for its length.
    ///
    /// A slice of `Bytes` keeps the whole buffer alive, so 16 bytes can keep a megabyte out of its
    /// pool. Here, each byte of the result may keep at most `held_bytes_max` bytes of this buffer.
    /// A smaller part is copied, and the buffer is returned at once. With 1 it copies unless the
    /// part is the whole capacity, and with `usize::MAX` it never copies.
    ///
    /// Copies come from the global allocator and are not charged to a budget.
    ///
    /// # Panics
    /// If the range is not within the visible bytes.
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let key = memory.acquire(65_536)?;
    /// let record = memory.acquire(65_536)?;
    ///
    /// let key = key.slice_or_copy(..16, 4);
    /// assert_eq!((key.len(), memory.stats().used_bytes), (16, 65_536));
    ///
    /// let start = record.as_ptr();
    /// let record = record.slice_or_copy(..20_000, 4);
    /// assert_eq!((record.as_ptr(), memory.stats().used_bytes), (start, 65_536));
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn slice_or_copy(self, range: impl RangeBounds<usize>, held_bytes_max: usize) -> Bytes {
        let range = (range.start_bound().cloned(), range.end_bound().cloned());
        let part = &self[range];
        if self.capacity() > part.len().saturating_mul(held_bytes_max) {
            return Bytes::copy_from_slice(part);
        }
        Bytes::from(self).slice(range)
    }
}

/// Converts the visible bytes without a copy. Dropping the last clone returns the buffer to its
/// pool.
///
/// Costs one small allocation. A slice of the `Bytes` keeps the whole buffer; see
/// [`Buffer::slice_or_copy`].
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().build()?;
/// let bytes = bytes::Bytes::from(memory.acquire(4096)?);
/// let clone = bytes.clone();
/// drop(bytes);
/// assert_eq!(memory.stats().used_bytes, 4096);
/// drop(clone);
/// assert_eq!(memory.stats().used_bytes, 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
impl From<Buffer> for Bytes {
    fn from(buffer: Buffer) -> Self {
        // An empty result needs no buffer.
        if buffer.is_empty() { Self::new() } else { Self::from_owner(buffer) }
    }
}

/// Appends after the visible bytes, up to the capacity.
///
/// As with a slice, the `put` methods panic if there is not enough room;
/// [`remaining_mut`](BufMut::remaining_mut) returns how much there is.
// SAFETY: `chunk_mut` returns the room after the visible bytes, which only `advance_mut` changes.
unsafe impl BufMut for Buffer {
    fn remaining_mut(&self) -> usize {
        self.room() - self.len()
    }

    /// # Panics
    /// If `count` is above [`remaining_mut`](BufMut::remaining_mut).
    unsafe fn advance_mut(&mut self, count: usize) {
        let room = self.remaining_mut();
        assert!(count <= room, "{count} bytes written, but there was room for {room}");
        self.set_len(self.len() + count);
    }

    fn chunk_mut(&mut self) -> &mut UninitSlice {
        UninitSlice::new(self.spare_capacity())
    }
}
