//! Stores what the tasks of workers print, within one bound for all tasks.
//!
//! A file has a piece without gaps of the output of one lease, and its name says which. The empty
//! file `deleted.N.M` says up to which task output was deleted to make room: `N` for tasks that had
//! succeeded, and `M` for the others.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use serde::{Deserialize, Serialize};
use tripod_os::private::{self, FILE_MODE};

#[cfg(test)]
mod tests;

pub(crate) const BYTES_MAX: u64 = 512 << 20;
/// A file counts with whole blocks, which also bounds the number of files.
const BLOCK_BYTES: u64 = 4 << 10;
const PART_BYTES: u64 = 256 << 10;
const DELETED: &str = "deleted";

/// A position in the output of a task. Later leases have larger tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct Position {
    pub(crate) task: u64,
    pub(crate) token: u64,
    pub(crate) from: u64,
}

/// Which start of its task a lease is, and which attempt. Both count from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StartNumbers {
    pub(crate) start: u64,
    pub(crate) attempt: u64,
}

/// Where some bytes of output belong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    pub(crate) position: Position,
    pub(crate) numbers: StartNumbers,
}

/// The highest IDs of the tasks that have lost output for lack of room.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Deleted {
    succeeded: u64,
    other: u64,
}

/// All methods block.
#[derive(Debug)]
pub(crate) struct WorkerOutput {
    folder: PathBuf,
    bytes_max: u64,
    /// Read from the folder at the first use, so that it does not delay the server's start.
    index: OnceLock<Mutex<Index>>,
}

#[derive(Debug, Default)]
struct Index {
    /// The length of each file.
    files: BTreeMap<Position, (StartNumbers, u64)>,
    bytes: u64,
    deleted: Deleted,
}

impl Deleted {
    pub(crate) fn may_include(self, task: u64, has_succeeded: bool) -> bool {
        task <= self.other || (has_succeeded && task <= self.succeeded)
    }
}

fn on_disk(len: u64) -> u64 {
    len.next_multiple_of(BLOCK_BYTES)
}

impl Index {
    fn set(&mut self, Place { position, numbers }: Place, len: u64) {
        let old = self.files.insert(position, (numbers, len));
        self.bytes = self.bytes + on_disk(len) - old.map_or(0, |(_, len)| on_disk(len));
    }

    /// The last file of the same lease that begins at `position` or before it, and its end.
    fn before(&self, position: Position) -> Option<(Place, u64)> {
        let (&position, &(numbers, len)) =
            self.files.range(Position { from: 0, ..position }..=position).next_back()?;
        Some((Place { position, numbers }, position.from + len))
    }
}

impl WorkerOutput {
    pub(crate) fn new(folder: PathBuf, bytes_max: u64) -> Self {
        Self { folder, bytes_max, index: OnceLock::new() }
    }

    fn index(&self) -> MutexGuard<'_, Index> {
        let index = self.index.get_or_init(|| Mutex::new(self.read_index()));
        index.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn read_index(&self) -> Index {
        let mut index = Index::default();
        for entry in fs::read_dir(&self.folder).into_iter().flatten().flatten() {
            let name = entry.file_name().to_string_lossy().into_owned();
            let Ok(file) = entry.metadata() else { continue };
            let numbers = Vec::from_iter(name.split('.').filter_map(|part| part.parse().ok()));
            match numbers[..] {
                [succeeded, other] if name.starts_with(DELETED) => {
                    index.deleted = Deleted { succeeded, other };
                }
                [task, token, start, attempt, from] => {
                    let numbers = StartNumbers { start, attempt };
                    index.set(
                        Place { position: Position { task, token, from }, numbers },
                        file.len(),
                    );
                }
                _ => {}
            }
        }
        index
    }

    fn path(&self, place: Place) -> PathBuf {
        let Position { task, token, from } = place.position;
        let StartNumbers { start, attempt } = place.numbers;
        self.folder.join(format!("{task}.{token}.{start}.{attempt}.{from}"))
    }

