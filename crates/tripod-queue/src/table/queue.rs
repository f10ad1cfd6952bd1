//! A queue: its waiting tasks and its limits.
//!
//! Tasks with a key wait in a queue per key. Only the first one of each priority is also in the
//! main ready queue, and only while the key is below its limits. So a key at its limit does not
//! block others, however many of its tasks wait.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tripod_scheduler::Priority;

use super::functions::Functions;
use super::kind_index::KindIndex;
use super::lease_times::LeaseTimes;
use super::rate_limiter::RateLimiter;
use super::ready_queue::{KeyLine, ReadyKey, ReadyQueue};
use super::record::Task;
use super::retention_list::RetentionList;
use super::turns::{Turns, heads};
use super::watch::NoticeState;
use super::why::{COUNTED_MAX, Reason};
use crate::command::{QueueSettings, Rate};
use crate::policy::Policy;
use crate::task::{TaskId, TaskState};
use crate::time::Timestamp;

/// The kinds of tasks that a worker accepts; `None` for all.
pub(super) type AcceptedKinds<'a> = Option<&'a [Arc<str>]>;

#[derive(Debug)]
pub(super) struct Queue {
    pub(super) name: Arc<str>,
    pub(super) settings: QueueSettings,
    pub(super) policy: Policy,
    pub(super) functions: Functions,
    /// The order in which keys take turns. Present only while the policy is fair.
    pub(super) turns: Option<Box<Turns>>,
    pub(super) watch: NoticeState,
    pub(super) paused: bool,
    pub(super) closed: bool,
    pub(super) rate_limiter: RateLimiter,
    pub(super) keys: BTreeMap<Arc<str>, KeyTasks>,
    ready: ReadyQueue,
    /// The queued tasks by kind. Present once a worker has asked for specific kinds.
    pub(super) by_kind: Option<KindIndex>,
    /// How long tasks of each kind take. Used to detect hung tasks; not part of the state.
    pub(super) lease_times: LeaseTimes,
    /// The times at which keys must be checked again, with one set for each `Wake` reason.
    wakes: [BTreeSet<(Timestamp, Arc<str>)>; 2],
    /// For each unique key, the task that has it. The key may no longer be in effect.
    pub(super) unique: BTreeMap<Arc<str>, TaskId>,
    counts: [u32; TaskState::ALL.len()],
    /// Tasks that succeeded or were cancelled.
    pub(super) history: RetentionList,
    pub(super) dead: RetentionList,
}

/// The tasks of a queue with the same key.
#[derive(Debug, Default)]
pub(super) struct KeyTasks {
    pub(super) running: u32,
    pub(super) rate_limiter: RateLimiter,
    line: KeyLine,
    wake: Option<(Wake, Timestamp)>,
}

/// Why a key is checked again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Wake {
    /// The key's rate limit will then let one of its tasks start.
    Open,
    /// The key has no tasks, and its rate limit will then have no effect, so the key can be
    /// removed.
    Idle,
}

/// Whether the server itself runs the tasks of the queue with this name.
pub(super) fn is_for_commands(queue: &str) -> bool {
    queue.split('@').next() == Some("commands")
}

impl Queue {
    pub(super) fn new(name: Arc<str>, settings: QueueSettings) -> Self {
        Self {
            name,
            settings,
            policy: Policy::default(),
            functions: Functions::new(),
            turns: None,
            watch: NoticeState::default(),
            paused: false,
            closed: false,
            rate_limiter: RateLimiter::default(),
            keys: BTreeMap::new(),
            ready: ReadyQueue::default(),
            by_kind: None,
            lease_times: LeaseTimes::default(),
            wakes: [BTreeSet::new(), BTreeSet::new()],
            unique: BTreeMap::new(),
            counts: [0; TaskState::ALL.len()],
            history: RetentionList::default(),
            dead: RetentionList::default(),
        }
    }

    pub(super) fn count(&self, state: TaskState) -> u32 {
        self.counts[state as usize]
    }

    pub(super) fn running(&self) -> u32 {
        self.count(TaskState::Running) + self.count(TaskState::Stopping)
    }

    pub(super) fn unfinished(&self) -> u32 {
        self.count(TaskState::Blocked) + self.count(TaskState::Queued) + self.running()
    }

    pub(super) fn add(&mut self, state: TaskState) {
        self.counts[state as usize] += 1;
    }

