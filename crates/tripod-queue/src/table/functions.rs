//! The options and schedules that workers declare for kinds of tasks. These are rules of level 6
//! (see `Action::level`).
//!
//! During a deploy, workers with old and with new code declare the same function. **The newest code
//! that a running worker has decides.** So a newer version replaces the present one at once. An
//! older version challenges the present one, and replaces it only if no worker repeats the present
//! one for a minute, as after a rollback.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tripod_scheduler::Priority;

use super::Table;
use super::record::Task;
use crate::codec::{Decode, DecodeError, Encode, record};
use crate::effect::Refusal;
use crate::function::Declaration;
use crate::task::{Attempts, NewTask, TaskId, TaskState};
use crate::task_flags::TaskFlags;
use crate::time::Timestamp;

/// How long a challenge must stay unanswered.
const CHALLENGE_MS: u64 = 60_000;
/// How many versions of a function are remembered.
const VERSIONS_MAX: usize = 32;
/// The maximum number of functions of a queue. Further ones are refused.
const FUNCTIONS_MAX: usize = 10_000;
/// The labels with this beginning are options, such as the memory of a task.
pub(super) const OPTION_LABELS: &str = "tripod.";

/// The functions of a queue, by their kinds.
pub(super) type Functions = BTreeMap<Arc<str>, Declared>;

#[derive(Clone, Debug)]
pub(super) struct Declared {
    options: NewTask,
    schedules: Vec<Arc<str>>,
    version: u32,
    changed_at: Timestamp,
    /// The versions that workers have declared, the oldest first.
    versions: Vec<u32>,
    /// When an older version was first declared, since a worker last repeated the present one.
    challenged_at: Option<Timestamp>,
}

record!(Declared { options, schedules, version, changed_at, versions, challenged_at });

impl Declared {
    /// Takes note of a declaration, and returns whether its version is the one that applies from
    /// now on.
    fn record_declaration(&mut self, new: &Declaration, now: Timestamp) -> bool {
        let rank = |versions: &[u32], version| versions.iter().position(|it| *it == version);
        if rank(&self.versions, new.version).is_none() {
            // A version that nobody has declared before is the newest, unless its files are older.
            let present =
                rank(&self.versions, self.version).filter(|_| new.changed_at < self.changed_at);
            self.versions.insert(present.unwrap_or(self.versions.len()), new.version);
        }
        let wins = rank(&self.versions, new.version) >= rank(&self.versions, self.version)
            || now >= self.challenged_at.get_or_insert(now).plus_ms(CHALLENGE_MS);
        if wins {
            self.challenged_at = None;
        }
        if wins && new.version != self.version {
            (self.version, self.changed_at) = (new.version, new.changed_at);
        }
        if self.versions.len() > VERSIONS_MAX {
            self.versions.remove(usize::from(self.versions[0] == self.version));
        }
        wins
    }
}

/// The options of a task that a function can give to it even after it was added.
struct Options<'a> {
    marks: TaskFlags,
    priority: &'a mut Priority,
    attempts: &'a mut Attempts,
    timeout_ms: &'a mut u64,
    key: &'a mut Option<Arc<str>>,
    labels: &'a mut Vec<(Arc<str>, Arc<str>)>,
}

impl Options<'_> {
    /// Takes each option of the `function` that the task's caller has not given.
    fn fill(self, function: &NewTask) {
        let lacks = |mark, is_default: bool| is_default && !self.marks.has(mark);
        if lacks(TaskFlags::OWN_PRIORITY, *self.priority == Priority::default()) {
            *self.priority = function.priority;
        }
        if lacks(TaskFlags::OWN_BACKOFF, self.attempts.has_default_backoff()) {
            *self.attempts = Attempts { max: self.attempts.max, ..function.attempts };
        }
        if lacks(TaskFlags::OWN_ATTEMPTS, self.attempts.max == Attempts::default().max) {
            self.attempts.max = function.attempts.max;
        }
        if lacks(TaskFlags::OWN_TIMEOUT, *self.timeout_ms == 0) {
            *self.timeout_ms = function.timeout_ms;
        }
        if self.key.is_none() {
            self.key.clone_from(&function.key);
        }
        // The caller's labels replace the function's as a whole, except for those that are options.
        let has_own = self.labels.iter().any(|(name, _)| !name.starts_with(OPTION_LABELS));
        for label @ (name, _) in &function.labels {
            let is_wanted = !has_own || name.starts_with(OPTION_LABELS);
            if is_wanted && self.labels.iter().all(|(own, _)| own != name) {
                self.labels.push(label.clone());
            }
        }
    }
}

