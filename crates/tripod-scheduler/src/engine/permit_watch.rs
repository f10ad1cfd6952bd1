//! Decides when to warn that the line for the permits of `concurrency` stands still, and when to
//! check whether a line that moves is needlessly long.
//!
//! Tasks that wait for each other look like tasks that are merely long. So each warning doubles the
//! time for the next one: long tasks soon cause none, and a hang is still reported. This is a plain
//! state machine without clock or lock.

use std::time::Duration;

use crate::queue::NEVER;

/// How long the line stands still before the first warning.
const PATIENCE_NS: u64 = 5_000_000_000;

/// A task that has waited this long for the default concurrency has waited long. A line is checked
/// at this interval.
pub(crate) const LONG_WAIT_NS: u64 = 1_000_000_000;

#[derive(Debug)]
pub(crate) struct PermitWatch {
    /// How many permits had been taken when the line last moved; `None` while there is no line.
    taken: Option<u32>,
    patience_ns: u64,
    due_ns: u64,
    check_ns: u64,
    /// Whether a line may still be reported as needless, which happens only once.
    is_checked: bool,
}

impl Default for PermitWatch {
    fn default() -> Self {
        Self {
            taken: None,
            patience_ns: PATIENCE_NS,
            due_ns: NEVER,
            check_ns: NEVER,
            is_checked: true,
        }
    }
}

impl PermitWatch {
    /// Notes the state of the line. Returns true if a warning is now planned, and none was before.
    #[inline]
    pub(crate) fn note(&mut self, now_ns: u64, taken: Option<u32>) -> bool {
        if self.taken == taken {
            return false;
        }
        let before_ns = self.due_ns();
        self.taken = taken;
        self.due_ns = taken.map_or(NEVER, |_| now_ns.saturating_add(self.patience_ns));
        if self.is_checked && taken.is_some() {
            self.check_ns = self.check_ns.min(now_ns.saturating_add(LONG_WAIT_NS));
        }
        self.due_ns() < before_ns
    }

    /// When to warn or to check, unless the line moves before.
    pub(crate) fn due_ns(&self) -> u64 {
        self.due_ns.min(self.check_ns)
    }

    /// Whether to check now if the line is needless. The next check is planned when the line moves.
    pub(crate) fn take_check(&mut self, now_ns: u64) -> bool {
        let is_due = now_ns >= self.check_ns;
        if is_due {
            self.check_ns = NEVER;
        }
        is_due
    }

    /// Plans no further checks.
    pub(crate) fn end_checks(&mut self) {
        (self.is_checked, self.check_ns) = (false, NEVER);
    }

    /// Returns how long the line has stood still, if a warning is due. That happens once for each
    /// standstill.
    pub(crate) fn take_due(&mut self, now_ns: u64) -> Option<Duration> {
        if now_ns < self.due_ns {
            return None;
        }
        let stood = Duration::from_nanos(self.patience_ns);
        (self.due_ns, self.patience_ns) = (NEVER, self.patience_ns.saturating_mul(2));
        Some(stood)
    }
}
