//! Ends tasks: the effect on dependent tasks, and retention.

use std::sync::Arc;
use std::time::Duration;

use super::forgotten::Forgotten;
use super::queue::Queue;
use super::retention_list::{Needs, RetentionList};
use super::{TICK_TASKS_MAX, Table};
use crate::command::{Action, Retention};
use crate::effect::Effect;
use crate::task::{EndInfo, TaskId, TaskState};
use crate::time::Timestamp;

impl Table {
    /// Ends a task that is neither queued nor leased, and updates the tasks that wait for it. Its
    /// dependents are unblocked if it succeeded, and cancelled if it was cancelled. Its parent is
    /// queued if this was the last unfinished child. The oldest ended tasks are removed if the
    /// queue now keeps too many.
    pub(super) fn end(
        &mut self,
        id: TaskId,
        state: TaskState,
        end: EndInfo,
        consequences: &mut Vec<Effect>,
    ) {
        self.end_alone(id, state, end, consequences);
        self.cancel_dependents(consequences);
    }

    fn end_alone(
        &mut self,
        id: TaskId,
        state: TaskState,
        end: EndInfo,
        consequences: &mut Vec<Effect>,
    ) {
        let at = end.at;
        let needs = self.needs;
        self.index_expiry(id, false);
        let (task, queue) = self.task_mut(id).expect("the ending task exists");
        task.forget_expiry();
        // A dead task ends a second time if it is cancelled.
        let is_first_end = !task.state.is_final();
        let parent = task.parent().filter(|_| is_first_end);
        Self::set_state(queue, task, state);
        task.end = Some(Box::new(end));
        if let Some(deaths) = queue.watch.deaths.as_mut().filter(|_| state == TaskState::Dead) {
            deaths.add(id, task);
        }
        let needed_by = task.cold.as_mut().map(|cold| match state {
            // Dependent tasks keep waiting, since the dead task may be retried.
            TaskState::Dead => Default::default(),
            // Dependent tasks are cancelled too. The links stay, so that they are unblocked if all
            // are retried and this task succeeds.
            TaskState::Cancelled if needs == Needs::Kept => cold.needed_by.clone(),
            _ => std::mem::take(&mut cold.needed_by),
        });
        let unneeded = if task.has_needs() { Vec::new() } else { task.needed() };
        let queue = task.queue;
        self.add_to_retention_list(id, queue, state, at);
        if is_first_end {
            consequences.extend(self.add_hook(id));
        }
        for waiting in needed_by.into_iter().flatten() {
            if state == TaskState::Succeeded {
                self.unblock(waiting, id, consequences);
            } else {
                self.to_cancel.push_back((waiting, id));
            }
        }
        if let Some(parent) = parent {
            self.child_has_ended(parent, consequences);
        }
        self.end_needs(id, &unneeded, consequences);
        self.keep_at_most(queue, state, consequences);
    }

    /// Puts an ended task on the retention list of its queue. Its age counts from `at`.
    pub(super) fn add_to_retention_list(
        &mut self,
        id: TaskId,
        queue: u32,
        state: TaskState,
        at: Timestamp,
    ) {
        let is_needed = self.is_needed(id);
        let (kept, retention) = retention_list(&mut self.queues[queue as usize], state);
        kept.insert((at, id), is_needed);
        if !is_needed {
            self.prune_at = self.prune_at.min(at.plus_ms(retention.age_ms));
        }
    }

    /// Removes the dependency `needed`, which has succeeded, from the tasks that task `id` waits
    /// for. Queues task `id` if it waits for nothing else.
    fn unblock(&mut self, id: TaskId, needed: TaskId, consequences: &mut Vec<Effect>) {
        let Some(task) = self.tasks.get_mut(id) else { return };
        let Some(cold) = &mut task.cold else { return };
        cold.waits_for.remove(&needed);
        if task.state == TaskState::Blocked && !task.waits() {
            self.put_in_line(id);
            consequences.push(Effect::Moved(id, TaskState::Queued));
        }
    }

