//! The Rust examples of the README and the guides, as doctests.

#[cfg(feature = "durable")]
#[doc = include_str!("../../../docs/guide/library.md")]
mod library {}

#[cfg(feature = "cron")]
#[doc = include_str!("../../../docs/guide/tasks.md")]
mod tasks {}

#[doc = include_str!("../../../docs/guide/pools.md")]
mod pools {}

#[doc = include_str!("../../../docs/guide/metrics.md")]
mod metrics {}

#[cfg(all(feature = "promql", feature = "remote-write"))]
#[doc = include_str!("../../../docs/reference/library.md")]
mod reference {}

#[doc = include_str!("../../../docs/guide/batch.md")]
mod batch {}

#[doc = include_str!("../../../README.md")]
mod readme {}
