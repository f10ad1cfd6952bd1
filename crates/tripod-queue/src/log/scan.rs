//! Scans the directory of a log without changing anything.
//!
//! Which segments are valid: segments are sorted by first index. A truncation starts a new segment
//! with a higher epoch, so a segment with a lower epoch than an earlier one is obsolete. Each valid
//! segment ends at the first index of the next one. `Log::restart` marks its new segment, and no
//! earlier segment is valid.
//!
//! What counts as damage: the first index of a segment proves that all earlier entries were
//! durable. In the last segment, each record proves that the entries before it were durable, except
//! those that it counts as pending. A missing entry without such a proof was never acknowledged, so
//! the log ends there.

use std::io;
use std::path::{Path, PathBuf};

use super::segment::{self, NoHeader, Records, SegmentHeader};
use super::{Damage, LogError};
use crate::disk::Disk;

/// The result of a scan.
#[derive(Debug, Default)]
pub(super) struct Scan {
    /// The valid segments, up to the first damaged one.
    pub(super) segments: Vec<Segment>,
    /// Obsolete segments after a truncation.
    pub(super) stale: Vec<PathBuf>,
    /// The index after the last valid entry.
    pub(super) next: u64,
    /// The highest epoch of a segment; 0 if there is none.
    pub(super) epoch: u64,
    pub(super) torn: Option<TornTail>,
    pub(super) damage: Option<Damage>,
}

/// A valid segment.
#[derive(Debug, Clone, Copy)]
pub(super) struct Segment {
    pub(super) header: SegmentHeader,
    /// The end of its last valid entry.
    pub(super) end: u64,
    /// The length of the file.
    pub(super) file_bytes: u64,
}

/// An incomplete write at the end of a log: the machine stopped before it was synced, so it is not
/// valid.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct TornTail {
    /// The file.
    pub file: PathBuf,
    /// The position in the file, in bytes.
    pub offset: u64,
    /// The number of complete entries in the incomplete write.
    pub entries: u64,
}

/// A file with the name of a segment.
struct SegmentFile {
    first: u64,
    path: PathBuf,
    header: Result<SegmentHeader, NoHeader>,
}

/// Scans all files of `directory`. With `settle`, cached data is first written to the medium and
/// then read from there.
pub(super) fn scan(disk: &dyn Disk, directory: &Path, settle: bool) -> Result<Scan, LogError> {
    let mut scan = Scan { next: 1, ..Scan::default() };
    let mut found = Vec::new();
    for file in headers(disk, directory)? {
        let is_start = file.header.is_ok_and(|header| header.is_start);
        let epoch = file.header.map_or(scan.epoch, |header| header.key.epoch);
        if epoch < scan.epoch {
            scan.stale.push(file.path);
        } else {
            scan.epoch = epoch;
            if is_start {
                scan.stale.extend(found.drain(..).map(|file: SegmentFile| file.path));
            }
            found.push(file);
        }
    }
    for (place, file) in found.iter().enumerate() {
        let until = found.get(place + 1).map(|next| next.first);
        if until.is_none() && settle {
            settle_file(disk, &file.path)?;
        }
        scan.add(disk, file, until)?;
        if let Some(damage) = &mut scan.damage {
            damage.intact_after += count_intact(disk, &found[place + 1..])?;
            break;
        }
    }
    Ok(scan)
}

/// The segments, sorted by first index.
fn headers(disk: &dyn Disk, directory: &Path) -> Result<Vec<SegmentFile>, LogError> {
    let names = disk.list(directory)?;
    let mut firsts: Vec<u64> = names.iter().filter_map(|name| segment::first_of(name)).collect();
    firsts.sort_unstable();
    let mut found = Vec::with_capacity(firsts.len());
    for first in firsts {
        let path = segment::path(directory, first);
        let header = SegmentHeader::read(&*disk.open_to_read(&path)?)?;
        segment::refuse_newer(&path, &header)?;
        let header = header.and_then(|header| {
            if header.first == first { Ok(header) } else { Err(NoHeader::Damaged) }
        });
        found.push(SegmentFile { first, path, header });
    }
    Ok(found)
}

/// Syncs a file and drops its cached pages, so that it is read from the medium. After a failed
/// sync, the system may keep pages in memory that never reached the medium, and treat them as
/// clean. Entries that exist only in such pages are not valid.
fn settle_file(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    // Windows syncs only files that are open for writing.
    let file = disk.open_to_write(path)?;
    file.sync_data()?;
    file.forget()
}

impl Scan {
    /// Reads a segment that ends before `until`, or the last one.
    fn add(&mut self, disk: &dyn Disk, file: &SegmentFile, until: Option<u64>) -> io::Result<()> {
        self.next = file.first;
        let Ok(header) = file.header else {
            self.damage = Some(damage(file, 0, file.first, 0));
            return Ok(());
        };
        let mut records = Records::open(disk, &file.path, header)?;
        while until.is_none_or(|until| records.index < until) && records.next()?.is_some() {}
        let offset = records.offset;
        let index = records.index;
        self.next = index;
        self.segments.push(Segment { header, end: offset, file_bytes: records.file_bytes });
        if until == Some(index) {
            return Ok(());
        }
        let remains = DamagedTail::read(&mut records)?;
        if until.is_some() || remains.durable > index {
            self.damage = Some(damage(file, offset, index, remains.intact));
        } else if remains.is_torn {
            self.torn = Some(TornTail { file: file.path.clone(), offset, entries: remains.intact });
        }
        Ok(())
    }
}

fn damage(file: &SegmentFile, offset: u64, index: u64, intact_after: u64) -> Damage {
    Damage { file: file.path.clone(), offset, index, intact_after }
}

/// Counts the entries in readable segments.
fn count_intact(disk: &dyn Disk, found: &[SegmentFile]) -> io::Result<u64> {
    let mut intact = 0;
    for file in found {
        if let Ok(header) = file.header {
            let mut records = Records::open(disk, &file.path, header)?;
            intact += DamagedTail::read(&mut records)?.intact;
        }
    }
    Ok(intact)
}

/// The part of a segment after a damaged position.
#[derive(Default)]
struct DamagedTail {
    /// The number of complete entries.
    intact: u64,
    /// All entries before this index were durable.
    durable: u64,
    /// Whether there is an incomplete entry.
    is_torn: bool,
}

impl DamagedTail {
    fn read(records: &mut Records) -> io::Result<Self> {
        let mut remains = Self::default();
        while let Some(header) = records.find()? {
            remains.durable = remains.durable.max(header.durable());
            remains.is_torn |= !header.is_mark();
            let before = records.offset;
            while let Some(entry) = records.next()? {
                remains.durable = remains.durable.max(entry.durable);
                remains.intact += 1;
            }
            if records.offset == before {
                records.skip(1);
            }
        }
        Ok(remains)
    }
}
