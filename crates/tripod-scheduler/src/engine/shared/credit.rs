//! Starts and ends tasks on [credit](crate::engine::credit), and recalls the credit.
//!
//! While no task waits, the order of starts does not matter, so no central decision is needed. A
//! *recall* ends that state: the queue takes the permits back, adopts the running tasks and records
//! the ended ones. It is then exactly as if it had started these tasks itself.
//! [`SchedulerCore::state`] recalls the credit, so whoever asks about a task or changes a limit
//! sees every task. So does a change after which a task would have to wait.
//!
//! Credit is drawn only under the lock of the state. So no task starts on credit while a thread
//! holds that lock after a recall.

mod in_place;
#[cfg(all(test, loom))]
mod model;
#[cfg(all(test, not(loom)))]
mod tests;

use tripod_model::Priority;

use super::{SchedulerCore, SchedulerState};
use crate::engine::cell::{EndedTask, TaskPtr, TaskRef};
use crate::engine::credit::{BATCH, Credit, CreditSlot, Credits, shards_in};
use crate::queue::lifecycle::{LifecycleEnd, LifecycleEvent};
use crate::queue::{ColdFields, EndedOnCredit, NEVER, StartedOnCredit, TaskId, TaskStart};
use crate::sync::Ordering;

fn start_of(task: &StartedOnCredit<TaskPtr>) -> TaskStart<TaskPtr> {
    TaskStart {
        id: task.id,
        payload: task.payload,
        priority: task.priority,
        waited_ns: task.started_ns.saturating_sub(task.queued_ns),
        memory_bytes: 0,
        may_overtake: false,
        is_overdue: false,
    }
}

impl SchedulerState {
    fn adopt(&mut self, mut record: StartedOnCredit<TaskPtr>) {
        // SAFETY: the record has the reference of the queue's entry, so the task is not finalized.
        let task = unsafe { record.payload.share() };
        if let Some(kind) = task.kind() {
            let cold: &mut ColdFields = record.cold.get_or_insert_default();
            (cold.kind, cold.kind_name) = (Some(kind.limiter()), Some(kind.shared_name().clone()));
        }
        self.queue.adopt(record);
    }
}

/// Drawing and recalling.
impl SchedulerCore {
    /// Takes all credit back, so that the queue knows every task that has left the inbox.
    #[inline]
    pub(super) fn recall(&self, state: &mut SchedulerState) {
        if state.open_shards != 0 {
            self.recall_shards(state);
        }
    }

    #[cold]
    fn recall_shards(&self, state: &mut SchedulerState) {
        self.credits.recall_ns.store(NEVER, Ordering::Relaxed);
        for shard in shards_in(std::mem::take(&mut state.open_shards)) {
            let mut credit = self.credits.lock(shard);
            let running = credit.take_all();
            credit.is_open = false;
            state.queue.return_credit(std::mem::take(&mut credit.permits));
            state.tally.finished += credit.report_ends(&mut state.queue);
            drop(credit);
            running.into_iter().for_each(|task| state.adopt(task));
        }
    }

    /// Reports the ends of a shard, and brings its permits to a batch, as far as the queue can
    /// spare them. The same goes for its IDs, if it has had any.
    pub(super) fn renew_credit(
        &self,
        state: &mut SchedulerState,
        shard: usize,
        credit: &mut Credit,
    ) {
        state.tally.finished += credit.report_ends(&mut state.queue);
        if state.shards_with_ids & 1 << shard != 0 {
            credit.renew_ids(&mut state.queue);
        }
        if !state.queue.allows_credit() || self.reports_all() {
            return;
        }
        credit.is_open = true;
        state.open_shards |= 1 << shard;
        let surplus = credit.permits.saturating_sub(BATCH as u32);
        state.queue.return_credit(surplus);
        credit.permits -= surplus;
        credit.permits += state.queue.draw_credit(BATCH as u32 - credit.permits);
    }

    /// Gives the IDs of all shards back to the queue.
    pub(super) fn return_credit_ids(&self, state: &mut SchedulerState) {
        for shard in shards_in(std::mem::take(&mut state.shards_with_ids)) {
            self.credits.lock(shard).ids.drain(..).for_each(|id| state.queue.return_id(id));
        }
    }
}

/// The life of a task on credit.
impl SchedulerCore {
    /// Starts the oldest tasks of the inbox with this thread's credit, up to `room` of them.
    /// Returns false if the queue has to decide which tasks start.
    pub(crate) fn start_on_credit(
        &self,
        now: u64,
        room: usize,
        starts: &mut Vec<TaskStart<TaskPtr>>,
    ) -> bool {
        let mut credit = self.credits.lock(Credits::own_shard());
        let room = room.min(credit.permits as usize);
        if room == 0 || credit.is_crowded() || self.reports_all() {
            return false;
        }
        let mut counts = [0; Priority::COUNT];
        self.inbox.take_next(
            room,
            || !self.has_queued(),
            |submission| {
                let record = StartedOnCredit {
                    id: submission.id,
                    payload: submission.payload,
                    priority: submission.priority,
                    queued_ns: submission.at_ns,
                    started_ns: now.max(submission.at_ns),
                    due_ns: NEVER,
                    has_permit: true,
                    cold: None,
                };
                starts.push(start_of(&record));
                counts[record.priority.index()] += 1;
                // SAFETY: a task that has not started is not finalized.
                unsafe { submission.payload.set_place(credit.start(record)) };
            },
        );
        self.telemetry.submitted(counts);
        !starts.is_empty()
    }

