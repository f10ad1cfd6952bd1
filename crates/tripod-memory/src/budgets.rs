//! Divides memory into budgets, and reserves bytes in them.
//!
//! The budgets of a manager form a tree, and a request must fit every limit on its path to the root. For example, a
//! service with 1 GiB can give its uploads a [`Budget`](crate::Budget) of 256 MiB, so that uploads never take the memory
//! of the other parts. [`MemoryManager::budget`](crate::MemoryManager::budget) returns a [`BudgetBuilder`] for that.
//!
//! A manager counts three kinds of memory against its limit:
//!
//! | kind | meaning |
//! |---|---|
//! | reserved | bytes of a [`Reservation`](crate::Reservation), which the caller allocates elsewhere |
//! | used | bytes of the [`Buffer`](crate::Buffer)s that are handed out |
//! | idle | bytes in pools, ready for the next request |
//!
//! Their sum exceeds the limit only by an [overdraft](crate::Budget::overdraft_bytes). Idle memory blocks no request: it
//! is returned to the system before a request is refused or has to wait.
//!
//! # Limits
//! - A manager has at most 4095 budgets below the root. Budgets exist as long as their manager's memory, unless they are
//!   removed.
//! - A refusal empties all caches of the manager. While a request waits for the root, or the root is overdrawn, every
//!   acquire and release takes a lock.
//! - A steady stream of requests of a higher priority can starve requests of a lower priority. So can a steady stream
//!   of calls that do not queue: `acquire`, `lease`, `try_grow` and `grow`, and the pools and allocators that use them.

pub use crate::api::budget::{BudgetBuilder, BudgetError};
pub use crate::api::reserve::Reserve;
