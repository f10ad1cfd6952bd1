//! A naive model of the table: lists with linear search, no indexes, and no derived data. It shares
//! only the formulas for backoff and rate limits with the real table.

mod policy;

use std::collections::VecDeque;
use std::time::Duration;

use super::super::lease::backoff_ms;
use super::super::rate_limiter::RateLimiter;
use super::super::set_back::Stamps;
use super::*;
use crate::holder;
use crate::task::{After, Attempts, EndInfo, LeaseInfo};

#[derive(Clone, Debug)]
pub(super) struct Entry {
    pub(super) info: TaskInfo,
    rule: Attempts,
    /// When the window of its unique key ends, if the task has ended.
    unique_until: Timestamp,
    waits_for: Vec<TaskId>,
    /// Those of them that were cancelled at level 1; it does not learn if they succeed later.
    unheard: Vec<TaskId>,
    is_stub: bool,
    /// When it was released or unblocked, if it was due before.
    requeued_at: Option<Timestamp>,
}

impl Entry {
    fn requeue(&mut self, now: Timestamp) {
        self.info.state = TaskState::Queued;
        self.requeued_at = (self.info.run_at.max(self.info.added_at) < now).then_some(now);
    }

    /// The tasks that stay for this one.
    fn needs(&self) -> &[TaskId] {
        let is_over = matches!(self.info.state, TaskState::Succeeded | TaskState::Cancelled);
        if is_over || self.is_stub { &[] } else { &self.info.after }
    }
}

#[derive(Clone, Debug)]
pub(super) struct QueueEntry {
    pub(super) name: Arc<str>,
    pub(super) settings: QueueSettings,
    pub(super) paused: bool,
    pub(super) closed: bool,
    pub(super) policy: Policy,
    ledger: policy::Ledger,
    deaths: Vec<TaskId>,
    notices: Vec<(Topic, Timestamp, TaskId)>,
    limiter: RateLimiter,
    key_limiters: Vec<(Arc<str>, RateLimiter)>,
}

/// Changes beyond the requested ones.
type More = Vec<Effect>;

#[derive(Clone, Debug)]
pub(super) struct Model {
    pub(super) now: Timestamp,
    /// The level of the current command.
    level: u8,
    last_id: u64,
    pub(super) tasks: Vec<Entry>,
    pub(super) queues: Vec<QueueEntry>,
    schedules: Vec<(Arc<str>, Schedule)>,
    paused_schedules: Vec<Arc<str>>,
}

fn refused(refusal: Refusal) -> Vec<Effect> {
    vec![Effect::Refused(refusal)]
}

fn lost(held: Claim) -> Refusal {
    Refusal::LeaseLost { task: held.task, token: held.token }
}

fn done(id: TaskId, result: Result<TaskState, Refusal>) -> Effect {
    result.map_or_else(Effect::Refused, |state| Effect::Done(id, state))
}

impl Model {
    pub(super) fn new() -> Self {
        let mut model = Self {
            now: Timestamp::default(),
            level: 1,
            last_id: 0,
            tasks: Vec::new(),
            queues: Vec::new(),
            schedules: Vec::new(),
            paused_schedules: Vec::new(),
        };
        model.configure(DEFAULT_QUEUE.into(), QueueSettings::initial());
        model
    }

    pub(super) fn apply(&mut self, index: u64, command: Command) -> Vec<Effect> {
        self.now = self.now.max(command.now);
        self.level = command.action.level();
        self.carry_out(index, command.action)
    }