    /// Stores `bytes`, and deletes the oldest output if that exceeds the bound.
    pub(crate) fn write(
        &self,
        place: Place,
        bytes: &[u8],
        has_succeeded: impl Fn(u64) -> bool,
    ) -> io::Result<()> {
        let mut index = self.index();
        if index.files.is_empty() {
            private::create_folders(&self.folder)?;
        }
        let from = place.position.from;
        let continued = index.before(place.position).filter(|(_, end)| *end >= from);
        let (first, end) = continued.unwrap_or((place, from));
        let Some(new) = bytes.get((end - from) as usize..).filter(|new| !new.is_empty()) else {
            return Ok(());
        };
        let len = end - first.position.from;
        let mut options = File::options();
        let file = options.write(true).create(true).mode(FILE_MODE).open(self.path(first))?;
        let written = file.write_all_at(new, len);
        index.set(first, if written.is_ok() { len + new.len() as u64 } else { len });
        if index.bytes > self.bytes_max {
            // Make room for many writes, since the search passes all failed tasks.
            self.shrink(&mut index, self.bytes_max / 16 * 15, has_succeeded);
        }
        written
    }

    /// Notes that some output of `task` was not stored.
    pub(crate) fn note_loss(&self, task: u64) {
        let mut index = self.index();
        let deleted = Deleted { other: index.deleted.other.max(task), ..index.deleted };
        self.set_deleted(&mut index, deleted);
    }

    fn set_deleted(&self, index: &mut Index, deleted: Deleted) {
        let path =
            |it: Deleted| self.folder.join(format!("{DELETED}.{}.{}", it.succeeded, it.other));
        let old = std::mem::replace(&mut index.deleted, deleted);
        if old != deleted && fs::rename(path(old), path(deleted)).is_err() {
            // If the disk has no room even for a name, only this process knows of the loss.
            let _ =
                private::create_folders(&self.folder).and_then(|()| File::create(path(deleted)));
        }
    }

    /// Reads the first bytes of the task's output at `position` or after it.
    pub(crate) fn read(&self, position: Position) -> io::Result<Option<(Place, Vec<u8>)>> {
        let index = self.index();
        let within = index.before(position).filter(|(_, end)| *end > position.from);
        let next = || {
            let (&next, _) = index.files.range(position..).find(|(_, (_, len))| *len > 0)?;
            index.before(next).filter(|_| next.task == position.task)
        };
        let Some((first, end)) = within.or_else(next) else { return Ok(None) };
        let position = position.max(first.position);
        let mut bytes = vec![0; PART_BYTES.min(end - position.from) as usize];
        let file = File::open(self.path(first))?;
        file.read_exact_at(&mut bytes, position.from - first.position.from)?;
        Ok(Some((Place { position, ..first }, bytes)))
    }

    pub(crate) fn deleted(&self) -> Deleted {
        self.index().deleted
    }

    /// Deletes the older half of the output.
    pub(crate) fn halve(&self, has_succeeded: impl Fn(u64) -> bool) {
        let mut index = self.index();
        let bytes = index.bytes / 2;
        self.shrink(&mut index, bytes, has_succeeded);
    }

    /// Deletes the output of the oldest tasks that have succeeded, and then that of the others.
    fn shrink(&self, index: &mut Index, bytes: u64, has_succeeded: impl Fn(u64) -> bool) {
        let mut deleted = index.deleted;
        for (highest, spares_others) in
            [(&mut deleted.succeeded, true), (&mut deleted.other, false)]
        {
            self.remove(index, bytes, |task| {
                let goes = !spares_others || has_succeeded(task);
                *highest = (*highest).max(if goes { task } else { 0 });
                goes
            });
        }
        self.set_deleted(index, deleted);
    }

    /// Deletes the output of the tasks that no longer exist.
    pub(crate) fn sweep(&self, is_gone: impl Fn(u64) -> bool) {
        // Ask first, since writers would have to wait for that.
        let mut gone = Vec::from_iter(self.index().files.keys().map(|position| position.task));
        gone.retain(|task| is_gone(*task));
        self.remove(&mut self.index(), 0, |task| gone.binary_search(&task).is_ok());
    }

    /// Deletes the files of the tasks for which `goes` holds, until only `bytes` are left.
    fn remove(&self, index: &mut Index, bytes: u64, mut goes: impl FnMut(u64) -> bool) {
        let left = &mut index.bytes;
        index.files.retain(|&position, &mut (numbers, len)| {
            let is_removed = *left > bytes && goes(position.task);
            if is_removed {
                *left -= on_disk(len);
                if let Err(error) = fs::remove_file(self.path(Place { position, numbers })) {
                    tracing::warn!(%error, "cannot remove old output of a task");
                }
            }
            !is_removed
        });
    }
}
