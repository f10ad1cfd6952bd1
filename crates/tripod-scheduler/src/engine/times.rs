//! The times of a task: when it may start, and when it must have ended.

use std::time::{Duration, Instant, SystemTime};

use crate::engine::clock::Clock;
use crate::queue::ColdFields;

/// Times as the caller has given them. The clock of the scheduler converts them to nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Times {
    pub(crate) run_after: Option<Duration>,
    pub(crate) run_at: Option<SystemTime>,
    pub(crate) deadline: Option<Instant>,
    pub(crate) expires_in: Option<Duration>,
    pub(crate) total_timeout: Option<Duration>,
}

impl Times {
    pub(crate) fn write_to(self, cold: &mut ColdFields, clock: &Clock) {
        let now = clock.now_ns();
        let until = |at: SystemTime| at.duration_since(clock.system_now()).unwrap_or_default();
        let begins =
            self.run_after.unwrap_or_default().max(self.run_at.map_or(Duration::ZERO, until));
        if !begins.is_zero() {
            cold.run_at_ns = Clock::add(now, begins);
        }
        if let Some(deadline) = self.deadline {
            cold.deadline_ns = clock.at(deadline);
        }
        if let Some(expires_in) = self.expires_in {
            cold.expires_ns = Clock::add(now, expires_in);
        }
        if let Some(timeout) = self.total_timeout {
            cold.end_ns = Clock::add(now, timeout);
        }
    }
}
