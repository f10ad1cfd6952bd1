//! Leasing tasks, renewing leases, and ending attempts.
//!
//! A lease is identified by its task and its token, the index of the log entry that granted it.
//! Requests with any other token are refused, because that worker has lost the task.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tripod_scheduler::Retry;

use super::kind_index::KindIndex;
use super::queue::AcceptedKinds;
use super::{LeaseOutcome, TICK_TASKS_MAX, Table};
use crate::command::{AfterFailure, Claim, LeaseFilter};
use crate::effect::{Effect, Refusal};
use crate::holder;
use crate::task::{Attempts, EndInfo, LeaseInfo, TaskId, TaskState, whole_ms};
use crate::task_flags::TaskFlags;
use crate::time::Timestamp;

impl Table {
    pub(super) fn lease(
        &mut self,
        token: u64,
        wanted: &LeaseFilter,
        holder: &Arc<str>,
        tasks_max: u32,
        duration_ms: u64,
    ) -> Vec<Effect> {
        let queues: Result<Vec<u32>, _> =
            wanted.queues.iter().map(|name| self.queue_id(name)).collect();
        let queues = match queues {
            Ok(queues) => queues,
            Err(refusal) => return vec![Effect::Refused(refusal)],
        };
        for queue in &queues {
            self.queues[*queue as usize].wake(self.now);
        }
        if wanted.kinds.is_some() {
            self.index_kinds(&queues);
        }
        let (worker, owner) = holder::split(holder);
        let (mut effects, mut expired) = (Vec::new(), Vec::new());
        while effects.len() < tasks_max as usize && expired.len() < TICK_TASKS_MAX {
            let Some(id) = self.first_due(&queues, wanted.kinds.as_deref()) else { break };
            if self.has_expired(id) {
                self.expire(id, &mut expired);
                continue;
            }
            self.start(id, token, (&worker, owner), duration_ms);
            effects.push(Effect::Leased(id));
        }
        effects.append(&mut expired);
        effects
    }

    /// The next task to start in any of `queues`. The queue whose first task is furthest ahead
    /// wins. If that queue is fair, it then picks a task by the turns of its keys.
    fn first_due(&self, queues: &[u32], kinds: AcceptedKinds<'_>) -> Option<TaskId> {
        let firsts = queues.iter().filter_map(|place| {
            Some((self.queues[*place as usize].first_due(self.now, kinds)?, *place))
        });
        let ((priority, Reverse((_, id))), place) = firsts.max()?;
        self.queues[place as usize]
            .turns
            .as_ref()
            .map_or(Some(id), |turns| turns.first(priority, kinds))
    }

    /// Builds the index by kind for each of `queues` that has none.
    fn index_kinds(&mut self, queues: &[u32]) {
        let lacking = queues.iter().filter(|queue| self.queues[**queue as usize].by_kind.is_none());
        let mut indexes: BTreeMap<_, _> =
            lacking.map(|queue| (*queue, KindIndex::default())).collect();
        if indexes.is_empty() {
            return;
        }
        for (id, task) in self.tasks.from(0).filter(|(_, task)| task.state == TaskState::Queued) {
            if let Some(index) = indexes.get_mut(&task.queue) {
                index.insert(id, task);
            }
        }
        for (place, index) in indexes {
            let queue = &mut self.queues[place as usize];
            queue.by_kind = Some(index);
            queue.show_all(self.now);
        }
    }

