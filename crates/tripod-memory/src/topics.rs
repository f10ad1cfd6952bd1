//! The public items, sorted by topic. These modules contain only documentation and re-exports.

pub mod allocations {
    //! Counts ordinary allocations, such as those of a `Vec` or a `String`.
    //!
    //! By itself, a manager counts only the memory that is requested from it. To count the heap
    //! too, install [`CountingAllocator`] as the global allocator; its page has a complete program.
    //! A scheduler can then count the heap of each task.
    //!
    //! To count a part of the program that is not a task, such as a parser or a cache, give that
    //! part an [`AllocationAccount`]. [`Budget::follow`](crate::Budget::follow) charges the bytes
    //! of an account to a budget.

    pub use crate::api::counting::{
        AccountCharge, AllocationAccount, AllocationScope, CountingAllocator,
    };
}

pub mod budgets {
    //! Divides memory into budgets, and reserves bytes in them.
    //!
    //! The budgets of a manager form a tree, and a request must fit every limit on its path to the
    //! root. For example, a service with 1 GiB can give its uploads a [`Budget`](crate::Budget) of
    //! 256 MiB, so that uploads never take the memory of the other parts.
    //! [`MemoryManager::budget`](crate::MemoryManager::budget) returns a [`BudgetBuilder`] for
    //! that.
    //!
    //! A manager counts three kinds of memory against its limit:
    //!
    //! | kind | meaning |
    //! |---|---|
    //! | reserved | bytes of a [`Reservation`](crate::Reservation), which the caller allocates elsewhere |
    //! | used | bytes of the [`Buffer`](crate::Buffer)s that are handed out |
    //! | idle | bytes in pools, ready for the next request |
    //!
    //! Their sum exceeds the limit only by an [overdraft](crate::Budget::overdraft_bytes). Idle
    //! memory blocks no request: it is returned to the system before a request is refused or has to
    //! wait.
    //!
    //! # Limits
    //! - A manager has at most 4095 budgets below the root. Budgets exist as long as their
    //!   manager's memory, unless they are removed.
    //! - A refusal empties all caches of the manager. While a request waits for the root, or the
    //!   root is overdrawn, every acquire and release takes a lock.
    //! - A steady stream of requests of a higher priority can starve requests of a lower priority.
    //!   So can a steady stream of calls that do not queue: `acquire`, `lease`, `try_grow` and
    //!   `grow`, and the pools and allocators that use them.

    pub use crate::api::budget::{BudgetBuilder, BudgetError};
    pub use crate::api::reserve::Reserve;
}

pub mod buffers {
    //! More ways to get a buffer: by waiting, for a limited time, from a file, or for a collection.
    //!
    //! [`MemoryManager::acquire`](crate::MemoryManager::acquire) returns a
    //! [`Buffer`](crate::Buffer) at once, or an error if the budget is full. The types of this
    //! module belong to the other ways:
    //!
    //! | to | call | types |
    //! |---|---|---|
    //! | wait until the budget has room | [`acquire_when_free`](crate::MemoryManager::acquire_when_free) | [`AcquireWhenFree`] |
    //! | hold a buffer for a limited time, by an ID | [`lease`](crate::MemoryManager::lease) | [`LeaseId`], [`LeaseError`] |
    //! | map a file | [`map_file`](crate::Budget::map_file) | [`Sharing`], [`MapError`] |
    //! | put a collection in pooled memory | [`allocator`](crate::Budget::allocator) | [`PoolAllocator`] |
    //!
    //! # Limits
    //! - A manager has at most 127 size classes, and a buffer has less than 128 GiB.
    //! - A small buffer holds its page until its neighbours are free, so a request can be refused
    //!   although few bytes are in use. Even with pages of 16 or 64 KiB, no buffer in use shares a
    //!   page with memory that is returned.

    pub use crate::accounting::classes::SizeClassError;
    pub use crate::api::acquire_when_free::AcquireWhenFree;
    pub use crate::api::allocator::PoolAllocator;
    pub use crate::api::buffer::ResizeError;
    pub use crate::api::file::{MapError, Sharing};
    pub use crate::api::lease::LeaseError;
    pub use crate::engine::housekeeping::leases::LeaseId;
}

pub mod object_pools {
    //! Reuses objects that are expensive to create.
    //!
    //! An [`ObjectPool`](crate::ObjectPool) hands out each object as a [`Pooled`]. Dropping that
    //! resets the object and returns it to the pool.
    //! [`MemoryManager::object_pool`](crate::MemoryManager::object_pool) returns an
    //! [`ObjectPoolBuilder`], which configures the pool.

    pub use crate::api::object_pool::{
        ObjectPoolBuilder, ObjectPoolError, ObjectPoolStats, Pooled,
    };
}

pub mod shortage {
    //! Detects that memory is short, and frees some.
    //!
    //! A program can react to a shortage in two ways:
    //!
    //! - It can watch. [`MemoryManager::subscribe`](crate::MemoryManager::subscribe) returns a
    //!   [`PressureSubscription`], which reports each change of the [`PressureLevel`]. For example,
    //!   the level becomes `Moderate` when 80 % of the budget is used, and a service may then stop
    //!   prefetching.
    //! - It can offer memory. A cache that implements [`Spill`] is asked to free some bytes while a
    //!   request waits.
    //!
    //! The manager itself returns memory that has been idle for too long to the system, in the
    //! background. [`MemoryManager::collect`](crate::MemoryManager::collect) does that work on
    //! demand, and returns [`CollectStats`].

    pub use crate::engine::CollectStats;
    pub use crate::engine::housekeeping::spillers::{Spill, SpillRegistration};
    pub use crate::pressure::{
        Changed, Pressure, PressureError, PressureLevel, PressureSubscription, Readings,
        SystemMemory,
    };

    /// The former name of [`CollectStats`].
    #[deprecated(note = "renamed to `CollectStats`")]
    pub type Collected = CollectStats;
}

pub mod usage_reports {
    //! Shows where the memory is.
    //!
    //! [`MemoryStats`](crate::MemoryStats) has the totals of a manager. [`BudgetStats`] has the
    //! figures of one budget, and [`ClassStats`] those of one buffer size. If memory does not come
    //! back, a [`LeakReport`] says how much is held, and in debug builds which lines of code
    //! requested it.

    pub use crate::api::stats::{BudgetStats, ClassStats};
    pub use crate::engine::leaks::{LeakReport, LeakSite};
    pub use crate::engine::meter::MeterError;
}
