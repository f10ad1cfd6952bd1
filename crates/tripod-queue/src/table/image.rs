//! Encodes the table for snapshots.
//!
//! Only data that cannot be derived is written: tasks, queue settings, schedules, and the state of
//! rate limits. Ready queues, leases by time, and counts are rebuilt. Equal states always have
//! equal bytes, including a table that was restored.
//!
//! The first block is a [`Frame`], followed by the names of the paused schedules, the [state of
//! level 7](Table::encode_level_7) and [of level 8](super::level_8), the
//! [functions](Table::encode_functions) and the [policies](Table::encode_policies). Each further
//! block has tasks in the order of their IDs, each as its ID and a [`Task`]. Version 1 has neither
//! paused schedules nor failed attempts; it is read as it is, and the next snapshot has version 2.

use std::sync::Arc;

use super::Table;
use super::queue::Queue;
use super::rate_limiter::RateLimiter;
use super::record::Task;
use crate::codec::{Decode, DecodeError, Encode, record};
use crate::command::{QueueSettings, Schedule};
use crate::task::{TaskId, TaskState};
use crate::time::Timestamp;

/// A snapshot whose last task ID is higher than this is refused as invalid, so that there are
/// always IDs left.
const LAST_ID_MAX: u64 = u64::MAX >> 1;

/// The reader ID that is used for the queue's own snapshots. Each backup reads the table under
/// another ID.
const SNAPSHOT: u64 = 0;

/// The bytes before the state of level 7. An earlier version reads them as the name of a queue that
/// cannot exist, and refuses the snapshot.
const LEVEL_7: &[u8] = b"\x07level 7";

/// Everything except the tasks.
struct Frame {
    now: Timestamp,
    last_id: u64,
    queues: Vec<QueueImage>,
    schedules: Vec<(Arc<str>, Schedule)>,
}

record!(Frame { now, last_id, queues, schedules });

struct QueueImage {
    name: Arc<str>,
    settings: QueueSettings,
    paused: bool,
    closed: bool,
    pace_us: u64,
    key_paces_us: Vec<(Arc<str>, u64)>,
}

record!(QueueImage { name, settings, paused, closed, pace_us, key_paces_us });

impl Table {
    /// Starts a snapshot of the current table, and returns its first block.
    ///
    /// The time of this call grows with the number of queues and keys.
    /// [`next_block`](Self::next_block) returns the tasks, while the table can change.
    pub(crate) fn freeze(&mut self) -> Vec<u8> {
        self.freeze_for(SNAPSHOT)
    }

    /// Starts a snapshot for `reader`, and returns its first block. Several readers, such as
    /// backups, can read at the same time.
    pub(crate) fn freeze_for(&mut self, reader: u64) -> Vec<u8> {
        self.tasks.freeze(reader, self.last_id);
        let queues = self.queues.iter().map(|queue| {
            let now = self.now;
            let paces = queue.keys.iter().filter(|(_, key)| key.rate_limiter.idle_at() > now);
            QueueImage {
                name: Arc::clone(&queue.name),
                settings: queue.settings,
                paused: queue.paused,
                closed: queue.closed,
                pace_us: queue.rate_limiter.idle_at_us,
                key_paces_us: paces
                    .map(|(name, key)| (Arc::clone(name), key.rate_limiter.idle_at_us))
                    .collect(),
            }
        });
        let schedules = self.schedules.iter();
        let frame = Frame {
            now: self.now,
            last_id: self.last_id,
            queues: queues.collect(),
            schedules: schedules
                .map(|(name, schedule)| (Arc::clone(name), schedule.clone()))
                .collect(),
        };
        let mut out = Vec::new();
        frame.encode(&mut out);
        self.paused_schedules.encode(&mut out);
        self.encode_level_7(&mut out);
        self.encode_level_8(&mut out);
        self.encode_functions(&mut out);
        self.encode_policies(&mut out);
        out
    }

    /// Writes the calls, the forgotten tasks and the windows of the rate limits, once the table has
    /// level 7.
    fn encode_level_7(&self, out: &mut Vec<u8>) {
        if !self.has_level_7 {
            return;
        }
        out.extend(LEVEL_7);
        self.calls.encode(out);
        self.forgotten.encode(out);
        for queue in &self.queues {
            let keys =
                queue.keys.iter().map(|(name, key)| (Some(Arc::clone(name)), &key.rate_limiter));
            let limiters = [(None, &queue.rate_limiter)].into_iter().chain(keys);
            let in_use =
                limiters.filter(|(_, it)| it.idle_at() > self.now && !it.window.is_empty());
            Vec::from_iter(in_use.map(|(key, it)| (key, it.window.clone()))).encode(out);
        }
    }

    fn restore_level_7(&mut self, input: &mut &[u8]) -> Result<(), DecodeError> {
        let Some(rest) = input.strip_prefix(LEVEL_7) else { return Ok(()) };
        *input = rest;
        self.has_level_7 = true;
        (self.calls, self.forgotten) = Decode::decode(input)?;
        for queue in &mut self.queues {
            for (key, window) in Vec::<(Option<Arc<str>>, _)>::decode(input)? {
                let limiter = match key {
                    Some(key) => queue.keys.get_mut(&key).map(|key| &mut key.rate_limiter),
                    None => Some(&mut queue.rate_limiter),
                };
                limiter.ok_or(DecodeError::Invalid("rate limit"))?.window = window;
            }
        }
        Ok(())
    }

    /// The next tasks of the current snapshot, at least `enough` bytes if there are that many;
    /// `None` after the last.
    pub(crate) fn next_block(&mut self, enough: usize) -> Option<Vec<u8>> {
        self.next_block_for(SNAPSHOT, enough)
    }

