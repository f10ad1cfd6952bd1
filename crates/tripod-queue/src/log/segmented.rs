//! The log on disk: a directory of segments; entries are appended to the last one.
//!
//! An opened log never appends to existing segments. The first append starts a new segment with a
//! higher epoch, and so does a truncation. Both take effect when that segment gets its name, and no
//! valid data is ever overwritten.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::preallocated::PreallocatedFiles;
use super::record::{HEADER_BYTES, RecordHeader};
use super::scan::{Scan, Segment, scan};
use super::segment::{self, RECORDS_START, Records, SegmentHeader};
use super::syncing::{SyncProgress, Syncing};
use super::{Batch, Damage, Log, LogError, Visit, pending};
use crate::disk::{Disk, DiskFile, FileLock, LockError, RealDisk};
use crate::room::{DiskFacts, DiskNeed, Files, Room};
use crate::snapshot;

/// The file that is locked while a log is open.
const LOCK: &str = "log.lock";

/// On a small disk, segments shrink so that at least this many fit.
const SEGMENTS_PER_DISK_MIN: u64 = 16;

/// The options of a log.
#[derive(Debug, Clone)]
pub(crate) struct LogOptions {
    /// The size of a segment file in bytes, at least 8 KiB; default: 32 MiB.
    ///
    /// On a small disk, a segment takes at most a sixteenth of the disk.
    ///
    /// A batch is never split across segments. A batch that is larger than `segment_bytes` gets a
    /// file of its own size.
    pub segment_bytes: u64,
}

impl Default for LogOptions {
    fn default() -> Self {
        Self { segment_bytes: 32 << 20 }
    }
}

/// A log stored as segment files in a directory.
///
/// The first entry of a new log has the index 1. An open log is locked against other processes.
#[derive(Debug)]
pub(crate) struct SegmentLog {
    disk: Arc<dyn Disk>,
    directory: PathBuf,
    /// The valid segments, oldest first.
    segments: Vec<Segment>,
    /// The file of the last segment, if this log has created it.
    active: Option<Arc<dyn DiskFile>>,
    preallocated: PreallocatedFiles,
    /// The epoch of the active segment, or of the next one after an opening or a truncation.
    epoch: u64,
    next: u64,
    progress: Arc<SyncProgress>,
    /// The lock on the directory. It is the last field, so that it is released after all writes.
    _lock: FileLock,
}

impl SegmentLog {
    /// Opens the log in `directory`, and creates both if necessary.
    ///
    /// Reads all entries once, to verify them. An incomplete write at the end that was never synced
    /// is removed.
    ///
    /// # Errors
    /// [`LogError::InUse`] while another process uses it, [`LogError::Damaged`] if a durable entry
    /// cannot be read, [`LogError::Newer`] if it has the format of a newer version, and
    /// [`LogError::Io`] if the directory cannot be read or written.
    pub(crate) fn open(directory: impl AsRef<Path>, options: LogOptions) -> Result<Self, LogError> {
        Self::open_on(Arc::new(RealDisk), directory.as_ref(), options, true)
    }

    /// Opens a log on any disk, with or without a thread that prepares files.
    pub(crate) fn open_on(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: LogOptions,
        in_background: bool,
    ) -> Result<Self, LogError> {
        let lock = lock(&*disk, directory)?;
        let found = scan(&*disk, directory, true)?;
        if let Some(damage) = found.damage {
            return Err(LogError::Damaged(damage));
        }
        remove_stale(&*disk, directory, &found)?;
        Self::from_scan(disk, directory, options, in_background, lock, found)
    }

