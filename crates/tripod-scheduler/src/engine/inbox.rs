//! Submitted tasks that are not in the queue yet.
//!
//! A thread that submits many tasks would need the lock of the scheduler state for each, and the
//! state would move between two processors every time. So the queue reserves IDs for each
//! submitting thread. The thread puts its tasks into a shard under those IDs. A driver starts them
//! from there if it has [credit](super::credit). Otherwise the next thread that locks the state
//! adds them to the queue.

#[cfg(all(test, loom))]
mod model;
#[cfg(all(test, not(loom)))]
mod tests;

use std::collections::VecDeque;

use tripod_model::Priority;
use tripod_os::own_threads;

use crate::queue::TaskId;
use crate::sync::{AtomicU32, CachePadded, Mutex, MutexGuard, Ordering, lock};

/// How many threads can submit without contention.
const SHARDS: usize = if cfg!(loom) { 2 } else { 8 };
/// The index of the first bit in [`Inbox::arrived`] that stands for a shard. The lower bits stand
/// for priorities.
const SHARD_SHIFT: usize = 8;

/// How many IDs are reserved for each shard.
pub(crate) const IDS_PER_SHARD: usize = if cfg!(loom) { 1 } else { 256 };

/// A task that the queue does not know yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Submission<P> {
    pub(crate) id: TaskId,
    pub(crate) payload: P,
    pub(crate) priority: Priority,
    /// When the task was submitted.
    pub(crate) at_ns: u64,
}

#[derive(Debug)]
#[repr(align(128))]
struct SubmitShard<P>(Mutex<ShardContents<P>>);

#[derive(Debug)]
struct ShardContents<P> {
    submissions: Vec<Submission<P>>,
    /// IDs that are reserved for future tasks.
    ids: VecDeque<TaskId>,
}

/// The shards that a thread has locked.
type OpenShards<'a, P> = [Option<MutexGuard<'a, ShardContents<P>>>; SHARDS];

#[derive(Debug)]
pub(crate) struct Inbox<P> {
    shards: [SubmitShard<P>; SHARDS],
    /// A bit for each priority at which tasks may have arrived, and a bit for each shard that is
    /// not empty. A shard's bit changes only under the lock of that shard. No priority's bit is
    /// cleared while any shard's bit remains set.
    arrived: CachePadded<AtomicU32>,
}

impl<P> Default for Inbox<P> {
    fn default() -> Self {
        let contents = || ShardContents { submissions: Vec::new(), ids: VecDeque::new() };
        Self {
            shards: std::array::from_fn(|_| SubmitShard(Mutex::new(contents()))),
            arrived: CachePadded(AtomicU32::new(0)),
        }
    }
}

impl<P> Inbox<P> {
    /// Returns a bit for each priority at which tasks may have arrived.
    #[inline]
    pub(crate) fn arrived(&self, order: Ordering) -> u8 {
        self.arrived.0.load(order) as u8
    }

    /// Adds the task that `make` creates for an ID; `None` if no ID is reserved. Also returns
    /// whether the inbox had no task of the same or a higher priority.
    pub(crate) fn push<R>(
        &self,
        shard: usize,
        priority: Priority,
        at_ns: u64,
        make: impl FnOnce(TaskId) -> (P, R),
    ) -> Option<(R, bool)> {
        let mut contents = lock(&self.shards[shard].0);
        let id = contents.ids.pop_front()?;
        let (payload, result) = make(id);
        contents.submissions.push(Submission { id, payload, priority, at_ns });
        let is_first = self.announce(shard, priority);
        Some((result, is_first))
    }

    /// Sets the bits of a task, and returns whether no task of its priority or a higher one was
    /// here before. Called under the lock of the shard.
    #[inline]
    fn announce(&self, shard: usize, priority: Priority) -> bool {
        let own = 1 << (SHARD_SHIFT + shard);
        let arrived = self.arrived.0.load(Ordering::Relaxed);
        let is_known = |arrived: u32| arrived as u8 >> priority.index() != 0;
        if arrived & own != 0 && is_known(arrived) {
            return false;
        }
        !is_known(self.arrived.0.fetch_or(own | 1 << priority.index(), Ordering::SeqCst))
    }

    /// Takes out all tasks, the oldest first. For each emptied shard that is running low on IDs,
    /// calls `lacks_ids` with the shard and the number of missing IDs. The shard is not locked
    /// during that call, so its thread can keep submitting. The caller must hold the lock of the
    /// scheduler state.
    ///
    /// If a call takes a task, it also takes every task that any thread submitted earlier.
    pub(crate) fn take_all(
        &self,
        submissions: &mut Vec<Submission<P>>,
        mut lacks_ids: impl FnMut(usize, usize),
    ) {
        let mut arrived = self.arrived.0.load(Ordering::SeqCst);
        let mut open = self.lock_shards(arrived);
        let mut locked = arrived;
        loop {
            if (arrived & !locked) >> SHARD_SHIFT != 0 {
                locked |= arrived;
                drop(open);
                open = self.lock_shards(locked);
            }
            let cleared =
                self.arrived.0.compare_exchange(arrived, 0, Ordering::SeqCst, Ordering::SeqCst);
            match cleared {
                Ok(_) => break,
                Err(changed) => arrived = changed,
            }
        }
        let mut shards = 0;
        let mut missing = [0; SHARDS];
        for (contents, missing) in open.into_iter().zip(&mut missing) {
            let Some(mut contents) = contents else { continue };
            if submissions.is_empty() {
                std::mem::swap(submissions, &mut contents.submissions);
            } else {
                submissions.append(&mut contents.submissions);
            }
            *missing = IDS_PER_SHARD.saturating_sub(contents.ids.len());
            shards += 1;
        }
        for (shard, missing) in missing.into_iter().enumerate() {
            if missing > IDS_PER_SHARD / 4 {
                lacks_ids(shard, missing);
            }
        }
        if shards > 1 {
            submissions.sort_by_key(|submission| submission.at_ns);
        }
    }