    fn carry_out(&mut self, index: u64, action: Action) -> Vec<Effect> {
        let mut more = More::new();
        let mut effects: Vec<Effect> = match action {
            Action::Lowered(action) => self.carry_out(index, *action),
            Action::Remarked { .. }
            | Action::Declare { .. }
            | Action::ClockCorrected { .. }
            | Action::Raising { .. }
            | Action::Upgrade { .. } => {
                unreachable!("levels 6 to 8 have tests of their own")
            }
            Action::Enqueue { tasks } => self.enqueue(&tasks),
            Action::Lease { queues, worker, tasks_max, duration_ms } => {
                self.lease(index, &queues, None, &worker, tasks_max, duration_ms)
            }
            Action::LeaseKinds { queues, kinds, worker, tasks_max, duration_ms } => {
                self.lease(index, &queues, Some(&kinds), &worker, tasks_max, duration_ms)
            }
            Action::SetPolicy { queue, policy } => self.set_policy(&queue, *policy),
            Action::Notify { queue, topic, count, payload } => {
                self.notify(&queue, topic, count, &payload)
            }
            Action::Save { .. } => unreachable!("families have their own random test"),
            Action::Heartbeat { held, duration_ms } => held
                .into_iter()
                .map(|(held, progress)| done(held.task, self.extend(held, progress, duration_ms)))
                .collect(),
            Action::Complete { held } => held
                .into_iter()
                .map(|(held, result)| done(held.task, self.complete(held, result, &mut more)))
                .collect(),
            Action::Fail { held, error, retry } => {
                vec![done(held.task, self.fail(held, error, retry, &mut more))]
            }
            Action::Release { held } => {
                held.iter().map(|held| done(held.task, self.release(*held, &mut more))).collect()
            }
            Action::Decline { held } => {
                held.iter().map(|held| done(held.task, self.decline(*held, &mut more))).collect()
            }
            Action::Cancel { tasks } => {
                tasks.iter().map(|id| done(*id, self.cancel(*id, &mut more))).collect()
            }
            Action::Retry { tasks } => tasks.iter().map(|id| done(*id, self.retry(*id))).collect(),
            Action::Reschedule { tasks, run_at } => {
                tasks.iter().map(|id| done(*id, self.reschedule(*id, run_at))).collect()
            }
            Action::Prune { tasks } => {
                tasks.iter().map(|id| done(*id, self.prune(*id, &tasks, &mut more))).collect()
            }
            Action::Configure { queue, settings } => {
                self.configure(queue, *settings);
                vec![Effect::Set]
            }
            Action::Pause { queue, paused } => self.set(&queue, |queue| queue.paused = paused),
            Action::Close { queue, closed } => self.set(&queue, |queue| queue.closed = closed),
            Action::Tick {} => {
                self.tick(&mut more);
                Vec::new()
            }
            Action::ClockSet { forward_ms } => {
                for queue in &mut self.queues {
                    queue.ledger.charged_at = queue.ledger.charged_at.plus_ms(forward_ms);
                }
                for lease in self.tasks.iter_mut().filter_map(|task| task.info.lease.as_mut()) {
                    lease.started_at = lease.started_at.plus_ms(forward_ms);
                    lease.until = lease.until.plus_ms(forward_ms);
                }
                vec![Effect::Set]
            }
            Action::Resumed { after_ms } => {
                for lease in self.tasks.iter_mut().filter_map(|task| task.info.lease.as_mut()) {
                    lease.until = lease.until.plus_ms(after_ms);
                }
                vec![Effect::Set]
            }
            Action::RemoveQueue { queue: name } => {
                let Some(place) = self.queues.iter().position(|queue| queue.name == name) else {
                    return refused(Refusal::UnknownQueue { queue: name });
                };
                let tasks = self.tasks.iter().filter(|task| task.info.queue == name).count();
                let schedule = self.schedules.iter().filter(|(_, s)| s.task.queue == name);
                let reason = match (tasks, schedule.map(|(name, _)| name).min()) {
                    _ if &*name == DEFAULT_QUEUE => "it is the default queue".into(),
                    (0, None) => {
                        let mut others = self.queues.iter().filter(|queue| queue.name != name);
                        let Some(sender) = others
                            .find(|queue| queue.policy.recipients().any(|to| to.queue == name))
                        else {
                            self.queues.remove(place);
                            return vec![Effect::Set];
                        };
                        format!("queue {:?} sends its notices to it", sender.name)
                    }
                    (0, Some(name)) => format!("the schedule {name:?} adds tasks to it"),
                    _ => format!("it has {tasks} tasks, including ended ones; prune them first"),
                };
                refused(Refusal::QueueInUse { queue: name, reason: reason.into() })
            }
            Action::ClockSetBack { by_ms } => {
                self.set_back(by_ms);
                vec![Effect::Set]
            }
            Action::EndLeases {} => {
                self.end_leases(&mut more);
                Vec::new()
            }
            Action::Abandon { worker } => {
                for id in self.leased() {
                    if self.lease_of(id).worker == worker {
                        let error = format!("worker {worker:?} has ended in the middle of it");
                        self.fail_and_tell(id, error, &mut more);
                    }
                }
                vec![Effect::Set]
            }
            Action::Schedule { name, schedule } => {
                if self.queue(&schedule.task.queue).is_none() {
                    return refused(Refusal::UnknownQueue { queue: schedule.task.queue });
                }
                self.schedules.retain(|(other, _)| *other != name);
                self.schedules.push((name, *schedule));
                vec![Effect::Set]
            }
            Action::PauseSchedule { name, paused } => {
                if self.schedules.iter().all(|(other, _)| *other != name) {
                    return refused(Refusal::UnknownSchedule { name });
                }
                self.paused_schedules.retain(|other| *other != name);
                self.paused_schedules.extend(paused.then_some(name));
                vec![Effect::Set]
            }
            Action::Unschedule { name } => {
                self.paused_schedules.retain(|other| *other != name);
                let before = self.schedules.len();
                self.schedules.retain(|(other, _)| *other != name);
                if self.schedules.len() < before {
                    vec![Effect::Set]
                } else {
                    refused(Refusal::UnknownSchedule { name })
                }
            }
            Action::Shed { tasks } => {
                for id in tasks {
                    let mut queues = self.queues.iter();
                    if queues.any(|q| {
                        self.retention_list(&q.name, false).iter().any(|(_, kept)| *kept == id)
                    }) {
                        self.end_retention(id, &mut more);
                        self.cancel_waiting([id].into(), &mut more);
                    }
                }
                Vec::new()
            }
            Action::Fire { name, at, next } => {
                let mut schedules = self.schedules.iter_mut();
                match schedules.find(|(other, schedule)| *other == name && schedule.next == at) {
                    None => refused(Refusal::UnknownSchedule { name }),
                    Some((_, schedule)) => {
                        schedule.next = next;
                        if self.paused_schedules.contains(&name) {
                            return vec![Effect::Set];
                        }
                        let task = schedule.task.clone();
                        self.enqueue(&[task])
                    }
                }
            }
        };
        effects.append(&mut more);
        effects
    }

