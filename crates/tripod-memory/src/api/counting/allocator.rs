//! The allocator, and the tag behind each allocation.
//!
//! A tag is written when memory is allocated or resized. It is read when the memory is resized or
//! freed, which only the memory's owner does. Because the tag comes after the contents, it needs no
//! padding, and it mostly fits into the bytes that the inner allocator adds by rounding.
#![allow(unsafe_code, reason = "an allocator hands out raw memory and keeps a tag behind it")]

use std::alloc::{GlobalAlloc, Layout, System};
use std::ptr::null_mut;

use super::tag::{TAG_BYTES, size_with_tag};
use super::thread;

/// A global allocator that counts the heap of each task of a scheduler. It wraps another allocator,
/// by default [`System`].
///
/// Each allocation costs 4 more bytes and a few instructions. No allocation fails or waits because
/// of a budget. There is one case of waiting: a service or a batch is beyond its budget and at the
/// limit of its control group, where the kernel would kill it. A thread outside the runtime may
/// then wait for other threads to free memory, unless the scheduler's `allocator_brake` is off.
///
/// Under Miri the allocator needs Tree Borrows (`-Zmiri-tree-borrows`). It reads its 4 extra bytes
/// through the pointer of a `Box`, which Stacked Borrows forbids.
///
/// # Examples
/// ```standalone_crate
/// use tripod_memory::CountingAllocator;
///
/// #[global_allocator]
/// static ALLOCATOR: CountingAllocator = CountingAllocator::new();
///
/// fn main() {
///     let mut words = vec![0_u64; 1000];
///     words.push(7);
///     // Any thread may free the memory.
///     std::thread::spawn(move || drop(words)).join().unwrap();
/// }
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct CountingAllocator<A = System> {
    below: A,
}

impl CountingAllocator {
    /// Wraps the system's allocator.
    ///
    /// # Examples
    /// ```standalone_crate
    /// use tripod_memory::CountingAllocator;
    ///
    /// #[global_allocator]
    /// static ALLOCATOR: CountingAllocator = CountingAllocator::new();
    ///
    /// fn main() {
    ///     assert_eq!(vec![7_u8; 1000].len(), 1000);
    ///     drop(Box::new(7_u64));
    /// }
    /// ```
    pub const fn new() -> Self {
        Self::over(System)
    }
}

impl<A> CountingAllocator<A> {
    /// Wraps the allocator `below`.
    ///
    /// # Examples
    /// ```standalone_crate
    /// # use std::alloc::System;
    /// # use tripod_memory::CountingAllocator;
    /// // Instead of `System`, any other allocator can be used.
    /// #[global_allocator]
    /// static ALLOCATOR: CountingAllocator<System> = CountingAllocator::over(System);
    /// # fn main() {}
    /// ```
    pub const fn over(below: A) -> Self {
        Self { below }
    }
}

/// Returns the layout for `size` bytes plus a tag, with the alignment of `layout`; `None` if that
/// is too large for an allocation.
#[inline]
fn with_tag(size: usize, layout: Layout) -> Option<Layout> {
    let size = size_with_tag(size, layout.align())?;
    // SAFETY: this size and alignment are a valid layout (proof `tag_fits_a_layout`).
    Some(unsafe { Layout::from_size_align_unchecked(size, layout.align()) })
}

/// The layout with which memory of `layout` was allocated from the inner allocator.
///
/// # Safety
/// [`with_tag`] has returned a layout for it.
#[inline]
unsafe fn allocated(layout: Layout) -> Layout {
    // SAFETY: the caller ensures that this size and alignment were a valid layout before.
    unsafe { Layout::from_size_align_unchecked(layout.size() + TAG_BYTES, layout.align()) }
}

