//! The files that a command has written to a tmpfs, such as `/dev/shm`. They take memory, but no
//! process shows it.
//!
//! As in the kernel, such a file counts for its writer, and not for its readers. The command's open
//! and mapped files are looked at only when the shared memory of the machine has changed. A file
//! that is open only between two looks goes unseen.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use crate::capacity;
use crate::host::is_gvisor;
use crate::kernel_file;
use crate::mounts::is_in_tmpfs;
use crate::process::open_files::{self, Access};
use crate::process::table::{Mapping, Process};

/// A smaller change of the machine's shared memory is not worth a look.
const STEP_BYTES: u64 = 1 << 20;
/// All commands use one reading of the machine for this long.
const READ_EVERY: Duration = Duration::from_millis(5);
/// After a look, the next one waits this many times as long as it took.
const LOOK_PAUSE_FACTOR: u32 = 20;
/// The times of files come from a clock that is up to one tick of the kernel behind.
const CLOCK_TICK: Duration = Duration::from_millis(10);

/// The device and the inode of a file.
type Identity = (u64, u64);

#[derive(Debug)]
pub(super) struct TmpfsFiles {
    began: SystemTime,
    files: BTreeMap<Identity, File>,
    /// The shared memory of the machine at the last look.
    machine_bytes: Option<u64>,
    /// The least shared memory that the machine has had since the command began.
    lowest_bytes: u64,
    due: Option<Instant>,
    bytes: u64,
}

#[derive(Debug)]
struct File {
    /// For a file without a name, this is the link of its descriptor.
    path: PathBuf,
    /// The part of the file that others have written.
    earlier_bytes: u64,
}

/// A file that a process could write to.
struct Sighting {
    path: PathBuf,
    /// How far the process has filled the file from its beginning, if it only writes.
    filled_len: Option<u64>,
}

impl TmpfsFiles {
    pub(super) fn new() -> Self {
        let began = SystemTime::now() - CLOCK_TICK;
        let files = BTreeMap::new();
        Self { began, files, machine_bytes: None, lowest_bytes: u64::MAX, due: None, bytes: 0 }
    }

    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Looks at the files of the `processes`, if they may have changed.
    pub(super) fn update(&mut self, processes: &[Process], now: Instant) {
        let Some(machine_bytes) = machine_shared_bytes(now) else { return };
        let earlier_bytes = *self.machine_bytes.get_or_insert(machine_bytes);
        self.lowest_bytes = self.lowest_bytes.min(machine_bytes);
        if machine_bytes.abs_diff(earlier_bytes) > STEP_BYTES
            && self.due.is_none_or(|due| now >= due)
        {
            let began = Instant::now();
            self.look(processes);
            // gVisor tells neither the holes nor the age of a file, but the command has written no
            // more than all have.
            if is_gvisor() {
                self.bytes = self.bytes.min(machine_bytes - self.lowest_bytes);
            }
            self.machine_bytes = Some(machine_bytes);
            self.due = Some(now + began.elapsed() * LOOK_PAUSE_FACTOR);
        }
    }

    fn look(&mut self, processes: &[Process]) {
        // A mapped file without a name is the shared memory of its process, and counts there.
        let mut unnamed = BTreeSet::new();
        for process in processes {
            let maps = kernel_file::read(format!("/proc/{}/maps", process.pid)).unwrap_or_default();
            for mapping in maps.lines().filter_map(Mapping::parse).filter(|it| it.is_shared) {
                if !mapping.is_of_named_file() {
                    unnamed.insert(mapping.inode);
                } else if mapping.is_writable && is_in_tmpfs(mapping.name.as_ref()) {
                    self.note(Sighting { path: mapping.name.into(), filled_len: None });
                }
            }
            written_files(process.pid).for_each(|sighting| self.note(sighting));
        }
        self.bytes = 0;
        self.files.retain(|identity, file| {
            let Some(metadata) =
                file.path.metadata().ok().filter(|it| identity_of(it) == *identity)
            else {
                claimed().remove(identity);
                return false;
            };
            file.earlier_bytes = file.earlier_bytes.min(bytes_of(&metadata));
            if metadata.nlink() > 0 || !unnamed.contains(&metadata.ino()) {
                self.bytes += bytes_of(&metadata) - file.earlier_bytes;
            }
            true
        });
    }

    fn note(&mut self, Sighting { path, filled_len }: Sighting) {
        let Some(metadata) = path.metadata().ok().filter(Metadata::is_file) else { return };
        if let Some(file) = self.files.get_mut(&identity_of(&metadata)) {
            file.path = path;
        } else if claimed().insert(identity_of(&metadata)) {
            let is_new = is_gvisor() || metadata.created().is_ok_and(|time| time >= self.began);
            let own_bytes = if is_new { u64::MAX } else { filled_len.unwrap_or(0) };
            let earlier_bytes = bytes_of(&metadata).saturating_sub(own_bytes);
            self.files.insert(identity_of(&metadata), File { path, earlier_bytes });
        }
    }
}

impl Drop for TmpfsFiles {
    fn drop(&mut self) {
        self.files.keys().for_each(|identity| _ = claimed().remove(identity));
    }
}

/// The files that count for some command of this process. If several write one file, it counts for
/// the first.
fn claimed() -> MutexGuard<'static, BTreeSet<Identity>> {
    static CLAIMED: Mutex<BTreeSet<Identity>> = Mutex::new(BTreeSet::new());
    CLAIMED.lock().unwrap_or_else(PoisonError::into_inner)
}

fn written_files(pid: i32) -> impl Iterator<Item = Sighting> {
    let files = open_files::matching(pid, is_in_tmpfs).into_iter();
    files.filter(|file| file.access != Access::Read).map(move |file| Sighting {
        filled_len: (file.access == Access::Write).then_some(file.position),
        path: match open_files::is_deleted(&file.path) {
            true => format!("/proc/{pid}/fd/{}", file.descriptor).into(),
            false => file.path,
        },
    })
}

fn machine_shared_bytes(now: Instant) -> Option<u64> {
    thread_local!(static LAST: Cell<Option<(Instant, Option<u64>)>> = const { Cell::new(None) });
    let read = || (now, capacity::machine_without_delay().map(|it| it.shared_bytes));
    let (time, bytes) =
        LAST.get().filter(|(time, _)| now < *time + READ_EVERY).unwrap_or_else(read);
    LAST.set(Some((time, bytes)));
    bytes
}

fn identity_of(file: &Metadata) -> Identity {
    (file.dev(), file.ino())
}

/// A file can have holes, which take no memory.
fn bytes_of(file: &Metadata) -> u64 {
    if is_gvisor() { file.len() } else { file.blocks() * 512 }
}