    fn set_back(&mut self, by_ms: u64) {
        self.now = self.now.minus_ms(by_ms);
        for Entry { info, unique_until, requeued_at, .. } in &mut self.tasks {
            let stamps = Stamps {
                added_at: info.added_at,
                due: info.run_at,
                ended_at: info.end.as_ref().map(|end| end.at),
                window_ms: unique_until.as_ms().saturating_sub(info.added_at.as_ms()),
                is_final: info.state.is_final(),
                saved_at: Timestamp::default(),
                slept_at: Timestamp::default(),
                was_due: info.attempts == 0 && info.end.is_some(),
            };
            *requeued_at = requeued_at
                .filter(|_| stamps == stamps.set_back(self.now, by_ms))
                .map(|at| if at > self.now { at.minus_ms(by_ms) } else { at });
            let stamps = stamps.set_back(self.now, by_ms);
            (info.added_at, info.run_at) = (stamps.added_at, stamps.due);
            if info.unique_key.is_some() {
                *unique_until = stamps.added_at.plus_ms(stamps.window_ms);
            }
            if let (Some(end), Some(at)) = (&mut info.end, stamps.ended_at) {
                end.at = at;
            }
            if let Some(lease) = &mut info.lease {
                lease.started_at = lease.started_at.minus_ms(by_ms);
                lease.until = lease.until.minus_ms(by_ms);
            }
        }
        for queue in &mut self.queues {
            queue.ledger.charged_at = queue.ledger.charged_at.minus_ms(by_ms);
            queue.notices.iter_mut().for_each(|(_, at, _)| *at = at.minus_ms(by_ms));
            queue.limiter.set_back(self.now, by_ms);
            queue
                .key_limiters
                .iter_mut()
                .for_each(|(_, limiter)| limiter.set_back(self.now, by_ms));
        }
    }

    fn queue(&self, name: &Arc<str>) -> Option<&QueueEntry> {
        self.queues.iter().find(|queue| queue.name == *name)
    }

    fn queue_mut(&mut self, name: &Arc<str>) -> Option<&mut QueueEntry> {
        self.queues.iter_mut().find(|queue| queue.name == *name)
    }

    fn task(&mut self, id: TaskId) -> Result<&mut Entry, Refusal> {
        let task = self.tasks.iter_mut().find(|task| task.info.id == id);
        task.ok_or(Refusal::UnknownTask { task: id })
    }

    fn there(&mut self, id: TaskId) -> &mut Entry {
        self.task(id).expect("the model knows its own tasks")
    }

    fn lease_of(&mut self, id: TaskId) -> LeaseInfo {
        self.there(id).info.lease.clone().expect("it is leased")
    }

    /// The leased tasks, by end of the lease.
    fn leased(&self) -> Vec<TaskId> {
        let leases = self
            .tasks
            .iter()
            .filter_map(|task| task.info.lease.as_ref().map(|lease| (lease.until, task.info.id)));
        let mut leases: Vec<_> = leases.collect();
        leases.sort();
        leases.into_iter().map(|(_, id)| id).collect()
    }

    fn set(&mut self, name: &Arc<str>, set: impl FnOnce(&mut QueueEntry)) -> Vec<Effect> {
        match self.queue_mut(name) {
            None => refused(Refusal::UnknownQueue { queue: Arc::clone(name) }),
            Some(queue) => {
                set(queue);
                vec![Effect::Set]
            }
        }
    }

    fn configure(&mut self, name: Arc<str>, settings: QueueSettings) {
        match self.queue_mut(&name) {
            Some(queue) => queue.settings = settings,
            None => self.queues.push(QueueEntry {
                name,
                settings,
                paused: false,
                closed: false,
                policy: Policy::default(),
                ledger: policy::Ledger::default(),
                deaths: Vec::new(),
                notices: Vec::new(),
                limiter: RateLimiter::default(),
                key_limiters: Vec::new(),
            }),
        }
    }

    /// The task of a queue whose unique key is in effect.
    fn holder(&self, queue: &Arc<str>, key: &Arc<str>) -> Option<TaskId> {
        let holders = self.tasks.iter().filter(|task| {
            task.info.queue == *queue
                && task.info.unique_key.as_ref() == Some(key)
                && (!task.info.state.is_final() || task.unique_until > self.now)
        });
        let holders: Vec<_> = holders.map(|task| task.info.id).collect();
        assert!(holders.len() < 2, "{holders:?} have the same unique key");
        holders.first().copied()
    }

    fn existing(&self, new: &NewTask) -> Option<TaskId> {
        self.holder(&new.queue, &new.unique.as_ref()?.key)
    }

