//! The state of level 8 (see `Action::level`): idempotency keys that no other queue has, and what
//! each schedule has added and skipped.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Table;
use super::record::Task;
use super::trouble::schedule_identity;
use crate::codec::{Decode, DecodeError, Encode, record};
use crate::command::{Action, QueueSettings};
use crate::task::{NewTask, TaskId, TaskState};
use crate::task_flags::TaskFlags;

/// The bytes before this state in a snapshot. An earlier version reads them as the name of a queue
/// that cannot exist, and refuses the snapshot.
const MARK: &[u8] = b"\x07level 8";

/// How many ended tasks and dead tasks a queue has kept by default below level 8.
const EARLIER_COUNTS: (u32, u32) = (10_000, 100_000);

#[derive(Debug, Default)]
pub(super) struct Level8 {
    /// A random number, which tells the tasks of this table from those of all others.
    seed: u64,
    /// The tasks up to this ID are older than the seed. They may have begun, so they keep their ID
    /// as their key.
    last_old_id: u64,
    pub(super) schedules: BTreeMap<Arc<str>, Fired>,
}

record!(Level8 { seed, last_old_id, schedules });

#[derive(Clone, Copy, Debug)]
pub(super) struct Fired {
    pub(super) last: TaskId,
    pub(super) skipped: u64,
}

record!(Fired { last, skipped });

impl QueueSettings {
    /// The settings of the queue `default` before the first entry of a log.
    pub(super) fn initial() -> Self {
        let mut settings = Self::default();
        (settings.history.tasks_max, settings.dead.tasks_max) = EARLIER_COUNTS;
        settings
    }
}

impl Task {
    fn has_begun(&self) -> bool {
        let is_waiting = match self.state {
            TaskState::Queued | TaskState::Blocked => self.attempts == 0,
            TaskState::Running => self.marks.has(TaskFlags::TENTATIVE),
            _ => false,
        };
        !is_waiting || !self.steps().is_empty() || !self.failures().is_empty()
    }
}

impl Table {
    /// The action that brings the table to level 8, unless it is there.
    pub(crate) fn upgrade_action(&self) -> Option<Action> {
        use std::hash::{BuildHasher, RandomState};
        // The keys of this hash come from the system's source of random numbers.
        self.level_8.is_none().then(|| Action::Upgrade { seed: RandomState::new().hash_one(0) })
    }

    pub(super) fn upgrade(&mut self, seed: u64) {
        if self.level_8.is_some() {
            return;
        }
        self.has_level_7 = true;
        self.level_8 = Some(Level8 { seed, last_old_id: self.last_id, ..Level8::default() });
        for QueueSettings { history, dead, .. } in self.queues.iter_mut().map(|it| &mut it.settings)
        {
            for (retention, earlier) in [(history, EARLIER_COUNTS.0), (dead, EARLIER_COUNTS.1)] {
                if retention.tasks_max == earlier {
                    retention.tasks_max = u32::MAX;
                }
            }
        }
    }

    /// The text that identifies a task to other services.
    pub(crate) fn idempotency_key(&self, id: TaskId) -> String {
        match self.level_8.as_ref().filter(|it| id.get() > it.last_old_id) {
            Some(Level8 { seed, .. }) => format!("{seed:016x}-{id}"),
            None => id.to_string(),
        }
    }

    /// How many times the schedule `name` has skipped because its last task had not begun.
    pub(super) fn skipped(&self, name: &str) -> u64 {
        self.level_8.as_ref().and_then(|it| it.schedules.get(name)).map_or(0, |it| it.skipped)
    }

    /// Counts a skipped time if the last task of the schedule `name` is the same as `new`, and has
    /// not begun.
    pub(super) fn skips(&mut self, name: &str, new: &NewTask) -> bool {
        let fired = self.level_8.as_mut().and_then(|it| it.schedules.get_mut(name));
        let Some(fired) = fired else { return false };
        let is_pending = self.tasks.get(fired.last).is_some_and(|last| {
            let queue = &*self.queues[last.queue as usize].name;
            !last.has_begun() && (queue, &*last.kind, &*last.payload) == schedule_identity(new)
        });
        fired.skipped += u64::from(is_pending);
        is_pending
    }

    pub(super) fn note_fired(&mut self, name: &Arc<str>, last: TaskId) {
        let skipped = self.skipped(name);
        if let Some(state) = &mut self.level_8 {
            state.schedules.insert(Arc::clone(name), Fired { last, skipped });
        }
    }

    pub(super) fn encode_level_8(&self, out: &mut Vec<u8>) {
        if let Some(state) = &self.level_8 {
            out.extend(MARK);
            state.encode(out);
        }
    }

    pub(super) fn restore_level_8(&mut self, input: &mut &[u8]) -> Result<(), DecodeError> {
        if let Some(rest) = input.strip_prefix(MARK) {
            *input = rest;
            self.level_8 = Some(Decode::decode(input)?);
        }
        Ok(())
    }
}