impl Table {
    fn declared(&self, queue: &str, kind: &str) -> Option<&Declared> {
        self.queues[*self.names.get(queue)? as usize].functions.get(kind)
    }

    /// Returns each schedule that the code of a function has made, as its name, queue and kind.
    pub fn declared_schedules(&self) -> impl Iterator<Item = (&str, &str, &str)> {
        let functions =
            self.queues.iter().flat_map(|queue| queue.functions.iter().map(move |it| (queue, it)));
        let all = functions.flat_map(|(queue, (kind, declared))| {
            declared.schedules.iter().map(move |name| (&**name, &*queue.name, &**kind))
        });
        all.filter(|(name, ..)| self.schedules.contains_key(*name))
    }

    /// Gives a new task the options of its function that it lacks.
    pub(super) fn fill_options(&self, task: &mut NewTask) {
        let Some(Declared { options, .. }) = self.declared(&task.queue, &task.kind) else { return };
        let NewTask { priority, attempts, timeout_ms, key, labels, extension, .. } = task;
        Options { marks: extension.marks, priority, attempts, timeout_ms, key, labels }
            .fill(options);
        extension.expiry = extension.expiry.or(options.extension.expiry);
        let has_own_time =
            task.run_at > Timestamp::default() || extension.marks.has(TaskFlags::OWN_DELAY);
        if task.delay_ms == 0 && !has_own_time {
            task.delay_ms = options.delay_ms;
        }
    }

    /// The unique key that the function of a task gives to its tasks.
    pub(super) fn fill_unique(&self, task: &mut NewTask) {
        if task.unique.is_none() {
            let declared = self.declared(&task.queue, &task.kind);
            task.unique = declared.and_then(|it| it.options.unique.clone());
        }
    }

    /// Whether the version of this declaration applies.
    pub(crate) fn applies(&self, new: &Declaration) -> bool {
        self.declared(&new.options.queue, &new.options.kind)
            .is_none_or(|it| it.version == new.version)
    }

    /// Whether declaring this would change the table. Workers repeat their declarations, and most
    /// repetitions do not.
    pub(crate) fn is_news(&self, new: &Declaration, now: Timestamp) -> bool {
        let Some(old) = self.declared(&new.options.queue, &new.options.kind) else {
            // Programs that declare nothing name their kinds only to take them over from programs
            // that did.
            return new.changed_at > Timestamp::default()
                || !new.schedules.is_empty()
                || !new.options.is_plain();
        };
        let mut next = old.clone();
        let lacks_schedule =
            || new.schedules.iter().any(|(name, _)| !self.schedules.contains_key(name));
        (next.record_declaration(new, now) && lacks_schedule())
            || (next.version, next.challenged_at, &next.versions)
                != (old.version, old.challenged_at, &old.versions)
    }

    pub(super) fn declare(&mut self, declarations: Vec<Declaration>) -> Result<(), Refusal> {
        declarations.iter().try_for_each(|new| self.may_declare(new))?;
        let mut changed = BTreeSet::new();
        for new in declarations {
            let (place, kind) = (self.names[&new.options.queue], Arc::clone(&new.options.kind));
            let declared = self.queues[place as usize]
                .functions
                .entry(Arc::clone(&kind))
                .or_insert_with(|| Declared {
                    options: NewTask::new(Arc::clone(&new.options.queue), [])
                        .kind(Arc::clone(&kind)),
                    schedules: Vec::new(),
                    version: new.version,
                    changed_at: new.changed_at,
                    versions: vec![new.version],
                    challenged_at: None,
                });
            if !declared.record_declaration(&new, self.now) {
                continue;
            }
            if declared.options != new.options && !new.options.is_plain() {
                changed.insert((place, kind));
            }
            declared.options = new.options;
            let names = Vec::from_iter(new.schedules.iter().map(|(name, _)| Arc::clone(name)));
            let earlier = std::mem::replace(&mut declared.schedules, names.clone());
            for name in earlier.into_iter().filter(|name| !names.contains(name)) {
                // An operator may have removed the schedule already.
                let _ = self.unschedule(name);
            }
            for (name, mut schedule) in new.schedules {
                // A deploy must not skip a time that has just come.
                let same = self
                    .schedules
                    .get(&name)
                    .filter(|it| (&it.cron, &it.zone) == (&schedule.cron, &schedule.zone));
                schedule.next = same.map_or(schedule.next, |it| it.next);
                self.schedules.insert(name, schedule);
            }
        }
        self.fill_waiting(&changed);
        Ok(())
    }