    pub(super) fn subtract(&mut self, state: TaskState) {
        self.counts[state as usize] -= 1;
    }

    /// Queues a task. If it is queued already, it only joins the indexes that lack it.
    pub(super) fn insert(&mut self, now: Timestamp, id: TaskId, task: &Task) {
        if let Some(by_kind) = &mut self.by_kind {
            by_kind.insert(id, task);
        }
        if let Some(waits) = &mut self.watch.waits {
            waits.insert(id, task);
        }
        let priority = task.priority;
        let place = (task.due, id);
        match task.key() {
            None => self.change_keyless(now, task, |ready| ready.insert(priority, place)),
            Some(name) => {
                self.keys.entry(Arc::clone(name)).or_default().line.ready.insert(priority, place);
                self.show(name, now);
            }
        }
    }

    /// Removes a queued task.
    pub(super) fn remove(&mut self, now: Timestamp, id: TaskId, task: &Task) {
        if let Some(by_kind) = &mut self.by_kind {
            by_kind.remove(id, task);
        }
        if let Some(waits) = &mut self.watch.waits {
            waits.remove(id, task);
        }
        let priority = task.priority;
        let place = (task.due, id);
        match task.key() {
            None => self.change_keyless(now, task, |ready| ready.remove(priority, place)),
            Some(name) => {
                if let Some(key) = self.keys.get_mut(name) {
                    key.line.ready.remove(priority, place);
                }
                self.show(name, now);
            }
        }
    }

    fn change_keyless(&mut self, now: Timestamp, task: &Task, change: impl Fn(&mut ReadyQueue)) {
        change(&mut self.ready);
        if let Some(turns) = &mut self.turns {
            turns.change_keyless(&task.kind, change);
            turns.show_keyless(now, self.by_kind.is_some());
        }
    }

    /// Charges a starting task to the rate limits and to its key. If the key is now at a limit, its
    /// other tasks are held back.
    pub(super) fn started(&mut self, now: Timestamp, key: Option<&Arc<str>>, has_level_7: bool) {
        if let Some(turns) = &mut self.turns {
            turns.started(now, key.cloned());
        }
        if let Some(rate) = self.settings.rate {
            self.rate_limiter.start(rate, now, has_level_7);
        }
        if let Some(name) = key {
            let key = self.keys.entry(Arc::clone(name)).or_default();
            key.running += 1;
            if let Some(rate) = self.settings.key_rate {
                key.rate_limiter.start(rate, now, has_level_7);
            }
            self.show(name, now);
        }
    }

    /// Refunds the rate limits and the key's usage for a lease that lasted `held_ms` and whose task
    /// never began. [`stopped`](Self::stopped) must follow.
    pub(super) fn refund(&mut self, now: Timestamp, key: Option<&Arc<str>>, held_ms: u64) {
        if let Some(turns) = &mut self.turns {
            turns.usage.refund(now, &key.cloned(), held_ms);
        }
        if let Some(rate) = self.settings.rate {
            self.rate_limiter.refund(rate, now, held_ms);
        }
        if let Some((rate, key)) =
            self.settings.key_rate.zip(key.and_then(|name| self.keys.get_mut(name)))
        {
            key.rate_limiter.refund(rate, now, held_ms);
        }
    }

    /// Stops counting a task as running for its key. If the key is now below its limits, its next
    /// task can start.
    pub(super) fn stopped(&mut self, now: Timestamp, key: Option<&Arc<str>>) {
        if let Some(turns) = &mut self.turns {
            turns.stopped(now, key.cloned());
        }
        if let Some(name) = key {
            if let Some(key) = self.keys.get_mut(name) {
                key.running -= 1;
            }
            self.show(name, now);
        }
    }

    /// Restores the rate limit of a key from a snapshot, before its tasks are loaded.
    pub(super) fn resume_key(&mut self, now: Timestamp, name: Arc<str>, rate_limiter: RateLimiter) {
        self.keys.entry(Arc::clone(&name)).or_default().rate_limiter = rate_limiter;
        self.show(&name, now);
    }

    /// Counts a running task that is loaded from a snapshot.
    pub(super) fn resume_running(&mut self, now: Timestamp, key: Option<&Arc<str>>) {
        if let Some(turns) = &mut self.turns {
            turns.resumed(now, key.cloned());
        }
        if let Some(name) = key {
            self.keys.entry(Arc::clone(name)).or_default().running += 1;
            self.show(name, now);
        }
    }

