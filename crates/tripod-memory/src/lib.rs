//! Pooled buffers and reservations under hard, hierarchical byte budgets.
//!
//! A [`MemoryManager`] has a budget in bytes. A program asks it for a [`Buffer`], or for a
//! [`Reservation`] of bytes that the program allocates itself. If the budget is full, the request
//! fails or waits, as the caller chooses. Dropping the buffer or the reservation gives the bytes
//! back. The crate knows nothing of tasks and runtimes.
//!
//! # Examples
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
//! # Start with these
//! | type | use it to |
//! |---|---|
//! | [`MemoryManager`] | set the limit, and ask for memory |
//! | [`Buffer`] | hold bytes that come from a pool |
//! | [`Reservation`] | count memory that you allocate elsewhere |
//! | [`Budget`] | give a part of the program a limit of its own |
//! | [`ObjectPool`] | reuse objects that are expensive to create |
//! | [`MemoryStats`] | see how much memory is in use |
//! | [`PoolAllocator`] | put a `Vec` or a `Box` in a budget |
//! | [`CountingAllocator`] | let a scheduler count the heap of each task |
//! | [`Spill`], [`PressureSubscription`] | shrink a cache when memory is short |
//!
//! # What is counted
//! The budgets of a manager form a tree, and a request must fit every limit on its path to the
//! root. A manager counts three kinds of memory against its limit:
//!
//! | kind | meaning |
//! |---|---|
//! | reserved | bytes of a [`Reservation`], which the caller allocates elsewhere |
//! | used | bytes of the [`Buffer`]s that are handed out |
//! | idle | bytes in pools, ready for the next request |
//!
//! Their sum exceeds the limit only by an [overdraft](Reservation::grow). Idle memory blocks no
//! request: it is returned to the system before a request is refused or has to wait.
//!
//! # Features
//! `allocator-api2` (off by default) makes [`Budget::allocator`] work with collections that take an
//! allocator of that crate, such as those of `hashbrown`. `Vec` and `Box` need no feature.
//!
//! `sealed` (off by default; builds C code) adds the module `sealed`: buffers that are encrypted
//! while they are not in use, with keys in memory that is hidden from the rest of the system.
//!
//! `protected` (off by default) adds the module `protected`: blocks with checksums and parity that
//! detect and repair corrupted memory.
//!
//! # Limits
//! - A manager counts the memory that is requested from it. It counts other allocations of the
//!   process only with a [`CountingAllocator`] and a scheduler.
//! - Metadata is not counted: a page for each region, and some tens of KiB for each thread and
//!   manager.
//! - Managers beyond the first 254 of a process are slower.
//! - If the heap is exhausted, `acquire` returns an error, but a wait, a new budget or an object
//!   pool ends the process.
//! - A manager has at most 4095 budgets below the root and 127 size classes, and a buffer has less
//!   than 128 GiB.
//! - A refusal empties all caches of the manager. While a request waits for the root, or the root
//!   is overdrawn, every acquire and release takes a lock.
//! - A steady stream of requests of a higher priority can starve requests of a lower priority. So
//!   can a steady stream of calls that do not queue: `acquire`, `try_grow` and `grow`, and the
//!   pools and allocators that use them.
//! - A small buffer holds its page until its neighbours are free, so a request can be refused
//!   although few bytes are in use. Even with pages of 16 or 64 KiB,
//!   no buffer in use shares a page with memory that is returned.

// - `accounting` decides which request may have how many bytes, and which pages and slots are free.
//   It is pure.
// - `cache` holds idle buffers and budget bytes of each thread.
// - `pressure` classifies how short memory is.
// - `engine` joins these three modules. It has the accounting behind one lock, and returns idle
//   memory in the background.
// - `api` contains the types that users hold. They call the engine.
//
// Lower modules come first: `sync` and `sys`, `accounting`, `cache` and `pressure`, `engine`,
// `api`, then `sealed` and `protected`. Each may import only lower ones, and `engine` also a few
// types of `api`.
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

/// The crate whose `Allocator` trait [`PoolAllocator`] implements, and whose `Vec` and `Box` take
/// it.
#[cfg(feature = "allocator-api2")]
pub use allocator_api2;
pub use api::acquire_when_free::AcquireWhenFree;
pub use api::allocator::PoolAllocator;
pub use api::budget::{Budget, BudgetBuilder, BudgetError};
pub use api::buffer::{AcquireError, Buffer};
pub use api::counting::CountingAllocator;
#[doc(hidden)]
pub use api::counting::heap;
pub use api::manager::{BuildError, MemoryManager, MemoryManagerBuilder};
pub use api::object_pool::{ObjectPool, ObjectPoolBuilder, ObjectPoolStats, Pooled};
pub use api::reserve::{Reservation, Reserve, ReserveError};
pub use api::stats::MemoryStats;
#[doc(hidden)]
pub use api::watch;
pub use engine::CollectStats;
pub use engine::housekeeping::spillers::{Spill, SpillRegistration};
pub use engine::meter::MeterError;
pub use pressure::{Pressure, PressureLevel, PressureSubscription, SystemMemory};
