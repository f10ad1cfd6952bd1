//! The far end of a long line, where tasks wait without an attempt.
//!
//! An attempt takes several times the memory of a small task, and only the first tasks of a line
//! matter to the gate. So a task that would wait behind a [crowd](CROWD) stays in the queue, and is
//! *recalled* when the line has become shorter. It then starts anew, perhaps as a light attempt.
//! Light tasks that have started are paused in the same way, and woken when they are recalled.

use std::collections::{BTreeMap, VecDeque};

use tripod_model::Priority;

use super::class::CROWD;
use super::rule::{LineId, line_of};
use super::{Class, Heap, lock};
use crate::queue::TaskId;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct BacklogId {
    line: LineId,
    priority: Priority,
    /// Whether the tasks have started. They hold memory, so they do not wait behind those that have
    /// not.
    is_paused: bool,
}

pub(super) type Backlogs = BTreeMap<BacklogId, Backlog>;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Some of these tasks may have ended, or have been recalled out of turn.
    tasks: VecDeque<TaskId>,
    /// How many tasks were recalled last time.
    recalled: usize,
}

impl Heap {
    /// The backlog in which a task has to wait, if any. No task waits for its start behind tasks
    /// that keep their permits, because the queue then still keeps its order.
    pub(crate) fn find_backlog(
        &self,
        class: &Class,
        size_bytes: u64,
        priority: Priority,
        is_paused: bool,
    ) -> Option<BacklogId> {
        if self.is_calm() {
            return None;
        }
        let id = BacklogId { line: line_of(class.id(), size_bytes), priority, is_paused };
        let is_behind_crowd = || {
            let gate = self.gate();
            gate.line_length(id.line) >= CROWD as usize
                && gate.last_of(id.line).is_some_and(|it| {
                    it.seniority.0.0 >= priority && (is_paused || !it.is_paused())
                })
        };
        // A paused task that is recalled asks here again, so that it cannot make the line long.
        let exists = !is_paused && lock(&self.backlogs).contains_key(&id);
        (exists || is_behind_crowd()).then_some(id)
    }

    pub(super) fn paused_in_backlogs(&self) -> usize {
        let backlogs = lock(&self.backlogs);
        backlogs.iter().filter(|(id, _)| id.is_paused).map(|(_, it)| it.tasks.len()).sum()
    }

    /// Adds a task that has gone back to the queue, or is paused.
    pub(crate) fn defer(&self, id: BacklogId, task: TaskId) {
        let mut backlogs = lock(&self.backlogs);
        if !backlogs.contains_key(&id) {
            self.changed.notify_one();
        }
        backlogs.entry(id).or_default().tasks.push_back(task);
    }

    /// Takes the next tasks of each backlog whose line is short. While they all start at once,
    /// their number doubles. Also returns whether any backlog remains behind a short line.
    pub(super) fn recall(&self) -> (Vec<TaskId>, bool) {
        let (mut tasks, mut has_more) = (Vec::new(), false);
        let crowd = CROWD as usize;
        lock(&self.backlogs).retain(|BacklogId { line, priority, is_paused }, backlog| {
            let gate = self.gate();
            let is_ahead = gate.last_of(*line).is_some_and(|it| it.seniority.0.0 < *priority);
            backlog.recalled = match gate.line_length(*line) {
                0 => crowd.max(2 * backlog.recalled),
                length if length < crowd && *is_paused => crowd - length,
                length if length < crowd || is_ahead => crowd,
                _ => return true,
            };
            tasks.extend(backlog.tasks.drain(..backlog.recalled.min(backlog.tasks.len())));
            has_more |= !backlog.tasks.is_empty();
            !backlog.tasks.is_empty()
        });
        (tasks, has_more)
    }
}
