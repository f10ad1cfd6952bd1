//! The configuration of a store.

use std::time::Duration;

/// One resolution of the history.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Tier {
    /// The time between two points of this tier. For the finest tier it is only nominal: every
    /// appended tick is kept there.
    pub step: Duration,
    /// The retention of points, which may be exceeded by the length of a block.
    pub keep: Duration,
}

/// The configuration of a store; see [`Default`] for the defaults.
///
/// # Examples
/// ```
/// # use std::time::Duration;
/// # use tripod_history::{Store, StoreConfig};
/// let mut config = StoreConfig::default();
/// config.disk_bytes_max = 32 << 20;
/// config.flush_interval = Duration::from_secs(10);
/// let store = Store::in_memory(config)?;
/// # Ok::<(), tripod_history::ConfigError>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreConfig {
    /// The resolutions, finest first. Default: 1 s for 15 min, 15 s for 24 h, 5 min for 30 d.
    pub tiers: Vec<Tier>,
    /// How often new ticks are written to a block, and with a directory to a file. A crash loses at
    /// most this much. Default: 60 s.
    pub flush_interval: Duration,
    /// Small adjacent blocks are merged into one when they have at least this many rows together.
    /// Default: 240.
    pub merge_rows: usize,
    /// The maximum size of all files; the oldest are removed first. Default: 256 MiB.
    pub disk_bytes_max: u64,
    /// The maximum memory of points that are not in a file, with the labels of their ended series.
    /// The oldest blocks are removed first; if the points are not in a block yet, new ticks are
    /// refused. Default: 64 MiB.
    pub memory_bytes_max: usize,
    /// The maximum number of points that one query may read. Default: 20,000,000.
    pub select_points_max: usize,
}

impl Default for StoreConfig {
    fn default() -> Self {
        let tier =
            |step, keep| Tier { step: Duration::from_secs(step), keep: Duration::from_secs(keep) };
        Self {
            tiers: vec![tier(1, 15 * 60), tier(15, 24 * 3600), tier(300, 30 * 24 * 3600)],
            flush_interval: Duration::from_secs(60),
            merge_rows: 240,
            disk_bytes_max: 256 << 20,
            memory_bytes_max: 64 << 20,
            select_points_max: 20_000_000,
        }
    }
}

/// Why a configuration is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// There are no tiers, so nothing would be stored.
    #[error("a history needs at least one tier")]
    NoTiers,
    /// A step is too small, or not larger than the previous one.
    #[error(
        "the step of tier {tier} is {step:?}; it must be at least 1 ms and greater than the previous one"
    )]
    Step {
        /// The index of the tier, from 0.
        tier: usize,
        /// The step of the tier.
        step: Duration,
    },
    /// The retention of a tier is too short to derive the next tier from it.
    #[error("tier {tier} keeps points for {keep:?}; it needs at least {needed:?}")]
    Keep {
        /// The index of the tier, from 0.
        tier: usize,
        /// The retention of the tier.
        keep: Duration,
        /// The required retention: four steps of the next tier, or four flush intervals if that is
        /// more.
        needed: Duration,
    },
    /// A field that must not be zero is zero.
    #[error("{0} must be more than 0")]
    Zero(&'static str),
}

impl StoreConfig {
    pub(super) fn check(&self) -> Result<(), ConfigError> {
        if self.tiers.is_empty() {
            return Err(ConfigError::NoTiers);
        }
        if self.flush_interval.is_zero() {
            return Err(ConfigError::Zero("flush_interval"));
        }
        if self.merge_rows == 0 {
            return Err(ConfigError::Zero("merge_rows"));
        }
        let mut before = Duration::ZERO;
        for (number, tier) in self.tiers.iter().enumerate() {
            if tier.step <= before || tier.step < Duration::from_millis(1) {
                return Err(ConfigError::Step { tier: number, step: tier.step });
            }
            before = tier.step;
            let next = self.tiers.get(number + 1).map_or(Duration::ZERO, |next| next.step);
            let needed = 4 * next.max(self.flush_interval);
            if number + 1 < self.tiers.len() && tier.keep < needed {
                return Err(ConfigError::Keep { tier: number, keep: tier.keep, needed });
            }
        }
        Ok(())
    }
}

/// The duration in whole milliseconds.
pub(super) fn millis(duration: Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}
