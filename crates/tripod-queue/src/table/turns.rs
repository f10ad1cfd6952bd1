//! The order of the keys of a fair queue.
//!
//! The [queue](super::queue) decides whether a task can start, and of which priority. This index
//! then chooses among the first tasks of the keys, by their [`KeyUsage`]. Only the usage is part of
//! the state; the rest is derived.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tripod_scheduler::Priority;

use super::ready_queue::{ReadyKey, ReadyQueue, change_line};
use super::record::Task;
use super::usage::{FairKey, KeyUsage, Rank};
use super::why::{COUNTED_MAX, Reason};
use crate::task::TaskId;
use crate::time::Timestamp;

/// Identifies a line of tasks: the name of a kind, or `None` for the line with all kinds.
type Line = Option<Arc<str>>;

/// The first task of a key in one line and priority.
type Head = (Line, Priority, ReadyKey);

#[derive(Debug, Default)]
pub(super) struct Turns {
    pub(super) usage: KeyUsage,
    /// The queued tasks without a key. They take turns as one key, but the queue keeps no separate
    /// line for them.
    keyless: ReadyQueue,
    keyless_by_kind: BTreeMap<Arc<str>, ReadyQueue>,
    /// The keys with queued tasks.
    queued_keys: BTreeMap<FairKey, QueuedKey>,
    /// The first tasks of all keys that are due, in the order of their turns.
    order: BTreeSet<(Line, Priority, Rank, ReadyKey)>,
    /// For each key, when the next of its first tasks becomes due.
    wakes: BTreeSet<(Timestamp, FairKey)>,
}

/// A key that has queued tasks, with the values under which `order` and `wakes` list it.
#[derive(Debug)]
struct QueuedKey {
    /// The first tasks of the key. Empty while the key is at a limit.
    heads: Vec<Head>,
    rank: Rank,
    wake_at: Option<Timestamp>,
}

/// The first task of a key in each line and priority. `all` has all its queued tasks, and `by_kind`
/// has them by kind.
pub(super) fn heads<'a>(
    all: &'a ReadyQueue,
    by_kind: impl Iterator<Item = (&'a Arc<str>, &'a ReadyQueue)>,
) -> Vec<Head> {
    let lines = by_kind.map(|(kind, ready)| (Some(kind), ready)).chain([(None, all)]);
    let heads = lines.flat_map(|(line, ready)| {
        let head =
            move |priority| ready.first_of(priority).map(|place| (line.cloned(), priority, place));
        Priority::ALL.into_iter().filter_map(head)
    });
    heads.collect()
}

impl Turns {
    pub(super) fn new(usage: KeyUsage) -> Self {
        Self { usage, ..Self::default() }
    }

    /// Adds or removes a task without a key. [`show_keyless`](Self::show_keyless) must follow.
    pub(super) fn change_keyless(&mut self, kind: &Arc<str>, change: impl Fn(&mut ReadyQueue)) {
        change(&mut self.keyless);
        change_line(&mut self.keyless_by_kind, kind, change);
    }

    pub(super) fn show_keyless(&mut self, now: Timestamp, has_kinds: bool) {
        let heads = heads(&self.keyless, self.keyless_by_kind.iter().take_while(|_| has_kinds));
        self.show(now, None, (!heads.is_empty()).then_some(heads));
    }

    /// Replaces the first tasks of a key. `heads` is `None` if the key has no queued tasks.
    pub(super) fn show(&mut self, now: Timestamp, fair_key: FairKey, heads: Option<Vec<Head>>) {
        self.remove_key(&fair_key);
        if let Some(heads) = heads {
            self.insert_key(now, fair_key, heads);
        }
    }

    pub(super) fn started(&mut self, now: Timestamp, fair_key: FairKey) {
        self.usage.start(now, &fair_key);
        self.reinsert_key(now, fair_key);
    }

    pub(super) fn resumed(&mut self, now: Timestamp, fair_key: FairKey) {
        self.usage.resume(&fair_key);
        self.reinsert_key(now, fair_key);
    }