    /// Continues after the last entry that the scan found.
    pub(super) fn from_scan(
        disk: Arc<dyn Disk>,
        directory: &Path,
        options: LogOptions,
        in_background: bool,
        lock: FileLock,
        found: Scan,
    ) -> Result<Self, LogError> {
        // Round down to a power of two, so that the segment size stays the same if the reported
        // size of the disk varies a little.
        let disk_bytes = disk.capacity(directory).map_or(u64::MAX, |it| it.total_bytes);
        let part_bytes = 1 << (disk_bytes / SEGMENTS_PER_DISK_MIN).max(1).ilog2();
        let segment_bytes = options.segment_bytes.min(part_bytes).max(2 * RECORDS_START);
        let mut preallocated =
            PreallocatedFiles::open(disk.clone(), directory, segment_bytes, in_background)?;
        preallocated.prepare();
        Ok(Self {
            disk,
            directory: directory.to_path_buf(),
            segments: found.segments,
            active: None,
            preallocated,
            epoch: found.epoch + 1,
            next: found.next,
            progress: Arc::new(SyncProgress::new(directory, found.next)),
            _lock: lock,
        })
    }

    /// Whether the active segment has space for `bytes`.
    pub(crate) fn has_room(&self, bytes: usize) -> bool {
        let Some(last) = self.segments.last().filter(|_| self.active.is_some()) else {
            return false;
        };
        last.end + bytes as u64 <= last.file_bytes
    }

    /// Ensures that records of this size can be appended.
    pub(crate) fn make_room(&mut self, bytes: usize) -> Result<(), LogError> {
        if self.has_room(bytes) {
            Ok(())
        } else {
            self.begin(SegmentHeader::new(self.next, self.epoch), bytes)
        }
    }

    /// Starts a segment with space for `bytes`. It supersedes all entries from its first index on
    /// in older epochs.
    pub(super) fn begin(&mut self, header: SegmentHeader, bytes: usize) -> Result<(), LogError> {
        // A new segment implies that all earlier entries are durable.
        self.sync()?;
        let file_bytes = RECORDS_START + bytes as u64;
        let is_forced = self.active.is_none() || header.key.epoch != self.epoch;
        let taken = match self.preallocated.take(file_bytes) {
            Err(error) if is_full(&error) && is_forced => self.take_smaller(file_bytes),
            taken => taken,
        };
        let spare = match taken {
            Err(error) if is_full(&error) => return Err(LogError::Full(error)),
            taken => self.progress.or_broken("create a file", taken)?,
        };
        // The new segment may replace this one, and Windows may refuse to replace an open file.
        self.active = None;
        let begun = self.write_header(&spare, header);
        let (file, len) = self.progress.or_broken("create a segment", begun)?;
        self.active = Some(file.into());
        let tidied = self.tidy(header);
        self.progress.or_broken("remove truncated entries", tidied)?;
        self.segments.push(Segment { header, end: RECORDS_START, file_bytes: len.max(file_bytes) });
        (self.next, self.epoch) = (header.first, header.key.epoch);
        self.progress.set_durable(header.first);
        self.preallocated.prepare();
        Ok(())
    }

    /// Creates a smaller file on a full disk, when the log must start a new segment although the
    /// last one is not full. The unused end of the last segment is freed first.
    fn take_smaller(&mut self, bytes: u64) -> io::Result<PathBuf> {
        if let Some(last) = self.segments.last_mut() {
            // Keep room for the end mark.
            let used_bytes = last.end + HEADER_BYTES as u64;
            if used_bytes < last.file_bytes {
                let path = segment::path(&self.directory, last.header.first);
                self.disk.open_to_write(&path)?.set_len(used_bytes)?;
                last.file_bytes = used_bytes;
            }
        }
        self.preallocated.take_smaller(bytes)
    }

    /// Measures what the disk has room for. If space is tight, removes all spare segments but one.
    pub(crate) fn room(&mut self, need: DiskNeed) -> Room {
        let space = DiskFacts {
            has_spare: self.preallocated.has_spare(),
            disk: self.disk.capacity(&self.directory),
            segment_bytes: self.preallocated.segment_bytes(),
        };
        Room::of(space, need, || {
            self.preallocated.drop_surplus();
            measure_files(&*self.disk, &self.directory)
        })
    }

