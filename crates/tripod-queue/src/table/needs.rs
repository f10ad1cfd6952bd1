//! Keeps the tasks that others need.
//!
//! A task needs its children and its dependencies, since it may read their results. It needs them
//! while it is unfinished, and while it is dead and can be retried. The index can be derived from
//! the tasks, so snapshots do not contain it. It is maintained under commands of every level.

use std::collections::BTreeSet;

use super::Table;
use super::finish::retention_list;
use super::record::Task;
use super::retention_list::Needs;
use crate::effect::{Effect, Refusal};
use crate::task::{TaskId, TaskState};

#[derive(Debug, Default)]
pub(super) struct NeedIndex {
    /// Pairs of a needed task and a task that needs it.
    pairs: BTreeSet<(TaskId, TaskId)>,
    /// The number of pairs that are a child and its parent. These are the only pairs in which the
    /// first task has the higher ID.
    children: usize,
}

impl NeedIndex {
    /// The tasks that need task `id`.
    fn of(&self, id: TaskId) -> impl Iterator<Item = TaskId> {
        self.pairs.range((id, TaskId::new(0))..=(id, TaskId::new(u64::MAX))).map(|(_, by)| *by)
    }

    pub(super) fn has(&self, id: TaskId) -> bool {
        !self.pairs.is_empty() && self.of(id).next().is_some()
    }

    pub(super) fn has_children(&self) -> bool {
        self.children > 0
    }

    fn insert(&mut self, id: TaskId, by: TaskId) {
        self.children += usize::from(self.pairs.insert((id, by)) && id > by);
    }

    /// Removes the record that task `by` needs task `id`. Returns whether it existed.
    fn remove(&mut self, id: TaskId, by: TaskId) -> bool {
        let was_there = self.pairs.remove(&(id, by));
        self.children -= usize::from(was_there && id > by);
        was_there
    }
}

impl Task {
    pub(super) fn after(&self) -> &[TaskId] {
        self.cold.as_ref().map_or(&[], |cold| &cold.after)
    }

    /// The tasks whose results this task may read: its dependencies and its children.
    pub(super) fn needed(&self) -> Vec<TaskId> {
        let Some(cold) = &self.cold else { return Vec::new() };
        cold.after.iter().copied().chain(self.children()).collect()
    }

    /// Whether this task still needs its dependencies and children, because it is unfinished, or is
    /// dead and can be retried.
    pub(super) fn has_needs(&self) -> bool {
        !self.state.is_final() || (self.state == TaskState::Dead && !self.is_stub())
    }
}

impl Table {
    /// Whether another task needs this one.
    pub(crate) fn is_needed(&self, id: TaskId) -> bool {
        self.need_index.has(id)
    }

    /// Notes that task `by` needs these tasks.
    pub(super) fn begin_needs(&mut self, by: TaskId, tasks: &[TaskId]) {
        for id in tasks {
            self.need_index.insert(*id, by);
            self.update_retention_list(*id);
        }
    }

    /// Notes that task `by` no longer needs these tasks, and applies their retention.
    pub(super) fn end_needs(&mut self, by: TaskId, tasks: &[TaskId], effects: &mut Vec<Effect>) {
        let mut retention_lists = Vec::new();
        for id in tasks {
            if self.need_index.remove(*id, by) && !self.is_needed(*id) {
                retention_lists.extend(self.update_retention_list(*id));
            }
        }
        if self.needs == Needs::Kept {
            for (queue, state) in retention_lists {
                self.keep_at_most(queue, state, effects);
            }
        }
    }

    /// Moves an ended task between the needed and the spare part of its retention list. Returns its
    /// queue and state if it is on such a list.
    fn update_retention_list(&mut self, id: TaskId) -> Option<(u32, TaskState)> {
        let task = self.tasks.get(id).filter(|task| task.state.is_final())?;
        let queue = task.queue;
        let state = task.state;
        let at = task.end.as_ref()?.at;
        retention_list(&mut self.queues[queue as usize], state).0.remove((at, id)).then(|| {
            self.add_to_retention_list(id, queue, state, at);
            self.tasks.touch(id);
            (queue, state)
        })
    }

    /// Refuses to remove a result that another task may still read, unless that task is dead and is
    /// removed too, as one of `all`.
    pub(super) fn may_prune(&self, id: TaskId, all: &[TaskId]) -> Result<(), Refusal> {
        let has_result = |task: &Task| task.state == TaskState::Succeeded && !task.is_stub();
        if self.needs == Needs::Ignored || !self.tasks.get(id).is_some_and(has_result) {
            return Ok(());
        }
        let stays = |by: &TaskId| {
            self.tasks.get(*by).is_some_and(|task| !task.state.is_final() || !all.contains(by))
        };
        let by = self.need_index.of(id).find(stays);
        by.map_or(Ok(()), |by| Err(Refusal::StillNeeded { task: id, by }))
    }

    /// Refuses to retry a task if one of its dependencies can never succeed.
    pub(super) fn may_retry(&self, id: TaskId) -> Result<(), Refusal> {
        let cold = self.tasks.get(id).and_then(|task| task.cold.as_deref());
        let Some(cold) = cold.filter(|_| self.needs == Needs::Kept) else { return Ok(()) };
        let is_lost = |needed: &&TaskId| match self.tasks.get(**needed) {
            Some(task) => task.is_lost(),
            None => cold.waits_for.contains(needed),
        };
        let lost = cold.after.iter().find(is_lost);
        lost.map_or(Ok(()), |needed| Err(Refusal::NeedsLost { task: id, needed: *needed }))
    }
}
