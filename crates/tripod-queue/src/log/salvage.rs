//! Reads the intact entries of a damaged log, without changing anything.

use std::path::Path;

use super::record::{SegmentKey, u64_at};
use super::scan::scan;
use super::segment::{self, RECORDS_START, Records};
use super::{Damage, LogError, Visit};
use crate::disk::Disk;

/// Visits every intact entry, even after a damaged one, so the indices may have gaps. Returns the
/// first damage.
pub(crate) fn salvage(
    disk: &dyn Disk,
    directory: &Path,
    visit: Visit<'_>,
) -> Result<Option<Damage>, LogError> {
    let found = scan(disk, directory, false)?;
    let names = disk.list(directory)?;
    let mut firsts: Vec<u64> = names.iter().filter_map(|name| segment::first_of(name)).collect();
    firsts.retain(|first| !found.stale.contains(&segment::path(directory, *first)));
    firsts.sort_unstable();
    for (place, &first) in firsts.iter().enumerate() {
        let until = firsts.get(place + 1).copied().unwrap_or(u64::MAX);
        salvage_file(disk, &segment::path(directory, first), &mut |index, entry| {
            if index < until { visit(index, entry) } else { Ok(()) }
        })?;
    }
    Ok(found.damage)
}

/// Visits the intact entries of one segment, whatever its name.
pub(crate) fn salvage_file(disk: &dyn Disk, path: &Path, visit: Visit<'_>) -> Result<(), LogError> {
    // Take the key from the header without checking the header. Damage to its other fields does not
    // matter, and each record confirms the key.
    let file = disk.open_to_read(path)?;
    let mut header = [0; 40];
    file.read_at(&mut header, 0)?;
    let key = SegmentKey { epoch: u64_at(&header, 24), salt: u64_at(&header, 32) };
    let mut records = Records::new(file, key, RECORDS_START, 0)?;
    while key.epoch > 0 && records.find()?.is_some() {
        let before = records.offset;
        while let Some(entry) = records.next()? {
            visit(entry.index, entry.body)?;
        }
        if records.offset == before {
            records.skip(1);
        }
    }
    Ok(())
}
