//! Pooled memory for collections: an [`Allocator`] whose blocks are buffers of a budget.
//!
//! A block is a buffer without its handle. The handle's data is recovered when the block is freed:
//! the budget from the allocator, the size class from the header of the block's region. So a block
//! may be larger than its collection knows, and shrinking never fails.
//!
//! # Uninitialised bytes
//! All bytes in the pools are initialised, because buffers expose them. A collection leaves padding
//! and unused room uninitialised. Each block is therefore [marked as initialised](mark_initialised)
//! before it is returned.
//!
//! # Provenance
//! When a collection frees a block, its pointer has the right address, but may lack the provenance
//! for the whole block. The pointer of a `Box`, for instance, is valid only for the value, not for
//! the header of the region or for the next owner. So the provenance of a block's pointer is
//! exposed when the block is handed out, and [restored from the address](restore_provenance) when
//! it comes back.
#![allow(unsafe_code, reason = "an allocator hands out raw memory")]

#[cfg(feature = "allocator-api2")]
mod api2;
#[cfg(test)]
mod tests;

use std::alloc::{AllocError, Allocator, Layout};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::ptr::NonNull;

use crate::accounting::layout::ClassLayout;
use crate::api::budget::Budget;
use crate::api::buffer::{AcquireError, Buffer};
use crate::engine::mapping;
use crate::sys::{PAGE_BYTES_MIN, page_bytes};

/// An allocator that places collections in pooled memory under a budget; comes from
/// [`Budget::allocator`].
///
/// The allocator works with `Vec` and `Box`, and with other types that take an [`Allocator`]. With
/// the feature `allocator-api2`, it also works with types that take the allocator of that crate,
/// such as `hashbrown::HashMap`. Their memory is counted by size class like buffers, and comes from
/// the same pools.
///
/// # When there is no room
/// If the budget has no room, an allocation fails with [`AllocError`]. The collection decides what
/// that means: `try_reserve` returns an error, but `push` and `Box::new_in` end the process. To
/// grow, a collection needs the old and the new memory at the same time, unless the size class is
/// the same.
///
/// Shrinking needs room for the smaller block too. Without that room, a `Vec` keeps its old block,
/// which stays charged in full. A hash map ends the process, because its `shrink_to_fit` allocates
/// a new table. So to recover from a full budget, drop a collection.
///
/// # Alignment
/// Alignments up to 4096 are supported; higher ones fail with [`AllocError`]. With an alignment
/// above 16, a block may come from a larger class, up to the next power of two. If no [size
/// class](crate::MemoryManagerBuilder::size_classes) has the alignment, the block gets its own
/// mapping.
///
/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().budget_bytes(1 << 20).build()?;
/// let index = memory.budget("index").limit_bytes(64 << 10).create()?;
///
/// let mut numbers = Vec::new_in(index.allocator());
/// numbers.extend(0..1000_u64);
/// assert_eq!(index.used_bytes(), 8192);
/// assert!(numbers.try_reserve(10_000).is_err());
/// drop(numbers);
/// assert_eq!(index.used_bytes(), 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct PoolAllocator {
    budget: Budget,
}

impl Budget {
    /// Creates an allocator whose memory comes from the pools and is charged to this budget.
    ///
    /// Cheap to create and to clone; see [`PoolAllocator`].
    ///
    /// # Examples
    /// ```
    /// # use tripod_memory::MemoryManager;
    /// let memory = MemoryManager::builder().build()?;
    /// let tree = memory.budget("tree").limit_bytes(1 << 20).create()?;
    /// let node = Box::new_in([0_u64; 100], tree.allocator());
    /// assert_eq!(tree.used_bytes(), 896);
    /// drop(node);
    /// assert_eq!(tree.used_bytes(), 0);
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    pub fn allocator(&self) -> PoolAllocator {
        PoolAllocator { budget: self.clone() }
    }
}

