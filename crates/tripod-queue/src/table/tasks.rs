//! The tasks of a table, by ID in pages, with support for snapshots.
//!
//! A snapshot reads one task after the other, in the order of IDs, while the table continues to
//! change. Before a task that it has not read yet is changed, its old bytes are saved. All changes
//! go through [`Tasks::get_mut`] and [`Tasks::remove`], which do that.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::needs::NeedIndex;
use super::record::Task;
use super::weight::{Weight, Weights};
use crate::codec::Encode;
use crate::task::TaskId;

/// The number of task IDs per page. Tasks are added and removed in about the same order, so most
/// pages are either full or gone.
const PAGE_LEN: u64 = 64;

#[derive(Debug, Default)]
pub(super) struct Tasks {
    pages: BTreeMap<u64, Box<Page>>,
    len: usize,
    weights: Weights,
    /// Tasks whose weight may have changed.
    changed: Vec<TaskId>,
    /// The snapshots under way, by the ID of their reader. A backup may run at the same time as a
    /// snapshot.
    frozen: BTreeMap<u64, Frozen>,
}

#[derive(Debug)]
struct Page {
    tasks: [Option<Box<Task>>; PAGE_LEN as usize],
    weights: [Weight; PAGE_LEN as usize],
    len: usize,
}

/// The tasks that a snapshot has not read yet.
#[derive(Debug)]
struct Frozen {
    next: u64,
    last: u64,
    /// The old bytes of tasks that have changed since the snapshot began. Readers share these
    /// bytes.
    kept: BTreeMap<u64, Arc<[u8]>>,
    kept_bytes: u64,
}

/// The memory of a kept task, with its entry in the map.
fn kept_weight(bytes: &[u8]) -> u64 {
    bytes.len() as u64 + 64
}

fn place(id: TaskId) -> (u64, usize) {
    (id.get() / PAGE_LEN, (id.get() % PAGE_LEN) as usize)
}

