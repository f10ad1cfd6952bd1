//! Reuses objects that are expensive to create.
//!
//! An [`ObjectPool`](crate::ObjectPool) hands out each object as a [`Pooled`]. Dropping that resets the object and
//! returns it to the pool. [`MemoryManager::object_pool`](crate::MemoryManager::object_pool) returns an
//! [`ObjectPoolBuilder`], which configures the pool.

pub use crate::api::object_pool::{ObjectPoolBuilder, ObjectPoolError, ObjectPoolStats, Pooled};