    fn start(
        &mut self,
        id: TaskId,
        token: u64,
        (worker, owner): (&Arc<str>, Option<u64>),
        duration_ms: u64,
    ) {
        let now = self.now;
        let progress = Arc::clone(&self.no_bytes);
        let is_tentative = self.remarks.as_ref().is_some_and(|it| it.is_tentative);
        let has_level_7 = self.has_level_7;
        self.index_expiry(id, false);
        let (task, queue) = self.task_mut(id).expect("a queued task exists");
        task.marks.set(TaskFlags::TENTATIVE, is_tentative && task.rule.max == 1);
        let requeued_at = queue.watch.requeued_at(id);
        queue.remove(now, id, task);
        queue.watch.set_requeued_at(id, requeued_at);
        queue.started(now, task.key(), has_level_7);
        Self::set_state(queue, task, TaskState::Running);
        task.attempts = task.attempts.saturating_add(1);
        let worker = Arc::clone(worker);
        let lease = LeaseInfo {
            token,
            worker,
            owner,
            started_at: now,
            until: now,
            progress,
            back_after_ms: None,
        };
        task.lease = Some(Box::new(lease));
        let until = task.lease_end(now, duration_ms, has_level_7);
        task.lease.as_mut().expect("it was just leased").until = until;
        self.leases.insert((until, id));
    }

    pub(super) fn heartbeat(
        &mut self,
        held: Vec<(Claim, Option<Arc<[u8]>>)>,
        duration_ms: u64,
    ) -> Vec<Effect> {
        let answers = held.into_iter().map(|(held, progress)| {
            match self.extend(held, progress, duration_ms) {
                Ok(state) => Effect::Done(held.task, state),
                Err(refusal) => Effect::Refused(refusal),
            }
        });
        answers.collect()
    }

    /// Extends a lease to at least `duration_ms` from now, as far as the [timeout](super::timeouts)
    /// of the attempt allows.
    fn extend(
        &mut self,
        held: Claim,
        progress: Option<Arc<[u8]>>,
        duration_ms: u64,
    ) -> Result<TaskState, Refusal> {
        let now = self.now;
        let may_begin = self.remarks.as_ref().is_some_and(|it| it.begins);
        let (has_level_7, is_overtime) = (self.has_level_7, self.is_overtime(held.task, now));
        let is_still_stopping = is_overtime && self.level_8.is_some();
        let (task, queue) = self.task_mut(held.task)?;
        if !task.is_held_by(held.token) {
            return Err(lost(held));
        }
        let state = task.state;
        // A command with several attempts has no tentative lease, but waits for its memory too.
        let has_waited = task.marks.has(TaskFlags::TENTATIVE)
            || (task.rule.max > 1 && super::queue::is_for_commands(&queue.name));
        let begins = may_begin && has_waited && state == TaskState::Running;
        if begins {
            task.marks.set(TaskFlags::TENTATIVE, false);
        }
        let lease = task.lease.as_mut().expect("it is held");
        let before = lease.until;
        if task.marks.has(TaskFlags::OUTAGE) {
            lease.back_after_ms.get_or_insert(whole_ms(now.since(lease.started_at)));
        }
        if begins {
            (lease.started_at, lease.until) = (now, now);
        }
        let wanted = if is_still_stopping {
            now.plus_ms(duration_ms)
        } else {
            task.lease_end(now, duration_ms, has_level_7)
        };
        let lease = task.lease.as_mut().expect("it is held");
        lease.until = lease.until.max(wanted);
        let until = lease.until;
        if let Some(progress) = progress.filter(|new| !is_overtime && *new != lease.progress) {
            lease.progress = progress;
            let after = now.since(lease.started_at);
            self.progressed_after.insert(held.task, after);
        }
        self.leases.remove(&(before, held.task));
        self.leases.insert((until, held.task));
        if is_overtime { Err(lost(held)) } else { Ok(state) }
    }

    pub(super) fn complete(&mut self, held: Vec<(Claim, Arc<[u8]>)>) -> Vec<Effect> {
        let mut consequences = Vec::new();
        let mut effects = Vec::with_capacity(held.len());
        for (held, result) in held {
            effects.push(match self.complete_one(held, result, &mut consequences) {
                Ok(()) => Effect::Done(held.task, TaskState::Succeeded),
                Err(refusal) => Effect::Refused(refusal),
            });
        }
        effects.append(&mut consequences);
        effects
    }

