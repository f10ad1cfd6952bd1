//! Accepts tasks: through the inbox, or into the queue at once.

use std::panic::Location;
use std::sync::Arc;

use tripod_model::Priority;

use super::{SchedulerCore, SchedulerState};
use crate::engine::cell::{HandleRef, NewTask, TaskPtr};
use crate::engine::current;
use crate::engine::inbox::{self, IDS_PER_SHARD};
use crate::engine::shared::site::Site;
use crate::heap::note_own_spawn;
use crate::queue::{CancelScope, ColdFields, Executor, SubmitRefusal, TaskId};
use crate::sync::{MutexGuard, Ordering};

/// How many tasks ahead the processor prefetches.
const AHEAD: usize = 4;
/// Once so many tasks wait in a shard of the inbox, their submitter moves them into the queue,
/// where they take less memory.
const BACKLOG_MAX: usize = 4 * IDS_PER_SHARD;

/// What happens to a task that finds the queue full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum IfFull {
    /// The scheduler's setting `overflow` decides, so the task may replace an older task.
    Overflow,
    /// The task is refused, and its submitter waits for room.
    Refuse,
}

impl SchedulerState {
    /// Adds a task to the queue. This function is not generic, so that the queue's code is compiled
    /// once, and not again in every crate that submits tasks.
    fn submit(
        &mut self,
        now: u64,
        priority: Priority,
        executor: Executor,
        cold: Option<Box<ColdFields>>,
        task: TaskPtr,
        if_full: IfFull,
    ) -> Result<TaskId, SubmitRefusal> {
        if if_full == IfFull::Refuse && self.queue.is_full() {
            return Err(SubmitRefusal::Full);
        }
        self.queue.submit(now, priority, executor, cold, task, &mut self.effects)
    }
}