impl PoolAllocator {
    /// The length to acquire, so that the buffer is long enough and aligned.
    fn aligned_len(&self, layout: Layout) -> Option<usize> {
        let size = layout.size();
        let align = layout.align();
        let classes = &self.budget.engine().classes;
        let Some(class) = classes.class_of(size) else {
            return (align <= PAGE_BYTES_MIN).then_some(size);
        };
        let sizes = &classes.sizes()[class..];
        match sizes.iter().position(|&size| align <= 16 || align <= slot_align(size)) {
            Some(0) => Some(size),
            Some(later) => Some(sizes[later]),
            // One byte above the largest class, so that the buffer gets its own mapping. That class
            // is small: all classes from 16 KiB on are aligned to pages.
            None => (align <= PAGE_BYTES_MIN).then_some(classes.size(classes.count() - 1) + 1),
        }
    }

    /// Whether this layout would get a block of `capacity` bytes.
    fn is_right_size(&self, capacity: usize, layout: Layout) -> bool {
        let len = self.aligned_len(layout);
        len.and_then(|len| self.budget.capacity_of(len).ok()) == Some(capacity)
    }

    /// Allocates a new block, copies as many bytes as fit into both, and frees the old one.
    ///
    /// # Safety
    /// `block` is a block of this allocator, and `old` fits it.
    unsafe fn relocate(
        &self,
        block: NonNull<u8>,
        old: Layout,
        new: Layout,
    ) -> Result<NonNull<[u8]>, AllocError> {
        let moved = self.allocate(new)?;
        let len = old.size().min(new.size());
        // SAFETY: each block has room for `len` bytes, and they do not overlap.
        unsafe { block.copy_to_nonoverlapping(moved.cast(), len) };
        // SAFETY: the caller ensures it; the block is not used any more.
        unsafe { self.deallocate(block, old) };
        Ok(moved)
    }
}

/// The result of `work`, or `None` if it panics. The panic's payload is leaked, because dropping it
/// could panic again.
fn without_unwinding<T>(work: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(work)).map_err(std::mem::forget).ok()
}

// SAFETY: a block is the memory of a buffer, which is neither moved nor reused until the block is
// deallocated. The engine keeps its regions while one of their slots is in use, even after the
// allocator is dropped. The block is large enough and aligned for the layout, see `aligned_len`.
// All clones have the same budget; everything else is found by address. No method unwinds:
// acquiring and dropping a buffer run the user's code, such as a waker, so their panics are caught.
unsafe impl Allocator for PoolAllocator {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        if layout.size() == 0 {
            return Ok(no_block(layout));
        }
        let len = self.aligned_len(layout).ok_or(AllocError)?;
        // The caller has to treat the block as uninitialised, so it cannot read earlier bytes.
        block_of(|| self.budget.acquire_unwiped(len))
    }

    fn allocate_zeroed(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        if layout.size() == 0 {
            return Ok(no_block(layout));
        }
        let len = self.aligned_len(layout).ok_or(AllocError)?;
        // The caller may use the whole block, not only the bytes of the layout.
        block_of(|| self.budget.acquire(self.budget.capacity_of(len)?))
    }

    unsafe fn deallocate(&self, block: NonNull<u8>, layout: Layout) {
        if layout.size() == 0 {
            return;
        }
        let block = restore_provenance(block);
        mark_initialised(block, mapping::header(block).capacity);
        // SAFETY: the caller returns a block of this allocator, and its bytes have just been
        // initialised.
        let buffer = unsafe { Buffer::from_block(block, self.budget.record()) };
        without_unwinding(|| drop(buffer));
    }

    unsafe fn grow(
        &self,
        block: NonNull<u8>,
        old: Layout,
        new: Layout,
    ) -> Result<NonNull<[u8]>, AllocError> {
        if let Some(whole) = whole(block, old)
            && new.size() <= whole.len()
            && is_aligned(block, new)
        {
            return Ok(whole);
        }
        // SAFETY: the caller ensures it.
        unsafe { self.relocate(block, old, new) }
    }

    unsafe fn grow_zeroed(
        &self,
        block: NonNull<u8>,
        old: Layout,
        new: Layout,
    ) -> Result<NonNull<[u8]>, AllocError> {
        // SAFETY: the caller ensures it.
        let grown = unsafe { self.grow(block, old, new) }?;
        let added = grown.len() - old.size();
        // SAFETY: the block has the returned length, which is at least the old one.
        let end = unsafe { grown.cast::<u8>().add(old.size()) };
        // SAFETY: as above; what is written was not the caller's before.
        unsafe { end.write_bytes(0, added) };
        Ok(grown)
    }

    unsafe fn shrink(
        &self,
        block: NonNull<u8>,
        old: Layout,
        new: Layout,
    ) -> Result<NonNull<[u8]>, AllocError> {
        let staying = whole(block, old).filter(|_| new.size() > 0 && is_aligned(block, new));
        if let Some(staying) = staying
            && self.is_right_size(staying.len(), new)
        {
            return Ok(staying);
        }
        // SAFETY: the caller ensures it.
        unsafe { self.relocate(block, old, new) }.or_else(|error| staying.ok_or(error))
    }
}

