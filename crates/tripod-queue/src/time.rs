//! Points in time in the table.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// A point in time: milliseconds since 1970, UTC.
///
/// # Examples
/// ```
/// use std::time::Duration;
/// use tripod_queue::Timestamp;
///
/// let begin = Timestamp::from_ms(1_000);
/// assert_eq!((begin + Duration::from_secs(2)).as_ms(), 3_000);
/// assert_eq!(begin.since(Timestamp::from_ms(5_000)), Duration::ZERO);
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(u64);

impl Timestamp {
    /// The latest possible time.
    pub(crate) const MAX: Self = Self(u64::MAX);

    /// Returns the time `ms` milliseconds after the beginning of 1970.
    #[must_use]
    pub const fn from_ms(ms: u64) -> Self {
        Self(ms)
    }

    /// Returns the milliseconds since the beginning of 1970.
    #[must_use]
    pub const fn as_ms(self) -> u64 {
        self.0
    }

    /// Returns the time since `earlier`; zero if `earlier` is in fact later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_millis(self.0.saturating_sub(earlier.0))
    }

    /// Adds milliseconds; saturates at [`MAX`](Self::MAX).
    pub(crate) const fn plus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_add(ms))
    }

    /// Subtracts milliseconds; saturates at 1970.
    pub(crate) const fn minus_ms(self, ms: u64) -> Self {
        Self(self.0.saturating_sub(ms))
    }
}

impl std::ops::Add<Duration> for Timestamp {
    type Output = Self;

    /// Saturates at [`MAX`](Self::MAX).
    fn add(self, duration: Duration) -> Self {
        self.plus_ms(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX))
    }
}

impl From<SystemTime> for Timestamp {
    /// Times before 1970 count as the beginning of 1970.
    fn from(time: SystemTime) -> Self {
        let since = time.duration_since(UNIX_EPOCH).unwrap_or_default();
        Self::default() + since
    }
}

impl From<Timestamp> for SystemTime {
    fn from(time: Timestamp) -> Self {
        // Times beyond the range of `SystemTime` are clamped.
        let latest_ms = i64::MAX as u64 / 1_000;
        UNIX_EPOCH + Duration::from_millis(time.0.min(latest_ms))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ms", self.0)
    }
}
