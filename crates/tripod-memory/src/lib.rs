//! Pooled buffers and reservations under hard, hierarchical byte budgets.
//!
//! A [`MemoryManager`] counts three kinds of memory against one budget: *reserved* bytes ([`Reservation`]), which the
//! caller allocates elsewhere; *used* bytes, in [`Buffer`]s that are handed out; and *idle* bytes, in pools. Their
//! sum exceeds the limit only by an [overdraft](Budget::overdraft_bytes). Idle memory blocks no request: it is
//! returned to the system before a request is refused or has to wait. Below the root, [`Budget`]s form a tree, and
//! every limit on the path applies.
//!
//! ```
//! # use tripod_memory::MemoryManager;
//! # #[tokio::main(flavor = "current_thread")]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let memory = MemoryManager::builder().budget_bytes(64 << 20).build()?;
//!
//! let mut page = memory.acquire_empty(1500)?;
//! std::io::Write::write_all(&mut page, b"<html>")?;
//!
//! let image = memory.acquire_when_free(1 << 20).await?;
//! let reservation = memory.reserve(32 << 20).await?;
//! reservation.try_grow(1 << 20)?;
//! # Ok(())
//! # }
//! ```
//!
//! # Features
//! `allocator-api2` (off by default) adds `Budget::allocator`, which places collections in pooled memory if they
//! accept an allocator of that crate, such as those of `hashbrown`.
//!
//! `sealed` (off by default; builds C code) adds the module `sealed`: buffers that are encrypted while they are not
//! in use, with keys in memory that is hidden from the rest of the system.
//!
//! `protected` (off by default) adds the module `protected`: blocks with checksums and parity that detect and repair
//! corrupted memory.
//!
//! # Limits
//! - A manager counts the memory that is requested from it, not what the process allocates, unless a budget
//!   [follows](Budget::follow) an allocation account, or a scheduler counts the heap of its tasks. Budgets exist as
//!   long as their manager's memory, unless they are removed.
//! - Metadata is not counted: a page for each region, and some tens of KiB for each thread and manager.
//! - A small buffer holds its page until its neighbours are free, so a request can be refused although few bytes are in
//!   use. Even with pages of 16 or 64 KiB, no buffer in use shares a page with memory that is returned.
//! - A refusal empties all caches of the manager. While a request waits for the root, or the root is overdrawn, every
//!   acquire and release takes a lock.
//! - A steady stream of requests of a higher priority can starve requests of a lower priority. So can a steady stream
//!   of calls that do not queue: `acquire`, `lease`, `try_grow` and `grow`, and the pools and allocators that use them.
//! - A manager has at most 127 size classes and 4095 budgets below the root, and a buffer has less than 128 GiB.
//!   Managers beyond the first 254 of a process are slower.
//! - If the heap is exhausted, `acquire` returns an error, but a wait, a lease, a new budget or an object pool ends the
//!   process.
//!
//! # Structure
//! - `accounting` decides which request may have how many bytes, and which pages and slots are free. It is pure.
//! - `cache` holds idle buffers and budget bytes of each thread.
//! - `pressure` classifies how short memory is.
//! - `engine` joins these three modules. It has the accounting behind one lock, and returns idle memory in the
//!   background.
//! - `api` contains the types that users hold. They call the engine.
//!
//! This crate knows nothing of tasks and runtimes.

// Lower modules come first: `sync` and `sys`, `accounting`, `cache` and `pressure`, `engine`, `api`, then `sealed` and
// `protected`. Each may import only lower ones, and `engine` also a few types of `api`; `cargo xtask tidy` checks this.
mod accounting;
mod api;
mod cache;
mod engine;
mod pressure;
#[cfg(feature = "protected")]
pub mod protected;
#[cfg(feature = "sealed")]
pub mod sealed;
mod sync;
mod sys;

#[cfg(test)]
#[path = "../tests/it/random.rs"]
mod random;

pub use accounting::classes::SizeClassError;
/// The crate whose `Allocator` trait [`PoolAllocator`] implements, and whose `Vec` and `Box` take it.
#[cfg(feature = "allocator-api2")]
pub use allocator_api2;
pub use api::acquire_when_free::AcquireWhenFree;
#[cfg(feature = "allocator-api2")]
pub use api::allocator::PoolAllocator;
pub use api::budget::{Budget, BudgetBuilder, BudgetError};
pub use api::buffer::{AcquireError, Buffer, ResizeError};
#[doc(hidden)]
pub use api::counting::heap;
pub use api::counting::{AccountCharge, AllocationAccount, AllocationScope, CountingAllocator};
pub use api::file::{MapError, Sharing};
pub use api::lease::LeaseError;
pub use api::manager::{BuildError, MemoryManager, MemoryManagerBuilder};
pub use api::object_pool::{
    ObjectPool, ObjectPoolBuilder, ObjectPoolError, ObjectPoolStats, Pooled,
};
pub use api::reserve::{Reservation, Reserve, ReserveError};
pub use api::stats::{BudgetStats, ClassStats, MemoryStats};
#[doc(hidden)]
pub use api::watch;
pub use engine::CollectStats;
pub use engine::housekeeping::leases::LeaseId;
pub use engine::housekeeping::spillers::{Spill, SpillRegistration};
pub use engine::leaks::{LeakReport, LeakSite};
pub use engine::meter::MeterError;
pub use pressure::{
    Changed, Pressure, PressureError, PressureLevel, PressureSubscription, Readings, SystemMemory,
};

/// The former name of [`CollectStats`].
#[deprecated(note = "renamed to `CollectStats`")]
pub type Collected = CollectStats;
