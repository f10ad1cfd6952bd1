//! The permits and IDs that each thread has drawn from the queue, and the tasks that it has started
//! with them.
//!
//! A thread starts and ends such tasks under the lock of its own shard, which no other thread takes
//! until the credit is [recalled](super::shared). Lock order: the scheduler's state, then a shard,
//! then the inbox.

use std::collections::VecDeque;

use tripod_os::own_threads;

use crate::engine::cell::TaskPtr;
use crate::queue::{EndedOnCredit, NEVER, Queue, StartedOnCredit, TaskId};
use crate::sync::{AtomicU64, CachePadded, Mutex, MutexGuard, lock};

/// How many threads can have credit without sharing a shard. A set of shards is a `u64`.
const SHARDS: usize = if cfg!(loom) { 1 } else { 64 };
/// How many permits and IDs a thread draws at once, and how many ends it reports at once.
pub(crate) const BATCH: usize = if cfg!(loom) { 2 } else { 128 };

/// Where a task on credit is recorded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct CreditSlot(u32);

impl CreditSlot {
    /// The place of a task that the queue has started.
    pub(crate) const NONE: Self = Self(u32::MAX);

    pub(crate) fn shard(self) -> usize {
        self.0 as usize % SHARDS
    }

    fn index(self) -> usize {
        self.0 as usize / SHARDS
    }
}

#[derive(Debug)]
pub(crate) struct Credits {
    shards: Box<[CachePadded<Mutex<Credit>>]>,
    /// When the credit is recalled at the latest, so that the queue learns of timeouts before they
    /// are due.
    pub(crate) recall_ns: AtomicU64,
}

impl Default for Credits {
    fn default() -> Self {
        let shard = |number| CachePadded(Mutex::new(Credit { number, ..Credit::default() }));
        Self { shards: (0..SHARDS).map(shard).collect(), recall_ns: AtomicU64::new(NEVER) }
    }
}

impl Credits {
    #[inline]
    pub(crate) fn own_shard() -> usize {
        own_threads::number() % SHARDS
    }

    #[inline]
    pub(crate) fn lock(&self, shard: usize) -> MutexGuard<'_, Credit> {
        lock(&self.shards[shard].0)
    }
}

/// The numbers of the shards in a set.
pub(crate) fn shards_in(set: u64) -> impl Iterator<Item = usize> {
    let rests = std::iter::successors(Some(set), |rest| Some(rest & rest.wrapping_sub(1)));
    rests.take_while(|rest| *rest != 0).map(|rest| rest.trailing_zeros() as usize)
}

/// The credit of one shard.
#[derive(Debug, Default)]
pub(crate) struct Credit {
    number: usize,
    /// Whether the next recall will visit this shard. Otherwise no task may start here.
    pub(crate) is_open: bool,
    /// The drawn permits that no task uses.
    pub(crate) permits: u32,
    /// The IDs for work in place. They stay here during a recall, unless the queue is full.
    pub(crate) ids: VecDeque<TaskId>,
    running: Vec<Option<StartedOnCredit<TaskPtr>>>,
    vacant: Vec<usize>,
    ended: Vec<EndedOnCredit>,
    /// How much work has ended in place. The history does not get it, since no caller has its ID.
    ended_in_place: u64,
}

impl Credit {
    /// Records a task that starts, and takes its permit.
    #[inline]
    pub(crate) fn start(&mut self, task: StartedOnCredit<TaskPtr>) -> CreditSlot {
        self.permits -= u32::from(task.has_permit);
        let index = self.vacant.pop().unwrap_or_else(|| {
            self.running.push(None);
            self.running.len() - 1
        });
        self.running[index] = Some(task);
        CreditSlot((index * SHARDS + self.number) as u32)
    }

    /// Whether there are so many running tasks that another batch might not get places.
    #[inline]
    pub(crate) fn is_crowded(&self) -> bool {
        self.running.len() - self.vacant.len() + BATCH >= u32::MAX as usize / SHARDS
    }

    /// The record of a task, unless the queue has adopted the task.
    #[inline]
    pub(crate) fn find(
        &mut self,
        place: CreditSlot,
        id: TaskId,
    ) -> Option<&mut StartedOnCredit<TaskPtr>> {
        self.running.get_mut(place.index())?.as_mut().filter(|task| task.id == id)
    }

    /// Takes out the record of a task, unless the queue has adopted the task. Its permit is unused
    /// again.
    #[inline]
    pub(crate) fn take(
        &mut self,
        place: CreditSlot,
        id: TaskId,
    ) -> Option<StartedOnCredit<TaskPtr>> {
        let task = self.running.get_mut(place.index())?.take_if(|task| task.id == id)?;
        self.vacant.push(place.index());
        self.permits += u32::from(task.has_permit);
        Some(task)
    }

    /// Takes out the records of all running tasks. All permits are unused again.
    pub(crate) fn take_all(&mut self) -> Vec<StartedOnCredit<TaskPtr>> {
        let tasks = Vec::from_iter(self.running.drain(..).flatten());
        self.vacant.clear();
        self.running.shrink_to(BATCH);
        self.vacant.shrink_to(BATCH);
        self.permits += tasks.iter().filter(|task| task.has_permit).count() as u32;
        tasks
    }

    /// Notes the end of a task. Returns whether the credit has to be renewed, because it has a
    /// batch of ends to [report](Self::report_ends), or far more IDs than it needs.
    #[inline]
    pub(crate) fn note_end(&mut self, task: EndedOnCredit, is_in_place: bool) -> bool {
        if is_in_place {
            self.ended_in_place += 1;
            self.ids.push_back(task.id.next());
            return self.ids.len() > 4 * BATCH;
        }
        self.ended.push(task);
        self.ended.len() >= BATCH
    }

    /// Adds the ended tasks to the history of the queue, and returns how many tasks have ended.
    pub(crate) fn report_ends(&mut self, queue: &mut Queue<TaskPtr>) -> u64 {
        let count = self.ended.len() as u64 + std::mem::take(&mut self.ended_in_place);
        self.ended.drain(..).for_each(|task| queue.record(task));
        count
    }

    /// Brings the IDs to a batch, as far as the queue has room.
    pub(crate) fn renew_ids(&mut self, queue: &mut Queue<TaskPtr>) {
        self.ids.drain(BATCH.min(self.ids.len())..).for_each(|id| queue.return_id(id));
        queue.reserve_ids(&mut self.ids, BATCH);
    }
}