impl SchedulerCore {
    /// Locks the state, and moves all tasks from the inbox into the queue. The caller must
    /// [`apply`](Self::apply) the change. This does not recall the credit.
    pub(crate) fn state_with_submissions(&self) -> MutexGuard<'_, SchedulerState> {
        let mut state = self.state_without_recall();
        if self.inbox.arrived(Ordering::Relaxed) != 0 {
            self.enter_submissions(&mut state, IDS_PER_SHARD);
        }
        state
    }

    /// Moves all tasks from the inbox into the queue, and reserves up to `ids` IDs for each shard
    /// that is running low.
    fn enter_submissions(&self, state: &mut SchedulerState, ids: usize) {
        // Keeps later tasks from starting on credit before these.
        if !self.has_queued.load(Ordering::Relaxed) {
            self.has_queued.store(true, Ordering::SeqCst);
        }
        let SchedulerState { queue, submissions, new_ids, .. } = state;
        self.inbox.take_all(submissions, |shard, missing| {
            queue.reserve_ids(new_ids, missing.min(ids));
            self.inbox.supply_ids(shard, |left| left.append(new_ids));
        });
        let mut counts = [0; Priority::COUNT];
        for (number, submission) in submissions.iter().enumerate() {
            if let Some(soon) = submissions.get(number + AHEAD) {
                queue.prefetch(soon.id);
            }
            queue.submit_reserved(
                submission.at_ns,
                submission.priority,
                submission.id,
                submission.payload,
            );
            counts[submission.priority.index()] += 1;
        }
        submissions.clear();
        self.telemetry.submitted(counts);
    }

    /// Empties the inbox, and gives its unused IDs back to the queue. Without IDs, new tasks go
    /// directly to the queue, which can refuse them.
    pub(crate) fn return_unused_ids(&self, state: &mut SchedulerState) {
        // The IDs of tasks on credit count as reserved until the queue knows these tasks.
        self.recall(state);
        self.return_credit_ids(state);
        self.inbox.take_ids(|id| state.queue.return_id(id));
        self.enter_submissions(state, 0);
    }

    /// Accepts a task, or returns it with the reason.
    #[inline]
    pub(crate) fn submit<T>(
        self: &Arc<Self>,
        mut new_task: NewTask<T>,
        site: Arc<Site>,
        executor: Executor,
        if_full: IfFull,
    ) -> Result<HandleRef<T>, (SubmitRefusal, NewTask<T>)> {
        let cold = new_task.take_cold_fields();
        if let Some(Some(id)) = current::with(|it| Arc::ptr_eq(it.shared(), self).then(|| it.id()))
        {
            new_task.set_submitter(id);
            note_own_spawn();
        }
        let now = self.clock.now_ns();
        // SAFETY: the task is accepted or refused below.
        unsafe { new_task.offer(site) };
        // With listeners the inbox is skipped, because they get an event for each task as soon as
        // it is in the queue.
        let is_plain = cold.is_none() && executor == Executor::Driver && self.learner.is_none();
        if is_plain && !self.events.has_listeners() {
            let with_new_ids = |new_task| {
                if self.inbox.waiting_in(inbox::own_shard()) >= BACKLOG_MAX {
                    return Err(new_task);
                }
                self.reserve_inbox_ids();
                self.submit_to_inbox(now, new_task)
            };
            new_task = match self.submit_to_inbox(now, new_task).or_else(with_new_ids) {
                Ok(handle) => return Ok(handle),
                Err(new_task) => new_task,
            };
        }
        self.submit_now(now, new_task, executor, cold, if_full)
    }

    #[cold]
    fn reserve_inbox_ids(&self) {
        let mut state = self.state_without_recall();
        let SchedulerState { queue, new_ids, .. } = &mut *state;
        queue.reserve_ids(new_ids, IDS_PER_SHARD);
        self.inbox.supply_ids(inbox::own_shard(), |ids| ids.append(new_ids));
    }

    /// Puts a task into the inbox, if an ID is reserved for it.
    #[inline]
    fn submit_to_inbox<T>(
        self: &Arc<Self>,
        now: u64,
        new_task: NewTask<T>,
    ) -> Result<HandleRef<T>, NewTask<T>> {
        let priority = new_task.priority();
        let mut new_task = Some(new_task);
        let left = self.inbox.push(inbox::own_shard(), priority, now, |id| {
            let new_task = new_task.take().expect("called once");
            let task = new_task.ptr();
            // SAFETY: the task was offered, and the lock of the shard publishes it.
            (task, unsafe { new_task.accepted(id) })
        });
        let Some((handle, is_first)) = left else { return Err(new_task.expect("not used")) };
        if is_first {
            self.drivers.wake_for(priority);
        } else {
            self.drivers.hurry();
        }
        Ok(handle)
    }

    #[cold]
    fn submit_now<T>(
        self: &Arc<Self>,
        now: u64,
        new_task: NewTask<T>,
        executor: Executor,
        cold: Option<Box<ColdFields>>,
        if_full: IfFull,
    ) -> Result<HandleRef<T>, (SubmitRefusal, NewTask<T>)> {
        let priority = new_task.priority();
        if executor != Executor::Driver {
            self.notice_paused_clock();
        }
        let mut state = self.state_with_submissions();
        if cold.as_ref().is_some_and(|cold| !cold.after.is_empty()) {
            self.recall(&mut state);
        }
        if state.queue.is_full() {
            self.return_unused_ids(&mut state);
        }
        // Keep a copy of the options if the queue is full, because the caller can submit the
        // refused task again.
        let spare = if state.queue.is_full() { cold.clone() } else { None };
        if self.refuses(&state, cold.as_deref()) {
            self.refuse(state, now, cold.as_deref(), new_task.location());
            // SAFETY: the queue has not seen the pointer.
            return Err((SubmitRefusal::Closed, unsafe { new_task.refused(spare) }));
        }
        match state.submit(now, priority, executor, cold, new_task.ptr(), if_full) {
            Ok(id) => {
                // SAFETY: called once after the offer, and the lock is held.
                let handle = unsafe { new_task.accepted(id) };
                self.telemetry.submitted_one(priority);
                self.conclude(state, now);
                self.notify_listeners(handle.task().id());
                Ok(handle)
            }
            Err(refusal) => {
                self.conclude(state, now);
                // SAFETY: the queue has not kept the pointer.
                Err((refusal, unsafe { new_task.refused(spare) }))
            }
        }
    }

    /// Whether a shutdown refuses a task with these options from this thread.
    pub(crate) fn refuses(&self, state: &SchedulerState, cold: Option<&ColdFields>) -> bool {
        state.queue.is_closed() && (state.queue.refuses_all() || !self.is_subtask(state, cold))
    }

    /// Whether a running task of this scheduler makes a submission: this thread polls that task, or
    /// uses its context.
    #[cold]
    fn is_subtask(&self, state: &SchedulerState, cold: Option<&ColdFields>) -> bool {
        let polled = current::task().filter(|task| std::ptr::eq(&**task.shared(), self));
        let mut families = cold.iter().flat_map(|cold| &cold.families);
        polled.is_some_and(|task| state.queue.is_running(task.id()))
            || families
                .any(|it| matches!(it, CancelScope::Of(parent) if state.queue.is_running(*parent)))
    }

    /// Counts a submission that a shutdown refuses. Warns at once of the first one that a running
    /// task makes, because the shutdown may never get to its report.
    #[cold]
    fn refuse(
        &self,
        mut state: MutexGuard<'_, SchedulerState>,
        now: u64,
        cold: Option<&ColdFields>,
        location: &'static Location<'static>,
    ) {
        let is_subtask = self.is_subtask(&state, cold);
        state.refusals.add(location, is_subtask);
        let is_first_subtask = is_subtask && state.refusals.of_tasks == 1;
        self.conclude(state, now);
        if is_first_subtask {
            tracing::warn!(
                %location,
                "a running task cannot submit a task, because the scheduler is shutting down"
            );
        }
    }
}
