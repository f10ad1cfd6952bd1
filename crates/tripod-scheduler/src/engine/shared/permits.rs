//! Warns that tasks wait in vain for the permits of `concurrency`, when the
//! [watch](crate::engine::permit_watch) says so.
//!
//! The watchdog's thread keeps the time, because the runtime may have no timers. On a paused clock,
//! the alarm does.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{SchedulerCore, SchedulerState};
use crate::queue::NEVER;

/// The warning describes at most this many of the tasks that hold permits.
const HOLDERS_MAX: usize = 8;

impl SchedulerCore {
    /// Tells the watch about a change of the queue.
    #[inline]
    pub(super) fn watch_permits(&self, state: &mut SchedulerState, now: u64) {
        if state.permit_watch.note(now, state.queue.permit_line()) {
            self.watchdog.wake();
        }
        if self.clock.follows_tokio() {
            state.permit_alarm_ns = state.permit_watch.due_ns();
        }
    }

    /// Logs the warning if it is due on a real clock. Returns the time until the next call is
    /// needed, if one is.
    pub(crate) fn patrol_permits(&self) -> Option<Duration> {
        if self.clock.follows_tokio() {
            return None;
        }
        self.report_permits();
        let due_ns = self.state_without_recall().permit_watch.due_ns();
        (due_ns != NEVER).then(|| Duration::from_nanos(due_ns.saturating_sub(self.clock.now_ns())))
    }

    /// Logs the warning if it is due.
    pub(super) fn report_permits(&self) {
        let mut state = self.state_without_recall();
        let Some(stood) = state.permit_watch.take_due(self.clock.now_ns()) else { return };
        let limit = state.queue.concurrency();
        let holders = Vec::from_iter(state.queue.permit_holders().take(HOLDERS_MAX));
        drop(state);
        let names = holders.into_iter().filter_map(|id| self.live_task(id)).map(|task| task.name());
        let holders = Vec::from_iter(BTreeSet::from_iter(names)).join(", ");
        tracing::warn!(
            target: "tripod_scheduler::concurrency",
            "no waiting task has started for {} s, because the limit `concurrency` of {limit} is reached; \
             among the running tasks: {holders}. If they wait for tasks that have not started, as the stages \
             of a pipeline do, raise `concurrency` so that all can run at once",
            stood.as_secs()
        );
    }
}