    fn may_come_after(&mut self, id: TaskId) -> Result<(), Refusal> {
        let task = self.task(id)?;
        match task.info.state {
            TaskState::Cancelled => Err(Refusal::NeedsCancelled { task: id }),
            TaskState::Dead if task.is_stub => Err(Refusal::UnknownTask { task: id }),
            _ => Ok(()),
        }
    }

    fn may_add(&mut self, tasks: &[NewTask]) -> Result<(), Refusal> {
        for (place, task) in tasks.iter().enumerate() {
            let name = &task.queue;
            let unknown = || Refusal::UnknownQueue { queue: Arc::clone(name) };
            let queue = self.queue(name).ok_or_else(unknown)?;
            if queue.closed {
                return Err(Refusal::QueueClosed { queue: Arc::clone(name) });
            }
            let tasks_max = queue.settings.tasks_max;
            let key = |task: &NewTask| task.unique.as_ref().map(|unique| Arc::clone(&unique.key));
            let new = tasks.iter().enumerate().filter(|(place, task)| {
                let mut before = tasks[..*place].iter().filter(|other| other.queue == *name);
                let is_twin = key(task).is_some() && before.any(|other| key(other) == key(task));
                task.queue == *name && !is_twin && self.existing(task).is_none()
            });
            let new = new.count();
            let unfinished = self
                .tasks
                .iter()
                .filter(|task| task.info.queue == *name && !task.info.state.is_final());
            if new > 0 && unfinished.count() + new > tasks_max as usize {
                return Err(Refusal::QueueFull { queue: Arc::clone(name), tasks_max });
            }
            for after in &task.after {
                match *after {
                    After::Task { id } => self.may_come_after(id)?,
                    After::Earlier { place: earlier } if earlier as usize >= place => {
                        return Err(Refusal::NeedsLater { place: earlier });
                    }
                    After::Earlier { place } => {
                        if let Some(id) = self.existing(&tasks[place as usize]) {
                            self.may_come_after(id)?;
                        }
                    }
                }
            }
        }
        Ok(())
    }

    fn enqueue(&mut self, tasks: &[NewTask]) -> Vec<Effect> {
        if let Err(refusal) = self.may_add(tasks) {
            return refused(refusal);
        }
        self.add(tasks)
    }

    fn add(&mut self, tasks: &[NewTask]) -> Vec<Effect> {
        let mut ids = Vec::new();
        let mut effects = Vec::new();
        for new in tasks {
            if let Some(id) = self.existing(new) {
                ids.push(id);
                effects.push(Effect::Existing(id));
                continue;
            }
            self.last_id += 1;
            let id = TaskId::new(self.last_id);
            let after = new.after.iter().map(|after| match *after {
                After::Task { id } => id,
                After::Earlier { place } => ids[place as usize],
            });
            let after: Vec<TaskId> = after.collect();
            let waits_for = self.open_of(&after);
            let state = if waits_for.is_empty() { TaskState::Queued } else { TaskState::Blocked };
            let info = TaskInfo {
                id,
                parent: None,
                queue: Arc::clone(&new.queue),
                kind: Arc::clone(&new.kind),
                state,
                priority: new.priority,
                payload: Arc::clone(&new.payload),
                added_at: self.now,
                run_at: new.run_at.max(self.now.plus_ms(new.delay_ms)),
                attempts: 0,
                attempts_max: new.attempts.max,
                timeout: (new.timeout_ms > 0).then(|| Duration::from_millis(new.timeout_ms)),
                lease: None,
                end: None,
                key: new.key.clone(),
                unique_key: new.unique.as_ref().map(|unique| Arc::clone(&unique.key)),
                after,
                labels: new.labels.clone(),
            };
            let unique_until = new.unique.as_ref().map(|unique| self.now.plus_ms(unique.window_ms));
            self.tasks.push(Entry {
                info,
                rule: new.attempts,
                unique_until: unique_until.unwrap_or_default(),
                waits_for,
                unheard: Vec::new(),
                is_stub: false,
                requeued_at: None,
            });
            ids.push(id);
            effects.push(Effect::Added(id));
        }
        effects
    }

    /// The tasks that may still succeed.
    fn open_of(&self, after: &[TaskId]) -> Vec<TaskId> {
        let open = self.tasks.iter().filter(|task| {
            after.contains(&task.info.id)
                && task.info.state != TaskState::Succeeded
                && !task.is_stub
        });
        open.map(|task| task.info.id).collect()
    }

    fn running(&self, queue: &Arc<str>, key: Option<&Arc<str>>) -> u32 {
        let running = self.tasks.iter().filter(|task| {
            task.info.queue == *queue
                && task.info.state.is_leased()
                && (key.is_none() || task.info.key.as_ref() == key)
        });
        running.count() as u32
    }

