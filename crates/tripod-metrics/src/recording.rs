//! More ways to record a value, and the defaults of histograms and summaries.
//!
//! A [`Counter`](crate::Counter) counts whole events. For fractional amounts, such as seconds, use a [`FloatCounter`]. A
//! [`Timer`](crate::Timer) measures a scope with a [`TimerGuard`], and a future with [`Timed`].
//!
//! # Limits
//! - Recording in a signal handler or a global allocator may lose the value or deadlock.
//! - Each thread takes 4 KiB for each group of 512 cells that it writes to. It frees the cells of a
//!   dropped collector when it next needs new ones, or ends.
//! - The first value in a page of 32 exponential buckets takes a short lock, and an exemplar takes
//!   a lock of its family.
//! - The sum of a histogram is a sum of `f64` values, with its rounding.

pub use crate::counter::FloatCounter;
pub use crate::definition::BUCKETS_MAX;
pub use crate::exemplars::ExemplarError;
pub use crate::histogram::DEFAULT_BUCKETS;
pub use crate::summary::{DEFAULT_QUANTILES, DEFAULT_WINDOWS};
pub use crate::timer::{Timed, TimerGuard};
