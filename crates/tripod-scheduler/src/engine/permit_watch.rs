//! Decides when to warn that the line for the permits of `concurrency` stands still.
//!
//! Tasks that wait for each other look like tasks that are merely long. So each warning doubles the
//! time for the next one: long tasks soon cause none, and a hang is still reported. This is a plain
//! state machine without clock or lock.

use std::time::Duration;

use crate::queue::NEVER;

/// How long the line stands still before the first warning.
const PATIENCE_NS: u64 = 5_000_000_000;

#[derive(Debug)]
pub(crate) struct PermitWatch {
    /// How many permits had been taken when the line last moved; `None` while there is no line.
    taken: Option<u32>,
    patience_ns: u64,
    due_ns: u64,
}

impl Default for PermitWatch {
    fn default() -> Self {
        Self { taken: None, patience_ns: PATIENCE_NS, due_ns: NEVER }
    }
}

impl PermitWatch {
    /// Notes the state of the line. Returns true if a warning is now planned, and none was before.
    #[inline]
    pub(crate) fn note(&mut self, now_ns: u64, taken: Option<u32>) -> bool {
        if self.taken == taken {
            return false;
        }
        let before_ns = self.due_ns;
        self.taken = taken;
        self.due_ns = taken.map_or(NEVER, |_| now_ns.saturating_add(self.patience_ns));
        self.due_ns < before_ns
    }

    /// When to warn, unless the line moves before.
    pub(crate) fn due_ns(&self) -> u64 {
        self.due_ns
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
