//! Memory pressure: classifies the state of the system and of the budget as one level.
//!
//! [`SystemMemory`] reads the kernel's values. The [`classifier`] combines them with the state of
//! the budget into a [`PressureLevel`], with hysteresis. A [`PressureSubscription`] lets a task
//! wait for the level to change, on any runtime.
//!
//! # Limits
//! There is no thread here: the collector takes samples and passes the time in ([`monitor`]). The
//! system's values are hints, on which no decision of the ledger depends.

mod classifier;
mod monitor;
mod subscription;
mod system;
#[cfg(test)]
#[cfg(not(any(loom, miri)))]
mod tests;

use std::fmt;

pub(crate) use self::monitor::{BudgetUse, PressureMonitor};
pub use self::subscription::PressureSubscription;
pub use self::system::SystemMemory;

/// How short memory is.
///
/// A level begins as soon as one of its conditions holds. It ends once none of them has held for 2
/// seconds, using the lower thresholds in brackets, so that a value near a threshold does not make
/// the level flicker. It can fall by two levels at once.
///
/// | level | used share of the budget or of the cgroup's limit | tasks that stall for memory |
/// |---|---|---|
/// | `Moderate` | 80 % (70 %), a request waits, or any budget is overdrawn | some of them 10 % of the time (5 %) |
/// | `Critical` | 95 % (90 %) | all of them 10 % of the time (5 %), or some 40 % (20 %) |
///
/// Stalls are 10-second averages of [PSI], for the process's cgroup if the kernel provides them,
/// otherwise for the whole machine. The stalls of the machine may be those of another container, so
/// they do not count while the machine and this process's cgroups have a fifth of their memory, or
/// 4 GiB, to spare.
///
/// [PSI]: https://docs.kernel.org/accounting/psi.html
///
/// # Examples
/// ```
/// # use tripod_memory::PressureLevel;
/// assert!(PressureLevel::Critical > PressureLevel::Moderate);
/// assert_eq!(PressureLevel::default().to_string(), "none");
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PressureLevel {
    /// There is enough memory.
    #[default]
    None,
    /// Memory is becoming short: caches should not grow, and data that can be recomputed may be
    /// dropped.
    Moderate,
    /// Memory is almost exhausted: drop everything that is not essential.
    Critical,
}

impl fmt::Display for PressureLevel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::None => "none",
            Self::Moderate => "moderate",
            Self::Critical => "critical",
        })
    }
}

/// The current memory pressure, and the state of the budget.
///
/// # Examples
/// ```
/// # use tripod_memory::{MemoryManager, PressureLevel, SystemMemory};
/// let memory = MemoryManager::builder().budget_bytes(1000)
///     # .system_memory(SystemMemory::at("/nothing/there"))
///     .build()?;
/// let reservation = memory.try_reserve(850)?;
/// let pressure = memory.pressure();
/// assert_eq!((pressure.level, pressure.waiting), (PressureLevel::Moderate, 0));
/// assert_eq!((pressure.used_bytes, pressure.limit_bytes), (850, 1000));
/// # drop(reservation);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Pressure {
    /// The level of memory pressure.
    pub level: PressureLevel,
    /// Reserved and used bytes of the root budget.
    pub used_bytes: u64,
    /// The root budget's limit in bytes; `u64::MAX` means unlimited.
    pub limit_bytes: u64,
    /// How many requests wait for memory, plus one for each scheduler whose tasks wait for room for
    /// their heap.
    pub waiting: usize,
    /// The highest [overdraft](crate::Reservation::grow) of any budget, in bytes.
    pub overdraft_bytes: u64,
}

/// The system's memory values; comes from [`SystemMemory::read`]. A value is `None` if the kernel
/// does not provide it or its format is unknown.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Readings {
    /// In per cent, the share of the last 10 seconds in which at least one task stalled for memory.
    pub(crate) psi_some_avg10: Option<f64>,
    /// In per cent, the share of the last 10 seconds in which all tasks stalled for memory at the
    /// same time.
    pub(crate) psi_full_avg10: Option<f64>,
    /// The limit in bytes of the process's cgroup, or of the ancestor group that is closest to its
    /// limit; `None` if there is no limit.
    pub(crate) cgroup_limit_bytes: Option<u64>,
    /// Used bytes of the cgroup to which `cgroup_limit_bytes` belongs, or of the process's own
    /// cgroup if there is no limit. Cached files are not included, because the kernel drops them on
    /// demand.
    pub(crate) cgroup_used_bytes: Option<u64>,
    /// Whether the stalls are those of other programs, so that they do not raise the level.
    are_stalls_foreign: bool,
}
