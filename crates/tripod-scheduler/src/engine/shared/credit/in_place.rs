//! Starts a request on the thread that has received it, without a driver.

use std::sync::Arc;

use super::start_of;
use crate::engine::cell::{HandleRef, NewTask, TaskPtr};
use crate::engine::credit::{BATCH, Credit, Credits};
use crate::engine::shared::SchedulerCore;
use crate::queue::{NEVER, StartedOnCredit, TaskStart};
use crate::sync::Ordering;

impl SchedulerCore {
    /// Starts a task on this thread, if no task has to go first. The caller must
    /// [`begin`](Self::begin) the task.
    pub(crate) fn start_in_place<T>(
        self: &Arc<Self>,
        now: u64,
        mut new_task: NewTask<T>,
    ) -> Result<(HandleRef<T>, TaskStart<TaskPtr>), NewTask<T>> {
        let (shard, priority) = (Credits::own_shard(), new_task.priority());
        let is_enough =
            |credit: &Credit| credit.is_open && !credit.ids.is_empty() && credit.permits > 0;
        // Tasks move from the inbox to the queue, so the inbox is read first.
        let may_be_behind =
            self.inbox.arrived(Ordering::SeqCst) >> priority.index() != 0 || self.has_queued();
        let mut credit = self.credits.lock(shard);
        if may_be_behind || !is_enough(&credit) {
            drop(credit);
            if self.is_scarce() && self.has_queued() {
                return Err(new_task);
            }
            self.change_without_recall(|state, _| {
                let mut credit = self.credits.lock(shard);
                self.renew_credit(state, shard, &mut credit);
                state.shards_with_ids |= 1 << shard;
                state.queue.reserve_ids(&mut credit.ids, 2 * BATCH);
            });
            credit = self.credits.lock(shard);
        }
        // A limit that was set before the last recall is visible here, and a later one recalls this
        // task.
        let is_limited =
            new_task.extra().and_then(|it| it.kind.as_ref()).is_some_and(|it| it.is_limited());
        if !is_enough(&credit) || is_limited || credit.is_crowded() || self.reports_all() {
            return Err(new_task);
        }
        let id = credit.ids.pop_front().expect("there are enough");
        let record = StartedOnCredit {
            id,
            payload: new_task.ptr(),
            priority,
            queued_ns: now,
            started_ns: now,
            due_ns: NEVER,
            has_permit: true,
            cold: new_task.take_cold_fields(),
        };
        let start = start_of(&record);
        // SAFETY: the task is accepted at once, and the lock of the shard publishes it.
        let handle = unsafe {
            new_task.offer(self);
            start.payload.set_place(credit.start(record));
            new_task.accepted(id)
        };
        self.telemetry.started_in_place(priority);
        Ok((handle, start))
    }
}