    /// When a task may start, if time is all that is missing.
    fn startable_at(&self, task: &Entry) -> Option<Timestamp> {
        let info = &task.info;
        let queue = self.queue(&info.queue).expect("the queue of a task is there");
        let settings = &queue.settings;
        let has_room =
            settings.concurrency.is_none_or(|most| self.running(&info.queue, None) < most);
        if info.state != TaskState::Queued || queue.paused || !has_room {
            return None;
        }
        let mut at = info.run_at;
        if let Some(rate) = settings.rate {
            at = at.max(queue.limiter.open_at(rate));
        }
        if let Some(key) = &info.key {
            let most = settings.key_concurrency.unwrap_or(u32::MAX);
            if self.running(&info.queue, Some(key)) >= most {
                return None;
            }
            let limiter = queue.key_limiters.iter().find(|(other, _)| other == key);
            if let (Some(rate), Some((_, limiter))) = (settings.key_rate, limiter) {
                at = at.max(limiter.open_at(rate));
            }
        }
        Some(at)
    }

    /// When the next task of a queue may start; the current time if it could have started earlier.
    pub(super) fn ready_at(&self, queue: &Arc<str>) -> Option<Timestamp> {
        let tasks = self.tasks.iter().filter(|task| task.info.queue == *queue);
        Some(tasks.filter_map(|task| self.startable_at(task)).min()?.max(self.now))
    }

    fn lease(
        &mut self,
        token: u64,
        queues: &[Arc<str>],
        kinds: Option<&[Arc<str>]>,
        holder: &Arc<str>,
        tasks_max: u32,
        duration_ms: u64,
    ) -> Vec<Effect> {
        if let Some(queue) = queues.iter().find(|queue| self.queue(queue).is_none()) {
            return refused(Refusal::UnknownQueue { queue: Arc::clone(queue) });
        }
        let now = self.now;
        let mut effects = Vec::new();
        for _ in 0..tasks_max {
            let ready = self.tasks.iter().filter(|task| {
                queues.contains(&task.info.queue)
                    && kinds.is_none_or(|kinds| kinds.contains(&task.info.kind))
                    && self.startable_at(task).is_some_and(|at| at <= now)
            });
            let ready = ready.map(|task| &task.info);
            let first = ready
                .clone()
                .min_by_key(|info| (std::cmp::Reverse(info.priority), info.run_at, info.id));
            let Some(first) = first else { break };
            let rivals =
                ready.filter(|info| info.queue == first.queue && info.priority == first.priority);
            let first = rivals.min_by_key(|info| (self.rank(info), info.run_at, info.id));
            let TaskInfo { id, queue, key, .. } = first.unwrap().clone();
            self.before_start(id);
            let queue = self.queue_mut(&queue).expect("the queue of a task is there");
            if let Some(rate) = queue.settings.rate {
                queue.limiter.start(rate, now, false);
            }
            if let (Some(rate), Some(key)) = (queue.settings.key_rate, key) {
                if !queue.key_limiters.iter().any(|(other, _)| *other == key) {
                    queue.key_limiters.push((Arc::clone(&key), RateLimiter::default()));
                }
                let limiter = queue.key_limiters.iter_mut().find(|(other, _)| *other == key);
                limiter.expect("it was added").1.start(rate, now, false);
            }
            let info = &mut self.there(id).info;
            info.state = TaskState::Running;
            info.attempts += 1;
            let until = now.plus_ms(duration_ms);
            let until = info.timeout.map_or(until, |timeout| until.min(now + timeout));
            let (worker, owner) = holder::split(holder);
            let progress = [].into();
            let started_at = now;
            info.lease = Some(LeaseInfo {
                token,
                worker,
                owner,
                started_at,
                until,
                progress,
                back_after_ms: None,
            });
            effects.push(Effect::Leased(id));
        }
        effects
    }

    fn is_held(&mut self, held: Claim) -> bool {
        let task = self.task(held.task).ok();
        let lease = task.and_then(|task| task.info.lease.as_ref());
        lease.is_some_and(|lease| lease.token == held.token)
    }

    /// Whether `held` was the last attempt to end, and none has begun since.
    fn was_held(&mut self, held: Claim) -> bool {
        let Ok(task) = self.task(held.task) else { return false };
        let ended = task.info.end.as_ref().is_some_and(|end| end.token == held.token);
        held.token > 0 && task.info.lease.is_none() && ended
    }

    fn extend(
        &mut self,
        held: Claim,
        progress: Option<Arc<[u8]>>,
        duration_ms: u64,
    ) -> Result<TaskState, Refusal> {
        self.task(held.task)?;
        if !self.is_held(held) {
            return Err(lost(held));
        }
        let now = self.now;
        let info = &mut self.there(held.task).info;
        let lease = info.lease.as_mut().expect("it is held");
        let until = now.plus_ms(duration_ms);
        let until = info.timeout.map_or(until, |timeout| until.min(lease.started_at + timeout));
        lease.until = lease.until.max(until);
        lease.progress = progress.unwrap_or_else(|| Arc::clone(&lease.progress));
        Ok(info.state)
    }

