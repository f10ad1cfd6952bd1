//! Counts the heap by task.
//!
//! [`CountingAllocator`] wraps another allocator, and puts a tag of four bytes behind each
//! allocation. The tag names the [`HeapAccount`](heap::HeapAccount) of the task that was running,
//! so freeing the memory on any thread credits the right account. Each thread sums up its changes
//! without atomics ([`thread`]), and passes them on in batches.
//!
//! # Limits
//! The allocator counts the requested bytes, without tags and without the rounding of the inner
//! allocator. An allocation counts as at least 32 bytes. Memory that is allocated outside of any
//! account has [one sum](outside) for the process. A thread does not inherit the account of the
//! thread that spawned it. Atomics and locks come from the standard library even under loom,
//! because loom's cannot be used in statics.

mod allocator;
mod brake;
mod free_tags;
pub mod heap;
mod outside;
mod pages;
mod sum;
mod table;
mod tag;
#[cfg(test)]
mod tests;
mod thread;

pub use self::allocator::CountingAllocator;

/// The tag of memory that belongs to no account. It counts only in the sum of the heap outside of
/// accounts.
const UNCOUNTED: u32 = 0;
