//! The entries of tasks, in slots that are reused under new IDs.
//!
//! Slots are allocated in chunks, so a growing queue never moves its entries. A chunk is freed once
//! none of its slots is used. Each slot counts how many tasks have used it. An ID consists of the
//! slot and that count, so the ID becomes invalid when another task gets the slot.

use std::collections::VecDeque;
use std::fmt;
use std::ops::{Index, IndexMut};

use tripod_model::Priority;

use super::limiter::{Candidate, LimiterIds};
use super::wheel::Timer;
use super::{ColdFields, NEVER};
use crate::queue::lifecycle::{LifecycleEvent, LifecycleState};
use crate::queue::prefetch::prefetch;

/// Identifies a task within its scheduler; never reused.
///
/// An ID is shown as the number of a slot and, if the slot was reused, a count of the slot's uses:
/// `17`, `17.2`. IDs do not reflect the order of submission.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskId(u64);

impl TaskId {
    /// The ID of no task.
    pub(crate) const NONE: Self = Self(0);

    /// The inverse of [`get`](Self::get).
    pub(crate) const fn from_number(number: u64) -> Self {
        Self(number)
    }

    fn new(slot: u32, user: u32) -> Self {
        Self(u64::from(user) << 32 | u64::from(slot))
    }

    pub(super) fn slot(self) -> u32 {
        self.0 as u32
    }

    fn user(self) -> u32 {
        (self.0 >> 32) as u32
    }

    /// The next ID in the same slot. The holder of a reserved ID may use it once this one is spent.
    #[inline]
    pub(crate) fn next(self) -> Self {
        Self::new(self.slot(), self.user().wrapping_add(1).max(1))
    }

    /// Returns the ID as a number.
    ///
    /// # Examples
    /// ```
    /// # use tripod_scheduler::{Task, TaskScheduler};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// let scheduler = TaskScheduler::builder().build()?;
    /// let a = scheduler.submit(Task::new(async {}))?;
    /// let b = scheduler.submit(Task::new(async {}))?;
    /// assert_ne!(a.id().get(), b.id().get());
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slot = u64::from(self.slot()) + 1;
        match self.user() {
            1 => f.pad(&slot.to_string()),
            user => f.pad(&format!("{slot}.{user}")),
        }
    }
}

impl fmt::Debug for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TaskId({self})")
    }
}

/// Where a task runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Executor {
    /// On the drivers, in the user's runtime.
    Driver,
    /// On the threads for blocking tasks.
    Blocking,
    /// On the threads for compute tasks.
    Compute,
}

impl Executor {
    pub(crate) const COUNT: usize = 3;
    pub(crate) const ALL: [Self; Self::COUNT] = [Self::Driver, Self::Blocking, Self::Compute];
}

/// The queue's entry for a task. It fits into a cache line.
#[derive(Debug)]
pub(super) struct QueueEntry<P> {
    /// The caller's data for the task; `None` once the task has ended.
    pub(super) payload: Option<P>,
    /// Options and state that only some tasks have. They are boxed, to keep the entry small.
    pub(super) cold: Option<Box<ColdFields>>,
    /// When the task was submitted, or when its latest wait for a delay or a dependency ended.
    pub(super) queued_at: u64,
    /// When the task entered its current state. For a task that was told to stop, when it started.
    pub(super) changed_at: u64,
    /// The slots of the task's neighbours in the list that it is in, if any.
    pub(super) previous: u32,
    pub(super) next: u32,
    /// The task's ticket in its queue of arrivals.
    pub(super) ticket: u32,
    /// How many tasks of the same or a higher priority had started when this task was queued.
    pub(super) started_before: u32,
    pub(super) timer: Timer,
    user: u32,
    pub(super) attempt: u16,
    pub(super) state: LifecycleState,
    pub(super) priority: Priority,
    pub(super) executor: Executor,
}

impl<P> QueueEntry<P> {
    fn free(user: u32) -> Self {
        Self {
            payload: None,
            cold: None,
            queued_at: 0,
            changed_at: 0,
            previous: NONE,
            next: NONE,
            ticket: 0,
            started_before: 0,
            timer: Timer::NONE,
            user,
            attempt: 0,
            state: LifecycleState::Queued,
            priority: Priority::Normal,
            executor: Executor::Driver,
        }
    }

    /// Moves the task to the next state.
    ///
    /// # Panics
    /// If `event` cannot happen in this state, because the queue would be inconsistent from then
    /// on.
    #[inline]
    pub(super) fn step(&mut self, now: u64, event: LifecycleEvent) {
        let Some(next) = self.state.after(event) else {
            panic!("{event:?} cannot happen to a task that is {:?}", self.state);
        };
        self.state = next;
        self.changed_at = now;
    }

