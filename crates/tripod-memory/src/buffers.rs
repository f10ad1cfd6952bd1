//! More ways to get a buffer: by waiting, for a limited time, from a file, or for a collection.
//!
//! [`MemoryManager::acquire`](crate::MemoryManager::acquire) returns a [`Buffer`](crate::Buffer) at once, or an error if
//! the budget is full. The types of this module belong to the other ways:
//!
//! | to | call | types |
//! |---|---|---|
//! | wait until the budget has room | [`acquire_when_free`](crate::MemoryManager::acquire_when_free) | [`AcquireWhenFree`] |
//! | hold a buffer for a limited time, by an ID | [`lease`](crate::MemoryManager::lease) | [`LeaseId`], [`LeaseError`] |
//! | map a file | [`map_file`](crate::Budget::map_file) | [`Sharing`], [`MapError`] |
//! | put a collection in pooled memory | `Budget::allocator`, with the feature `allocator-api2` | `PoolAllocator` |
//!
//! # Limits
//! - A manager has at most 127 size classes, and a buffer has less than 128 GiB.
//! - A small buffer holds its page until its neighbours are free, so a request can be refused although few bytes are in
//!   use. Even with pages of 16 or 64 KiB, no buffer in use shares a page with memory that is returned.

pub use crate::accounting::classes::SizeClassError;
pub use crate::api::acquire_when_free::AcquireWhenFree;
#[cfg(feature = "allocator-api2")]
pub use crate::api::allocator::PoolAllocator;
pub use crate::api::buffer::ResizeError;
pub use crate::api::file::{MapError, Sharing};
pub use crate::api::lease::LeaseError;
pub use crate::engine::housekeeping::leases::LeaseId;