    pub(crate) fn next_block_for(&mut self, reader: u64, enough: usize) -> Option<Vec<u8>> {
        let mut out = Vec::with_capacity(enough + enough / 8);
        self.tasks.read_frozen(reader, &mut out, enough);
        (!out.is_empty()).then_some(out)
    }

    /// Cancels the current snapshot.
    pub(crate) fn cancel_snapshot(&mut self) {
        self.cancel_snapshot_for(SNAPSHOT);
    }

    pub(crate) fn cancel_snapshot_for(&mut self, reader: u64) {
        self.tasks.cancel_snapshot(reader);
    }

    /// The memory of the old task states that are kept for unfinished snapshots and backups, added
    /// up for all readers.
    pub(crate) fn kept_bytes(&self) -> u64 {
        self.tasks.kept_bytes()
    }

    /// Whether a reader has yet to reach the end.
    pub(crate) fn is_frozen_for(&self, reader: u64) -> bool {
        self.tasks.is_frozen(reader)
    }

    /// Creates a table from the first block of a snapshot; [`load`](Self::load) adds the tasks.
    pub(crate) fn restore(mut block: &[u8]) -> Result<Self, DecodeError> {
        let frame = Frame::decode(&mut block)?;
        if frame.last_id > LAST_ID_MAX {
            return Err(DecodeError::Invalid("task ID"));
        }
        let mut table = Self::empty();
        table.now = frame.now;
        table.last_id = frame.last_id;
        table.schedules = frame.schedules.into_iter().collect();
        // The first block of version 1 ends here.
        if !block.is_empty() {
            table.paused_schedules = Decode::decode(&mut block)?;
        }
        for image in frame.queues {
            let mut queue = Queue::new(image.name, image.settings);
            (queue.paused, queue.closed) = (image.paused, image.closed);
            queue.rate_limiter = RateLimiter::idle_from(image.pace_us);
            for (name, pace_us) in image.key_paces_us {
                queue.resume_key(table.now, name, RateLimiter::idle_from(pace_us));
            }
            let place =
                u32::try_from(table.queues.len()).map_err(|_| DecodeError::Invalid("queue"))?;
            if table.names.insert(Arc::clone(&queue.name), place).is_some() {
                return Err(DecodeError::Invalid("queue name"));
            }
            table.queues.push(queue);
        }
        table.restore_level_7(&mut block)?;
        table.restore_level_8(&mut block)?;
        table.restore_functions(&mut block)?;
        table.restore_policies(block)?;
        Ok(table)
    }

    /// Adds the tasks of a block.
    pub(crate) fn load(&mut self, mut block: &[u8]) -> Result<(), DecodeError> {
        while !block.is_empty() {
            let id = TaskId::decode(&mut block)?;
            let mut task = Task::decode(&mut block)?;
            let is_known = (task.queue as usize) < self.queues.len();
            let is_new = id.get() <= self.last_id && self.tasks.get(id).is_none();
            if !(is_known && task.is_whole() && task.has_possible_family(id) && is_new) {
                return Err(DecodeError::Invalid("task"));
            }
            task.kind = self.kind(task.kind);
            self.intern_worker(&mut task);
            self.add_to_indexes(id, &task);
            if let Some(lease) = task.lease.as_ref().filter(|lease| !lease.progress.is_empty()) {
                // A snapshot does not record when progress was reported, so assume that it was just
                // now.
                self.progressed_after.insert(id, self.now.since(lease.started_at));
            }
            if task.parent().is_some() {
                // Weigh the child again: its parent was loaded first, and may need it.
                self.tasks.touch(id);
            }
            self.tasks.insert(id, task);
        }
        self.tasks.weigh(&self.need_index);
        Ok(())
    }

    /// The last task ID that was issued.
    pub(crate) fn last_id(&self) -> u64 {
        self.last_id
    }

    /// Ensures that all new tasks get IDs above `last_id`.
    pub(crate) fn continue_after(&mut self, last_id: u64) {
        self.last_id = self.last_id.max(last_id.min(LAST_ID_MAX));
    }

    /// Pauses all queues for the next snapshot, and returns the names of the queues that were not
    /// paused before.
    pub(crate) fn pause_all(&mut self) -> Vec<Arc<str>> {
        let mut names = Vec::new();
        for queue in self.queues.iter_mut().filter(|queue| !queue.paused) {
            queue.paused = true;
            names.push(Arc::clone(&queue.name));
        }
        names
    }

    /// The highest ID among the tasks in the table; 0 if there are none.
    #[cfg(feature = "cluster")]
    pub(crate) fn highest_id(&self) -> u64 {
        self.tasks.down_from(self.last_id).next().map_or(0, |(id, _)| id.get())
    }

    /// Adds a task to the indexes for its state.
    fn add_to_indexes(&mut self, id: TaskId, task: &Task) {
        if task.has_needs() {
            self.begin_needs(id, &task.needed());
        }
        self.expiries.extend(task.expires_at().filter(|_| task.lease.is_none()).map(|at| (at, id)));
        let now = self.now;
        let queue = &mut self.queues[task.queue as usize];
        queue.add(task.state);
        if let Some(unique) = task.unique().filter(|_| task.is_unique_at(now, self.has_level_7)) {
            queue.unique.insert(Arc::clone(&unique.key), id);
        }
        match (task.state, &task.lease, &task.end) {
            (TaskState::Queued, ..) => queue.insert(now, id, task),
            (_, Some(lease), _) => {
                self.leases.insert((lease.until, id));
                queue.resume_running(now, task.key());
            }
            (state, None, Some(_)) if state.is_final() && task.is_stub() => {
                self.stubs.insert((task.unique_until(), id));
            }
            (state, None, Some(end)) if state.is_final() => {
                self.add_to_retention_list(id, task.queue, state, end.at);
            }
            _ => {}
        }
    }
}
