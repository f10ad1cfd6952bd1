//! How the queue keeps room on its disk, so that work can always end.
//!
//! The queue frees space by writing a snapshot and dropping the log before it, and that takes space too. So new tasks
//! are refused while less is free than the next snapshot and two segments of the log need. For example, 100 MiB of tasks
//! with segments of 32 MiB need 164 MiB free. Below twice that, the disk is *tight*: the queue writes a snapshot as soon
//! as that frees something, and keeps no older one.
//!
//! Another program can take the free space at any time. Against that, the log owns a spare segment. When it has begun that
//! last segment and gets no other, large results are refused too, and the rest is left to small changes.
//!
//! As with [memory](crate::memory), callers compare before they send a change, so the log has no refusals.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use crate::error::QueueError;
use crate::table::{TASK_BYTES, Table};

/// A result of up to this size is stored as long as the log has any room.
const SMALL_CHANGE_BYTES: u64 = 1 << 10;

/// The disk counts as full once it has no room for a task of this size.
const LARGE_TASK_BYTES: u64 = 1 << 20;

/// What a task takes in a snapshot, without its texts.
const STORED_TASK_BYTES: u64 = 64;

/// What the tasks need on disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Need {
    /// Their memory, which is about as much as a snapshot and the entries that lease and end them.
    pub(crate) tasks_bytes: u64,
    pub(crate) snapshot_bytes: u64,
}

impl Need {
    pub(crate) fn of(table: &Table) -> Self {
        let in_memory_only = table.len() as u64 * (TASK_BYTES - STORED_TASK_BYTES);
        let tasks_bytes = table.bytes();
        Self { tasks_bytes, snapshot_bytes: tasks_bytes.saturating_sub(in_memory_only) }
    }
}

/// What is known of the disk of a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Space {
    /// `None` if the system does not tell.
    pub(crate) free_bytes: Option<u64>,
    pub(crate) segment_bytes: u64,
    pub(crate) has_spare: bool,
}

/// The size of the files that a snapshot can replace.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Files {
    /// Segments, spare ones and snapshots.
    pub(crate) bytes: u64,
    /// A snapshot that is being written, or that a crash has left.
    pub(crate) unfinished_bytes: u64,
}

/// What a disk has room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Room {
    /// New tasks may take the memory of all tasks up to this.
    pub(crate) tasks_bytes_max: u64,
    pub(crate) free_bytes: u64,
    pub(crate) has_spare: bool,
    pub(crate) is_tight: bool,
    /// Whether the disk is tight, and a snapshot would fit and free something.
    pub(crate) wants_snapshot: bool,
}

impl Room {
    pub(crate) const PLENTY: Self = Self {
        tasks_bytes_max: u64::MAX,
        free_bytes: u64::MAX,
        has_spare: true,
        is_tight: false,
        wants_snapshot: false,
    };

    /// Calls `measure_files` only if the disk is tight.
    pub(crate) fn of(space: Space, need: Need, measure_files: impl FnOnce() -> Files) -> Self {
        let Space { free_bytes, segment_bytes, has_spare } = space;
        let free_bytes = free_bytes.unwrap_or(u64::MAX);
        let kept_bytes = need.tasks_bytes + 2 * segment_bytes;
        let is_tight = !has_spare || free_bytes < 2 * kept_bytes;
        let files = if is_tight { measure_files() } else { Files::default() };
        let free_bytes = free_bytes.saturating_add(files.unfinished_bytes);
        // A new task takes its size twice: in the log now, and in the next snapshot.
        let tasks_bytes_max = match free_bytes.checked_sub(kept_bytes) {
            Some(left_bytes) if has_spare => need.tasks_bytes + left_bytes / 2,
            _ => 0,
        };
        // The snapshot, the last segment and a spare one would stay.
        let would_free = files.bytes > kept_bytes + segment_bytes;
        let wants_snapshot = would_free && need.snapshot_bytes <= free_bytes;
        Self { tasks_bytes_max, free_bytes, has_spare, is_tight, wants_snapshot }
    }

    /// Whether new tasks are refused, beside tasks that have `tasks_bytes`.
    pub(crate) fn is_full(self, tasks_bytes: u64) -> bool {
        tasks_bytes + LARGE_TASK_BYTES > self.tasks_bytes_max
    }
}

