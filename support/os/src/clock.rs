//! A clock that all processes of a machine share.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The time since some moment, such as the boot. This clock cannot be set.
pub fn now() -> Duration {
    Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default()
}

/// The time since some moment, such as the boot. Unlike [`now`], it includes the time in which the
/// machine sleeps.
pub fn with_sleep() -> Duration {
    on_linux!(return Duration::try_from(clock_gettime(ClockId::Boottime)).unwrap_or_default());
    // On macOS, the monotonic clock keeps running during sleep (clock_gettime(3)).
    now()
}
