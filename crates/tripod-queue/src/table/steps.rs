//! Saves the steps of a task: all of a request, or none.
//!
//! The limits here are rules of level 3 (see `Action::level`), so they can only change with a new
//! level.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::Table;
use super::record::Task;
use crate::command::Claim;
use crate::effect::{Effect, Refusal};
use crate::step::{AfterSave, Results, Step, StepChildren, StepContent};
use crate::task::{TaskId, TaskState};
use crate::task_flags::TaskFlags;

/// The maximum number of steps of a task. A further step is refused.
const STEPS_MAX: usize = 10_000;
/// The maximum size of all steps of a task together. A step that would exceed it is refused.
const STEPS_BYTES_MAX: usize = 8 << 20;
/// The maximum number of children of a task, over all its steps. A step that would exceed it is
/// refused.
pub(super) const CHILDREN_MAX: usize = 100_000;

impl Table {
    /// Returns the steps of a task in the order in which they were saved; `None` if there is no
    /// such task.
    #[must_use]
    pub fn steps(&self, id: TaskId) -> Option<&[Step]> {
        self.tasks.get(id).map(Task::steps)
    }

    pub(super) fn save(&mut self, held: Claim, results: Results, then: AfterSave) -> Vec<Effect> {
        if let Some(task) = self.held_in_time(held) {
            let checked = unsaved(task, results, then.children()).and_then(|results| {
                within_limits(task, &results, then.children())?;
                self.may_adopt(task, then.children()).map(|()| results)
            });
            let results = match checked {
                Ok(results) => results,
                Err(refusal) => return vec![Effect::Refused(refusal)],
            };
            if !(results.is_empty() && then.children().is_empty()) {
                let family = self.tasks.get_mut(held.task).expect("it is held").family_mut();
                family.settled = family.steps.len() as u32;
            }
            for (name, bytes) in results {
                self.push_step(held.task, name, StepContent::Result { bytes });
            }
        }
        // No check is needed here: each of these calls handles a lease that has already ended.
        match then {
            AfterSave::Renew { duration_ms, progress } => {
                self.heartbeat(vec![(held, progress)], duration_ms)
            }
            AfterSave::Fail { error, retry } => self.fail(held, error, retry),
            AfterSave::Release { delay_ms, children } => self.suspend(held, delay_ms, children),
        }
    }

    fn held_in_time(&self, held: Claim) -> Option<&Task> {
        let task = self.tasks.get(held.task).filter(|task| task.is_held_by(held.token));
        task.filter(|_| !self.is_overtime(held.task, self.now))
    }

    /// Adds a step to a leased task, and resets its attempt counter to one.
    pub(super) fn push_step(&mut self, id: TaskId, name: Arc<str>, content: StepContent) {
        let task = self.tasks.get_mut(id).expect("a leased task exists");
        task.attempts = 1;
        task.family_mut().steps.push(Step { name, saved_at: self.now, content });
    }

    fn suspend(&mut self, held: Claim, delay_ms: u64, children: Vec<StepChildren>) -> Vec<Effect> {
        // The release is refused, and ends an attempt that has timed out.
        let Some(task) = self.held_in_time(held) else { return self.release(&[held]) };
        // A cancelled task gets its sleep and children too, since a retry would otherwise skip
        // them.
        let is_cancelled = task.state == TaskState::Stopping;
        let added =
            Vec::from_iter(children.into_iter().flat_map(|group| self.adopt(held.task, group)));
        if let Some(task) = self.tasks.get_mut(held.task).filter(|_| delay_ms > 0) {
            task.due = self.now.plus_ms(delay_ms);
            task.marks.set(TaskFlags::DELAYED, self.remarks.is_some());
            task.family_mut().slept_at = self.now;
        }
        let unwanted = if is_cancelled { self.children_to_cancel(held.task) } else { Vec::new() };
        let mut effects = self.release(&[held]);
        effects.extend(added);
        self.cancel_children(unwanted, &mut effects);
        effects
    }
}

/// Leaves out the results that were saved before, as happens when a worker repeats a request.
/// Refuses any other use of a name that is taken.
fn unsaved(task: &Task, mut results: Results, groups: &[StepChildren]) -> Result<Results, Refusal> {
    let taken = |name: &Arc<str>| Refusal::StepTaken { step: Arc::clone(name) };
    let given = results.iter().map(|(name, bytes)| (name, Some(Arc::clone(bytes))));
    let mut new = BTreeMap::new();
    for (name, bytes) in given.chain(groups.iter().map(|(name, _)| (name, None))) {
        if new.insert(Arc::clone(name), bytes).is_some() {
            return Err(taken(name));
        }
    }
    for step in task.steps() {
        match new.remove(&step.name) {
            None => {}
            Some(Some(bytes)) if step.result() == Some(&bytes) => {}
            Some(_) => return Err(taken(&step.name)),
        }
    }
    results.retain(|(name, _)| new.contains_key(name));
    Ok(results)
}

/// Refuses the first step that takes the task beyond a limit.
fn within_limits(task: &Task, results: &Results, groups: &[StepChildren]) -> Result<(), Refusal> {
    let saved = task.steps().iter().map(|step| (&step.name, step.bytes(), step.children().len()));
    let results = results.iter().map(|(name, bytes)| (name, name.len() + bytes.len(), 0));
    let groups = groups.iter().map(|(name, tasks)| (name, name.len(), tasks.len()));
    let all = saved.chain(results).chain(groups);
    let mut all_bytes = 0;
    let mut all_children = 0;
    for (before, (name, bytes, children)) in all.clone().enumerate() {
        (all_bytes, all_children) = (all_bytes + bytes, all_children + children);
        let reason = if before >= STEPS_MAX {
            format!("a task can have {STEPS_MAX} steps")
        } else if all_children > CHILDREN_MAX {
            format!("the task would have {all_children} children, and the limit is {CHILDREN_MAX}")
        } else if all_bytes > STEPS_BYTES_MAX {
            let mut largest = Vec::from_iter(all);
            largest.sort_by_key(|(_, bytes, _)| Reverse(*bytes));
            let largest =
                largest.iter().take(3).map(|(name, bytes, _)| format!("{name:?} ({bytes})"));
            format!(
                "the steps of the task would have {all_bytes} bytes, and the limit is {STEPS_BYTES_MAX}; the largest \
                 are {}",
                Vec::from_iter(largest).join(", ")
            )
        } else {
            continue;
        };
        return Err(Refusal::StepTooLarge { step: Arc::clone(name), reason: reason.into() });
    }
    Ok(())
}