    /// Cancels blocked tasks whose dependency will never succeed, and the tasks that depend on
    /// them. Iterative, since a chain of dependencies could overflow the stack.
    pub(super) fn cancel_dependents(&mut self, consequences: &mut Vec<Effect>) {
        while let Some((id, needed)) = self.to_cancel.pop_front() {
            if self.tasks.get(id).is_some_and(|task| task.state == TaskState::Blocked) {
                let error = format!("its dependency, task {needed}, was cancelled");
                let end = self.end_without_attempt(error.into());
                self.end_alone(id, TaskState::Cancelled, end, consequences);
                consequences.push(Effect::Moved(id, TaskState::Cancelled));
            }
        }
    }

    /// Cancels a task that is neither leased nor queued.
    pub(super) fn cancel_now(&mut self, id: TaskId, consequences: &mut Vec<Effect>) {
        let end = self.end_without_attempt(Arc::clone(&self.no_text));
        self.end(id, TaskState::Cancelled, end, consequences);
    }

    pub(super) fn end_without_attempt(&self, error: Arc<str>) -> EndInfo {
        EndInfo::new(self.now, 0, Arc::clone(&self.no_bytes), error)
    }

    /// Removes the oldest tasks from the retention list for `state`, until the limit of the queue
    /// is met. Succeeded and cancelled tasks share a list.
    pub(super) fn keep_at_most(&mut self, queue: u32, state: TaskState, effects: &mut Vec<Effect>) {
        loop {
            let (kept, retention) = retention_list(&mut self.queues[queue as usize], state);
            if kept.len(self.needs) <= retention.tasks_max as usize {
                return;
            }
            let Some((at, id)) = kept.first(self.needs) else { return };
            kept.remove((at, id));
            self.end_retention(id, effects);
        }
    }

    /// The action that removes the oldest ended tasks of a queue whose limits have been lowered.
    /// Pruning would drop a unique key that is still in effect, so a dead task with such a key
    /// stays until the next task dies.
    pub(crate) fn surplus(&self, name: &str) -> Option<Action> {
        let queue = &self.queues[*self.names.get(name)? as usize];
        let oldest = |retention_list: &RetentionList, retention: Retention| {
            let count = retention_list.spare().len().saturating_sub(retention.tasks_max as usize);
            Vec::from_iter(retention_list.spare().iter().take(count).map(|(_, id)| *id))
        };
        let mut tasks = oldest(&queue.history, queue.settings.history);
        tasks.truncate(TICK_TASKS_MAX);
        if !tasks.is_empty() {
            return Some(Action::Shed { tasks });
        }
        let mut tasks = oldest(&queue.dead, queue.settings.dead);
        tasks.retain(|id| self.tasks.get(*id).is_some_and(|task| task.unique_until() <= self.now));
        tasks.truncate(TICK_TASKS_MAX);
        (!tasks.is_empty()).then_some(Action::Prune { tasks })
    }

    /// Removes a task whose retention has ended. If its unique key is still in effect, only the key
    /// is kept.
    pub(super) fn end_retention(&mut self, id: TaskId, effects: &mut Vec<Effect>) {
        let now = self.now;
        let no_bytes = Arc::clone(&self.no_bytes);
        let no_text = Arc::clone(&self.no_text);
        let Some(task) = self.tasks.get_mut(id) else { return };
        let until = task.unique_until();
        if until <= now {
            if !self.calls.is_empty() {
                self.forgotten.add(id, task.state);
            }
            self.unkept.extend(task.ended_at(now).map(|ended| (id, ended)));
            self.forget_alone(id, effects);
            return;
        }
        let needed = task.needed();
        task.payload = Arc::clone(&no_bytes);
        if let Some(end) = &mut task.end {
            (end.result, end.error, end.run) = (no_bytes, no_text, None);
        }
        if let Some(cold) = &mut task.cold {
            cold.is_stub = true;
            (cold.failures, cold.family, cold.past) = (Vec::new(), None, None);
            let waiting = std::mem::take(&mut cold.needed_by);
            self.to_cancel.extend(waiting.into_iter().map(|waiting| (waiting, id)));
        }
        self.stubs.insert((until, id));
        self.end_needs(id, &needed, effects);
    }

    /// Removes an ended task that is no longer in a retention list, and cancels the tasks that can
    /// no longer start.
    pub(super) fn forget(&mut self, id: TaskId, effects: &mut Vec<Effect>) {
        self.forget_alone(id, effects);
        self.cancel_dependents(effects);
    }