    /// Removes the segments that a new one has superseded, and frees unused space at the end of the
    /// previous one.
    fn tidy(&mut self, new: SegmentHeader) -> io::Result<()> {
        let is_kept = |segment: &Segment| !new.is_start && segment.header.first < new.first;
        let hidden = self.segments.split_off(self.segments.partition_point(is_kept));
        // A segment with the same first entry had the same name, so it is already gone.
        for segment in hidden.iter().filter(|segment| segment.header.first != new.first) {
            let path = segment::path(&self.directory, segment.header.first);
            self.preallocated.recycle(&path, segment.file_bytes)?;
        }
        let Some(last) = self.segments.last_mut() else { return Ok(()) };
        if last.end < last.file_bytes / 2 {
            let path = segment::path(&self.directory, last.header.first);
            self.disk.open_to_write(&path)?.set_len(last.end)?;
            last.file_bytes = last.end;
        }
        Ok(())
    }

    /// Turns a preallocated file into a segment: its header is durable before it gets its name.
    fn write_header(
        &self,
        spare: &Path,
        header: SegmentHeader,
    ) -> io::Result<(Box<dyn DiskFile>, u64)> {
        let file = self.disk.open_to_write(spare)?;
        file.write_at(&header.encode(), 0)?;
        file.sync_data()?;
        self.disk.rename(spare, &segment::path(&self.directory, header.first))?;
        self.disk.sync_dir(&self.directory)?;
        let file_bytes = file.len()?;
        Ok((file, file_bytes))
    }
}

impl Log for SegmentLog {
    fn first(&self) -> u64 {
        self.segments.first().map_or(self.next, |segment| segment.header.first)
    }

    fn next(&self) -> u64 {
        self.next
    }

    fn append(&mut self, batch: &mut Batch) -> Result<(), LogError> {
        self.progress.usable()?;
        if batch.is_empty() {
            return Ok(());
        }
        self.make_room(batch.records.len())?;
        let (Some(file), Some(last)) = (&self.active, self.segments.last_mut()) else {
            unreachable!("a segment was begun");
        };
        let records = batch.seal(last.header.key, self.next, self.progress.durable());
        let written = file.write_at(records, last.end);
        last.end += records.len() as u64;
        self.progress.or_broken("write an entry", written)?;
        self.next += batch.len() as u64;
        batch.clear();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), LogError> {
        self.begin_sync()?.finish()
    }

    fn begin_sync(&mut self) -> Result<Syncing, LogError> {
        self.progress.usable()?;
        let file = self.active.as_ref().filter(|_| self.progress.durable() < self.next);
        let begin = |file| Syncing::new(Arc::clone(file), Arc::clone(&self.progress), self.next);
        Ok(file.map(begin).unwrap_or_default())
    }

    fn read(&mut self, from: u64, visit: Visit<'_>) -> Result<(), LogError> {
        if from < self.first() {
            return Err(LogError::Released { index: from, first: self.first() });
        }
        for (place, segment) in self.segments.iter().enumerate() {
            let until = self.segments.get(place + 1).map_or(self.next, |next| next.header.first);
            if from < until {
                self.read_segment(segment.header, from..until, visit)?;
            }
        }
        Ok(())
    }

    fn truncate(&mut self, from: u64) -> Result<(), LogError> {
        self.progress.usable()?;
        let from = from.max(self.first());
        if from >= self.next {
            return Ok(());
        }
        self.begin(SegmentHeader::new(from, self.epoch + 1), 0)
    }

    fn restart(&mut self, next: u64) -> Result<(), LogError> {
        self.progress.usable()?;
        let header = SegmentHeader::new(next, self.epoch + 1);
        self.begin(SegmentHeader { is_start: true, ..header }, 0)
    }

