//! Parents and their children.
//!
//! A parent is neither queued nor leased while a child is unfinished, so its worker sees outcomes
//! that do not change. It [needs](super::needs) all its children. A child has no dependencies and
//! no unique key, so nothing outside its family can block it, and no wait is circular.

use std::sync::Arc;

use super::Table;
use super::record::Task;
use crate::codec::record;
use crate::effect::{Effect, Refusal};
use crate::step::{Step, StepChildren, StepContent};
use crate::task::{TaskId, TaskState};
use crate::time::Timestamp;

/// The maximum number of ancestors of a task. A task at this depth is refused when it adds
/// children. The limit stops endless nesting, and bounds the recursive functions in this module.
const DEPTH_MAX: u32 = 100;

/// The fields of a task that has steps or a parent, or has slept.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct FlowFields {
    pub(super) parent: Option<TaskId>,
    /// The number of the task's ancestors.
    depth: u32,
    pub(super) steps: Vec<Step>,
    /// The number of steps that were saved before the last save. The task has seen their outcomes
    /// and continued, so a retry leaves their children alone.
    pub(super) settled: u32,
    /// The number of the task's children that have not ended.
    unfinished: u32,
    /// When the task's last sleep began.
    pub(super) slept_at: Timestamp,
}

record!(FlowFields { parent, depth, steps, settled, unfinished, slept_at });

impl Task {
    pub(super) fn family(&self) -> Option<&FlowFields> {
        self.cold.as_ref()?.family.as_deref()
    }

    pub(super) fn family_mut(&mut self) -> &mut FlowFields {
        self.cold.get_or_insert_default().family.get_or_insert_default()
    }

    pub(super) fn parent(&self) -> Option<TaskId> {
        self.family()?.parent
    }

    pub(super) fn steps(&self) -> &[Step] {
        self.family().map_or(&[], |family| &family.steps)
    }

    pub(super) fn children(&self) -> impl Iterator<Item = TaskId> {
        self.steps().iter().flat_map(Step::children)
    }

    pub(super) fn child_count(&self) -> usize {
        self.steps().iter().map(|step| step.children().len()).sum()
    }

    pub(super) fn unfinished_children(&self) -> u32 {
        self.family().map_or(0, |family| family.unfinished)
    }

    /// Whether the task's due time is the end of a sleep, rather than the end of a backoff.
    pub(super) fn has_slept_last(&self) -> bool {
        let slept_at = self.family().map(|family| family.slept_at).unwrap_or_default();
        slept_at > Timestamp::default()
            && self.failures().last().is_none_or(|failure| failure.at <= slept_at)
    }

    /// Checks a task from a snapshot, whose ID is `id`: its parent must have a lower ID, and its
    /// children must have higher IDs and be within their limit.
    pub(super) fn has_possible_family(&self, id: TaskId) -> bool {
        self.child_count() <= super::steps::CHILDREN_MAX
            && self.parent().is_none_or(|parent| parent < id)
            && self.children().all(|child| child > id)
    }
}

impl Table {
    /// Checks everything that could prevent children from being added.
    ///
    /// The parent's own queue accepts children even if it is closed or full. Otherwise the parent
    /// could never end.
    pub(super) fn may_adopt(&self, parent: &Task, groups: &[StepChildren]) -> Result<(), Refusal> {
        let mut elsewhere = Vec::new();
        for (step, tasks) in groups.iter().filter(|(_, tasks)| !tasks.is_empty()) {
            let step = Arc::clone(step);
            if parent.family().is_some_and(|family| family.depth >= DEPTH_MAX) {
                let reason = format!("children can nest {DEPTH_MAX} levels deep").into();
                return Err(Refusal::StepTooLarge { step, reason });
            }
            if tasks.iter().any(|task| task.unique.is_some() || !task.after.is_empty()) {
                return Err(Refusal::InvalidChild { step });
            }
            let own = &self.queues[parent.queue as usize].name;
            elsewhere.extend(tasks.iter().filter(|task| task.queue != *own).cloned());
        }
        self.may_enqueue(&elsewhere)
    }

    /// Adds checked children to a leased task.
    ///
    /// In the parent's queue, the children are placed in line just before the parent's own
    /// position. So a family that has begun ends before later families begin, and only a few
    /// families take memory at a time.
    pub(super) fn adopt(&mut self, id: TaskId, (name, tasks): StepChildren) -> Vec<Effect> {
        let first = TaskId::new(self.last_id + 1);
        let count = tasks.len() as u32;
        self.push_step(id, name, StepContent::Children { first, count });
        let parent = self.task(id).expect("a leased task exists");
        let family = self.tasks.get_mut(id).expect("a leased task exists").family_mut();
        family.unfinished += count;
        let family =
            FlowFields { parent: Some(id), depth: family.depth + 1, ..FlowFields::default() };
        let added = tasks.into_iter().map(|mut new| {
            self.fill_options(&mut new);
            new.key = new.key.or_else(|| parent.key.clone());
            let is_unset = |name: &Arc<str>| new.labels.iter().all(|(own, _)| own != name);
            let inherited = parent.labels.iter().filter(|(name, _)| is_unset(name));
            new.labels = inherited.chain(&new.labels).cloned().collect();
            let due = match new.due(self.now) {
                due if due > self.now || new.queue != parent.queue => due,
                due => due.min(parent.run_at).minus_ms(1),
            };
            let child = self.add_new(self.names[&new.queue], new, due, &[]);
            *self.tasks.get_mut(child).expect("it was added").family_mut() = family.clone();
            self.begin_needs(id, &[child]);
            Effect::Added(child)
        });
        added.collect()
    }