/// The block for a layout of size 0.
fn no_block(layout: Layout) -> NonNull<[u8]> {
    NonNull::slice_from_raw_parts(layout.dangling_ptr(), 0)
}

/// The block with its whole capacity; `None` if it has no memory.
fn whole(block: NonNull<u8>, layout: Layout) -> Option<NonNull<[u8]>> {
    if layout.size() == 0 {
        return None;
    }
    let block = restore_provenance(block);
    Some(NonNull::slice_from_raw_parts(block, mapping::header(block).capacity))
}

/// Converts the buffer that `acquire` returns into a block, and exposes its provenance.
fn block_of(
    acquire: impl FnOnce() -> Result<Buffer, AcquireError>,
) -> Result<NonNull<[u8]>, AllocError> {
    let block = without_unwinding(|| acquire().ok()).flatten().ok_or(AllocError)?.into_block();
    block.expose_provenance();
    Ok(block)
}

/// The pointer to a block with its original provenance.
fn restore_provenance(block: NonNull<u8>) -> NonNull<u8> {
    NonNull::with_exposed_provenance(block.addr())
}

fn is_aligned(block: NonNull<u8>, layout: Layout) -> bool {
    block.addr().get().is_multiple_of(layout.align())
}

/// The alignment that all slots of the class of `size` bytes have, up to the smallest page size.
fn slot_align(size: usize) -> usize {
    let layout = ClassLayout::of(page_bytes(), size);
    // Spans begin at page boundaries.
    match layout.slots_per_span {
        1 => PAGE_BYTES_MIN,
        _ => (1 << layout.stride_bytes.trailing_zeros()).min(PAGE_BYTES_MIN),
    }
}

/// Marks the `len` bytes at `block` as initialised, whatever they are.
///
/// Writing the bytes would cost more than everything else here. The memory already has some value
/// in each byte and keeps it, because pages of a pool are never marked as discardable
/// (`MADV_FREE`). Only the compiler must not assume that some bytes are uninitialised. It cannot
/// see what `asm` does with memory to which it has a pointer, so it must assume that every byte is
/// written.
#[inline(always)]
fn mark_initialised(block: NonNull<u8>, len: usize) {
    #[cfg(all(not(miri), any(target_arch = "x86_64", target_arch = "aarch64")))]
    {
        let _ = len;
        // SAFETY: there are no instructions. The compiler must assume that the block is written,
        // which its owner may do, and the caller keeps no references into it.
        unsafe { std::arch::asm!("/* {0} */", in(reg) block.as_ptr(), options(nostack)) };
    }
    // Miri does not run assembly, and tracks uninitialised bytes, so they are written.
    #[cfg(not(all(not(miri), any(target_arch = "x86_64", target_arch = "aarch64"))))]
    // SAFETY: the block has `len` bytes, and the caller gives it up.
    unsafe {
        block.write_bytes(0, len);
    }
}