    fn release(&mut self, before: u64) -> Result<(), LogError> {
        self.progress.usable()?;
        // The last segment stays, because it determines the next index.
        while self.segments.get(1).is_some_and(|second| second.header.first <= before) {
            let oldest = self.segments.remove(0);
            let path = segment::path(&self.directory, oldest.header.first);
            let recycled = self.preallocated.recycle(&path, oldest.file_bytes);
            self.progress.or_broken("release a segment", recycled)?;
        }
        Ok(())
    }
}

impl SegmentLog {
    /// Reads the entries of a segment that are in `range`.
    fn read_segment(
        &self,
        header: SegmentHeader,
        range: Range<u64>,
        visit: Visit<'_>,
    ) -> Result<(), LogError> {
        let path = segment::path(&self.directory, header.first);
        let mut records = Records::open(&*self.disk, &path, header)?;
        while records.index < range.end {
            let offset = records.offset;
            let index = records.index;
            match records.next()? {
                Some(entry) if entry.index >= range.start => visit(entry.index, entry.body)?,
                Some(_) => {}
                None => return Err(self.damaged(path, offset, index)),
            }
        }
        Ok(())
    }

    /// Creates the error for damage that a read has found. Scans the log again, to count the later
    /// entries that are intact.
    fn damaged(&self, file: PathBuf, offset: u64, index: u64) -> LogError {
        let found = scan(&*self.disk, &self.directory, false).ok().and_then(|found| found.damage);
        LogError::Damaged(found.unwrap_or(Damage { file, offset, index, intact_after: 0 }))
    }

    /// Writes an end mark after the last entry, so that later damage to that entry can be
    /// distinguished from an incomplete write.
    fn mark_end(&self) -> Option<()> {
        let file = self.active.as_ref()?;
        let last = self.segments.last()?;
        let mut mark = [0; HEADER_BYTES];
        RecordHeader::mark(self.next, pending(self.next, self.progress.durable()))
            .write(last.header.key, &mut mark);
        file.write_at(&mark, last.end).ok()
    }
}

impl Drop for SegmentLog {
    fn drop(&mut self) {
        if !self.progress.has_failed() {
            // An error can be ignored: without the mark, the log is in the same state as after a
            // power failure.
            let _ = self.mark_end();
        }
    }
}

/// Locks a directory for this process, and creates it if necessary.
pub(crate) fn lock(disk: &dyn Disk, directory: &Path) -> Result<FileLock, LogError> {
    let denied = |error: io::Error| {
        let text = format!("cannot write to the log's directory {}: {error}", directory.display());
        LogError::Io(io::Error::new(error.kind(), text))
    };
    disk.create_dir(directory).map_err(denied)?;
    let lock = disk.lock(&directory.join(LOCK)).map_err(|error| match error {
        LockError::Io(error) => denied(error),
        LockError::Held(holder) => {
            let holder = match holder.trim() {
                "" => "another process".into(),
                number => format!("process {number}"),
            };
            LogError::InUse { directory: directory.to_path_buf(), holder }
        }
    })?;
    // A killed process may have renamed a file without syncing the directory. The rename must be
    // durable before the file is overwritten for a new segment.
    disk.sync_dir(directory).map_err(denied)?;
    Ok(lock)
}

/// Removes files left by an interrupted truncation.
fn remove_stale(disk: &dyn Disk, directory: &Path, found: &Scan) -> io::Result<()> {
    for path in &found.stale {
        disk.remove(path)?;
    }
    if found.stale.is_empty() { Ok(()) } else { disk.sync_dir(directory) }
}

/// Adds up the segments and snapshots of a directory, as far as they can be read.
fn measure_files(disk: &dyn Disk, directory: &Path) -> Files {
    let mut files = Files::default();
    for name in disk.list(directory).unwrap_or_default() {
        let sum = if snapshot::is_unfinished(&name) {
            &mut files.unfinished_bytes
        } else if name.ends_with(".tql") || name.ends_with(".tqs") {
            &mut files.bytes
        } else {
            continue;
        };
        *sum += disk.open_to_read(&directory.join(name)).and_then(|file| file.len()).unwrap_or(0);
    }
    files
}

pub(crate) fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}
