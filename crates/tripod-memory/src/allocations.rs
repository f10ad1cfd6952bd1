//! Counts ordinary allocations, such as those of a `Vec` or a `String`.
//!
//! By itself, a manager counts only the memory that is requested from it. To count the heap too, install
//! [`CountingAllocator`] as the global allocator; its page has a complete program. A scheduler can then count the heap
//! of each task.
//!
//! To count a part of the program that is not a task, such as a parser or a cache, give that part an
//! [`AllocationAccount`]. [`Budget::follow`](crate::Budget::follow) charges the bytes of an account to a budget.

pub use crate::api::counting::{
    AccountCharge, AllocationAccount, AllocationScope, CountingAllocator,
};
