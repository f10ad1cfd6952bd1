//! Adjusts the times in a table after the clock was ahead and has been set back.
//!
//! Calendar times do not change: a task for tomorrow remains one for tomorrow. Timestamps from
//! while the clock was ahead are shifted, so that delays, leases and ages keep their length.

use super::finish::retention_list;
use super::record::Task;
use super::{Effect, Table};
use crate::task::TaskId;
use crate::task_flags::TaskFlags;
use crate::time::Timestamp;

/// The timestamps of a task that may need adjusting when the clock is set back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Stamps {
    pub(super) added_at: Timestamp,
    pub(super) due: Timestamp,
    pub(super) ended_at: Option<Timestamp>,
    /// When the task last saved a step; 0 for never.
    pub(super) saved_at: Timestamp,
    pub(super) slept_at: Timestamp,
    /// The window of its unique key, counted from when the task was added; 0 without a key.
    pub(super) window_ms: u64,
    pub(super) is_final: bool,
    /// Whether the task's due time has no delay in it, because a user retried the task or it took
    /// its parent's place in line.
    pub(super) was_due: bool,
}

impl Stamps {
    /// When the task's due time was last set, at the latest.
    fn touched_at(self) -> Timestamp {
        self.added_at.max(self.ended_at.unwrap_or_default()).max(self.slept_at)
    }

    /// The due time of a task that waits for a delay, after the clock has gone back by `by_ms`, to
    /// `now`.
    fn end_of_delay(
        self,
        now: Timestamp,
        by_ms: u64,
        (jumped_at, jump_ms): (Timestamp, u64),
    ) -> Timestamp {
        if self.touched_at() > jumped_at.min(now) {
            self.due.minus_ms(if self.due > now { by_ms } else { 0 })
        } else if self.due > now.plus_ms(by_ms) {
            // The delay began before the clock jumped forward. Undoing that jump makes it no
            // longer.
            self.due.minus_ms(by_ms.saturating_sub(jump_ms))
        } else {
            self.due
        }
    }

    /// Returns the times after the clock has gone back by `by_ms`, to `now`.
    pub(super) fn set_back(self, now: Timestamp, by_ms: u64) -> Self {
        let back = |at: Timestamp| if at > now { at.minus_ms(by_ms) } else { at };
        let touched_at = self.touched_at();
        // A due time that is further from the task's last change than `by_ms` counts as a date
        // chosen by a user, not as a delay.
        let is_delay = touched_at > now
            && self.due >= touched_at
            && self.due.since(touched_at).as_millis() <= u128::from(by_ms);
        // A retried task is recognized by its due time, since the time of the retry is recorded
        // nowhere else.
        let is_retry = self.was_due && self.due > now && self.due <= now.plus_ms(by_ms);
        let added_at = back(self.added_at);
        // A key whose window had ended may have been reused, so it stays free.
        let was_over = self.added_at.plus_ms(self.window_ms) <= now.plus_ms(by_ms);
        let window_ms = if self.is_final && was_over {
            self.window_ms.min(now.as_ms().saturating_sub(added_at.as_ms()))
        } else {
            self.window_ms
        };
        Self {
            added_at,
            due: if is_delay || is_retry { self.due.minus_ms(by_ms) } else { self.due },
            ended_at: self.ended_at.map(back),
            saved_at: back(self.saved_at),
            slept_at: back(self.slept_at),
            window_ms,
            ..self
        }
    }
}

impl Table {
    /// Decides which time is wrong when the clock reads `now`, which is `by_ms` behind the table's
    /// time. Returns true if the table's time was ahead, and false if the clock is behind.
    ///
    /// If the clock was temporarily ahead, there is a gap: nothing happened between `now` and the
    /// time when it was set forward. If the clock is behind now, such as one without a battery,
    /// `now` is a time when things happened.
    pub(crate) fn was_ahead(&self, now: Timestamp, by_ms: u64) -> bool {
        let stamps = self.tasks.down_from(self.last_id).flat_map(|(_, task)| {
            [Some(task.added_at), task.end.as_ref().map(|end| end.at)].into_iter().flatten()
        });
        let earliest = stamps.filter(|at| *at > now).min();
        earliest.is_none_or(|at| at.since(now).as_millis() >= u128::from(by_ms / 2))
    }