impl Tasks {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, id: TaskId) -> Option<&Task> {
        let (page, slot) = place(id);
        self.pages.get(&page)?.tasks[slot].as_deref()
    }

    pub(super) fn get_mut(&mut self, id: TaskId) -> Option<&mut Task> {
        self.keep(id);
        self.touch(id);
        let (page, slot) = place(id);
        self.pages.get_mut(&page)?.tasks[slot].as_deref_mut()
    }

    /// Notes that the weight of a task may have changed.
    pub(super) fn touch(&mut self, id: TaskId) {
        if self.changed.last() != Some(&id) {
            self.changed.push(id);
        }
    }

    /// Adds a task with a new ID.
    pub(super) fn insert(&mut self, id: TaskId, task: Task) {
        let (page, slot) = place(id);
        let page = self.pages.entry(page).or_insert_with(|| {
            let tasks = [const { None }; PAGE_LEN as usize];
            Box::new(Page { tasks, weights: [Weight::default(); PAGE_LEN as usize], len: 0 })
        });
        debug_assert!(page.tasks[slot].is_none(), "task {id} already exists");
        page.weights[slot] = Weight::of(&task, false);
        self.weights.replace(Weight::default(), page.weights[slot]);
        page.tasks[slot] = Some(Box::new(task));
        page.len += 1;
        self.len += 1;
    }

    pub(super) fn remove(&mut self, id: TaskId) -> Option<Box<Task>> {
        self.keep(id);
        let (number, slot) = place(id);
        let page = self.pages.get_mut(&number)?;
        let task = page.tasks[slot].take()?;
        self.weights.replace(std::mem::take(&mut page.weights[slot]), Weight::default());
        page.len -= 1;
        if page.len == 0 {
            self.pages.remove(&number);
        }
        self.len -= 1;
        Some(task)
    }

    pub(super) fn weight(&self, id: TaskId) -> Weight {
        let (page, slot) = place(id);
        self.pages.get(&page).map_or_else(Weight::default, |page| page.weights[slot])
    }

    pub(super) fn weights(&self) -> Weights {
        self.weights
    }

    /// Updates the weights of the tasks that have changed since the last call.
    pub(super) fn weigh(&mut self, need_index: &NeedIndex) {
        for id in self.changed.drain(..) {
            let (page, slot) = place(id);
            let Some(page) = self.pages.get_mut(&page) else { continue };
            let Some(task) = &page.tasks[slot] else { continue };
            let weight = Weight::of(task, need_index.has(id));
            self.weights.replace(std::mem::replace(&mut page.weights[slot], weight), weight);
        }
    }

    /// The tasks from ID `from` on, in order.
    pub(super) fn from(&self, from: u64) -> impl Iterator<Item = (TaskId, &Task)> {
        let pages = self.pages.range(from / PAGE_LEN..);
        let tasks = pages.flat_map(|(number, page)| {
            let slots = (number * PAGE_LEN..).zip(&page.tasks);
            slots.filter_map(|(id, task)| Some((TaskId::new(id), task.as_deref()?)))
        });
        tasks.skip_while(move |(id, _)| id.get() < from)
    }

    /// The tasks up to ID `to`, newest first.
    pub(super) fn down_from(&self, to: u64) -> impl Iterator<Item = (TaskId, &Task)> {
        let pages = self.pages.range(..=to / PAGE_LEN).rev();
        let tasks = pages.flat_map(|(number, page)| {
            let slots = page.tasks.iter().enumerate().rev();
            slots.filter_map(move |(slot, task)| {
                Some((TaskId::new(number * PAGE_LEN + slot as u64), task.as_deref()?))
            })
        });
        tasks.skip_while(move |(id, _)| id.get() > to)
    }

    /// Starts a snapshot of the current tasks up to ID `last`.
    pub(super) fn freeze(&mut self, reader: u64, last: u64) {
        self.frozen.insert(reader, Frozen { next: 0, last, kept: BTreeMap::new(), kept_bytes: 0 });
    }

    /// Appends the next tasks of the snapshot until `out` has `enough` bytes; returns whether there
    /// are more.
    ///
    /// Each task is preceded by its ID.
    pub(super) fn read_frozen(&mut self, reader: u64, out: &mut Vec<u8>, enough: usize) -> bool {
        let Some(mut frozen) = self.frozen.remove(&reader) else { return false };
        let mut kept = std::mem::take(&mut frozen.kept).into_iter().peekable();
        let mut live = self.from(frozen.next).take_while(|(id, _)| id.get() <= frozen.last);
        let mut next_live = live.next();
        let is_over = loop {
            if out.len() >= enough {
                break false;
            }
            let live_id = next_live.as_ref().map_or(u64::MAX, |(id, _)| id.get());
            if let Some((id, bytes)) = kept.next_if(|(id, _)| *id <= live_id) {
                id.encode(out);
                out.extend_from_slice(&bytes);
                frozen.kept_bytes -= kept_weight(&bytes);
                frozen.next = id + 1;
                if id < live_id {
                    continue;
                }
            } else if let Some((id, task)) = next_live {
                id.encode(out);
                task.encode(out);
                frozen.next = id.get() + 1;
            } else {
                break true;
            }
            next_live = live.next();
        };
        if !is_over {
            frozen.kept = kept.collect();
            drop(live);
            self.frozen.insert(reader, frozen);
        }
        !is_over
    }

    /// Cancels the snapshot.
    pub(super) fn cancel_snapshot(&mut self, reader: u64) {
        self.frozen.remove(&reader);
    }

    pub(super) fn is_frozen(&self, reader: u64) -> bool {
        self.frozen.contains_key(&reader)
    }

    /// The memory of the old task states that are kept for snapshots, added up for all readers.
    pub(super) fn kept_bytes(&self) -> u64 {
        self.frozen.values().map(|frozen| frozen.kept_bytes).sum()
    }

    /// Saves the current bytes of a task that the snapshot has not read yet.
    fn keep(&mut self, id: TaskId) {
        let (number, (page, slot)) = (id.get(), place(id));
        let mut encoded: Option<Arc<[u8]>> = None;
        for frozen in self.frozen.values_mut() {
            let is_ahead = (frozen.next..=frozen.last).contains(&number);
            if !is_ahead || frozen.kept.contains_key(&number) {
                continue;
            }
            let task = self.pages.get(&page).and_then(|page| page.tasks[slot].as_deref());
            let Some(task) = task else { return };
            let bytes = encoded.get_or_insert_with(|| {
                let mut bytes = Vec::new();
                task.encode(&mut bytes);
                bytes.into()
            });
            frozen.kept_bytes += kept_weight(bytes);
            frozen.kept.insert(number, Arc::clone(bytes));
        }
    }
}
