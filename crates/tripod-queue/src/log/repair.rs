//! Manual repair: inspecting a log that cannot be opened, and truncating it before the damage.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::scan::{Scan, TornTail, scan};
use super::segment::{self, SegmentHeader};
use super::segmented::{self, LogOptions, SegmentLog};
use super::{Damage, LogError};
use crate::disk::{Disk, RealDisk};

/// The block size for copying files.
const COPIED_BYTES: usize = 1 << 20;

/// The state of a log directory.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Report {
    /// The number of segments that can be read, at least in part.
    pub segments: usize,
    /// The size of their files in bytes.
    pub bytes: u64,
    /// The index of the first entry.
    pub first: u64,
    /// The index after the last entry before the end or the first damage.
    pub next: u64,
    /// An incomplete write at the end; the next opening removes it.
    pub torn: Option<TornTail>,
    /// Why the log cannot be opened.
    pub damage: Option<Damage>,
}

/// Reads all entries of the log in `directory`, without changing anything.
///
/// A log that is in use may appear to have an incomplete end.
///
/// # Errors
/// [`LogError::Newer`] if the log has the format of a newer version, and [`LogError::Io`] if it
/// cannot be read.
pub fn check(directory: impl AsRef<Path>) -> Result<Report, LogError> {
    check_on(&RealDisk, directory.as_ref())
}

pub(super) fn check_on(disk: &dyn Disk, directory: &Path) -> Result<Report, LogError> {
    Ok(report(scan(disk, directory, false)?))
}

fn report(found: Scan) -> Report {
    Report {
        segments: found.segments.len(),
        bytes: found.segments.iter().map(|segment| segment.file_bytes).sum(),
        first: found.segments.first().map_or(found.next, |segment| segment.header.first),
        next: found.next,
        torn: found.torn,
        damage: found.damage,
    }
}

/// The result of a repair.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Repaired {
    /// Where the log was truncated. The next appended entry gets the index of the damaged one.
    pub damage: Damage,
    /// The files with the removed part, which no longer belong to the log.
    pub set_aside: Vec<PathBuf>,
}

/// Removes the first damaged entry of the log in `directory`, and everything after it.
///
/// The removed data is kept next to the log, in files ending in `.cut-N`. Returns `None` if there
/// is no damage. For the log of a queue, call [`repair`](crate::repair), which also keeps IDs
/// unique.
///
/// # Errors
/// As [`SegmentLog::open`], except for damage.
pub(crate) fn repair_truncate(directory: impl AsRef<Path>) -> Result<Option<Repaired>, LogError> {
    repair_truncate_on(Arc::new(RealDisk), directory.as_ref(), LogOptions::default())
}

pub(crate) fn repair_truncate_on(
    disk: Arc<dyn Disk>,
    directory: &Path,
    options: LogOptions,
) -> Result<Option<Repaired>, LogError> {
    let lock = segmented::lock(&*disk, directory)?;
    let mut found = scan(&*disk, directory, true)?;
    let Some(damage) = found.damage.take() else { return Ok(None) };
    let set_aside = set_aside(&*disk, directory, &damage)?;
    let header = SegmentHeader::new(damage.index, found.epoch + 1);
    SegmentLog::from_scan(disk, directory, options, false, lock, found)?.begin(header, 0)?;
    Ok(Some(Repaired { damage, set_aside }))
}

/// Moves the segments after the damage out of the log, and copies the damaged one.
fn set_aside(disk: &dyn Disk, directory: &Path, damage: &Damage) -> io::Result<Vec<PathBuf>> {
    let names = disk.list(directory)?;
    let mut firsts: Vec<u64> = names.iter().filter_map(|name| segment::first_of(name)).collect();
    firsts.sort_unstable();
    let mut set_aside = Vec::new();
    if damage.file != segment::path(directory, damage.index) {
        let copy = unused_name(&names, &damage.file);
        copy_file(disk, &damage.file, &copy)?;
        set_aside.push(copy);
    }
    for first in firsts.into_iter().filter(|first| *first >= damage.index) {
        let path = segment::path(directory, first);
        let aside = unused_name(&names, &path);
        disk.rename(&path, &aside)?;
        set_aside.push(aside);
    }
    disk.sync_dir(directory)?;
    Ok(set_aside)
}

/// A name based on `path` that no earlier repair has used.
fn unused_name(names: &[String], path: &Path) -> PathBuf {
    let name = |number: u32| path.with_extension(format!("tql.cut-{number}"));
    let is_free = |path: &PathBuf| names.iter().all(|name| !path.ends_with(name));
    (1..).map(name).find(is_free).unwrap_or_else(|| name(0))
}

fn copy_file(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    let from = disk.open_to_read(from)?;
    let to = disk.create(to)?;
    let mut part = vec![0; COPIED_BYTES];
    let mut offset = 0;
    loop {
        let read = from.read_at(&mut part, offset)?;
        if read == 0 {
            return to.sync_data();
        }
        to.write_at(&part[..read], offset)?;
        offset += read as u64;
    }
}