    /// Ends one task as succeeded, and unblocks the tasks that waited only for it. Repeating the
    /// call with the same token, for example after a lost response, has no effect.
    fn complete_one(
        &mut self,
        held: Claim,
        result: Arc<[u8]>,
        consequences: &mut Vec<Effect>,
    ) -> Result<(), Refusal> {
        let task = self.tasks.get(held.task).ok_or(Refusal::UnknownTask { task: held.task })?;
        if !task.is_held_by(held.token) {
            let is_repeated = task.state == TaskState::Succeeded && task.was_held_by(held.token);
            return if is_repeated { Ok(()) } else { Err(lost(held)) };
        }
        self.refuse_if_overtime(held, consequences)?;
        self.note_lease_end(held.task, LeaseOutcome::Succeeded);
        let run = self.run_of(held.task);
        self.stop(held.task);
        let error = Arc::clone(&self.no_text);
        let end = EndInfo { at: self.now, token: held.token, result, error, run };
        self.end(held.task, TaskState::Succeeded, end, consequences);
        Ok(())
    }

    pub(super) fn fail(
        &mut self,
        held: Claim,
        error: Arc<str>,
        retry: AfterFailure,
    ) -> Vec<Effect> {
        let (error, retry) = match self.tasks.get(held.task) {
            Some(task) if task.is_held_by(held.token) && self.is_overtime(held.task, self.now) => {
                (task.timeout_error(), AfterFailure::Backoff)
            }
            Some(task) if task.is_held_by(held.token) => (error, retry),
            // A repeated call, for example after a lost response.
            Some(task) if task.lease.is_none() && task.was_held_by(held.token) => {
                return vec![Effect::Done(held.task, task.state)];
            }
            _ => return vec![Effect::Refused(lost(held))],
        };
        let mut consequences = Vec::new();
        let state = self.fail_attempt(held.task, error, retry, &mut consequences);
        consequences.insert(0, Effect::Done(held.task, state));
        consequences
    }

