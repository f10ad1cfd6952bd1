//! Keeps a store within its limits, and reports what went wrong with it.
//!
//! A [`Store`](crate::Store) keeps each series at several resolutions, one for each [`Tier`]. By default it keeps a point
//! per second for 15 minutes, a point per 15 seconds for a day, and a point per 5 minutes for 30 days.
//!
//! Call [`Store::maintain`](crate::Store::maintain) regularly with the current time, since the store reads no clock. The
//! call returns [`MaintenanceStats`]. A damaged file is ignored, and reported as a [`Finding`].

#[allow(deprecated, reason = "the previous name of `MaintenanceStats`")]
pub use crate::store::Maintained;
pub use crate::store::{
    AppendError, ConfigError, Finding, FlushError, MaintenanceStats, OpenError, StoreStats, Tier,
};