/// The last known [`Room`], for callers. It orders no other memory.
#[derive(Debug)]
pub(crate) struct DiskLimit {
    tasks_bytes_max: AtomicU64,
    has_spare: AtomicBool,
    is_tight: AtomicBool,
}

impl Default for DiskLimit {
    fn default() -> Self {
        Self { tasks_bytes_max: u64::MAX.into(), has_spare: true.into(), is_tight: false.into() }
    }
}

impl DiskLimit {
    pub(crate) fn publish(&self, room: Room) {
        self.tasks_bytes_max.store(room.tasks_bytes_max, Relaxed);
        self.has_spare.store(room.has_spare, Relaxed);
        self.is_tight.store(room.is_tight, Relaxed);
    }

    pub(crate) fn is_tight(&self) -> bool {
        self.is_tight.load(Relaxed)
    }

    pub(crate) fn has_spare(&self) -> bool {
        self.has_spare.load(Relaxed)
    }

    /// Refuses new tasks with `new_bytes`, beside tasks that have `tasks_bytes`.
    pub(crate) fn admit_tasks(&self, tasks_bytes: u64, new_bytes: u64) -> Result<(), QueueError> {
        if tasks_bytes + new_bytes <= self.tasks_bytes_max.load(Relaxed) {
            return Ok(());
        }
        Err(QueueError::DiskFull(
            "the remaining space is kept so that tasks can end; free some, or cancel and prune tasks"
                .to_owned(),
        ))
    }

    /// Fails if new tasks are refused, as in [`Room::is_full`].
    pub(crate) fn check(&self, tasks_bytes: u64) -> Result<(), QueueError> {
        self.admit_tasks(tasks_bytes, LARGE_TASK_BYTES)
    }

    /// Refuses a large result, step or group of children while the log is in its last segment.
    pub(crate) fn admit_result(&self, bytes: usize) -> Result<(), QueueError> {
        if bytes as u64 <= SMALL_CHANGE_BYTES || self.has_spare() {
            return Ok(());
        }
        Err(QueueError::DiskFull(format!(
            "the remaining space is kept for changes of up to {SMALL_CHANGE_BYTES} bytes; renew the lease and try again"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// With 100 MiB of tasks and segments of 32 MiB.
    fn room(free_mib: u64, files_mib: u64, unfinished_mib: u64) -> Room {
        let space =
            Space { free_bytes: Some(free_mib * MIB), segment_bytes: 32 * MIB, has_spare: true };
        let need = Need { tasks_bytes: 100 * MIB, snapshot_bytes: 90 * MIB };
        let files = Files { bytes: files_mib * MIB, unfinished_bytes: unfinished_mib * MIB };
        Room::of(space, need, || files)
    }

    #[test]
    fn new_tasks_leave_room_for_a_snapshot_and_two_segments() {
        assert_eq!(room(184, 164, 0).tasks_bytes_max, 110 * MIB);
        assert!(!room(166, 164, 0).is_full(100 * MIB) && room(165, 164, 0).is_full(100 * MIB));
        assert_eq!(room(163, 164, 0).tasks_bytes_max, 0);
        // The snapshot that is being written is the one for which the room was kept.
        assert_eq!(room(104, 164, 80).tasks_bytes_max, 110 * MIB);
    }

    #[test]
    fn a_snapshot_is_wanted_if_the_disk_is_tight_and_it_fits_and_frees_something() {
        let wants = |free_mib, files_mib| room(free_mib, files_mib, 0).wants_snapshot;
        assert!(wants(327, 197) && wants(90, 197));
        assert!(!wants(328, 197) && !wants(89, 197) && !wants(327, 196));
    }

    #[test]
    fn a_quota_shows_as_a_missing_spare_segment() {
        let space = Space { free_bytes: Some(1 << 40), segment_bytes: MIB, has_spare: false };
        let limit = DiskLimit::default();
        limit.publish(Room::of(space, Need::of(&Table::default()), Files::default));
        assert!(limit.admit_tasks(0, 1).is_err() && limit.admit_result(1025).is_err());
        assert!(limit.admit_result(1024).is_ok());
    }
}