    fn complete(
        &mut self,
        held: Claim,
        result: Arc<[u8]>,
        more: &mut More,
    ) -> Result<TaskState, Refusal> {
        let state = self.task(held.task)?.info.state;
        if !self.is_held(held) {
            let is_repeated = self.was_held(held) && state == TaskState::Succeeded;
            return if is_repeated { Ok(state) } else { Err(lost(held)) };
        }
        let end = EndInfo { at: self.now, token: held.token, result, error: "".into(), run: None };
        self.before_stop(held.task);
        self.end(held.task, TaskState::Succeeded, end, more);
        Ok(TaskState::Succeeded)
    }

    fn fail(
        &mut self,
        held: Claim,
        error: Arc<str>,
        retry: AfterFailure,
        more: &mut More,
    ) -> Result<TaskState, Refusal> {
        if self.was_held(held) {
            return Ok(self.there(held.task).info.state);
        }
        if !self.is_held(held) {
            return Err(lost(held));
        }
        Ok(self.fail_attempt(held.task, error, retry, more))
    }

    fn fail_attempt(
        &mut self,
        id: TaskId,
        error: Arc<str>,
        retry: AfterFailure,
        more: &mut More,
    ) -> TaskState {
        let now = self.now;
        self.before_stop(id);
        let token = self.lease_of(id).token;
        let end = EndInfo { at: now, token, result: [].into(), error, run: None };
        let task = self.there(id);
        let attempts = task.info.attempts;
        let rule = task.rule;
        let state = match (task.info.state, retry) {
            (TaskState::Stopping, _) => TaskState::Cancelled,
            (_, AfterFailure::Never) => TaskState::Dead,
            _ if attempts >= rule.max => TaskState::Dead,
            _ => TaskState::Queued,
        };
        if state.is_final() {
            self.end(id, state, end, more);
            return state;
        }
        let delay_ms = match retry {
            AfterFailure::After { delay_ms } => delay_ms,
            _ => backoff_ms(rule, attempts, id),
        };
        let info = &mut task.info;
        (info.state, info.lease, info.end) = (state, None, Some(end));
        info.run_at = now.plus_ms(delay_ms);
        state
    }

    fn fail_and_tell(&mut self, id: TaskId, error: String, more: &mut More) {
        let state = self.fail_attempt(id, error.into(), AfterFailure::Backoff, more);
        more.push(Effect::Moved(id, state));
    }

    fn decline(&mut self, held: Claim, more: &mut More) -> Result<TaskState, Refusal> {
        let now = self.now;
        if self.is_held(held) {
            let TaskInfo { queue, key, lease, .. } = self.there(held.task).info.clone();
            let held_ms = self.now.since(lease.unwrap().started_at).as_millis() as u64;
            self.refund_time(&queue, &key, held_ms + 1);
            let queue = self.queue_mut(&queue).unwrap();
            queue.settings.rate.inspect(|rate| queue.limiter.refund(*rate, now, held_ms));
            let own = queue.key_limiters.iter_mut().find(|(other, _)| Some(other) == key.as_ref());
            if let Some((rate, (_, limiter))) = queue.settings.key_rate.zip(own) {
                limiter.refund(rate, now, held_ms);
            }
        }
        let requeued_at = self.task(held.task).ok().and_then(|task| task.requeued_at);
        let state = self.release(held, more)?;
        if state == TaskState::Queued {
            self.there(held.task).requeued_at = requeued_at;
        }
        Ok(state)
    }

    fn release(&mut self, held: Claim, more: &mut More) -> Result<TaskState, Refusal> {
        if !self.is_held(held) {
            return Err(lost(held));
        }
        self.before_stop(held.task);
        let info = &mut self.there(held.task).info;
        info.attempts -= 1;
        info.lease = None;
        if info.state == TaskState::Stopping {
            self.end_unrun(held.task, "", more);
            return Ok(TaskState::Cancelled);
        }
        let now = self.now;
        self.there(held.task).requeue(now);
        Ok(TaskState::Queued)
    }

    fn cancel(&mut self, id: TaskId, more: &mut More) -> Result<TaskState, Refusal> {
        let task = self.task(id)?;
        match task.info.state {
            TaskState::Running | TaskState::Stopping => {
                task.info.state = TaskState::Stopping;
                Ok(TaskState::Stopping)
            }
            state @ TaskState::Succeeded => Err(Refusal::WrongState { task: id, state }),
            TaskState::Cancelled => Ok(TaskState::Cancelled),
            TaskState::Dead if task.is_stub => Err(Refusal::UnknownTask { task: id }),
            TaskState::Dead | TaskState::Queued | TaskState::Blocked => {
                self.end_unrun(id, "", more);
                Ok(TaskState::Cancelled)
            }
        }
    }