    /// Prepares the entry for another task. IDs of the previous task become invalid.
    #[inline]
    fn renew(&mut self) {
        self.payload = None;
        self.cold = None;
        self.timer = Timer::NONE;
        self.user = self.user.wrapping_add(1).max(1);
        self.attempt = 0;
        self.state = LifecycleState::Queued;
        self.executor = Executor::Driver;
    }

    /// Stores the task's number among all ended tasks. This reuses the links `previous` and `next`,
    /// since an ended task is in no list.
    #[inline]
    fn set_past(&mut self, number: u64) {
        (self.previous, self.next) = (number as u32, (number >> 32) as u32);
    }

    fn past(&self) -> u64 {
        u64::from(self.next) << 32 | u64::from(self.previous)
    }

    /// Returns the limiters of the task.
    #[inline]
    pub(super) fn limiter_ids(&self) -> LimiterIds {
        let cold = self.cold.as_deref();
        cold.map_or(LimiterIds::default(), |cold| LimiterIds {
            kind: cold.kind,
            key: cold.key_limiter,
        })
    }

    pub(super) fn candidate(&self) -> Candidate {
        Candidate { executor: self.executor, priority: self.priority }
    }

    /// Returns when the task was queued, and its number among the tasks that were queued at the
    /// same time.
    pub(super) fn queued(&self) -> (u64, u32) {
        (self.queued_at, self.cold.as_ref().map_or(0, |cold| cold.arrival))
    }

    pub(super) fn deadline_ns(&self) -> u64 {
        self.cold.as_ref().map_or(NEVER, |cold| cold.deadline_ns)
    }
}

/// The index of no slot.
pub(super) const NONE: u32 = u32::MAX;

const CHUNK_BITS: u32 = 10;
const CHUNK_SLOTS: usize = 1 << CHUNK_BITS;

#[derive(Debug)]
struct Chunk<P> {
    /// The entries of the chunk's slots; `None` while the chunk is freed.
    entries: Option<Box<[QueueEntry<P>; CHUNK_SLOTS]>>,
    /// Free slots. They are not linked through their entries, because taking one would then wait
    /// for an entry from another processor's cache.
    free: Vec<u16>,
    /// The highest use count of any of the chunk's slots when the chunk was freed. Counts continue
    /// from here, so that no ID is reused.
    last_user: u32,
}

#[derive(Debug)]
pub(super) struct Slots<P> {
    chunks: Vec<Chunk<P>>,
    /// The chunks that have a free slot. Freed chunks are not listed here.
    open: Vec<u32>,
    /// Freed chunks.
    gone: Vec<u32>,
    max_wait_ns: [u64; Priority::COUNT],
    /// Ended tasks that are remembered, the oldest first.
    past: VecDeque<Past>,
    /// How many ended tasks were forgotten.
    forgotten: u64,
}

#[derive(Debug)]
struct Past {
    ended_ns: u64,
    slot: u32,
    has_cold_fields: bool,
}

impl<P> Slots<P> {
    /// `max_wait_ns` defines when a task of each priority is due.
    pub(super) fn new(max_wait_ns: [u64; Priority::COUNT]) -> Self {
        Self {
            chunks: Vec::new(),
            open: Vec::new(),
            gone: Vec::new(),
            max_wait_ns,
            past: VecDeque::new(),
            forgotten: 0,
        }
    }

    pub(super) fn max_wait_ns(&self, priority: Priority) -> u64 {
        self.max_wait_ns[priority.index()]
    }

    /// Returns when a task has waited as long as its priority allows, or its deadline if that is
    /// earlier.
    ///
    /// A deadline before the submission counts as the time of submission. Otherwise a stream of
    /// such tasks could starve all others.
    #[inline]
    pub(super) fn due_ns(&self, slot: u32) -> u64 {
        let entry = &self[slot];
        let latest_ns = entry.queued_at.saturating_add(self.max_wait_ns[entry.priority.index()]);
        latest_ns.min(entry.deadline_ns().max(entry.queued_at))
    }

    /// Takes a free slot, whose entry is reset.
    pub(super) fn take(&mut self) -> u32 {
        let number = self.open.last().copied().unwrap_or_else(|| self.add_chunk());
        let chunk = &mut self.chunks[number as usize];
        let place = chunk.free.pop().expect("an open chunk has a free slot");
        if chunk.free.is_empty() {
            self.open.pop();
        }
        let slot = number << CHUNK_BITS | u32::from(place);
        self[slot].renew();
        slot
    }

