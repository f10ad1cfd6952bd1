//! Starts work in place on the thread of its caller, without a driver.

use std::sync::Arc;

use super::start_of;
use crate::engine::cell::{HandleRef, NewTask, TaskRef};
use crate::engine::credit::{Credit, CreditSlot, Credits};
use crate::engine::shared::site::Site;
use crate::engine::shared::{SchedulerCore, SchedulerState};
use crate::queue::lifecycle::LifecycleEvent;
use crate::queue::{NEVER, StartedOnCredit};
use crate::sync::Ordering;

impl SchedulerCore {
    /// Starts work on this thread, if no task has to go first. If its heap has no room after all,
    /// it waits in the queue.
    #[inline]
    pub(crate) fn start_in_place(
        &self,
        now: u64,
        mut new_task: NewTask<()>,
        site: &Arc<Site>,
    ) -> Result<HandleRef<()>, NewTask<()>> {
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
                state.shards_with_ids |= 1 << shard;
                self.renew_credit(state, shard, &mut self.credits.lock(shard));
            });
            credit = self.credits.lock(shard);
        }
        // A limit that was set before the last recall is visible here, and a later one recalls this
        // task.
        let is_limited = site.kind.as_ref().is_some_and(|kind| kind.is_limited());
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
            new_task.offer(Arc::clone(site));
            start.payload.set_place(credit.start(record));
            new_task.accepted(id)
        };
        self.telemetry.started_in_place(priority);
        drop(credit);
        if let Some(token) = self.begin(&start, now).and_then(|token| token.hand_over()) {
            self.poll_here(token, now);
        }
        Ok(handle)
    }

    /// Cancels work in place. It has no children, so the credit of other threads can stay.
    #[cold]
    pub(crate) fn cancel_in_place(&self, task: &TaskRef) {
        if task.place() != CreditSlot::NONE {
            self.adopt_one(task.place(), task.id());
        }
        self.change_without_recall(|SchedulerState { queue, effects, .. }, now| {
            queue.stop(now, task.id(), LifecycleEvent::CancelRequested, effects);
        });
    }
}
