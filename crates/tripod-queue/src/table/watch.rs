//! The state that a queue keeps for its [notices](super::notice). These are rules of level 4 (see
//! `Action::level`).

use std::collections::{BTreeMap, BTreeSet};

use super::record::Task;
use crate::codec::{Decode, DecodeError, Encode, record};
use crate::policy::Topic;
use crate::task::TaskId;
use crate::time::Timestamp;

/// The name of the label that marks a notice. Its value is the queue that the notice is about.
/// Children of a notice inherit the label.
pub(super) const NOTICE_LABEL: &str = "tripod.notice";

/// The maximum number of task IDs that a notice lists. Further tasks are only counted.
pub(super) const NAMED_MAX: usize = 100;

impl Task {
    fn is_notice(&self) -> bool {
        self.cold.iter().flat_map(|cold| &cold.labels).any(|(name, _)| **name == *NOTICE_LABEL)
    }

    /// When the task began to wait, unless it was queued again later. A child's due time can be
    /// earlier than the time it was added, so the later time counts.
    fn first_ready_at(&self) -> Timestamp {
        self.due.max(self.added_at)
    }
}

/// The state for the notices of one queue. `deaths` and `waits` are each present while the policy
/// has a recipient for that topic.
#[derive(Debug, Default)]
pub(super) struct NoticeState {
    pub(super) deaths: Option<Deaths>,
    pub(super) waits: Option<ReadyTimes>,
    last_dead: Option<(Timestamp, TaskId)>,
    last_late: Option<(Timestamp, TaskId)>,
}

record!(NoticeState { deaths, waits, last_dead, last_late });

impl NoticeState {
    /// When the last notice was added, and its ID.
    pub(super) fn last(&self, topic: Topic) -> Option<(Timestamp, TaskId)> {
        if topic == Topic::Dead { self.last_dead } else { self.last_late }
    }

    pub(super) fn set_last(&mut self, topic: Topic, last: Option<(Timestamp, TaskId)>) {
        *if topic == Topic::Dead { &mut self.last_dead } else { &mut self.last_late } = last;
    }

    pub(super) fn requeued_at(&self, id: TaskId) -> Option<Timestamp> {
        self.waits.as_ref()?.requeued.get(&id).copied()
    }

    /// Sets or clears the time at which a task was queued again. The task must not be queued during
    /// this call.
    pub(super) fn set_requeued_at(&mut self, id: TaskId, at: Option<Timestamp>) {
        if let Some(waits) = &mut self.waits {
            waits.requeued.remove(&id);
            waits.requeued.extend(at.map(|at| (id, at)));
        }
    }

    /// Adjusts the times after the clock was ahead by `by_ms` and is now back at `now`.
    pub(super) fn set_back(&mut self, now: Timestamp, by_ms: u64) {
        for (at, _) in self.last_dead.iter_mut().chain(&mut self.last_late) {
            *at = at.minus_ms(by_ms);
        }
        let Some(ReadyTimes { requeued, line }) = &mut self.waits else { return };
        for (id, at) in requeued.iter_mut().filter(|(_, at)| **at > now) {
            let is_queued = line.remove(&(*at, *id));
            *at = at.minus_ms(by_ms);
            line.extend(is_queued.then_some((*at, *id)));
        }
    }
}

/// The deaths that no notice has reported yet.
#[derive(Debug, Default)]
pub(super) struct Deaths {
    pub(super) count: u64,
    pub(super) first: Vec<TaskId>,
}

record!(Deaths { count, first });

impl Deaths {
    pub(super) fn add(&mut self, id: TaskId, task: &Task) {
        if !task.is_notice() {
            self.count = self.count.saturating_add(1);
            self.first.extend((self.first.len() < NAMED_MAX).then_some(id));
        }
    }

    /// Forgets the first `count` deaths, because a notice now reports them.
    pub(super) fn remove(&mut self, count: u64) {
        self.count = self.count.saturating_sub(count);
        self.first.drain(..count.min(self.first.len() as u64) as usize);
    }
}

/// Since when the queued tasks have been ready.
#[derive(Debug, Default)]
pub(super) struct ReadyTimes {
    /// For tasks that were queued again but keep an earlier place in line, the time at which they
    /// were queued. An example is a parent whose children have ended. The time is kept during a
    /// lease, since the lease may be declined.
    requeued: BTreeMap<TaskId, Timestamp>,
    /// The queued tasks, ordered by the time since which they have been ready. Not stored in
    /// snapshots, since it can be derived from the tasks.
    pub(super) line: BTreeSet<(Timestamp, TaskId)>,
}

impl ReadyTimes {
    /// Notes that a task has been blocked or running until now. [`insert`](Self::insert) must
    /// follow.
    pub(super) fn requeue(&mut self, now: Timestamp, id: TaskId, task: &Task) {
        if task.first_ready_at() < now && !task.is_notice() {
            self.requeued.insert(id, now);
        }
    }

    pub(super) fn insert(&mut self, id: TaskId, task: &Task) {
        if !task.is_notice() {
            self.line
                .insert((self.requeued.get(&id).copied().unwrap_or(task.first_ready_at()), id));
        }
    }

    pub(super) fn remove(&mut self, id: TaskId, task: &Task) {
        self.line.remove(&(self.requeued.remove(&id).unwrap_or(task.first_ready_at()), id));
    }
}

impl Encode for ReadyTimes {
    fn encode(&self, out: &mut Vec<u8>) {
        self.requeued.encode(out);
    }
}

impl Decode for ReadyTimes {
    fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        Ok(Self { requeued: Decode::decode(input)?, line: BTreeSet::new() })
    }
}
