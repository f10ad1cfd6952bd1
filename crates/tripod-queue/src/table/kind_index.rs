//! The queued tasks of a queue by kind, for workers that know only some kinds.
//!
//! Each kind has a ready queue and a line per key, just as the [whole queue](super::queue) has. The
//! index is built when a worker first names kinds, so other queues do not pay for it. It is not
//! part of the state.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::ready_queue::{KeyLine, ReadyQueue, change_line};
use super::record::Task;
use crate::task::TaskId;
use crate::time::Timestamp;

/// The lines of one key, one for each kind of its tasks. Most keys have only one kind, for which a
/// map would take kilobytes.
type Lines = Vec<(Arc<str>, KeyLine)>;

#[derive(Debug, Default)]
pub(super) struct KindIndex {
    ready: BTreeMap<Arc<str>, ReadyQueue>,
    keys: BTreeMap<Arc<str>, Lines>,
}

impl KindIndex {
    pub(super) fn ready(&self, kind: &str) -> Option<&ReadyQueue> {
        self.ready.get(kind)
    }

    /// Each kind, and when its first task is due.
    pub(super) fn next_due(&self) -> impl Iterator<Item = (&str, Timestamp)> {
        self.ready.iter().filter_map(|(kind, ready)| Some((&**kind, ready.next_due()?)))
    }

    /// The tasks of a key, by kind.
    pub(super) fn of_key(&self, key: &str) -> impl Iterator<Item = (&Arc<str>, &ReadyQueue)> {
        self.keys.get(key).into_iter().flatten().map(|(kind, line)| (kind, &line.ready))
    }

    /// Adds a task. If it has a key, [`show`](Self::show) must follow.
    pub(super) fn insert(&mut self, id: TaskId, task: &Task) {
        self.change(task, |ready| ready.insert(task.priority, (task.due, id)));
    }

    /// Removes a task. If it has a key, [`show`](Self::show) must follow.
    pub(super) fn remove(&mut self, id: TaskId, task: &Task) {
        self.change(task, |ready| ready.remove(task.priority, (task.due, id)));
    }

    fn change(&mut self, task: &Task, change: impl FnOnce(&mut ReadyQueue)) {
        let Some(key) = task.key() else { return change_line(&mut self.ready, &task.kind, change) };
        let lines = self.keys.entry(Arc::clone(key)).or_default();
        let place = lines.iter().position(|(kind, _)| *kind == task.kind).unwrap_or_else(|| {
            lines.reserve_exact(1);
            lines.push((Arc::clone(&task.kind), KeyLine::default()));
            lines.len() - 1
        });
        change(&mut lines[place].1.ready);
    }

    /// Updates which tasks of a key are in the ready queue of each kind: its first tasks if it
    /// `is_open` (below its limits), and otherwise none.
    pub(super) fn show(&mut self, key: &str, is_open: bool) {
        let Some(lines) = self.keys.get_mut(key) else { return };
        lines.retain_mut(|(kind, line)| {
            change_line(&mut self.ready, kind, |ready| line.show(is_open, ready));
            !line.ready.is_empty()
        });
        if lines.is_empty() {
            self.keys.remove(key);
        }
    }
}