    fn may_declare(&self, new: &Declaration) -> Result<(), Refusal> {
        let functions = &self.queues[self.queue_id(&new.options.queue)? as usize].functions;
        let old = functions.get(&new.options.kind);
        let refuse = |reason: String| {
            Err(Refusal::Function { kind: Arc::clone(&new.options.kind), reason: reason.into() })
        };
        if old.is_none() && functions.len() >= FUNCTIONS_MAX {
            return refuse(format!("a queue can have {FUNCTIONS_MAX} functions"));
        }
        for (name, schedule) in &new.schedules {
            self.queue_id(&schedule.task.queue)?;
            if self.schedules.contains_key(name)
                && old.is_none_or(|it| !it.schedules.contains(name))
            {
                return refuse(format!(
                    "another schedule has the name {name:?}; remove it, or choose another name"
                ));
            }
        }
        Ok(())
    }

    /// Gives the waiting tasks of these queues and kinds the options that they lack.
    fn fill_waiting(&mut self, changed: &BTreeSet<(u32, Arc<str>)>) {
        if changed.is_empty() {
            return;
        }
        let is_concerned = |task: &Task| {
            matches!(task.state, TaskState::Queued | TaskState::Blocked)
                && changed.contains(&(task.queue, Arc::clone(&task.kind)))
        };
        let concerned = self.tasks.from(0).filter(|(_, task)| is_concerned(task));
        for id in Vec::from_iter(concerned.map(|(id, _)| id)) {
            self.fill_one(id);
        }
    }

    fn fill_one(&mut self, id: TaskId) {
        let now = self.now;
        let (task, queue) = self.task_mut(id).expect("it was found");
        let options = queue.functions[&task.kind].options.clone();
        let is_queued = task.state == TaskState::Queued;
        if is_queued {
            queue.remove(now, id, task);
        }
        let mut key = task.key().cloned();
        let mut labels =
            task.cold.as_mut().map(|cold| std::mem::take(&mut cold.labels)).unwrap_or_default();
        let Task { marks, priority, rule, timeout_ms, .. } = task;
        Options {
            marks: *marks,
            priority,
            attempts: rule,
            timeout_ms,
            key: &mut key,
            labels: &mut labels,
        }
        .fill(&options);
        if key.is_some() || !labels.is_empty() {
            let cold = task.cold.get_or_insert_default();
            (cold.key, cold.labels) = (key, labels);
        }
        let is_untouched = task.end.is_none() && task.steps().is_empty() && task.past().is_none();
        if let Some(expiry) = options.extension.expiry.filter(|_| is_untouched) {
            task.past_mut().expires_at = Some(expiry.time(task.due.max(task.added_at)));
        }
        if is_queued {
            queue.insert(now, id, task);
        }
        self.index_expiry(id, true);
    }

    /// Writes the functions of all queues, if there are any. They begin with an empty name, where
    /// the policies have the name of a queue.
    pub(super) fn encode_functions(&self, out: &mut Vec<u8>) {
        if self.queues.iter().any(|queue| !queue.functions.is_empty()) {
            out.push(0);
            self.queues.iter().for_each(|queue| queue.functions.encode(out));
        }
    }

    pub(super) fn restore_functions(&mut self, input: &mut &[u8]) -> Result<(), DecodeError> {
        let Some(rest) = input.strip_prefix(&[0]) else { return Ok(()) };
        *input = rest;
        for queue in &mut self.queues {
            queue.functions = Decode::decode(input)?;
        }
        Ok(())
    }
}
