//! The allocator trait of the crate `allocator-api2`, a copy of the standard one that `hashbrown`
//! takes.

use std::alloc::{Allocator as Standard, Layout};
use std::ptr::NonNull;

use allocator_api2::alloc::{AllocError, Allocator};

use super::PoolAllocator;

/// # Examples
/// ```
/// # use tripod_memory::MemoryManager;
/// let memory = MemoryManager::builder().build()?;
/// let index = memory.budget("index").create()?;
/// let hasher = std::hash::RandomState::new();
/// let mut ages = hashbrown::HashMap::with_hasher_in(hasher, index.allocator());
/// ages.insert("Ada", 36);
/// assert!(index.used_bytes() > 0);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
// SAFETY: each method calls the standard one of its name, which has the same contract.
unsafe impl Allocator for PoolAllocator {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        Standard::allocate(self, layout).map_err(|_| AllocError)
    }

    fn allocate_zeroed(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        Standard::allocate_zeroed(self, layout).map_err(|_| AllocError)
    }

    unsafe fn deallocate(&self, block: NonNull<u8>, layout: Layout) {
        // SAFETY: the caller ensures it.
        unsafe { Standard::deallocate(self, block, layout) };
    }

    unsafe fn grow(
        &self,
        block: NonNull<u8>,
        old: Layout,
        new: Layout,
    ) -> Result<NonNull<[u8]>, AllocError> {
        // SAFETY: the caller ensures it.
        unsafe { Standard::grow(self, block, old, new) }.map_err(|_| AllocError)
    }

    unsafe fn grow_zeroed(
        &self,
        block: NonNull<u8>,
        old: Layout,
        new: Layout,
    ) -> Result<NonNull<[u8]>, AllocError> {
        // SAFETY: the caller ensures it.
        unsafe { Standard::grow_zeroed(self, block, old, new) }.map_err(|_| AllocError)
    }

    unsafe fn shrink(
        &self,
        block: NonNull<u8>,
        old: Layout,
        new: Layout,
    ) -> Result<NonNull<[u8]>, AllocError> {
        // SAFETY: the caller ensures it.
        unsafe { Standard::shrink(self, block, old, new) }.map_err(|_| AllocError)
    }
}