    /// Fails the attempt of `held` if it has timed out. The report of its worker then says only
    /// that it has stopped.
    fn refuse_if_overtime(
        &mut self,
        held: Claim,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Refusal> {
        let Some(task) = self.tasks.get(held.task).filter(|it| it.is_held_by(held.token)) else {
            return Ok(());
        };
        if !self.is_overtime(held.task, self.now) {
            return Ok(());
        }
        self.take_back(held.task, task.timeout_error(), effects);
        Err(lost(held))
    }

    /// Ends a failed attempt of a leased task, and queues the task for a retry after a delay. The
    /// task is dead instead if it may not be retried, and cancelled if it was asked to stop.
    /// Returns the new state.
    fn fail_attempt(
        &mut self,
        id: TaskId,
        error: Arc<str>,
        retry: AfterFailure,
        consequences: &mut Vec<Effect>,
    ) -> TaskState {
        self.note_failure(id, &error);
        self.note_lease_end(id, LeaseOutcome::Failed);
        let (token, state) = self.stop(id);
        let now = self.now;
        let result = Arc::clone(&self.no_bytes);
        let end = EndInfo::new(now, token, result, error);
        let knows_delays = self.remarks.is_some();
        let (task, _) = self.task_mut(id).expect("it was leased");
        let is_last = task.attempts >= task.rule.max || retry == AfterFailure::Never;
        if state == TaskState::Stopping || is_last {
            let state =
                if state == TaskState::Stopping { TaskState::Cancelled } else { TaskState::Dead };
            self.end(id, state, end, consequences);
            return state;
        }
        let delay_ms = match retry {
            AfterFailure::After { delay_ms } => delay_ms,
            _ => backoff_ms(task.rule, task.attempts, id),
        };
        task.due = now.plus_ms(delay_ms);
        task.marks.set(TaskFlags::DELAYED, knows_delays);
        task.end = Some(Box::new(end));
        self.put_in_line(id)
    }

    pub(super) fn release(&mut self, held: &[Claim]) -> Vec<Effect> {
        self.return_each(held, Self::release_one)
    }

    pub(super) fn decline(&mut self, held: &[Claim]) -> Vec<Effect> {
        self.return_each(held, Self::decline_one)
    }

    fn return_each(
        &mut self,
        held: &[Claim],
        return_one: impl Fn(&mut Self, Claim, &mut Vec<Effect>) -> Result<TaskState, Refusal>,
    ) -> Vec<Effect> {
        let mut consequences = Vec::new();
        let mut effects = Vec::with_capacity(held.len());
        for held in held {
            let in_time = self.refuse_if_overtime(*held, &mut consequences);
            effects.push(match in_time.and_then(|()| return_one(self, *held, &mut consequences)) {
                Ok(state) => Effect::Done(held.task, state),
                Err(refusal) => Effect::Refused(refusal),
            });
        }
        effects.append(&mut consequences);
        effects
    }

    fn release_one(
        &mut self,
        held: Claim,
        consequences: &mut Vec<Effect>,
    ) -> Result<TaskState, Refusal> {
        self.tasks
            .get(held.task)
            .filter(|task| task.is_held_by(held.token))
            .ok_or_else(|| lost(held))?;
        self.note_release(held.task);
        self.task_mut(held.task)?.0.attempts -= 1;
        self.note_lease_end(held.task, LeaseOutcome::Released);
        if self.stop(held.task).1 == TaskState::Stopping {
            self.cancel_now(held.task, consequences);
            return Ok(TaskState::Cancelled);
        }
        Ok(self.put_in_line(held.task))
    }

    /// Returns a leased task that has not begun to its queue. The task counts as having waited all
    /// along, so it can still be late, and the metrics of its kind leave the lease out.
    fn decline_one(
        &mut self,
        held: Claim,
        consequences: &mut Vec<Effect>,
    ) -> Result<TaskState, Refusal> {
        let now = self.now;
        let id = held.task;
        let (task, queue) = self.task_mut(id).map_err(|_| lost(held))?;
        let lease = task
            .lease
            .as_ref()
            .filter(|lease| lease.token == held.token)
            .ok_or_else(|| lost(held))?;
        queue.refund(now, task.key(), whole_ms(now.since(lease.started_at)));
        if task.state == TaskState::Stopping || task.waits() {
            return self.release_one(held, consequences);
        }
        task.attempts -= 1;
        let requeued_at = queue.watch.requeued_at(id);
        self.stop(id);
        let (task, queue) = self.task_mut(id).expect("it was leased");
        queue.watch.set_requeued_at(id, requeued_at);
        queue.insert(now, id, task);
        Ok(TaskState::Queued)
    }

    /// Ends the lease of a task; returns its token and the previous state. The caller sets the new
    /// state.
    fn stop(&mut self, id: TaskId) -> (u64, TaskState) {
        let now = self.now;
        let (task, queue) = self.task_mut(id).expect("a leased task exists");
        let lease = task.lease.take().expect("a leased task has a lease");
        let state = task.state;
        task.marks.set(TaskFlags::TENTATIVE, false);
        task.marks.set(TaskFlags::OUTAGE, false);
        // Update the count of running tasks before the queue checks its limits.
        Self::set_state(queue, task, TaskState::Queued);
        queue.stopped(now, task.key());
        queue.watch.set_requeued_at(id, None);
        self.leases.remove(&(lease.until, id));
        self.progressed_after.remove(&id);
        self.index_expiry(id, true);
        (lease.token, state)
    }

    /// Queues a task, or blocks it if it waits for other tasks. Returns the new state.
    pub(super) fn put_in_line(&mut self, id: TaskId) -> TaskState {
        let now = self.now;
        let (task, queue) = self.task_mut(id).expect("it is there");
        if task.waits() {
            Self::set_state(queue, task, TaskState::Blocked);
        } else {
            Self::set_state(queue, task, TaskState::Queued);
            if let Some(waits) = &mut queue.watch.waits {
                waits.requeue(now, id, task);
            }
            queue.insert(now, id, task);
        }
        task.state
    }

    /// Ends expired leases as failed attempts.
    pub(super) fn expire_leases(&mut self, effects: &mut Vec<Effect>) {
        for _ in 0..TICK_TASKS_MAX {
            let Some((_, id)) =
                self.leases.first().copied().filter(|(until, _)| *until <= self.now)
            else {
                return;
            };
            let (task, _) = self.task_mut(id).expect("a leased task exists");
            let lease = task.lease.as_ref().expect("a leased task has a lease");
            let error = match task.times_out_at() {
                Some(at) if lease.until >= at => task.timeout_error(),
                _ => format!("worker {:?} was not heard of until its lease ended", lease.worker)
                    .into(),
            };
            self.take_back(id, error, effects);
        }
    }

    /// Ends the lease of a worker that no longer answers. A task that has not begun keeps its
    /// attempt.
    fn take_back(&mut self, id: TaskId, error: Arc<str>, effects: &mut Vec<Effect>) {
        let task = self.tasks.get(id).expect("a leased task exists");
        let state = match task.lease.as_ref().filter(|_| task.marks.has(TaskFlags::TENTATIVE)) {
            Some(lease) => self
                .decline_one(Claim { task: id, token: lease.token }, effects)
                .expect("it is held"),
            None => self.fail_attempt(id, error, AfterFailure::Backoff, effects),
        };
        effects.push(Effect::Moved(id, state));
    }

    /// Ends the attempts of a worker that no longer exists, as failed.
    pub(super) fn abandon(&mut self, worker: &Arc<str>) -> Vec<Effect> {
        let leases = self.leases.iter().map(|(_, id)| *id);
        let held: Vec<_> = leases.filter(|id| self.worker_of(*id) == Some(worker)).collect();
        let mut effects = vec![Effect::Set];
        for id in held {
            let error = format!("worker {worker:?} has ended in the middle of it");
            self.take_back(id, error.into(), &mut effects);
        }
        effects
    }

    fn worker_of(&self, id: TaskId) -> Option<&Arc<str>> {
        Some(&self.tasks.get(id)?.lease.as_ref()?.worker)
    }

    /// Changes the start and end times of leases.
    pub(super) fn move_leases(
        &mut self,
        to: impl Fn(Timestamp, Timestamp) -> (Timestamp, Timestamp),
    ) {
        let leases = std::mem::take(&mut self.leases);
        let moved = leases.into_iter().map(|(_, id)| {
            let (task, _) = self.task_mut(id).expect("a leased task exists");
            let lease = task.lease.as_mut().expect("a leased task has a lease");
            (lease.started_at, lease.until) = to(lease.started_at, lease.until);
            (lease.until, id)
        });
        self.leases = moved.collect();
    }
}

pub(super) fn lost(held: Claim) -> Refusal {
    Refusal::LeaseLost { task: held.task, token: held.token }
}

/// The delay after the `failed`th failure: pseudo-random, but the same on every machine.
pub(super) fn backoff_ms(rule: Attempts, failed: u32, id: TaskId) -> u64 {
    let ms = |ms: u32| Duration::from_millis(ms.into());
    let retry = Retry::attempts(rule.max).backoff(ms(rule.initial_ms), ms(rule.cap_ms));
    let delay = retry.delay(failed, mixed(id.get() ^ u64::from(failed).rotate_left(48)));
    u64::try_from(delay.as_millis()).unwrap_or(u64::MAX)
}

/// The finalizer of SplitMix64 (Steele, Lea and Flood, 2014): each output bit depends on all input
/// bits.
fn mixed(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