    /// Counts an ended child of the parent `id`, and queues the parent after its last child.
    pub(super) fn child_has_ended(&mut self, id: TaskId, consequences: &mut Vec<Effect>) {
        let parent = self.tasks.get_mut(id).filter(|parent| parent.unfinished_children() > 0);
        let Some(parent) = parent else { return };
        parent.family_mut().unfinished -= 1;
        if parent.state == TaskState::Blocked && !parent.waits() {
            self.put_in_line(id);
            consequences.push(Effect::Moved(id, TaskState::Queued));
        }
    }

    /// Counts a retried child of the parent `id` as unfinished again, and blocks the parent if it
    /// is queued.
    pub(super) fn child_is_retried(&mut self, id: TaskId, consequences: &mut Vec<Effect>) {
        let Some(parent) = self.tasks.get_mut(id).filter(|parent| !parent.is_stub()) else {
            return;
        };
        parent.family_mut().unfinished += 1;
        if parent.state == TaskState::Queued {
            self.queues[parent.queue as usize].remove(self.now, id, parent);
            consequences.push(Effect::Moved(id, self.put_in_line(id)));
        }
    }

    /// The oldest ancestor of a task, or the task itself.
    pub(crate) fn root(&self, id: TaskId) -> TaskId {
        std::iter::successors(Some(id), |id| self.tasks.get(*id)?.parent()).last().unwrap_or(id)
    }

    pub(crate) fn is_unfinished(&self, id: TaskId) -> bool {
        self.tasks.get(id).is_some_and(|task| !task.state.is_final())
    }

    pub(crate) fn children_to_cancel(&self, id: TaskId) -> Vec<TaskId> {
        let children = self.tasks.get(id).into_iter().flat_map(Task::children);
        children.filter(|child| self.is_unfinished(*child)).collect()
    }

    /// Cancels the children of a task that has just been cancelled. The task itself may already
    /// have been removed.
    pub(super) fn cancel_children(
        &mut self,
        children: Vec<TaskId>,
        consequences: &mut Vec<Effect>,
    ) {
        for child in children {
            let state = self.cancel(child, consequences);
            consequences.extend(state.map(|state| Effect::Moved(child, state)));
        }
    }

    /// The dead and cancelled children that the task's last save has added. Earlier children are
    /// left out, since later steps may have handled their failure.
    pub(super) fn children_to_retry(&self, id: TaskId) -> Vec<TaskId> {
        let Some(family) = self.tasks.get(id).and_then(Task::family) else { return Vec::new() };
        let children = family.steps.iter().skip(family.settled as usize).flat_map(Step::children);
        children
            .filter(|id| self.tasks.get(*id).is_some_and(|task| task.state.can_be_retried()))
            .collect()
    }

    /// The parent of a task with its state, then the parent of that, and so on.
    pub(crate) fn ancestors(&self, id: TaskId) -> impl Iterator<Item = (TaskId, TaskState)> {
        let above = |id: TaskId| {
            let parent = self.tasks.get(id)?.parent()?;
            Some((parent, self.tasks.get(parent)?.state))
        };
        std::iter::successors(above(id), move |(id, _)| above(*id))
    }

    /// Refuses to retry a task while its parent is running, or if one of its children is no longer
    /// kept or is still stopping.
    pub(super) fn may_retry_family(&self, id: TaskId) -> Result<(), Refusal> {
        let Some(task) = self.tasks.get(id) else { return Ok(()) };
        let is_leased =
            |id: &TaskId| self.tasks.get(*id).is_some_and(|task| task.state.is_leased());
        if let Some(parent) = task.parent().filter(is_leased) {
            return Err(Refusal::ParentRuns { task: id, parent });
        }
        task.children().try_for_each(|child| {
            match self.tasks.get(child).map(|task| task.state) {
                None => Err(Refusal::ChildLost { task: id, child }),
                Some(TaskState::Stopping) => Err(Refusal::ChildStops { task: id, child }),
                Some(_) => Ok(()),
            }
        })?;
        self.children_to_retry(id).into_iter().try_for_each(|child| self.may_retry_family(child))
    }

    /// Refuses to remove a child that its parent needs, unless the parent is dead and is removed
    /// too, as one of `all`.
    pub(super) fn may_prune_child(&self, id: TaskId, all: &[TaskId]) -> Result<(), Refusal> {
        let task = self.tasks.get(id).filter(|task| task.state.is_final());
        let Some(parent) = task.and_then(Task::parent) else { return Ok(()) };
        match self.tasks.get(parent).filter(|task| task.has_needs()) {
            None => Ok(()),
            Some(task) if task.state.is_final() && all.contains(&parent) => {
                self.may_prune_child(parent, all)
            }
            Some(_) => Err(Refusal::ParentNeeds { task: id, parent }),
        }
    }
}
