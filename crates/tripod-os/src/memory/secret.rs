//! Pages for secrets, which are left out of core dumps and forked children.

#[cfg(not(miri))]
pub use linux::{Area, lockable_bytes};
#[cfg(miri)]
pub use simulated::{Area, lockable_bytes};

#[cfg(not(miri))]
mod linux;
#[cfg(miri)]
mod simulated;

/// The kind of memory behind an [`Area`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Backing {
    Unlocked,
    /// Never swapped out (`mlock`).
    Locked,
    /// Not even mapped by the kernel (`memfd_secret`).
    SecretMemory,
}

/// The name of a system call that failed, and its `errno`.
#[derive(Clone, Copy, Debug)]
pub struct FailedCall {
    pub call: &'static str,
    pub code: i32,
}
