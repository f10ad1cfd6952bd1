//! Questions about many tasks at once: which ones a change would touch, and what is going wrong.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::SystemTime;

use super::{DurableQueue, LOOKS_MAX};
use crate::error::QueueError;
use crate::table::{LastRuns, Search, Survey, Trouble};
use crate::task::{TaskId, TaskState};

/// The tasks that would be affected by cancelling or deleting some tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reach {
    /// The number of other tasks that would be cancelled, because they wait for the given tasks or
    /// are their children, directly or indirectly.
    pub dependents: u32,
    /// For each queue, the number of its affected tasks: the given ones plus their dependents.
    pub queues: BTreeMap<Arc<str>, u32>,
}

/// The tasks above some tasks in their families, without those tasks themselves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Ancestors {
    /// The parents that have not ended.
    pub waiting: BTreeSet<TaskId>,
    /// For each dead parent, the highest of the dead tasks above it, or else itself. A retry of
    /// these continues the families.
    pub dead: BTreeSet<TaskId>,
}

impl DurableQueue {
    /// Returns the IDs of the newest `tasks_max` tasks that match.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the filter names a queue that does not exist.
    pub fn ids(&self, search: &Search, tasks_max: usize) -> Result<Vec<TaskId>, QueueError> {
        let mut found = Vec::new();
        let mut below = None;
        loop {
            below = self.look(|table| table.find_ids(search, below, LOOKS_MAX, &mut found))?;
            if below.is_none() || found.len() >= tasks_max {
                found.truncate(tasks_max);
                return Ok(found);
            }
        }
    }

    /// Returns the IDs in `tasks` whose task exists and matches, in the given order.
    ///
    /// # Errors
    /// [`QueueError::Refused`] if the filter names a queue that does not exist.
    pub fn matching(
        &self,
        search: &Search,
        mut tasks: &[TaskId],
    ) -> Result<Vec<TaskId>, QueueError> {
        let mut found = Vec::new();
        while !tasks.is_empty() {
            tasks = self.look(|table| table.match_ids(search, tasks, LOOKS_MAX, &mut found))?;
        }
        Ok(found)
    }

    /// Returns the tasks that would be affected by cancelling or deleting `tasks`, as counts.
    #[must_use]
    pub fn reach(&self, tasks: &[TaskId]) -> Reach {
        let mut open = tasks.to_vec();
        open.sort_unstable();
        open.dedup();
        let own = open.clone();
        let mut dependents = BTreeSet::new();
        let mut queues = BTreeMap::new();
        while !open.is_empty() {
            let part = open.split_off(open.len().saturating_sub(LOOKS_MAX));
            self.look(|table| {
                let is_blocked = |id| matches!(table.state_of(id), Some((_, TaskState::Blocked)));
                for id in part {
                    let Some((queue, state)) = table.state_of(id) else { continue };
                    *queues.entry(Arc::clone(queue)).or_default() += 1;
                    if state != TaskState::Succeeded {
                        open.extend(table.needed_by(id, usize::MAX).into_iter().filter(|id| {
                            is_blocked(*id)
                                && own.binary_search(id).is_err()
                                && dependents.insert(*id)
                        }));
                        let children = table.children_to_cancel(id);
                        open.extend(
                            children.into_iter().filter(|id| {
                                own.binary_search(id).is_err() && dependents.insert(*id)
                            }),
                        );
                    }
                }
            });
        }
        Reach { dependents: dependents.len() as u32, queues }
    }

    /// Returns the tasks that wait for `tasks` as their children, or have died while they did.
    #[must_use]
    pub fn ancestors(&self, tasks: &[TaskId]) -> Ancestors {
        let mut found = Ancestors::default();
        for part in tasks.chunks(LOOKS_MAX) {
            self.look(|table| {
                for id in part {
                    let waiting = table.ancestors(*id).take(1).filter(|it| !it.1.is_final());
                    found.waiting.extend(waiting.map(|it| it.0));
                    let dead = table.ancestors(*id).take_while(|it| it.1 == TaskState::Dead);
                    found.dead.extend(dead.last().map(|it| it.0));
                }
            });
        }
        for id in tasks {
            found.waiting.remove(id);
            found.dead.remove(id);
        }
        found
    }

    /// Returns the newest task of each schedule that is still kept, by the name of the schedule.
    ///
    /// Any task with the queue, kind and payload of a schedule counts. Checks each task at most
    /// once. Other calls can use the table in between.
    #[must_use]
    pub fn last_runs(&self) -> BTreeMap<Arc<str>, TaskId> {
        let mut runs = self.look(LastRuns::new);
        while self.look(|table| runs.advance(table, LOOKS_MAX)) {}
        runs.found
    }

    /// Checks whether the disk has room for new tasks; in a cluster, the disks of a majority.
    ///
    /// # Errors
    /// [`QueueError::DiskFull`] if a task of 1 MiB would be refused.
    pub async fn check_disk(&self) -> Result<(), QueueError> {
        let engine = &self.inner.engine;
        self.ask_disk(|| engine.disk.check(engine.memory.bytes())).await
    }

    /// Returns whether the disk has less than twice the room that the queue keeps free. Other files
    /// should then give way, before tasks are refused.
    #[must_use]
    pub fn is_disk_tight(&self) -> bool {
        self.inner.engine.disk.is_tight()
    }

    /// Returns what is going wrong with queues, schedules and memory. A paused queue is never
    /// reported as failing or as falling behind.
    ///
    /// Checks each task at most twice. Other calls can use the table in between.
    #[must_use]
    pub fn troubles(&self) -> Vec<Trouble> {
        let mut survey = self.look(|table| Survey::new(SystemTime::now().into(), table));
        while self.look(|table| survey.advance(table, LOOKS_MAX)) {}
        self.inner.engine.memory.trouble().into_iter().chain(survey.finish()).collect()
    }
}
