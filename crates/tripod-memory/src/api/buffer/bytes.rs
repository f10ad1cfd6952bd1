//! Buffers and the crate `bytes`: [`BufMut`] appends to a buffer, and [`Bytes`] can own one.
#![allow(unsafe_code, reason = "`BufMut` is an unsafe trait")]

use ::bytes::buf::UninitSlice;
use ::bytes::{BufMut, Bytes};

use super::Buffer;

/// Converts the visible bytes without a copy. Dropping the last clone returns the buffer to its
/// pool.
///
/// Costs one small allocation. A slice of the `Bytes` keeps the whole buffer, so copy a small part
/// that you keep for long.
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
