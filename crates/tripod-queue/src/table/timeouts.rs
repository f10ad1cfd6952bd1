//! What happens to an attempt after its timeout.
//!
//! From level 7 on (see `Action::level`), the lease outlasts the timeout, so that no retry begins
//! while the first attempt still cleans up. The worker's renewals are refused meanwhile, which
//! tells it to stop. Any report confirms that it has.
//!
//! From level 8 on, an outage of the queue stops the timeout, since the task may have ended in time
//! and its report be on the way. The worker's next renewal starts the timeout again.
//!
//! Also from level 8 on, a renewal that is refused for the timeout still extends the lease. It says
//! that the attempt has not stopped yet, as when its thread is in a call that cannot be cut short.

use std::sync::Arc;
use std::time::Duration;

use super::Table;
use super::record::Task;
use crate::task::TaskId;
use crate::task_flags::TaskFlags;
use crate::time::Timestamp;

/// How long after its timeout an attempt fails although its worker has not reported. `tripod work`
/// kills a process 3 s after the timeout.
const STOP_MS: u64 = 5_000;

impl Task {
    /// When the present attempt times out. The time of a tentative lease runs only once the task
    /// begins.
    pub(super) fn times_out_at(&self) -> Option<Timestamp> {
        let has_limit = self.timeout_ms > 0 && !self.marks.has(TaskFlags::TENTATIVE);
        let lease = self.lease.as_ref().filter(|_| has_limit)?;
        let uncounted_ms = if self.marks.has(TaskFlags::OUTAGE) { lease.back_after_ms? } else { 0 };
        Some(lease.started_at.plus_ms(uncounted_ms).plus_ms(self.timeout_ms))
    }

    /// The end of the present lease, if it is renewed for `duration_ms` at `now`.
    pub(super) fn lease_end(
        &self,
        now: Timestamp,
        duration_ms: u64,
        has_level_7: bool,
    ) -> Timestamp {
        let stop_ms = if has_level_7 { STOP_MS } else { 0 };
        let latest = self.times_out_at().map_or(Timestamp::MAX, |at| at.plus_ms(stop_ms));
        now.plus_ms(duration_ms).min(latest)
    }

    pub(super) fn timeout_error(&self) -> Arc<str> {
        format!("took longer than its timeout of {:?}", Duration::from_millis(self.timeout_ms))
            .into()
    }
}

impl Table {
    /// Stops the timeouts that had not run out at `since`, when an outage began.
    pub(super) fn stop_timeouts(&mut self, since: Timestamp) {
        let leased = self.leases.iter().map(|(_, id)| *id).filter(|_| self.level_8.is_some());
        let is_in_time = |id: &TaskId| {
            self.tasks.get(*id).and_then(Task::times_out_at).is_some_and(|at| at > since)
        };
        for id in Vec::from_iter(leased.filter(is_in_time)) {
            let task = self.tasks.get_mut(id).expect("a leased task exists");
            task.marks.set(TaskFlags::OUTAGE, true);
            task.lease.as_mut().expect("a leased task has a lease").back_after_ms = None;
        }
    }

    /// Whether the task has timed out at `now`, and its worker has yet to confirm that it has
    /// stopped.
    pub(super) fn is_overtime(&self, id: TaskId, now: Timestamp) -> bool {
        self.has_level_7
            && self.tasks.get(id).and_then(Task::times_out_at).is_some_and(|at| at <= now)
    }
}
