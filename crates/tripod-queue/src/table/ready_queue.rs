//! The order in which the tasks of a queue start: by priority, then by time, then by ID.
//!
//! Tasks that are not yet due are in the same order: if the first one of a priority is not due, no
//! other is. So tasks need not be moved when they become due.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tripod_scheduler::Priority;

use crate::task::TaskId;
use crate::time::Timestamp;

/// The position of a task among the tasks of the same priority.
pub(super) type ReadyKey = (Timestamp, TaskId);

#[derive(Debug, Default)]
pub(super) struct ReadyQueue {
    levels: [BTreeSet<ReadyKey>; Priority::ALL.len()],
}

impl ReadyQueue {
    pub(super) fn insert(&mut self, priority: Priority, place: ReadyKey) {
        self.levels[priority as usize].insert(place);
    }

    pub(super) fn remove(&mut self, priority: Priority, place: ReadyKey) {
        self.levels[priority as usize].remove(&place);
    }

    /// The first task of a priority, due or not.
    pub(super) fn first_of(&self, priority: Priority) -> Option<ReadyKey> {
        self.levels[priority as usize].first().copied()
    }

    /// The next task to start, if any is due.
    pub(super) fn first_due(&self, now: Timestamp) -> Option<(Priority, ReadyKey)> {
        Priority::ALL.into_iter().rev().find_map(|priority| {
            let place = self.first_of(priority).filter(|(due, _)| *due <= now)?;
            Some((priority, place))
        })
    }

    /// The number of due tasks, up to `most`.
    pub(super) fn count_due(&self, now: Timestamp, most: usize) -> usize {
        let due =
            self.levels.iter().flat_map(|level| level.iter().take_while(|(due, _)| *due <= now));
        due.take(most).count()
    }

    /// The number of due tasks before `place`, up to `most`.
    pub(super) fn count_ahead(
        &self,
        now: Timestamp,
        priority: Priority,
        place: ReadyKey,
        most: usize,
    ) -> usize {
        let (level, higher) =
            self.levels[priority as usize..].split_first().expect("it is one of them");
        let due = higher.iter().flat_map(|level| level.iter().take_while(|(due, _)| *due <= now));
        level.range(..place).chain(due).take(most).count()
    }

    /// When the next task is due.
    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.levels.iter().filter_map(|level| Some(level.first()?.0)).min()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.levels.iter().all(BTreeSet::is_empty)
    }
}

/// Changes the ready queue of a kind, and removes it from `all` if it is then empty.
pub(super) fn change_line(
    all: &mut BTreeMap<Arc<str>, ReadyQueue>,
    kind: &Arc<str>,
    change: impl FnOnce(&mut ReadyQueue),
) {
    let ready = all.entry(Arc::clone(kind)).or_default();
    change(ready);
    if ready.is_empty() {
        all.remove(kind);
    }
}

/// The tasks of a key. Only the first of each priority is also in the line that all keys share.
#[derive(Debug, Default)]
pub(super) struct KeyLine {
    pub(super) ready: ReadyQueue,
    shown: [Option<ReadyKey>; Priority::ALL.len()],
}

impl KeyLine {
    /// Updates the tasks of this key in `shared`. If the key `is_open` (below its limits), its
    /// first task of each priority is there; otherwise none is.
    pub(super) fn show(&mut self, is_open: bool, shared: &mut ReadyQueue) {
        for priority in Priority::ALL {
            let wanted = is_open.then(|| self.ready.first_of(priority)).flatten();
            let shown = std::mem::replace(&mut self.shown[priority as usize], wanted);
            if shown == wanted {
                continue;
            }
            if let Some(place) = shown {
                shared.remove(priority, place);
            }
            if let Some(place) = wanted {
                shared.insert(priority, place);
            }
        }
    }
}
