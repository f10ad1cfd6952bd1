//! The proof of a lease, and the earlier forms of the requests of workers.
//!
//! A worker proves with a [`Claim`] that a task is its own, and says with [`Retry`] what follows a failure. The requests
//! that carry them are in [`work`](crate::work). The deprecated types of this module stay for released programs.

#[expect(deprecated, reason = "they stay for released programs")]
pub use crate::claim::replaced::{
    Completion, Completions, Failure, Failures, Heartbeat, Heartbeats, Lease, LeaseRequest, Leases,
    Releases,
};
pub use crate::claim::{Claim, Retry};
