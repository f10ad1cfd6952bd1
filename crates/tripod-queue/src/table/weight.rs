//! The memory of tasks, estimated from the lengths of their texts. Allocators round up, and some
//! texts are shared.

use std::collections::BTreeSet;

use super::record::{ColdFields, Task};
use super::{TICK_TASKS_MAX, Table};
use crate::effect::Effect;
use crate::task::{TaskId, TaskState};

/// The memory of a task without its texts: the record, and its entries in the indexes of the table.
pub(crate) const TASK_BYTES: u64 = 400;

/// The memory of a failed attempt or another start, without its texts. It includes a share of the
/// box that holds a task's rarely used fields (`ColdFields`).
const FAILURE_BYTES: usize = 160;

/// The memory that a text takes beyond its length.
pub(crate) const TEXT_BYTES: usize = 24;

/// The memory of a `FlowFields` without its steps. It includes a share of the box that holds a
/// task's rarely used fields (`ColdFields`).
const FAMILY_BYTES: usize = 200;
/// The memory of a step without its name and result.
const STEP_BYTES: usize = 100;

/// The memory of a task, and whether it belongs to the history: the tasks that succeeded or were
/// cancelled, and that no other task needs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Weight {
    pub(super) bytes: u32,
    pub(super) is_history: bool,
}

impl Weight {
    pub(super) fn of(task: &Task, is_needed: bool) -> Self {
        let lease =
            task.lease.as_ref().map_or(0, |lease| lease.worker.len() + lease.progress.len());
        let end = task.end.as_ref().map_or(0, |end| end.result.len() + end.error.len());
        let cold = task.cold.as_deref().map_or(0, cold_bytes);
        let bytes = task.payload.len() + task.kind.len() + lease + end + cold;
        let bytes = u32::try_from(bytes as u64 + TASK_BYTES).unwrap_or(u32::MAX);
        let is_history = matches!(task.state, TaskState::Succeeded | TaskState::Cancelled);
        Self { bytes, is_history: is_history && !task.is_stub() && !is_needed }
    }
}

fn cold_bytes(cold: &ColdFields) -> usize {
    let unique = cold.unique.as_ref().map(|unique| &unique.key);
    let labels = cold.labels.iter().flat_map(|(name, value)| [name, value]);
    let texts = cold.key.iter().chain(unique).chain(labels).map(|text| TEXT_BYTES + text.len());
    let others = cold.after.len() + cold.waits_for.len() + cold.needed_by.len();
    let failures = cold
        .failures
        .iter()
        .map(|failure| FAILURE_BYTES + failure.worker.len() + failure.error.len());
    let family = cold.family.as_ref().map_or(0, |family| {
        FAMILY_BYTES + family.steps.iter().map(|step| STEP_BYTES + step.bytes()).sum::<usize>()
    });
    let starts = cold.past.iter().flat_map(|past| &past.starts);
    let starts = starts.map(|start| FAILURE_BYTES + start.worker.len() + start.detail.len());
    texts.chain(failures).chain(starts).sum::<usize>() + others * size_of::<TaskId>() * 2 + family
}

/// The memory of all tasks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Weights {
    pub(super) all_bytes: u64,
    pub(super) history_bytes: u64,
}

impl Weights {
    /// Replaces the weight of a task.
    pub(super) fn replace(&mut self, old: Weight, new: Weight) {
        let history = |weight: Weight| if weight.is_history { weight.bytes.into() } else { 0 };
        self.all_bytes = self.all_bytes + u64::from(new.bytes) - u64::from(old.bytes);
        self.history_bytes = self.history_bytes + history(new) - history(old);
    }
}

impl Table {
    /// Returns the approximate memory of all tasks and schedules in bytes.
    #[must_use]
    pub(crate) fn bytes(&self) -> u64 {
        let scheduled = self.schedules.values().map(|schedule| schedule.task.payload.len() as u64);
        let scheduled_bytes: u64 = scheduled.map(|bytes| bytes + TASK_BYTES).sum();
        self.tasks.weights().all_bytes + scheduled_bytes + self.calls.bytes()
    }

    /// The memory of the tasks that succeeded or were cancelled, and that no other task needs.
    pub(crate) fn history_bytes(&self) -> u64 {
        self.tasks.weights().history_bytes
    }

    /// Returns the oldest tasks that succeeded or were cancelled and that no other task needs,
    /// enough of them to free `bytes`, but at most a thousand.
    pub(crate) fn oldest_history(&self, bytes: u64) -> Vec<TaskId> {
        let mut ids = Vec::new();
        let mut found_bytes = 0;
        if bytes == 0 {
            return ids;
        }
        let mut retention_lists: Vec<_> =
            self.queues.iter().map(|queue| queue.history.spare().iter()).collect();
        let firsts = retention_lists.iter_mut().enumerate();
        let firsts =
            firsts.filter_map(|(place, retention_list)| Some((*retention_list.next()?, place)));
        let mut firsts: BTreeSet<_> = firsts.collect();
        while found_bytes < bytes && ids.len() < TICK_TASKS_MAX {
            let Some(((_, id), place)) = firsts.pop_first() else { break };
            firsts.extend(retention_lists[place].next().map(|next| (*next, place)));
            found_bytes += u64::from(self.tasks.weight(id).bytes);
            ids.push(id);
        }
        ids
    }

    /// Removes tasks that succeeded or were cancelled. A unique key that is still in effect
    /// outlasts its task.
    pub(super) fn shed(&mut self, ids: &[TaskId]) -> Vec<Effect> {
        let mut effects = Vec::new();
        for id in ids {
            let Ok((task, queue)) = self.task_mut(*id) else { continue };
            let ended_at = task.end.as_ref().map(|end| end.at);
            let is_early = queue.history.spare().len() <= queue.settings.history.tasks_max as usize;
            if ended_at.is_some_and(|at| queue.history.remove((at, *id))) {
                self.shed_at = self.shed_at.max(is_early.then_some(self.now));
                self.end_retention(*id, &mut effects);
                self.cancel_dependents(&mut effects);
            }
        }
        effects
    }
}
