//! Accounting of memory: how many bytes each budget may have, and where buffers are. These are
//! state machines and arithmetic without clock, lock or waker.
//!
//! - The [`ledger`] charges bytes to budgets, and the [`queue`] decides which request gets memory
//!   next.
//! - An [`arena`] tracks the regions of a size class: which pages are committed, and which slots
//!   are free.
//! - [`classes`] are the sizes of buffers, and a [`layout`] places the buffers of a class within a
//!   region.
//! - A [`handle`] packs the length, class and budget of a buffer into one word.

pub(crate) mod arena;
pub(crate) mod classes;
pub(crate) mod handle;
pub(crate) mod layout;
pub(crate) mod ledger;
pub(crate) mod queue;
