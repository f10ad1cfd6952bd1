//! Management of tasks and queues.

use std::sync::Arc;

use super::finish::retention_list;
use super::{DEFAULT_QUEUE, QUEUES_MAX, Table};
use crate::command::QueueSettings;
use crate::effect::{Effect, Refusal};
use crate::task::{TaskId, TaskState};
use crate::task_flags::TaskFlags;
use crate::time::Timestamp;

impl Table {
    /// Cancels a task at once, or asks its worker to stop.
    pub(super) fn cancel(
        &mut self,
        id: TaskId,
        consequences: &mut Vec<Effect>,
    ) -> Result<TaskState, Refusal> {
        let now = self.now;
        let (task, queue) = self.task_mut(id)?;
        match task.state {
            TaskState::Running | TaskState::Stopping => {
                Self::set_state(queue, task, TaskState::Stopping);
                return Ok(TaskState::Stopping);
            }
            TaskState::Queued => queue.remove(now, id, task),
            TaskState::Blocked => {}
            // Only the unique key of this task is kept, so it counts as unknown, as it does for a
            // retry.
            TaskState::Dead if task.is_stub() => return Err(Refusal::UnknownTask { task: id }),
            // Dead tasks can be cancelled too, which also cancels their dependents.
            TaskState::Dead => {
                take_from_retention_list(
                    queue,
                    task.state,
                    task.end.as_ref().map(|end| end.at),
                    id,
                );
            }
            TaskState::Cancelled => return Ok(TaskState::Cancelled),
            state @ TaskState::Succeeded => return Err(Refusal::WrongState { task: id, state }),
        }
        let children = self.children_to_cancel(id);
        self.cancel_now(id, consequences);
        self.cancel_children(children, consequences);
        Ok(TaskState::Cancelled)
    }

    /// Requeues a dead or cancelled task.
    pub(super) fn retry(
        &mut self,
        id: TaskId,
        consequences: &mut Vec<Effect>,
    ) -> Result<TaskState, Refusal> {
        let (task, _) = self.task_mut(id)?;
        let state = task.state;
        let queue = task.queue;
        let unique = task.unique().cloned();
        let is_stub = task.is_stub();
        if !state.can_be_retried() {
            // The same command may already have retried this task together with its parent.
            let is_done =
                task.parent().is_some() && consequences.contains(&Effect::Moved(id, state));
            return if is_done { Ok(state) } else { Err(Refusal::WrongState { task: id, state }) };
        }
        let holder = unique.as_ref().and_then(|unique| self.find(queue, unique));
        if let Some(task) = holder.filter(|holder| *holder != id) {
            return Err(Refusal::KeyTaken { task });
        }
        if is_stub {
            // The task's payload is no longer kept.
            return Err(Refusal::UnknownTask { task: id });
        }
        self.may_retry(id)?;
        self.may_retry_family(id)?;
        Ok(self.revive(id, consequences))
    }

    /// Retries a task that has passed the checks, together with the dead and cancelled children of
    /// its last save.
    fn revive(&mut self, id: TaskId, consequences: &mut Vec<Effect>) -> TaskState {
        for child in self.children_to_retry(id) {
            let state = self.revive(child, consequences);
            consequences.push(Effect::Moved(child, state));
        }
        let now = self.now;
        let (task, queue) = self.task_mut(id).expect("it was checked");
        take_from_retention_list(queue, task.state, task.end.as_ref().map(|end| end.at), id);
        if let Some(unique) = task.unique() {
            queue.unique.insert(Arc::clone(&unique.key), id);
        }
        task.attempts = 0;
        // A task that is in the middle of a sleep keeps its due time. The sleep's step is already
        // saved, so the task would otherwise skip the rest of it.
        if task.due <= now || !task.has_slept_last() {
            task.due = now;
            task.marks.set(TaskFlags::DELAYED, false);
            if task.family().is_some() {
                task.family_mut().slept_at = Timestamp::default();
            }
        }
        let after = task.after().to_vec();
        let needed = task.needed();
        let parent = task.parent();
        self.begin_needs(id, &needed);
        let waits_for = self.wait_for(id, &after);
        if let Some(cold) = self.tasks.get_mut(id).and_then(|task| task.cold.as_mut()) {
            cold.waits_for = waits_for;
        }
        if let Some(parent) = parent {
            self.child_is_retried(parent, consequences);
        }
        self.put_in_line(id)
    }