    /// The ready queues for these kinds. Until a lease has built the index by kind, this is the one
    /// ready queue with all tasks.
    fn lines(&self, kinds: AcceptedKinds<'_>) -> impl Iterator<Item = &ReadyQueue> {
        let known = self.by_kind.as_ref().zip(kinds);
        let own = known
            .into_iter()
            .flat_map(|(index, kinds)| kinds.iter().filter_map(|kind| index.ready(kind)));
        known.is_none().then_some(&self.ready).into_iter().chain(own)
    }

    /// The first task in line, if one can start now. Among several queues, the one that returns the
    /// greatest value goes first.
    pub(super) fn first_due(
        &self,
        now: Timestamp,
        kinds: AcceptedKinds<'_>,
    ) -> Option<(Priority, Reverse<ReadyKey>)> {
        self.open_at().filter(|at| *at <= now)?;
        let first = |line: &ReadyQueue| {
            line.first_due(now).map(|(priority, place)| (priority, Reverse(place)))
        };
        if kinds.is_none() { first(&self.ready) } else { self.lines(kinds).filter_map(first).max() }
    }

    /// The number of tasks that can start now, up to `most`. Limits per key can make the real
    /// number differ.
    pub(super) fn count_ready(
        &self,
        now: Timestamp,
        kinds: AcceptedKinds<'_>,
        most: usize,
    ) -> usize {
        if self.open_at().is_none_or(|at| at > now) {
            return 0;
        }
        let room = self.settings.concurrency.map_or(u32::MAX, |limit| limit - self.running());
        let rate_limiter =
            self.settings.rate.map_or(u64::MAX, |rate| self.rate_limiter.room(rate, now));
        let room = usize::try_from(rate_limiter.min(room.into())).unwrap_or(usize::MAX);
        // Each key that is due by now has at least one task.
        let woken = self.wakes[Wake::Open as usize].iter().take_while(|(at, _)| *at <= now);
        let due: usize = self.lines(kinds).map(|line| line.count_due(now, most)).sum();
        (due + woken.take(most).count()).min(room)
    }

    /// Adds the limits that block all tasks of the queue, or all with this key.
    pub(super) fn why_held(
        &self,
        now: Timestamp,
        key: Option<&Arc<str>>,
        reasons: &mut Vec<Reason>,
    ) {
        let QueueSettings { concurrency, rate, key_concurrency, key_rate, .. } = self.settings;
        if self.paused {
            reasons.push(Reason::Paused { queue: Arc::clone(&self.name) });
        }
        let mut look = |running,
                        rate_limiter: &RateLimiter,
                        most: Option<u32>,
                        rate: Option<Rate>,
                        key: Option<&Arc<str>>| {
            let queue = || Arc::clone(&self.name);
            if let Some(running_max) = most.filter(|most| running >= *most) {
                reasons.push(Reason::Full { queue: queue(), key: key.cloned(), running_max });
            } else if let Some(open_at) =
                rate.map(|rate| rate_limiter.open_at(rate)).filter(|at| *at > now)
            {
                let in_ms = open_at.since(now).as_millis() as u64;
                reasons.push(Reason::Rate { queue: queue(), key: key.cloned(), open_at, in_ms });
            }
        };
        look(self.running(), &self.rate_limiter, concurrency, rate, None);
        if let Some((name, key)) = key.and_then(|name| self.keys.get_key_value(name)) {
            look(key.running, &key.rate_limiter, key_concurrency, key_rate, Some(name));
        }
    }

    /// Explains what is ahead of a task that is due and that no limit holds back.
    pub(super) fn why_in_line(&self, now: Timestamp, id: TaskId, task: &Task) -> Reason {
        let Some(turns) = &self.turns else {
            let ahead = self.ready.count_ahead(now, task.priority, (task.due, id), COUNTED_MAX);
            return Reason::InLine { ahead };
        };
        let key = task.key().and_then(|name| self.keys.get(name));
        turns.why(now, id, task, key.map(|key| &key.line.ready))
    }