    pub(super) fn stopped(&mut self, now: Timestamp, fair_key: FairKey) {
        let others = self.queued_keys.len() - usize::from(self.queued_keys.contains_key(&fair_key));
        for fair_key in self.usage.stop(now, &fair_key, others).into_iter().chain([fair_key]) {
            self.reinsert_key(now, fair_key);
        }
    }

    /// Adds the first tasks of keys to `order` once they have become due.
    pub(super) fn wake(&mut self, now: Timestamp) {
        while let Some((_, fair_key)) = self.wakes.first().filter(|(at, _)| *at <= now) {
            self.reinsert_key(now, fair_key.clone());
        }
    }

    /// The task of this priority whose turn it is, among these kinds or all.
    pub(super) fn first(&self, priority: Priority, kinds: Option<&[Arc<str>]>) -> Option<TaskId> {
        let first_of = |line: Line| {
            let from = (line, priority, Rank::FIRST, (Timestamp::default(), TaskId::new(0)));
            let (line, found, rank, place) = self.order.range(&from..).next()?;
            (*line == from.0 && *found == priority).then_some((*rank, *place))
        };
        let first = match kinds {
            None => first_of(None),
            Some(kinds) => kinds.iter().cloned().map(Some).filter_map(first_of).min(),
        };
        first.map(|(_, (_, id))| id)
    }

    /// Explains the wait of a due task that no limit holds. `own` has the tasks of its key, if it
    /// has one.
    pub(super) fn why(
        &self,
        now: Timestamp,
        id: TaskId,
        task: &Task,
        own: Option<&ReadyQueue>,
    ) -> Reason {
        let key = task.key().cloned();
        let own = own.unwrap_or(&self.keyless);
        let ahead = own.count_ahead(now, task.priority, (task.due, id), COUNTED_MAX);
        let rank = self.usage.rank(&key);
        let turn = (Reverse(task.priority), rank, own.first_of(task.priority));
        let goes_first = |queued_key: &QueuedKey| {
            let mut due = queued_key.heads.iter().filter(|(.., (due, _))| *due <= now);
            due.any(|(_, priority, place)| {
                (Reverse(*priority), queued_key.rank, Some(*place)) < turn
            })
        };
        let used_ms = self.usage.used_ms(now, &key);
        let mut keys_ahead = 0;
        let mut lead_ms = 0;
        let others =
            self.queued_keys.iter().filter(|(fair_key, _)| **fair_key != key).take(COUNTED_MAX);
        for (fair_key, _) in others.filter(|(_, queued_key)| goes_first(queued_key)) {
            keys_ahead += 1;
            lead_ms = lead_ms.max(used_ms.saturating_sub(self.usage.used_ms(now, fair_key)));
        }
        match keys_ahead {
            0 => Reason::InLine { ahead },
            _ => Reason::Turn { key, running: rank.running, lead_ms, keys_ahead, ahead },
        }
    }

    fn reinsert_key(&mut self, now: Timestamp, fair_key: FairKey) {
        if let Some(heads) = self.remove_key(&fair_key) {
            self.insert_key(now, fair_key, heads);
        }
    }

    fn insert_key(&mut self, now: Timestamp, fair_key: FairKey, heads: Vec<Head>) {
        let rank = self.usage.rank(&fair_key);
        for (line, priority, place) in heads.iter().filter(|(.., (due, _))| *due <= now) {
            self.order.insert((line.clone(), *priority, rank, *place));
        }
        let wake_at = heads.iter().map(|(.., (due, _))| *due).filter(|due| *due > now).min();
        self.wakes.extend(wake_at.map(|at| (at, fair_key.clone())));
        self.queued_keys.insert(fair_key, QueuedKey { heads, rank, wake_at });
    }

    fn remove_key(&mut self, fair_key: &FairKey) -> Option<Vec<Head>> {
        let QueuedKey { heads, rank, wake_at } = self.queued_keys.remove(fair_key)?;
        for (line, priority, place) in &heads {
            self.order.remove(&(line.clone(), *priority, rank, *place));
        }
        if let Some(at) = wake_at {
            self.wakes.remove(&(at, fair_key.clone()));
        }
        Some(heads)
    }
}
