//! A stack of idle objects with its lock.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::ages::Ages;

/// The highest number of objects that move from one shard to another at once.
const MOVED_MAX: usize = 16;

/// A stack of idle objects. The latest to arrive is taken first; the earliest expires first.
#[repr(align(128))]
#[derive(Debug)]
pub(crate) struct Shard<T> {
    /// The number of objects. It is written only under the lock, and read without it to choose a
    /// shard. It may be outdated, so readers check again under the lock; Relaxed for that reason.
    len: AtomicUsize,
    room: usize,
    stack: Mutex<Stack<T>>,
}

#[derive(Debug)]
struct Stack<T> {
    /// The idle objects. The top of the stack is at the back.
    idle: VecDeque<T>,
    ages: Ages,
    counts: ShardCounts,
    /// Whether the pool has ended, so that the stack rejects new objects.
    closed: bool,
}

/// How many objects have passed through a shard.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ShardCounts {
    /// Objects that callers have taken.
    pub(crate) hits: u64,
    /// Objects that callers have returned.
    pub(crate) returned: u64,
    /// Objects that expired.
    pub(crate) expired: u64,
    /// Idle objects.
    pub(crate) idle: u64,
}

impl<T> Shard<T> {
    /// Creates an empty shard with room for `room` objects.
    pub(crate) fn new(room: usize) -> Self {
        let stack = Stack {
            idle: VecDeque::new(),
            ages: Ages::default(),
            counts: ShardCounts::default(),
            closed: false,
        };
        Self { len: AtomicUsize::new(0), room, stack: Mutex::new(stack) }
    }

    /// Takes the latest object.
    pub(crate) fn pop(&self) -> Option<T> {
        if self.len.load(Ordering::Relaxed) == 0 {
            return None;
        }
        let mut stack = self.lock();
        let object = stack.idle.pop_back()?;
        stack.counts.hits += 1;
        self.popped(&mut stack);
        Some(object)
    }

    /// Removes the newest object and counts it as expired, although its time to live is not over.
    pub(crate) fn expire_newest(&self) -> Option<T> {
        let mut stack = self.lock();
        let object = stack.idle.pop_back()?;
        stack.counts.expired += 1;
        self.popped(&mut stack);
        Some(object)
    }

    /// Removes the upper half for another shard: up to [`MOVED_MAX`] objects, the oldest first.
    pub(crate) fn pop_half(&self) -> VecDeque<T> {
        if self.len.load(Ordering::Relaxed) == 0 {
            return VecDeque::new();
        }
        let mut stack = self.lock();
        let len = stack.idle.len();
        let half = stack.idle.split_off(len - len.div_ceil(2).min(MOVED_MAX));
        self.popped(&mut stack);
        half
    }

    /// Adds a returned object, or gives it back if there is no room.
    pub(crate) fn push(&self, object: T) -> Result<(), T> {
        if self.len.load(Ordering::Relaxed) >= self.room {
            return Err(object);
        }
        let mut stack = self.lock();
        self.push_locked(&mut stack, object)?;
        stack.counts.returned += 1;
        Ok(())
    }

    /// Takes one object of `moved` for a caller and keeps the others while there is room; the rest
    /// stays in `moved`.
    pub(crate) fn take_over(&self, moved: &mut VecDeque<T>) -> Option<T> {
        let wanted = moved.pop_back()?;
        let mut stack = self.lock();
        stack.counts.hits += 1;
        while let Some(object) = moved.pop_front() {
            if let Err(refused) = self.push_locked(&mut stack, object) {
                moved.push_front(refused);
                break;
            }
        }
        Some(wanted)
    }

    /// Keeps objects from another shard while there is room.
    pub(crate) fn keep(&self, moved: &mut VecDeque<T>) {
        if self.len.load(Ordering::Relaxed) >= self.room {
            return;
        }
        let mut stack = self.lock();
        while let Some(object) = moved.pop_front() {
            if let Err(refused) = self.push_locked(&mut stack, object) {
                moved.push_front(refused);
                return;
            }
        }
    }

    /// Starts the time to live for the objects that have become idle since the last sample.
    pub(crate) fn sample(&self, now: Instant, ttl: Duration) {
        let mut stack = self.lock();
        let height = stack.idle.len();
        stack.ages.sample(now, ttl, height);
    }

    /// Removes the object at the bottom if it has been idle for the TTL.
    pub(crate) fn pop_expired(&self, now: Instant, ttl: Duration) -> Option<T> {
        let mut stack = self.lock();
        let height = stack.idle.len();
        if stack.ages.sample(now, ttl, height) == 0 {
            return None;
        }
        let object = stack.idle.pop_front();
        stack.ages.removed_from_bottom();
        stack.counts.expired += 1;
        self.len.store(stack.idle.len(), Ordering::Relaxed);
        object
    }

    /// Frees memory that the stack needed for more objects than it has now.
    pub(crate) fn shrink(&self) {
        let mut stack = self.lock();
        let len = stack.idle.len();
        if stack.idle.capacity() / 4 > len {
            stack.idle.shrink_to(len * 2);
        }
    }

    /// Removes all objects, and rejects new ones.
    pub(crate) fn close(&self) -> VecDeque<T> {
        let mut stack = self.lock();
        stack.closed = true;
        stack.ages = Ages::default();
        self.len.store(0, Ordering::Relaxed);
        std::mem::take(&mut stack.idle)
    }

    pub(crate) fn counts(&self) -> ShardCounts {
        let stack = self.lock();
        ShardCounts { idle: stack.idle.len() as u64, ..stack.counts }
    }

    fn push_locked(&self, stack: &mut Stack<T>, object: T) -> Result<(), T> {
        let has_room = !stack.closed && stack.idle.len() < self.room;
        // If there is no memory to grow the stack, the object is dropped, and the process
        // continues.
        if !has_room || stack.idle.try_reserve(1).is_err() {
            return Err(object);
        }
        stack.idle.push_back(object);
        self.len.store(stack.idle.len(), Ordering::Relaxed);
        Ok(())
    }

    fn popped(&self, stack: &mut Stack<T>) {
        let len = stack.idle.len();
        stack.ages.popped_to(len);
        self.len.store(len, Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, Stack<T>> {
        // No user code runs under the lock, so user code cannot have poisoned it.
        self.stack.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