    fn retry(&mut self, id: TaskId) -> Result<TaskState, Refusal> {
        let task = self.task(id)?.clone();
        let state = task.info.state;
        if !matches!(state, TaskState::Dead | TaskState::Cancelled) {
            return Err(Refusal::WrongState { task: id, state });
        }
        let holder = task.info.unique_key.and_then(|key| self.holder(&task.info.queue, &key));
        if let Some(task) = holder.filter(|holder| *holder != id) {
            return Err(Refusal::KeyTaken { task });
        }
        if task.is_stub {
            return Err(Refusal::UnknownTask { task: id });
        }
        let now = self.now;
        let waits_for = self.open_of(&task.info.after);
        for needed in task.info.after.iter().copied().filter(|_| self.level > 1) {
            let has_succeeded = match self.tasks.iter().find(|other| other.info.id == needed) {
                Some(other) => other.info.state == TaskState::Succeeded,
                None => !task.waits_for.contains(&needed),
            };
            if !has_succeeded && !waits_for.contains(&needed) {
                return Err(Refusal::NeedsLost { task: id, needed });
            }
        }
        let state = if waits_for.is_empty() { TaskState::Queued } else { TaskState::Blocked };
        let task = self.there(id);
        task.requeued_at = None;
        (task.waits_for, task.unheard) = (waits_for, Vec::new());
        (task.info.state, task.info.attempts, task.info.run_at) = (state, 0, now);
        Ok(state)
    }

    fn reschedule(&mut self, id: TaskId, run_at: Timestamp) -> Result<TaskState, Refusal> {
        let now = self.now;
        let info = &mut self.task(id)?.info;
        let state = info.state;
        if !matches!(state, TaskState::Blocked | TaskState::Queued) {
            return Err(Refusal::WrongState { task: id, state });
        }
        info.run_at = run_at.max(now);
        self.there(id).requeued_at = None;
        Ok(state)
    }

    fn prune(&mut self, id: TaskId, all: &[TaskId], more: &mut More) -> Result<TaskState, Refusal> {
        let state = self.task(id)?.info.state;
        if !state.is_final() {
            return Err(Refusal::WrongState { task: id, state });
        }
        let has_result = state == TaskState::Succeeded && !self.there(id).is_stub;
        let stays = |task: &&Entry| {
            let is_dead = task.info.state == TaskState::Dead && !task.is_stub;
            !task.info.state.is_final() || (is_dead && !all.contains(&task.info.id))
        };
        let mut others = self.tasks.iter().filter(stays).map(|task| &task.info);
        let by = others.find(|other| other.after.contains(&id));
        if let Some(by) = by.filter(|_| has_result && self.level > 1) {
            return Err(Refusal::StillNeeded { task: id, by: by.id });
        }
        self.forget(id, more);
        self.cancel_waiting([id].into(), more);
        Ok(state)
    }

    fn end_unrun(&mut self, id: TaskId, error: &str, more: &mut More) {
        let end =
            EndInfo { at: self.now, token: 0, result: [].into(), error: error.into(), run: None };
        self.end(id, TaskState::Cancelled, end, more);
    }

    fn end(&mut self, id: TaskId, state: TaskState, end: EndInfo, more: &mut More) {
        let gone = self.end_alone(id, state, end, more);
        self.cancel_waiting(gone, more);
    }

    /// Returns the tasks that can no longer succeed.
    fn end_alone(
        &mut self,
        id: TaskId,
        state: TaskState,
        end: EndInfo,
        more: &mut More,
    ) -> VecDeque<TaskId> {
        let needed = self.needs_of(id);
        let info = &mut self.there(id).info;
        (info.state, info.lease, info.end) = (state, None, Some(end));
        let queue = Arc::clone(&info.queue);
        if state == TaskState::Dead && !info.kind.starts_with("on_") {
            self.queue_mut(&queue).unwrap().deaths.push(id);
        }
        for task in self.tasks.iter_mut().filter(|task| task.waits_for.contains(&id)) {
            if state == TaskState::Cancelled && self.level == 1 {
                task.unheard.push(id);
            }
            if state == TaskState::Succeeded && !task.unheard.contains(&id) {
                task.waits_for.retain(|needed| *needed != id);
                if task.info.state == TaskState::Blocked && task.waits_for.is_empty() {
                    task.requeue(self.now);
                    more.push(Effect::Moved(task.info.id, TaskState::Queued));
                }
            }
        }
        let mut gone = VecDeque::new();
        gone.extend((state == TaskState::Cancelled).then_some(id));
        self.trim_beside(&needed, more);
        gone.extend(self.trim(&queue, state == TaskState::Dead, more));
        gone
    }

    /// Removes the tasks beyond the number that a queue keeps, and returns them.
    fn trim(&mut self, queue: &Arc<str>, is_dead: bool, more: &mut More) -> Vec<TaskId> {
        let settings = self.queue(queue).expect("the queue of a task is there").settings;
        let kept_max = if is_dead { settings.dead } else { settings.history }.tasks_max;
        let mut gone = Vec::new();
        while self.retention_list(queue, is_dead).len() > kept_max as usize {
            let (_, oldest) = self.retention_list(queue, is_dead)[0];
            self.end_retention(oldest, more);
            gone.push(oldest);
        }
        gone
    }

    /// Trims the retention lists of those tasks that were `needed`, and no longer are.
    fn trim_beside(&mut self, needed: &[TaskId], more: &mut More) {
        let tasks = needed.iter().filter(|id| self.level > 1 && !self.is_needed(**id));
        let tasks = tasks.filter_map(|id| self.tasks.iter().find(|task| task.info.id == *id));
        let tasks = tasks.filter(|task| task.info.state.is_final() && !task.is_stub);
        for task in tasks.map(|task| task.info.clone()).collect::<Vec<_>>() {
            self.trim(&task.queue, task.state == TaskState::Dead, more);
        }
    }

