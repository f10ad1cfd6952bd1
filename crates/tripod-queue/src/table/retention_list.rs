//! The ended tasks that a queue keeps under one retention, oldest first.

use std::collections::BTreeSet;

use crate::task::TaskId;
use crate::time::Timestamp;

/// The time at which a task ended, and its ID.
pub(super) type EndedTask = (Timestamp, TaskId);

/// What a command does about tasks that [others need](super::needs).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Needs {
    /// The rule of level 1: needed tasks are removed like all others.
    Ignored,
    /// The rule of level 2: needed tasks stay, and do not count against the retention.
    Kept,
}

#[derive(Debug, Default)]
pub(super) struct RetentionList {
    spare: BTreeSet<EndedTask>,
    needed: BTreeSet<EndedTask>,
}

impl RetentionList {
    pub(super) fn insert(&mut self, ended: EndedTask, is_needed: bool) {
        if is_needed { &mut self.needed } else { &mut self.spare }.insert(ended);
    }

    /// Removes a task, and returns whether it was on the list.
    pub(super) fn remove(&mut self, ended: EndedTask) -> bool {
        self.spare.remove(&ended) || self.needed.remove(&ended)
    }

    /// The ended tasks that no other task needs.
    pub(super) fn spare(&self) -> &BTreeSet<EndedTask> {
        &self.spare
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = TaskId> {
        self.spare.iter().chain(&self.needed).map(|(_, id)| *id)
    }

    /// The number of tasks that the retention applies to.
    pub(super) fn len(&self, needs: Needs) -> usize {
        self.spare.len() + if needs == Needs::Ignored { self.needed.len() } else { 0 }
    }

    /// The oldest task that the retention applies to.
    pub(super) fn first(&self, needs: Needs) -> Option<EndedTask> {
        let needed = self.needed.first().filter(|_| needs == Needs::Ignored);
        self.spare.first().into_iter().chain(needed).min().copied()
    }
}