    /// Remembers an ended task. Then forgets all but the latest `count` tasks, and all tasks that
    /// ended more than `time_ns` ago.
    ///
    /// Forgetting a task does not read its entry.
    #[inline]
    pub(super) fn remember(&mut self, now: u64, slot: u32, count: usize, time_ns: u64) {
        let number = self.forgotten + self.past.len() as u64;
        let entry = &mut self[slot];
        entry.set_past(number);
        let has_cold_fields = entry.cold.is_some();
        self.past.push_back(Past { ended_ns: now, slot, has_cold_fields });
        while let Some(oldest) = self.past.front()
            && (self.past.len() > count || now.saturating_sub(oldest.ended_ns) > time_ns)
        {
            let slot = oldest.slot;
            let has_cold_fields = oldest.has_cold_fields;
            self.past.pop_front();
            self.forgotten += 1;
            if has_cold_fields {
                self[slot].cold = None;
            }
            self.give_back(slot);
            // Prefetch the entry. It has left the caches, and will be used soon if more tasks
            // arrive.
            self.prefetch(slot);
        }
    }

    /// Gives the slot of `id` this ID.
    #[inline]
    pub(super) fn set_id(&mut self, id: TaskId) {
        self[id.slot()].user = id.user();
    }

    /// Makes the ID of a remembered task invalid.
    pub(super) fn hide(&mut self, slot: u32) {
        self[slot].renew();
    }

    /// Frees a slot that no list contains.
    #[inline]
    pub(super) fn give_back(&mut self, slot: u32) {
        let number = slot >> CHUNK_BITS;
        let chunk = &mut self.chunks[number as usize];
        chunk.free.push((slot % CHUNK_SLOTS as u32) as u16);
        match chunk.free.len() {
            1 => self.open.push(number),
            CHUNK_SLOTS if self.open.len() > 1 => self.drop_chunk(number),
            _ => {}
        }
    }

    #[cold]
    fn add_chunk(&mut self) -> u32 {
        let number = self.gone.pop().unwrap_or_else(|| {
            self.chunks.push(Chunk { entries: None, free: Vec::new(), last_user: 0 });
            self.chunks.len() as u32 - 1
        });
        let chunk = &mut self.chunks[number as usize];
        let entries: Vec<_> = (0..CHUNK_SLOTS).map(|_| QueueEntry::free(chunk.last_user)).collect();
        chunk.entries = entries.into_boxed_slice().try_into().ok();
        chunk.free = (0..CHUNK_SLOTS as u16).rev().collect();
        self.open.push(number);
        number
    }

    /// Frees the memory of an unused chunk.
    #[cold]
    fn drop_chunk(&mut self, number: u32) {
        let chunk = &mut self.chunks[number as usize];
        let users = chunk.entries.iter().flat_map(|entries| entries.iter()).map(|entry| entry.user);
        chunk.last_user = users.max().unwrap_or(0);
        (chunk.entries, chunk.free) = (None, Vec::new());
        self.open.retain(|open| *open != number);
        self.gone.push(number);
    }

    pub(super) fn id(&self, slot: u32) -> TaskId {
        TaskId::new(slot, self[slot].user)
    }

    /// Returns the slot of a task that is still known.
    #[inline]
    pub(super) fn find(&self, id: TaskId) -> Option<u32> {
        let entry = self.get(id.slot())?;
        (entry.user == id.user() && self.is_known(entry)).then_some(id.slot())
    }

    /// Whether the task of an entry has not ended, or is remembered.
    #[inline]
    pub(super) fn is_known(&self, entry: &QueueEntry<P>) -> bool {
        let is_past =
            || matches!(entry.state, LifecycleState::Ended(_)) && entry.past() >= self.forgotten;
        entry.payload.is_some() || is_past()
    }

    /// Prefetches an entry that will be used soon.
    #[inline]
    pub(super) fn prefetch(&self, slot: u32) {
        if let Some(entry) = self.get(slot) {
            prefetch(entry);
        }
    }

    /// Returns the number of slots, used or not. Searches use it to go through the slots in parts,
    /// releasing the lock in between.
    pub(super) fn len(&self) -> u32 {
        (self.chunks.len() * CHUNK_SLOTS) as u32
    }

    /// Returns the entry of a slot, unless its chunk is freed.
    pub(super) fn get(&self, slot: u32) -> Option<&QueueEntry<P>> {
        let entries = self.chunks.get((slot >> CHUNK_BITS) as usize)?.entries.as_deref()?;
        Some(&entries[slot as usize % CHUNK_SLOTS])
    }
}

impl<P> Index<u32> for Slots<P> {
    type Output = QueueEntry<P>;

    #[inline]
    fn index(&self, slot: u32) -> &QueueEntry<P> {
        self.get(slot).expect(IN_USE)
    }
}

impl<P> IndexMut<u32> for Slots<P> {
    #[inline]
    fn index_mut(&mut self, slot: u32) -> &mut QueueEntry<P> {
        let entries = self.chunks[(slot >> CHUNK_BITS) as usize].entries.as_deref_mut();
        &mut entries.expect(IN_USE)[slot as usize % CHUNK_SLOTS]
    }
}