    fn needs_of(&mut self, id: TaskId) -> Vec<TaskId> {
        self.there(id).needs().to_vec()
    }

    fn is_needed(&self, id: TaskId) -> bool {
        self.tasks.iter().any(|task| task.needs().contains(&id))
    }

    /// The ended tasks that the current command may remove from a queue, oldest first.
    fn retention_list(&self, queue: &Arc<str>, is_dead: bool) -> Vec<(Timestamp, TaskId)> {
        let mut kept = self.ended(queue, is_dead);
        kept.retain(|(_, id)| self.level == 1 || !self.is_needed(*id));
        kept
    }

    /// The ended tasks that a queue keeps, oldest first.
    fn ended(&self, queue: &Arc<str>, is_dead: bool) -> Vec<(Timestamp, TaskId)> {
        let kept = self.tasks.iter().filter(|task| {
            task.info.queue == *queue
                && task.info.state.is_final()
                && (task.info.state == TaskState::Dead) == is_dead
                && !task.is_stub
        });
        let ended_at = |task: &Entry| task.info.end.as_ref().expect("it has ended").at;
        let mut kept: Vec<_> = kept.map(|task| (ended_at(task), task.info.id)).collect();
        kept.sort();
        kept
    }

    fn end_retention(&mut self, id: TaskId, more: &mut More) {
        let now = self.now;
        let needed = self.needs_of(id);
        let task = self.there(id);
        if task.unique_until <= now {
            return self.forget(id, more);
        }
        task.is_stub = true;
        task.info.payload = [].into();
        let end = task.info.end.as_mut().expect("it has ended");
        (end.result, end.error) = ([].into(), "".into());
        self.trim_beside(&needed, more);
    }

    fn forget(&mut self, id: TaskId, more: &mut More) {
        let needed = self.needs_of(id);
        self.tasks.retain(|task| task.info.id != id);
        more.push(Effect::Forgotten(id));
        self.trim_beside(&needed, more);
    }

    fn cancel_waiting(&mut self, mut gone: VecDeque<TaskId>, more: &mut More) {
        while let Some(needed) = gone.pop_front() {
            let waiting = self.tasks.iter().filter(|task| {
                task.info.state == TaskState::Blocked && task.waits_for.contains(&needed)
            });
            for id in waiting.map(|task| task.info.id).collect::<Vec<_>>() {
                let error = format!("its dependency, task {needed}, was cancelled").into();
                let end = EndInfo { at: self.now, token: 0, result: [].into(), error, run: None };
                gone.extend(self.end_alone(id, TaskState::Cancelled, end, more));
                more.push(Effect::Moved(id, TaskState::Cancelled));
            }
        }
    }

    fn end_leases(&mut self, more: &mut More) {
        let now = self.now;
        for id in self.leased() {
            let lease = self.lease_of(id);
            let timeout = self.there(id).info.timeout;
            let error = match timeout {
                _ if lease.until > now => continue,
                Some(timeout) if lease.until >= lease.started_at + timeout => {
                    format!("took longer than its timeout of {timeout:?}")
                }
                _ => format!("worker {:?} was not heard of until its lease ended", lease.worker),
            };
            self.fail_and_tell(id, error, more);
        }
    }

    fn tick(&mut self, more: &mut More) {
        let now = self.now;
        self.end_leases(more);
        let stubs = self.tasks.iter().filter(|task| task.is_stub && task.unique_until <= now);
        let mut stubs: Vec<_> = stubs.map(|task| (task.unique_until, task.info.id)).collect();
        stubs.sort();
        for (_, id) in stubs {
            self.forget(id, more);
        }
        for queue in self.queues.clone() {
            for (is_dead, kept) in [(false, queue.settings.history), (true, queue.settings.dead)] {
                while let Some((at, id)) =
                    self.retention_list(&queue.name, is_dead).first().copied()
                    && at.plus_ms(kept.age_ms) <= now
                {
                    self.end_retention(id, more);
                    self.cancel_waiting([id].into(), more);
                }
            }
        }
    }

    /// When the passage of time next changes something.
    pub(super) fn next_tick(&self) -> Option<Timestamp> {
        let leases = self.tasks.iter().filter_map(|task| Some(task.info.lease.as_ref()?.until));
        let stubs = self.tasks.iter().filter(|task| task.is_stub).map(|task| task.unique_until);
        let kept = self.queues.iter().flat_map(|queue| {
            [(false, queue.settings.history), (true, queue.settings.dead)].map(|(is_dead, kept)| {
                let mut ended = self.ended(&queue.name, is_dead).into_iter();
                let (at, _) = ended.find(|(_, id)| !self.is_needed(*id))?;
                Some(at.plus_ms(kept.age_ms))
            })
        });
        leases.chain(stubs).chain(kept.flatten()).min()
    }
}