/// Writes the tag that `count` returns, unless the allocation has failed.
///
/// # Safety
/// `memory` is null, or has room for `size` bytes and a tag, and nothing else uses it.
#[inline]
unsafe fn tagged(memory: *mut u8, size: usize, count: impl FnOnce() -> u32) -> *mut u8 {
    if !memory.is_null() {
        // SAFETY: the caller ensures that these bytes belong to the memory.
        unsafe { memory.wrapping_add(size).cast::<u32>().write_unaligned(count()) };
    }
    memory
}

/// Returns the same address as a pointer that may access the whole allocation of the inner
/// allocator, including the tag.
///
/// The compiler assumes that a pointer from the global allocator is valid only for the requested
/// bytes. If it sees an allocation and its release in one function, it treats reading the tag as
/// impossible, and removes all code that follows. It cannot see through assembly, which unlike
/// `black_box` keeps the pointer in a register.
#[inline]
fn whole(contents: *mut u8) -> *mut u8 {
    cfg_select! {
        all(not(miri), any(target_arch = "x86_64", target_arch = "aarch64")) => {
            let mut memory = contents;
            // SAFETY: there is no instruction.
            unsafe { std::arch::asm!("/* {} */", inout(reg) memory, options(nostack, preserves_flags)) };
            memory
        }
        _ => std::hint::black_box(contents),
    }
}

/// # Safety
/// `memory` came from [`tagged`] with this `size`, by way of [`whole`], and the caller owns it.
#[inline]
unsafe fn read_tag(memory: *mut u8, size: usize) -> u32 {
    // SAFETY: `tagged` has written these bytes.
    unsafe { memory.wrapping_add(size).cast::<u32>().read_unaligned() }
}

// SAFETY: memory comes from `below` with the same alignment and a larger size, and is returned to
// it with that layout. Counting does not panic, and allocates and frees nothing while it holds a
// lock.
unsafe impl<A: GlobalAlloc> GlobalAlloc for CountingAllocator<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let Some(outer) = with_tag(layout.size(), layout) else { return null_mut() };
        // SAFETY: the size includes the tag, so it is not zero.
        let memory = unsafe { self.below.alloc(outer) };
        // SAFETY: `below` has just returned this memory.
        unsafe { tagged(memory, layout.size(), || thread::allocate(layout.size())) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let Some(outer) = with_tag(layout.size(), layout) else { return null_mut() };
        // SAFETY: the size includes the tag, so it is not zero.
        let memory = unsafe { self.below.alloc_zeroed(outer) };
        // SAFETY: `below` has just returned this memory. Only the tag is written, not the contents.
        unsafe { tagged(memory, layout.size(), || thread::allocate(layout.size())) }
    }

    #[inline]
    unsafe fn dealloc(&self, contents: *mut u8, layout: Layout) {
        let memory = whole(contents);
        // SAFETY: the caller owns the memory, and passes its layout.
        thread::free(unsafe { read_tag(memory, layout.size()) }, layout.size());
        if super::pages::is_discarded_on_free(layout.size()) {
            // SAFETY: the caller owns these bytes, and needs their contents no more.
            unsafe { tripod_os::memory::discard_block(memory, layout.size()) };
        }
        // SAFETY: the caller passes the layout of the allocation.
        let outer = unsafe { allocated(layout) };
        // SAFETY: `below` returned this memory for this layout.
        unsafe { self.below.dealloc(memory, outer) };
    }

    #[inline]
    unsafe fn realloc(&self, contents: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let Some(new_outer) = with_tag(new_size, layout) else { return null_mut() };
        let memory = whole(contents);
        // SAFETY: the caller owns the memory, and passes its layout.
        let tag = unsafe { read_tag(memory, layout.size()) };
        // SAFETY: the caller passes the layout of the allocation.
        let outer = unsafe { allocated(layout) };
        // SAFETY: `below` returned this memory for this layout. The new size includes the tag, so
        // it is not zero, and is a valid layout with the same alignment.
        let moved = unsafe { self.below.realloc(memory, outer, new_outer.size()) };
        // SAFETY: `below` has just returned this memory.
        unsafe { tagged(moved, new_size, || thread::resize(tag, layout.size(), new_size)) }
    }
}