    /// Calls `change` with the record of a task. Returns `None` if the queue knows the task.
    #[inline]
    fn change_record<R>(
        &self,
        task: &TaskRef,
        change: impl FnOnce(&mut Credit, CreditSlot) -> Option<R>,
    ) -> Option<R> {
        let place = Some(task.place()).filter(|place| *place != CreditSlot::NONE)?;
        change(&mut self.credits.lock(place.shard()), place)
    }

    /// Starts the timeout of a task on credit; false if the queue knows the task. The task gets a
    /// timer only if it still runs at the next recall, for which the alarm is set. So requests with
    /// a timeout of 30 s take the lock of the state once in 30 s.
    pub(super) fn limit_run_on_credit(&self, task: &TaskRef, due_ns: u64) -> bool {
        // An alarm that goes off for nothing would advance a paused clock.
        if self.clock.follows_tokio() && task.place() != CreditSlot::NONE {
            self.adopt_one(task.place(), task.id());
            return false;
        }
        let recall_ns = self.change_record(task, |credit, place| {
            credit.find(place, task.id())?.due_ns = due_ns;
            Some(self.credits.recall_ns.load(Ordering::Relaxed))
        });
        if recall_ns.is_some_and(|recall_ns| recall_ns > due_ns) {
            self.change_without_recall(|state, _| {
                let recall_ns = &self.credits.recall_ns;
                if state.open_shards != 0 && due_ns < recall_ns.load(Ordering::Relaxed) {
                    recall_ns.store(due_ns, Ordering::Relaxed);
                }
            });
        }
        recall_ns.is_some()
    }

    /// Frees the permit of a request on credit; false if the queue knows the request.
    #[cfg(feature = "tower")]
    pub(super) fn free_permit_on_credit(&self, task: &TaskRef) -> bool {
        let freed = self.change_record(task, |credit, place| {
            let had_permit = std::mem::take(&mut credit.find(place, task.id())?.has_permit);
            credit.permits += u32::from(had_permit);
            Some(())
        });
        freed.is_some()
    }

    /// Ends a task on credit, and wakes its handle. Otherwise returns the task, which the queue
    /// then knows.
    #[inline]
    pub(crate) fn end_on_credit(&self, ended: EndedTask, now: u64) -> Result<(), EndedTask> {
        let task = ended.task();
        let (place, id) = (task.place(), task.id());
        if place == CreditSlot::NONE {
            return Err(ended);
        }
        let mut credit = self.credits.lock(place.shard());
        // A listener that comes later recalls the credit, and so finds the end.
        let is_plain_end = ended.event() == LifecycleEvent::Returned
            && !self.reports_all()
            && task.extra().is_none_or(|extra| extra.callbacks.is_empty());
        if !is_plain_end {
            drop(credit);
            self.adopt_one(place, id);
            return Err(ended);
        }
        let Some(record) = credit.take(place, id) else { return Err(ended) };
        let StartedOnCredit { priority, queued_ns, started_ns, .. } = record;
        let kind = task.kind();
        let end = EndedOnCredit { id, priority, queued_ns, ended_ns: now };
        let is_due = credit.note_end(end, task.is_in_place());
        self.telemetry.ended(priority, LifecycleEnd::Succeeded);
        drop(credit);
        let ran_ns = now.saturating_sub(started_ns);
        self.telemetry.ran(priority, ran_ns);
        kind.inspect(|kind| kind.note_end(ran_ns));
        drop(ended.finalize());
        if is_due {
            self.draw(place.shard());
        }
        Ok(())
    }

    /// Lets the queue adopt one task that needs no timer, unless it has done so already.
    #[cold]
    fn adopt_one(&self, place: CreditSlot, id: TaskId) {
        let mut state = self.state_without_recall();
        let mut credit = self.credits.lock(place.shard());
        if let Some(record) = credit.take(place, id) {
            let permits = u32::from(record.has_permit);
            credit.permits -= permits;
            state.queue.return_credit(permits);
            state.adopt(StartedOnCredit { due_ns: NEVER, ..record });
        }
    }

    #[cold]
    fn draw(&self, shard: usize) {
        let mut state = self.state_without_recall();
        self.renew_credit(&mut state, shard, &mut self.credits.lock(shard));
    }
}