/// The message for a missing entry, which cannot happen for a slot that the queue uses.
const IN_USE: &str = "a slot in use has its entry";

/// A list of slots, linked through their entries. A slot is in at most one list.
#[derive(Clone, Copy, Debug)]
pub(super) struct SlotList {
    pub(super) first: u32,
    last: u32,
    pub(super) len: u32,
}

impl Default for SlotList {
    fn default() -> Self {
        Self { first: NONE, last: NONE, len: 0 }
    }
}

impl SlotList {
    pub(super) fn first(&self) -> Option<u32> {
        (self.first != NONE).then_some(self.first)
    }

    #[inline]
    pub(super) fn push_back<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        let entry = &mut slots[slot];
        (entry.previous, entry.next) = (self.last, NONE);
        match self.last {
            NONE => self.first = slot,
            last => slots[last].next = slot,
        }
        self.last = slot;
        self.len += 1;
    }

    pub(super) fn push_front<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        let entry = &mut slots[slot];
        (entry.previous, entry.next) = (NONE, self.first);
        match self.first {
            NONE => self.last = slot,
            first => slots[first].previous = slot,
        }
        self.first = slot;
        self.len += 1;
    }

    #[inline]
    pub(super) fn remove<P>(&mut self, slots: &mut Slots<P>, slot: u32) {
        let previous = slots[slot].previous;
        let next = slots[slot].next;
        match previous {
            NONE => self.first = next,
            previous => slots[previous].next = next,
        }
        match next {
            NONE => self.last = previous,
            next => slots[next].previous = previous,
        }
        self.len -= 1;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::queue::lifecycle::LifecycleEnd;

    fn used(slots: &mut Slots<u32>) -> u32 {
        let slot = slots.take();
        slots[slot].payload = Some(7);
        slot
    }

    fn end(slots: &mut Slots<u32>, slot: u32, remembered: usize) {
        slots[slot].payload = None;
        slots[slot].state = LifecycleState::Ended(LifecycleEnd::Succeeded);
        slots.remember(0, slot, remembered, u64::MAX);
    }

    #[test]
    fn an_entry_is_a_cache_line() {
        assert_eq!(size_of::<QueueEntry<std::ptr::NonNull<u8>>>(), 64);
    }

    #[test]
    fn an_id_finds_its_task_and_never_the_next_user_of_the_slot() {
        let mut slots = Slots::new([0; Priority::COUNT]);
        let slot = used(&mut slots);
        let id = slots.id(slot);
        assert_eq!(slots.find(id), Some(slot));
        end(&mut slots, slot, 1);
        assert_eq!(slots.find(id), Some(slot));
        let other = used(&mut slots);
        end(&mut slots, other, 1);
        assert_eq!(slots.find(id), None, "the other one is remembered in its place");
        assert_eq!(used(&mut slots), slot, "the slot is reused");
        assert_eq!(slots.find(id), None);
        assert_eq!((id.to_string(), slots.id(slot).to_string()), ("1".into(), "1.2".into()));
    }

    #[test]
    fn after_a_burst_one_chunk_is_left_and_old_ids_stay_unknown() {
        let mut slots = Slots::new([0; Priority::COUNT]);
        let burst: Vec<u32> = (0..5 * CHUNK_SLOTS).map(|_| used(&mut slots)).collect();
        let ids: Vec<TaskId> = burst.iter().map(|slot| slots.id(*slot)).collect();
        burst.iter().for_each(|slot| end(&mut slots, *slot, 0));
        let kept = slots.chunks.iter().filter(|chunk| chunk.entries.is_some()).count();
        assert_eq!(kept, 1);
        for _ in 0..5 * CHUNK_SLOTS {
            used(&mut slots);
        }
        assert_eq!(slots.chunks.len(), 5, "freed chunks are allocated again");
        assert!(ids.iter().all(|id| slots.find(*id).is_none()));
    }

    #[test]
    fn a_list_gives_back_what_was_put_in_but_for_what_left_in_between() {
        let mut slots = Slots::new([0; Priority::COUNT]);
        let members: Vec<u32> = (0..5).map(|_| used(&mut slots)).collect();
        let mut list = SlotList::default();
        members.iter().for_each(|slot| list.push_back(&mut slots, *slot));
        for gone in [0, 2, 4] {
            list.remove(&mut slots, members[gone]);
        }
        assert_eq!((list.len, list.first(), list.last), (2, Some(members[1]), members[3]));
        list.remove(&mut slots, members[1]);
        list.remove(&mut slots, members[3]);
        assert_eq!((list.len, list.first(), list.last), (0, None, NONE));
    }
}