    /// The earliest time at which a task can start; `None` if waiting alone would not let any task
    /// start.
    pub(super) fn ready_at(&self, kinds: AcceptedKinds<'_>) -> Option<Timestamp> {
        let open_at = self.open_at()?;
        let woken = self.wakes[Wake::Open as usize].first().map(|(at, _)| *at);
        let due = self.lines(kinds).filter_map(ReadyQueue::next_due).chain(woken).min()?;
        Some(due.max(open_at))
    }

    /// Updates the keys whose time to be checked has come. A key whose rate limit allows a start
    /// again gets its tasks back in the ready queue, and a key with no state left is removed.
    pub(super) fn wake(&mut self, now: Timestamp) {
        if let Some(turns) = &mut self.turns {
            turns.wake(now);
        }
        for why in [Wake::Open, Wake::Idle] {
            while self.wakes[why as usize].first().is_some_and(|(at, _)| *at <= now) {
                let Some((_, name)) = self.wakes[why as usize].pop_first() else { break };
                if let Some(key) = self.keys.get_mut(&name) {
                    key.wake = None;
                }
                self.show(&name, now);
            }
        }
    }

    /// Applies new settings.
    pub(super) fn configure(&mut self, now: Timestamp, settings: QueueSettings) {
        self.settings = settings;
        self.show_all(now);
    }

    /// Adjusts the times after the clock was ahead by `by_ms` and is now back at `now`.
    pub(super) fn set_back(&mut self, now: Timestamp, by_ms: u64) {
        if let Some(turns) = &mut self.turns {
            turns.usage.shift(|at| at.minus_ms(by_ms));
        }
        self.watch.set_back(now, by_ms);
        self.rate_limiter.set_back(now, by_ms);
        self.keys.values_mut().for_each(|key| key.rate_limiter.set_back(now, by_ms));
        self.show_all(now);
    }

    pub(super) fn show_all(&mut self, now: Timestamp) {
        let names: Vec<_> = self.keys.keys().cloned().collect();
        names.iter().for_each(|name| self.show(name, now));
        if let Some(turns) = &mut self.turns {
            turns.show_keyless(now, self.by_kind.is_some());
        }
    }

    /// When the queue can start a task; `None` while it is paused or at its limit.
    fn open_at(&self) -> Option<Timestamp> {
        let has_room = self.settings.concurrency.is_none_or(|most| self.running() < most);
        (has_room && !self.paused).then(|| {
            self.settings.rate.map_or(Timestamp::default(), |rate| self.rate_limiter.open_at(rate))
        })
    }

    /// Updates the tasks of a key in the main ready queue, and removes the key if it has no state
    /// left.
    fn show(&mut self, name: &Arc<str>, now: Timestamp) {
        let Some(key) = self.keys.get_mut(name) else { return };
        let has_room = self.settings.key_concurrency.is_none_or(|most| key.running < most);
        let open_at = self
            .settings
            .key_rate
            .map_or(Timestamp::default(), |rate| key.rate_limiter.open_at(rate));
        let is_open = has_room && open_at <= now;
        key.line.show(is_open, &mut self.ready);
        if let Some(by_kind) = &mut self.by_kind {
            by_kind.show(name, is_open);
        }
        if let Some(turns) = &mut self.turns {
            let by_kind = self.by_kind.iter().flat_map(|index| index.of_key(name));
            let heads = if is_open { heads(&key.line.ready, by_kind) } else { Vec::new() };
            turns.show(now, Some(Arc::clone(name)), (!key.line.ready.is_empty()).then_some(heads));
        }
        let is_idle = key.running == 0 && key.line.ready.is_empty();
        let wake = match (is_idle, key.line.ready.next_due()) {
            (true, _) => Some((Wake::Idle, key.rate_limiter.idle_at())),
            // At its limit, the key is checked again when one of its tasks stops.
            (_, Some(due)) if has_room && open_at > now => Some((Wake::Open, open_at.max(due))),
            _ => None,
        };
        let wake = wake.filter(|(_, at)| *at > now);
        let old = std::mem::replace(&mut key.wake, wake);
        if is_idle && wake.is_none() {
            self.keys.remove(name);
        }
        if old == wake {
            return;
        }
        if let Some((why, at)) = old {
            self.wakes[why as usize].remove(&(at, Arc::clone(name)));
        }
        if let Some((why, at)) = wake {
            self.wakes[why as usize].insert((at, Arc::clone(name)));
        }
    }
}