    /// Changes the earliest start of a queued or blocked task.
    pub(super) fn reschedule(
        &mut self,
        id: TaskId,
        run_at: Timestamp,
    ) -> Result<TaskState, Refusal> {
        let now = self.now;
        let (task, queue) = self.task_mut(id)?;
        let due = run_at.max(now);
        match task.state {
            TaskState::Blocked => task.due = due,
            TaskState::Queued => {
                queue.remove(now, id, task);
                task.due = due;
                queue.insert(now, id, task);
            }
            state => return Err(Refusal::WrongState { task: id, state }),
        }
        task.marks.set(TaskFlags::DELAYED, false);
        Ok(task.state)
    }

    /// Removes an ended task before its retention is over, and cancels the tasks that then can no
    /// longer start. Refuses if another task still needs this task, unless the other task is dead
    /// and is removed too, as one of `all`.
    pub(super) fn prune(
        &mut self,
        id: TaskId,
        all: &[TaskId],
        consequences: &mut Vec<Effect>,
    ) -> Result<TaskState, Refusal> {
        self.may_prune_child(id, all)?;
        self.may_prune(id, all)?;
        let (task, queue) = self.task_mut(id)?;
        let state = task.state;
        if !state.is_final() {
            return Err(Refusal::WrongState { task: id, state });
        }
        if !take_from_retention_list(queue, state, task.end.as_ref().map(|end| end.at), id) {
            let until = task.unique_until();
            self.stubs.remove(&(until, id));
        }
        self.forget(id, consequences);
        Ok(state)
    }

    pub(super) fn configure(
        &mut self,
        name: Arc<str>,
        settings: QueueSettings,
    ) -> Result<(), Refusal> {
        let now = self.now;
        if let Ok(queue) = self.queue_mut(&name) {
            queue.configure(now, settings);
            // Shorter retention applies to existing tasks immediately.
            self.prune_at = now;
            return Ok(());
        }
        if self.queues.len() >= QUEUES_MAX {
            return Err(Refusal::TooManyQueues { queues_max: QUEUES_MAX });
        }
        self.add_queue(name, settings);
        Ok(())
    }
}

impl Table {
    /// Removes a queue without tasks and schedules, such as one with a misspelt name.
    pub(super) fn remove_queue(&mut self, name: &Arc<str>) -> Result<(), Refusal> {
        let place = self.queue_id(name)?;
        let queue = &self.queues[place as usize];
        let tasks: u32 = TaskState::ALL.iter().map(|state| queue.count(*state)).sum();
        let use_ = if **name == *DEFAULT_QUEUE {
            "it is the default queue".to_owned()
        } else if tasks > 0 {
            format!("it has {tasks} tasks, including ended ones; prune them first")
        } else if let Some(found) = self.schedules.iter().find(|(_, s)| s.task.queue == *name) {
            format!("the schedule {:?} adds tasks to it", found.0)
        } else if let Some(sender) = self.sender_to(name) {
            format!("queue {sender:?} sends its notices to it")
        } else {
            self.queues.remove(place as usize);
            self.names.remove(name);
            self.names.values_mut().filter(|other| **other > place).for_each(|other| *other -= 1);
            self.move_queues(place);
            self.find_watched();
            return Ok(());
        };
        Err(Refusal::QueueInUse { queue: Arc::clone(name), reason: use_.into() })
    }

    /// Renames the queue `old`, if it exists. No queue may have the name `new` yet.
    #[cfg(feature = "cluster")]
    pub(crate) fn rename_queue(&mut self, old: &str, new: &str) {
        let Some(place) = self.names.remove(old) else { return };
        self.names.insert(new.into(), place);
        self.queues[place as usize].name = new.into();
        for schedule in self.schedules.values_mut().filter(|own| *own.task.queue == *old) {
            schedule.task.queue = new.into();
        }
        for policy in self.queues.iter_mut().map(|queue| &mut queue.policy) {
            let recipients = policy.on_dead.iter_mut().chain(&mut policy.on_late);
            recipients.filter(|to| to.queue() == old).for_each(|to| to.queue = new.into());
        }
    }

    /// Updates the queue index of tasks after the queue at `removed` is gone.
    fn move_queues(&mut self, removed: u32) {
        let behind = self.tasks.down_from(self.last_id).filter(|(_, task)| task.queue > removed);
        for id in behind.map(|(id, _)| id).collect::<Vec<_>>() {
            if let Some(task) = self.tasks.get_mut(id) {
                task.queue -= 1;
            }
        }
    }
}

/// Removes an ended task from the retention list of its queue. Returns whether the task was on that
/// list.
fn take_from_retention_list(
    queue: &mut super::queue::Queue,
    state: TaskState,
    ended_at: Option<Timestamp>,
    id: TaskId,
) -> bool {
    let (kept, _) = retention_list(queue, state);
    ended_at.is_some_and(|at| kept.remove((at, id)))
}