    /// Takes out up to `room` tasks that come before all remaining ones, and passes them to `each`,
    /// the oldest first. Takes none if only the queue can tell which tasks these are, or if
    /// `may_take` returns false once the tasks cannot change any more.
    pub(crate) fn take_next(
        &self,
        room: usize,
        may_take: impl FnOnce() -> bool,
        each: impl FnMut(Submission<P>),
    ) {
        let mut arrived = self.arrived.0.load(Ordering::SeqCst);
        let mut open = self.lock_shards(arrived);
        // A task that was submitted before one of these has set its bit by now.
        let locked = arrived >> SHARD_SHIFT;
        arrived = self.arrived.0.load(Ordering::SeqCst);
        if locked == 0 || arrived >> SHARD_SHIFT != locked || !may_take() {
            return;
        }
        let count: usize = open.iter().flatten().map(|it| it.submissions.len()).sum();
        let is_all = count <= room;
        let shares = match is_all {
            true => open.each_ref().map(|it| it.as_ref().map_or(0, |it| it.submissions.len())),
            false => oldest_shares(&open, room),
        };
        let shares_of =
            open.iter().zip(shares).filter_map(|(it, share)| Some((it.as_ref()?, share)));
        let mut taken = shares_of.flat_map(|(contents, share)| &contents.submissions[..share]);
        let is_top = |it: &Submission<P>| arrived as u8 >> it.priority.index() <= 1;
        let clear =
            || self.arrived.0.compare_exchange(arrived, 0, Ordering::SeqCst, Ordering::SeqCst);
        if !(if is_all { clear().is_ok() } else { taken.all(is_top) }) {
            return;
        }
        let shards = open.iter_mut().zip(shares).filter(|(_, share)| *share > 0);
        let parts = shards.filter_map(|(it, share)| Some(it.as_mut()?.submissions.drain(..share)));
        if locked.count_ones() == 1 {
            return parts.flatten().for_each(each);
        }
        let mut merged = Vec::with_capacity(count.min(room));
        parts.for_each(|part| merged.extend(part));
        merged.sort_by_key(|submission| submission.at_ns);
        merged.into_iter().for_each(each);
    }

    /// Locks the shards that have a bit in `arrived`. Several threads may do so at once, so the
    /// order is that of the numbers.
    #[inline]
    fn lock_shards(&self, arrived: u32) -> OpenShards<'_, P> {
        std::array::from_fn(|number| {
            (arrived & 1 << (SHARD_SHIFT + number) != 0).then(|| lock(&self.shards[number].0))
        })
    }

    /// How many tasks wait in a shard.
    pub(crate) fn waiting_in(&self, shard: usize) -> usize {
        lock(&self.shards[shard].0).submissions.len()
    }

    /// Calls `supply` with the reserved IDs of a shard, so that it can add more.
    pub(crate) fn supply_ids(&self, shard: usize, supply: impl FnOnce(&mut VecDeque<TaskId>)) {
        supply(&mut lock(&self.shards[shard].0).ids);
    }

    /// Takes out all unused IDs.
    pub(crate) fn take_ids(&self, mut each: impl FnMut(TaskId)) {
        for shard in &self.shards {
            lock(&shard.0).ids.drain(..).for_each(&mut each);
        }
    }
}

/// How many of the `count` oldest tasks are in each shard.
fn oldest_shares<P>(open: &OpenShards<'_, P>, count: usize) -> [usize; SHARDS] {
    let mut shares = [0; SHARDS];
    let tasks = open.each_ref().map(|it| it.as_ref().map_or(&[][..], |it| &it.submissions));
    let mut used = (0..SHARDS).filter(|shard| !tasks[*shard].is_empty());
    if let (Some(only), None) = (used.next(), used.next()) {
        shares[only] = count;
        return shares;
    }
    for _ in 0..count {
        let next = |shard: usize| Some((tasks[shard].get(shares[shard])?.at_ns, shard));
        if let Some((_, shard)) = (0..SHARDS).filter_map(next).min() {
            shares[shard] += 1;
        }
    }
    shares
}

/// Returns the shard of this thread.
#[inline]
pub(crate) fn own_shard() -> usize {
    own_threads::number() % SHARDS
}
