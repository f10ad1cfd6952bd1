//! Runs a stream of work within the memory budget, instead of `buffer_unordered(n)`.
//!
//! Import [`BatchExt`], and call [`buffer_within`](BatchExt::buffer_within) on a stream of futures or tasks.

pub use crate::api::batch::{BatchError, BatchExt, BufferWithin, IntoTask};