    /// Whether any task is known to wait for a delay.
    pub(crate) fn knows_delays(&self) -> bool {
        self.tasks.from(0).any(|(_, task)| task.marks.has(TaskFlags::DELAYED))
    }

    /// Moves the time back by `by_ms`. Level 6 knows the clock's `last_jump` forward, as its time
    /// and its length.
    pub(super) fn set_back(
        &mut self,
        by_ms: u64,
        last_jump: Option<(Timestamp, u64)>,
    ) -> Vec<Effect> {
        self.now = self.now.minus_ms(by_ms);
        self.move_leases(|started_at, until| (started_at.minus_ms(by_ms), until.minus_ms(by_ms)));
        let changed = self.tasks.down_from(self.last_id).filter_map(|(id, task)| {
            let before = stamps(task);
            let mut after = stamps(task).set_back(self.now, by_ms);
            if let Some(jump) = last_jump.filter(|_| task.marks.has(TaskFlags::DELAYED)) {
                after.due = before.end_of_delay(self.now, by_ms, jump);
            }
            (before != after).then_some((id, after))
        });
        for (id, stamps) in changed.collect::<Vec<_>>() {
            self.restamp(id, stamps, by_ms);
        }
        for queue in &mut self.queues {
            queue.set_back(self.now, by_ms);
        }
        // Make the next tick check again which ended tasks are old enough to be removed.
        self.prune_at = self.now;
        vec![Effect::Set]
    }

    /// Changes the times of a task, and its positions in the indexes by time.
    fn restamp(&mut self, id: TaskId, stamps: Stamps, by_ms: u64) {
        let now = self.now;
        let Some(task) = self.tasks.get_mut(id) else { return };
        let queue = &mut self.queues[task.queue as usize];
        let is_queued = task.state == crate::task::TaskState::Queued;
        if is_queued {
            queue.remove(now, id, task);
        }
        let was_kept = match &task.end {
            Some(end) if stamps.is_final => {
                retention_list(queue, task.state).0.remove((end.at, id))
            }
            _ => false,
        };
        let was_stub = self.stubs.remove(&(task.unique_until(), id));
        (task.added_at, task.due) = (stamps.added_at, stamps.due);
        if let (Some(end), Some(at)) = (&mut task.end, stamps.ended_at) {
            end.at = at;
        }
        let failures = task.cold.iter_mut().flat_map(|cold| &mut cold.failures);
        for failure in failures.filter(|failure| failure.at > now) {
            failure.at = failure.at.minus_ms(by_ms);
        }
        let starts =
            task.cold.iter_mut().flat_map(|cold| &mut cold.past).flat_map(|past| &mut past.starts);
        for start in starts.filter(|start| start.started_at > now) {
            start.started_at = start.started_at.minus_ms(by_ms);
        }
        if let Some(family) = task.cold.as_mut().and_then(|cold| cold.family.as_mut()) {
            family.slept_at = stamps.slept_at;
            for step in family.steps.iter_mut().filter(|step| step.saved_at > now) {
                step.saved_at = step.saved_at.minus_ms(by_ms);
            }
        }
        if let Some(unique) = task.cold.as_mut().and_then(|cold| cold.unique.as_mut()) {
            unique.window_ms = stamps.window_ms;
        }
        if is_queued {
            queue.insert(now, id, task);
        }
        if let Some(end) = task.end.as_ref().filter(|_| was_kept) {
            retention_list(queue, task.state).0.insert((end.at, id), self.need_index.has(id));
        }
        if was_stub {
            self.stubs.insert((task.unique_until(), id));
        }
    }
}

fn stamps(task: &Task) -> Stamps {
    let slept_at = task.family().map(|family| family.slept_at).unwrap_or_default();
    Stamps {
        added_at: task.added_at,
        due: task.due,
        ended_at: task.end.as_ref().map(|end| end.at),
        saved_at: task.steps().last().map(|step| step.saved_at).unwrap_or_default(),
        slept_at,
        window_ms: task.unique().map_or(0, |unique| unique.window_ms),
        is_final: task.state.is_final(),
        was_due: (task.attempts == 0 && task.end.is_some() && !task.has_slept_last())
            || (task.parent().is_some() && task.due < task.added_at),
    }
}