    fn forget_alone(&mut self, id: TaskId, effects: &mut Vec<Effect>) {
        let Some(task) = self.tasks.remove(id) else { return };
        let queue = &mut self.queues[task.queue as usize];
        queue.subtract(task.state);
        if let Some(unique) = task.unique()
            && queue.unique.get(&unique.key) == Some(&id)
        {
            queue.unique.remove(&unique.key);
        }
        effects.push(Effect::Forgotten(id));
        let needed = task.needed();
        let Some(cold) = task.cold else { return };
        // Tasks that still wait for this one would do so for ever, since it cannot be retried.
        self.to_cancel.extend(cold.needed_by.into_iter().map(|waiting| (waiting, id)));
        self.end_needs(id, &needed, effects);
    }

    pub(super) fn tick(&mut self) -> Vec<Effect> {
        let mut effects = Vec::new();
        self.expire_leases(&mut effects);
        self.expire_tasks(&mut effects);
        for _ in 0..TICK_TASKS_MAX {
            let Some((until, id)) = self.stubs.first().copied() else { break };
            if until > self.now {
                break;
            }
            self.stubs.pop_first();
            self.forget(id, &mut effects);
        }
        self.calls.expire(self.now, TICK_TASKS_MAX);
        if self.calls.is_empty() {
            self.forgotten = Forgotten::default();
        }
        // `prune_at` ignores the tasks that others need, so it cannot be trusted when those are
        // removed too.
        if self.prune_at <= self.now || self.needs == Needs::Ignored {
            self.forget_old(&mut effects);
        }
        effects
    }

    /// Removes tasks whose retention has ended, and computes when to check again.
    fn forget_old(&mut self, effects: &mut Vec<Effect>) {
        let now = self.now;
        let mut room = TICK_TASKS_MAX;
        self.prune_at = Timestamp::MAX;
        for place in 0..self.queues.len() {
            for state in [TaskState::Succeeded, TaskState::Dead] {
                loop {
                    let (kept, retention) = retention_list(&mut self.queues[place], state);
                    let Some((at, id)) = kept.first(self.needs) else { break };
                    let until = at.plus_ms(retention.age_ms);
                    if until > now || room == 0 {
                        self.prune_at = self.prune_at.min(until);
                        break;
                    }
                    kept.remove((at, id));
                    room -= 1;
                    self.end_retention(id, effects);
                    self.cancel_dependents(effects);
                }
            }
        }
    }

    /// How long the removal of the oldest ended task is overdue. This is close to zero, unless
    /// removals were suspended because the clock was not trusted.
    pub(crate) fn overdue(&self) -> Duration {
        let retention_lists = self.queues.iter().flat_map(|queue| {
            let history = queue.settings.history;
            let dead = queue.settings.dead;
            [(&queue.history, history), (&queue.dead, dead)]
        });
        let ends = retention_lists.filter_map(|(kept, retention)| {
            kept.first(Needs::Kept).map(|(at, _)| at.plus_ms(retention.age_ms))
        });
        let stubs = self.stubs.first().map(|(until, _)| *until);
        ends.chain(stubs).min().map_or(Duration::ZERO, |until| self.now.since(until))
    }

    /// When the next lease or task expires.
    pub(crate) fn next_lease_end(&self) -> Option<Timestamp> {
        self.leases.first().into_iter().chain(self.expiries.first()).map(|(at, _)| *at).min()
    }

    /// When the next [`tick`](Self::tick) has something to do.
    #[must_use]
    pub(crate) fn next_tick(&self) -> Option<Timestamp> {
        let leases = self.next_lease_end();
        let stubs = self.stubs.first().map(|(until, _)| *until);
        let prune = Some(self.prune_at).filter(|at| *at < Timestamp::MAX);
        [leases, stubs, prune, self.calls.next_expiry()].into_iter().flatten().min()
    }
}

/// The retention list and retention settings for tasks that ended in this state.
pub(super) fn retention_list(
    queue: &mut Queue,
    state: TaskState,
) -> (&mut RetentionList, Retention) {
    match state {
        TaskState::Dead => (&mut queue.dead, queue.settings.dead),
        _ => (&mut queue.history, queue.settings.history),
    }
}
