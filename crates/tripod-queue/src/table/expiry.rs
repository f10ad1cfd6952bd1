//! Cancels tasks that have not started in time. These are rules of level 6 (see `Action::level`).
//!
//! The index `Table::expiries` has exactly the tasks that have a time of expiry and no lease.

use super::record::Task;
use super::why::Seconds;
use super::{TICK_TASKS_MAX, Table};
use crate::effect::Effect;
use crate::task::{TaskId, TaskState, whole_ms};
use crate::time::Timestamp;

impl Task {
    pub(super) fn expires_at(&self) -> Option<Timestamp> {
        self.past()?.expires_at
    }

    /// The task has started or ended, so it no longer expires. The caller keeps the index up to
    /// date.
    pub(super) fn forget_expiry(&mut self) {
        if let Some(cold) = &mut self.cold {
            cold.past.iter_mut().for_each(|past| past.expires_at = None);
            cold.past.take_if(|past| past.starts.is_empty());
        }
    }
}

impl Table {
    /// Adds a task to the index if it has a time of expiry, or removes it.
    pub(super) fn index_expiry(&mut self, id: TaskId, is_listed: bool) {
        let Some(at) = self.tasks.get(id).and_then(Task::expires_at) else { return };
        if is_listed {
            self.expiries.insert((at, id))
        } else {
            self.expiries.remove(&(at, id))
        };
    }

    pub(super) fn has_expired(&self, id: TaskId) -> bool {
        self.expiries.first().is_some_and(|(first, _)| *first <= self.now)
            && self.tasks.get(id).and_then(Task::expires_at).is_some_and(|at| at <= self.now)
    }

    pub(super) fn expire_tasks(&mut self, effects: &mut Vec<Effect>) {
        for _ in 0..TICK_TASKS_MAX {
            match self.expiries.first().copied() {
                Some((at, id)) if at <= self.now => self.expire(id, effects),
                _ => return,
            }
        }
    }

    /// Cancels a task that is in the index.
    pub(super) fn expire(&mut self, id: TaskId, effects: &mut Vec<Effect>) {
        let now = self.now;
        let (task, queue) = self.task_mut(id).expect("a task in the index exists");
        if task.state == TaskState::Queued {
            queue.remove(now, id, task);
        }
        let waited = Seconds(whole_ms(now.since(task.added_at)));
        let end = self.end_without_attempt(
            format!("it has expired: it had not started after {waited}").into(),
        );
        self.end(id, TaskState::Cancelled, end, effects);
        effects.push(Effect::Moved(id, TaskState::Cancelled));
    }
}
