//! Notices when the woken tasks of a priority have been passed over for too long.

use std::time::Duration;

use tripod_model::Priority;

use crate::queue::nanos;

/// When one driver has last served each priority.
#[derive(Debug)]
pub(crate) struct PassedPriorities {
    max_wait_ns: [u64; Priority::COUNT],
    /// When the woken tasks of a priority were last polled, or when there were none.
    served_ns: [u64; Priority::COUNT],
}

impl PassedPriorities {
    pub(crate) fn new(max_wait: [Duration; Priority::COUNT]) -> Self {
        Self { max_wait_ns: max_wait.map(nanos), served_ns: [0; Priority::COUNT] }
    }

    /// Returns a priority whose woken tasks have waited too long, because a higher priority keeps
    /// going first.
    ///
    /// `woken` has a bit for each priority with woken tasks, and `busy` for each priority at which
    /// tasks are being polled.
    pub(crate) fn overdue(&mut self, woken: u8, busy: u8, now: u64) -> Option<usize> {
        let top = 7_usize.checked_sub((woken | busy).leading_zeros() as usize);
        let mut found = None;
        for level in 0..Priority::COUNT {
            let is_passed = woken & (1 << level) != 0 && Some(level) != top;
            let waited = now.saturating_sub(self.served_ns[level]);
            if !is_passed {
                self.served_ns[level] = now;
            } else if waited > self.max_wait_ns[level] && found.is_none() {
                self.served_ns[level] = now;
                found = Some(level);
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAITS: [Duration; Priority::COUNT] = [Duration::from_nanos(100); Priority::COUNT];

    #[test]
    fn a_passed_priority_is_overdue_after_its_time_and_then_waits_again() {
        let mut turns = PassedPriorities::new(WAITS);
        assert_eq!(turns.overdue(0b10, 0, 1000), None, "the only one is the highest");
        assert_eq!(turns.overdue(0b11, 0, 1050), None);
        assert_eq!(turns.overdue(0b01, 0b10, 1101), Some(0));
        assert_eq!(turns.overdue(0b11, 0, 1150), None);
        assert_eq!(turns.overdue(0b11, 0, 1250), Some(0));
    }
}
