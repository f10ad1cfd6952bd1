//! How the queue keeps room on its disk, so that work can always end.
//!
//! The queue frees space by writing a snapshot and dropping the log before it, and that takes space
//! too. As the disk fills, it takes these steps. The example has 100 MiB of tasks, and segments of
//! 32 MiB.
//!
//! | free space | example | the queue |
//! |---|---|---|
//! | below twice the next line: *tight* | 456 MiB | writes a snapshot as soon as that frees something, and keeps no older one |
//! | below the tasks and four segments | 228 MiB | refuses new tasks |
//! | below the tasks and a segment and a quarter | 140 MiB | refuses large results, so that the next snapshot still fits |
//!
//! If the queue's own files take most of the disk, the queue also forgets ended tasks early. A
//! backlog can then drain, however large its results are.
//!
//! Another program can take the free space at any time. To guard against that, the log owns a spare
//! segment. Large results are accepted until the log begins this last segment, which is then kept
//! for small changes.
//!
//! As with [memory](crate::memory), callers check the room before they send a change, so a refusal
//! never enters the log.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use tripod_os::disk::DiskCapacity;

use crate::command::Action;
use crate::error::QueueError;
use crate::table::{TASK_BYTES, Table};

/// A result of up to this size is stored as long as the log has any room.
const SMALL_CHANGE_BYTES: u64 = 1 << 10;

/// The disk counts as full once it has no room for a task of this size.
const LARGE_TASK_BYTES: u64 = 1 << 20;

/// The bytes that a task takes in a snapshot, without its texts.
const STORED_TASK_BYTES: u64 = 64;

/// The disk space that the tasks need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskNeed {
    /// The memory of all tasks. It is roughly the size of a snapshot plus the log entries that will
    /// lease and end the tasks.
    pub(crate) tasks_bytes: u64,
    pub(crate) snapshot_bytes: u64,
}

impl DiskNeed {
    pub(crate) fn of(table: &Table) -> Self {
        let in_memory_only = table.len() as u64 * (TASK_BYTES - STORED_TASK_BYTES);
        let tasks_bytes = table.bytes();
        Self { tasks_bytes, snapshot_bytes: tasks_bytes.saturating_sub(in_memory_only) }
    }
}

/// The known facts about the disk of a log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskFacts {
    /// The size and free space of the disk; `None` if the system does not report them.
    pub(crate) disk: Option<DiskCapacity>,
    pub(crate) segment_bytes: u64,
    pub(crate) has_spare: bool,
}

/// The size of the files that a snapshot can replace.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Files {
    /// The total size of segments, spare segments and snapshots.
    pub(crate) bytes: u64,
    /// The size of any snapshot that is being written, or that a crash has left unfinished.
    pub(crate) unfinished_bytes: u64,
}

/// What a disk has room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Room {
    /// New tasks are accepted as long as the memory of all tasks stays within this limit.
    pub(crate) tasks_bytes_max: u64,
    /// Ended tasks are forgotten early while the memory of all tasks exceeds this size, but
    /// `history_bytes_min` of them stay.
    pub(crate) forgets_above_bytes: u64,
    pub(crate) history_bytes_min: u64,
    pub(crate) free_bytes: u64,
    pub(crate) takes_large_results: bool,
    pub(crate) is_tight: bool,
    /// Whether the disk is tight, and a snapshot would fit and free something.
    pub(crate) wants_snapshot: bool,
}

impl Room {
    #[cfg(any(test, feature = "cluster"))]
    pub(crate) const PLENTY: Self = Self {
        tasks_bytes_max: u64::MAX,
        forgets_above_bytes: u64::MAX,
        history_bytes_min: 0,
        free_bytes: u64::MAX,
        takes_large_results: true,
        is_tight: false,
        wants_snapshot: false,
    };

    /// Works out what a disk has room for. Calls `measure_files` only if space is tight.
    pub(crate) fn of(
        space: DiskFacts,
        need: DiskNeed,
        measure_files: impl FnOnce() -> Files,
    ) -> Self {
        let DiskFacts { disk, segment_bytes, has_spare } = space;
        let free_bytes = disk.map_or(u64::MAX, |disk| disk.free_bytes);
        let kept_bytes = need.tasks_bytes + 4 * segment_bytes;
        let is_tight = !has_spare || free_bytes < 2 * kept_bytes;
        let files = if is_tight { measure_files() } else { Files::default() };
        let free_bytes = free_bytes.saturating_add(files.unfinished_bytes);
        // A new task takes its size twice: in the log now, and in the next snapshot.
        let tasks_bytes_max = match free_bytes.checked_sub(kept_bytes) {
            Some(left_bytes) if has_spare => need.tasks_bytes + left_bytes / 2,
            _ => 0,
        };
        // The log itself leaves half a segment free, so less means that another program has taken
        // the rest.
        let is_taken_by_others = free_bytes < segment_bytes / 2;
        let leaves_snapshot = free_bytes >= need.tasks_bytes + segment_bytes + segment_bytes / 4;
        // A new snapshot frees nothing below this size, since the snapshot itself, the last segment
        // and a spare segment stay.
        let files_bytes_max = need.tasks_bytes + 2 * segment_bytes + segment_bytes / 2;
        let is_own_disk = is_tight
            && disk
                .is_some_and(|it| 2 * files.bytes >= it.total_bytes.saturating_sub(it.free_bytes));
        // The largest size of all tasks at which two snapshots and seven segments fit. An eighth of
        // that size is left to new tasks.
        let fitting_bytes =
            free_bytes.saturating_add(files.bytes).saturating_sub(7 * segment_bytes) / 2;
        Self {
            tasks_bytes_max,
            forgets_above_bytes: if is_own_disk {
                fitting_bytes - fitting_bytes / 8
            } else {
                u64::MAX
            },
            history_bytes_min: segment_bytes / 2,
            free_bytes,
            takes_large_results: has_spare && (leaves_snapshot || is_taken_by_others),
            is_tight,
            wants_snapshot: files.bytes > files_bytes_max && need.snapshot_bytes <= free_bytes,
        }
    }

