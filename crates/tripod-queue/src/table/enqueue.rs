//! Adds all tasks of a batch, or none.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Table;
use super::record::{ColdFields, Task};
use crate::command::Schedule;
use crate::effect::{Effect, Refusal};
use crate::numbered_key::NumberedKey;
use crate::task::{After, NewTask, TaskId, TaskState, Unique};
use crate::task_flags::TaskFlags;
use crate::time::Timestamp;

impl Table {
    pub(super) fn enqueue(&mut self, mut tasks: Vec<NewTask>) -> Vec<Effect> {
        for task in &mut tasks {
            self.fill_options(task);
            self.fill_unique(task);
        }
        if let Err(refusal) = self.may_enqueue(&tasks) {
            return vec![Effect::Refused(refusal)];
        }
        let mut ids: Vec<TaskId> = Vec::with_capacity(tasks.len());
        tasks
            .into_iter()
            .map(|task| {
                let effect = self.add(task, &ids);
                let (Effect::Added(id) | Effect::Existing(id)) = effect else {
                    unreachable!("the task was added or exists");
                };
                ids.push(id);
                effect
            })
            .collect()
    }

    /// Checks everything that could prevent a task from being added.
    pub(super) fn may_enqueue(&self, tasks: &[NewTask]) -> Result<(), Refusal> {
        let mut last = None;
        let mut checked = BTreeSet::new();
        for (place, task) in tasks.iter().enumerate() {
            if last != Some(&task.queue) && checked.insert(&task.queue) {
                self.has_room(&task.queue, tasks)?;
            }
            last = Some(&task.queue);
            if self.numbered_key(task).is_some_and(|key| self.calls.is_outdated(key)) {
                return Err(Refusal::OutdatedCall);
            }
            for after in &task.after {
                match *after {
                    After::Task { id } => self.may_come_after(id)?,
                    After::Earlier { place: earlier } => {
                        let needed = tasks[..place].get(earlier as usize);
                        let needed = needed.ok_or(Refusal::NeedsLater { place: earlier })?;
                        self.existing(needed).map_or(Ok(()), |id| self.may_come_after(id))?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks that a queue exists, is open, and has room for all of the `tasks` that belong to it
    /// and do not exist yet.
    fn has_room<'a>(&self, name: &Arc<str>, tasks: &'a [NewTask]) -> Result<(), Refusal> {
        let id = self.queue_id(name)?;
        let queue = &self.queues[id as usize];
        if queue.closed {
            return Err(Refusal::QueueClosed { queue: Arc::clone(name) });
        }
        let tasks_max = queue.settings.tasks_max;
        let room = tasks_max.saturating_sub(queue.unfinished()) as usize;
        if tasks.len() <= room {
            return Ok(());
        }
        let mut keys = BTreeSet::new();
        let mut is_new = |task: &'a NewTask| match &task.unique {
            _ if task.queue != *name => false,
            None => true,
            Some(unique) => self.find(id, unique).is_none() && keys.insert(&unique.key),
        };
        if tasks.iter().filter(|&task| is_new(task)).count() > room {
            Err(Refusal::QueueFull { queue: Arc::clone(name), tasks_max })
        } else {
            Ok(())
        }
    }

    fn may_come_after(&self, id: TaskId) -> Result<(), Refusal> {
        match self.tasks.get(id) {
            None => match self.forgotten.state_of(id) {
                Some(TaskState::Succeeded) => Ok(()),
                Some(TaskState::Cancelled) => Err(Refusal::NeedsCancelled { task: id }),
                _ => Err(Refusal::UnknownTask { task: id }),
            },
            Some(task) if task.state == TaskState::Cancelled => {
                Err(Refusal::NeedsCancelled { task: id })
            }
            Some(task) if task.is_lost() => Err(Refusal::UnknownTask { task: id }),
            Some(_) => Ok(()),
        }
    }

    /// Adds a checked task; `earlier` are the tasks of the same batch already added.
    fn add(&mut self, mut new: NewTask, earlier: &[TaskId]) -> Effect {
        let queue = self.names[&new.queue];
        if let Some(existing) = new.unique.as_ref().and_then(|unique| self.find(queue, unique)) {
            return Effect::Existing(existing);
        }
        let id = self.last_id + 1;
        if let Some(key) = self.numbered_key(&new).filter(|key| self.calls.takes(*key, id)) {
            let window_ms = new.unique.take().map_or(0, |unique| unique.window_ms);
            self.calls.add(key, id, self.now.plus_ms(window_ms.max(1)));
        }
        let due = new.due(self.now);
        Effect::Added(self.add_new(queue, new, due, earlier))
    }

    pub(super) fn add_new(
        &mut self,
        queue: u32,
        new: NewTask,
        due: Timestamp,
        earlier: &[TaskId],
    ) -> TaskId {
        self.last_id += 1;
        let id = TaskId::new(self.last_id);
        let cold = self.cold(id, &new, earlier);
        let is_blocked = cold.as_ref().is_some_and(|cold| !cold.waits_for.is_empty());
        let mut marks = new.extension.marks;
        let is_delayed = new.delay_ms > 0 && due == self.now.plus_ms(new.delay_ms);
        marks.set(TaskFlags::DELAYED, is_delayed && self.remarks.is_some());
        let mut task = Task {
            queue,
            marks,
            state: if is_blocked { TaskState::Blocked } else { TaskState::Queued },
            priority: new.priority,
            attempts: 0,
            rule: new.attempts,
            timeout_ms: new.timeout_ms,
            added_at: self.now,
            due,
            kind: self.kind(new.kind),
            payload: new.payload,
            lease: None,
            end: None,
            cold,
        };
        if let Some(at) = new.extension.expiry.map(|expiry| expiry.time(due.max(self.now))) {
            task.past_mut().expires_at = Some(at);
            self.expiries.insert((at, id));
        }
        let queue = &mut self.queues[queue as usize];
        queue.add(task.state);
        if let Some(unique) = task.unique() {
            queue.unique.insert(Arc::clone(&unique.key), id);
        }
        if !is_blocked {
            queue.insert(self.now, id, &task);
        }
        self.tasks.insert(id, task);
        id
    }

    fn numbered_key(&self, new: &NewTask) -> Option<NumberedKey> {
        NumberedKey::parse(&new.unique.as_ref().filter(|_| self.has_level_7)?.key)
    }

    /// Whether this very task has been added before, by a numbered call.
    pub(crate) fn has_answered(&self, new: &NewTask) -> bool {
        self.numbered_key(new).is_some_and(|key| self.calls.find(key).is_some())
    }

    /// Returns how a task has ended that the queue no longer keeps. That is known only while
    /// clients number their calls.
    #[must_use]
    pub fn state_of_forgotten(&self, id: TaskId) -> Option<TaskState> {
        self.forgotten.state_of(id)
    }

    /// The existing task with the same unique key.
    fn existing(&self, new: &NewTask) -> Option<TaskId> {
        self.find(*self.names.get(&new.queue)?, new.unique.as_ref()?)
    }

    /// Returns the kind of the task in `queue` that has this unique key, if the key is still in
    /// effect.
    #[must_use]
    pub fn kind_with_key(&self, queue: &str, key: &str) -> Option<&Arc<str>> {
        let id = *self.queues[*self.names.get(queue)? as usize].unique.get(key)?;
        self.tasks
            .get(id)
            .filter(|task| task.is_unique_at(self.now, self.has_level_7))
            .map(|task| &task.kind)
    }

    /// The task in `queue` that holds this unique key, if the key is still in effect.
    pub(super) fn find(&self, queue: u32, unique: &Unique) -> Option<TaskId> {
        let Some(&id) = self.queues[queue as usize].unique.get(&unique.key) else {
            return self.calls.find(NumberedKey::parse(&unique.key)?);
        };
        self.tasks.get(id)?.is_unique_at(self.now, self.has_level_7).then_some(id)
    }

    /// Builds the rarely used fields of a new task, and registers the task with its dependencies.
    /// Returns `None` if the task has no key, unique key, labels or dependencies.
    fn cold(&mut self, id: TaskId, new: &NewTask, earlier: &[TaskId]) -> Option<Box<ColdFields>> {
        let is_plain = new.key.is_none()
            && new.unique.is_none()
            && new.after.is_empty()
            && new.labels.is_empty();
        if is_plain {
            return None;
        }
        let after = new.after.iter().map(|after| match *after {
            After::Task { id } => id,
            After::Earlier { place } => earlier[place as usize],
        });
        let after: Vec<_> = after.collect();
        self.begin_needs(id, &after);
        Some(Box::new(ColdFields {
            key: new.key.clone(),
            unique: new.unique.clone(),
            labels: new.labels.clone(),
            waits_for: self.wait_for(id, &after),
            after,
            ..ColdFields::default()
        }))
    }

    /// Registers `id` with each dependency in `after` that has not succeeded yet; returns these
    /// dependencies. A dependency that is no longer kept counts as succeeded, so callers check that
    /// first.
    pub(super) fn wait_for(&mut self, id: TaskId, after: &[TaskId]) -> BTreeSet<TaskId> {
        let mut waits_for = BTreeSet::new();
        for needed in after {
            let is_open = self
                .tasks
                .get(*needed)
                .is_some_and(|task| task.state != TaskState::Succeeded && !task.is_stub());
            if let Some(task) = is_open.then(|| self.tasks.get_mut(*needed)).flatten() {
                task.cold.get_or_insert_default().needed_by.insert(id);
                waits_for.insert(*needed);
            }
        }
        waits_for
    }

    /// Interns the name of a kind.
    pub(super) fn kind(&mut self, kind: Arc<str>) -> Arc<str> {
        if let Some(known) = self.kinds.get(&kind) {
            return Arc::clone(known);
        }
        if self.kinds.len() >= self.kinds_max {
            self.kinds.retain(|kind| Arc::strong_count(kind) > 1);
            self.kinds_max = (2 * self.kinds.len()).max(1024);
        }
        self.kinds.insert(Arc::clone(&kind));
        kind
    }

    pub(super) fn schedule(&mut self, name: Arc<str>, schedule: Schedule) -> Result<(), Refusal> {
        self.queue_id(&schedule.task.queue)?;
        self.schedules.insert(name, schedule);
        Ok(())
    }

    pub(super) fn unschedule(&mut self, name: Arc<str>) -> Result<(), Refusal> {
        self.paused_schedules.remove(&name);
        self.level_8.as_mut().map(|it| it.schedules.remove(&name));
        match self.schedules.remove(&name) {
            Some(_) => Ok(()),
            None => Err(Refusal::UnknownSchedule { name }),
        }
    }

    pub(super) fn pause_schedule(&mut self, name: Arc<str>, paused: bool) -> Result<(), Refusal> {
        if !self.schedules.contains_key(&name) {
            return Err(Refusal::UnknownSchedule { name });
        }
        if paused {
            self.paused_schedules.insert(name)
        } else {
            self.paused_schedules.remove(&name)
        };
        Ok(())
    }

    /// Adds the task of a schedule that is due at `at`, once. A paused schedule skips that time.
    pub(super) fn fire(&mut self, name: &Arc<str>, at: Timestamp, next: Timestamp) -> Vec<Effect> {
        let schedule = self.schedules.get_mut(name).filter(|schedule| schedule.next == at);
        let Some(schedule) = schedule else {
            return vec![Effect::Refused(Refusal::UnknownSchedule { name: Arc::clone(name) })];
        };
        schedule.next = next;
        if self.paused_schedules.contains(name) {
            return vec![Effect::Set];
        }
        let task = schedule.task.clone();
        if self.skips(name, &task) {
            return vec![Effect::Set];
        }
        let effects = self.enqueue(vec![task]);
        if let Some(Effect::Added(id)) = effects.first() {
            self.note_fired(name, *id);
        }
        effects
    }
}