    /// Whether new tasks are refused, given that the existing tasks take `tasks_bytes`.
    #[cfg(any(test, feature = "cluster"))]
    pub(crate) fn is_full(self, tasks_bytes: u64) -> bool {
        tasks_bytes + LARGE_TASK_BYTES > self.tasks_bytes_max
    }
}

/// The last known [`Room`], for callers. It orders no other memory.
#[derive(Debug)]
pub(crate) struct DiskLimit {
    tasks_bytes_max: AtomicU64,
    forgets_above_bytes: AtomicU64,
    history_bytes_min: AtomicU64,
    takes_large_results: AtomicBool,
    is_tight: AtomicBool,
}

impl Default for DiskLimit {
    fn default() -> Self {
        Self {
            tasks_bytes_max: u64::MAX.into(),
            forgets_above_bytes: u64::MAX.into(),
            history_bytes_min: 0.into(),
            takes_large_results: true.into(),
            is_tight: false.into(),
        }
    }
}

impl DiskLimit {
    pub(crate) fn publish(&self, room: Room) {
        self.tasks_bytes_max.store(room.tasks_bytes_max, Relaxed);
        self.history_bytes_min.store(room.history_bytes_min, Relaxed);
        self.forgets_above_bytes.store(room.forgets_above_bytes, Relaxed);
        self.takes_large_results.store(room.takes_large_results, Relaxed);
        self.is_tight.store(room.is_tight, Relaxed);
    }

    pub(crate) fn is_tight(&self) -> bool {
        self.is_tight.load(Relaxed)
    }

    pub(crate) fn takes_large_results(&self) -> bool {
        self.takes_large_results.load(Relaxed)
    }

    /// Returns the action that makes the next snapshot smaller, if the disk requires that. The
    /// action removes the oldest tasks that succeeded or were cancelled.
    pub(crate) fn shed_action(&self, table: &Table) -> Option<Action> {
        let over_bytes = table.bytes().saturating_sub(self.forgets_above_bytes.load(Relaxed));
        let spare_bytes =
            table.history_bytes().saturating_sub(self.history_bytes_min.load(Relaxed));
        let tasks = table.oldest_history(over_bytes.min(spare_bytes));
        (!tasks.is_empty()).then_some(Action::Shed { tasks })
    }

    /// Refuses new tasks of `new_bytes` if the disk has no room for them, given that the existing
    /// tasks take `tasks_bytes`.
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

    /// Refuses a large result, step or group of children that would take the room for a snapshot or
    /// for small changes.
    pub(crate) fn admit_result(&self, bytes: usize) -> Result<(), QueueError> {
        if bytes as u64 <= SMALL_CHANGE_BYTES || self.takes_large_results() {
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
        let disk = Some(DiskCapacity { total_bytes: 600 * MIB, free_bytes: free_mib * MIB });
        let space = DiskFacts { disk, segment_bytes: 32 * MIB, has_spare: true };
        let need = DiskNeed { tasks_bytes: 100 * MIB, snapshot_bytes: 90 * MIB };
        let files = Files { bytes: files_mib * MIB, unfinished_bytes: unfinished_mib * MIB };
        Room::of(space, need, || files)
    }

    #[test]
    fn new_tasks_leave_room_for_a_snapshot_and_four_segments() {
        assert_eq!(room(248, 164, 0).tasks_bytes_max, 110 * MIB);
        assert!(!room(230, 164, 0).is_full(100 * MIB) && room(229, 164, 0).is_full(100 * MIB));
        assert_eq!(room(227, 164, 0).tasks_bytes_max, 0);
        // The snapshot that is being written is the one for which the room was kept.
        assert_eq!(room(168, 164, 80).tasks_bytes_max, 110 * MIB);
    }

    #[test]
    fn a_snapshot_is_wanted_if_the_disk_is_tight_and_it_fits_and_frees_something() {
        let wants = |free_mib, files_mib| room(free_mib, files_mib, 0).wants_snapshot;
        assert!(wants(455, 181) && wants(90, 181));
        assert!(!wants(456, 181) && !wants(89, 181) && !wants(455, 180));
    }

    #[test]
    fn large_results_leave_room_for_a_snapshot_unless_another_program_has_taken_it() {
        let takes = [140, 139, 16, 15].map(|free_mib| room(free_mib, 164, 0).takes_large_results);
        assert_eq!(takes, [true, false, false, true]);
    }

    #[test]
    fn ended_tasks_are_forgotten_only_on_a_disk_that_is_mostly_the_queue_s_own() {
        assert_eq!(room(200, 344, 0).forgets_above_bytes, 140 * MIB);
        assert_eq!(room(0, 164, 0).forgets_above_bytes, u64::MAX);
    }

    #[test]
    fn a_quota_shows_as_a_missing_spare_segment() {
        let disk = Some(DiskCapacity { total_bytes: 1 << 41, free_bytes: 1 << 40 });
        let space = DiskFacts { disk, segment_bytes: MIB, has_spare: false };
        let limit = DiskLimit::default();
        limit.publish(Room::of(space, DiskNeed::of(&Table::default()), Files::default));
        assert!(limit.admit_tasks(0, 1).is_err() && limit.admit_result(1025).is_err());
        assert!(limit.admit_result(1024).is_ok());
    }
}
