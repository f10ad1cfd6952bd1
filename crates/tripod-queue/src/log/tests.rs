//! Tests of the log on a simulated disk with faults.

use std::path::Path;
use std::sync::Arc;

use super::*;
use crate::disk::simulated::SimulatedDisk;

mod crash;
mod faults;
mod kill;
mod real_disk;
mod tail;
mod turns;
mod twin;

const DIRECTORY: &str = "/log";

/// Segments with space for 4 KiB.
const SMALL: LogOptions = LogOptions { segment_bytes: 8 << 10 };

fn open(disk: &SimulatedDisk) -> Result<SegmentLog, LogError> {
    SegmentLog::open_on(Arc::new(disk.clone()), Path::new(DIRECTORY), SMALL, false)
}

fn batch(entries: &[Vec<u8>]) -> Batch {
    let mut batch = Batch::default();
    for entry in entries {
        batch.push(|buffer| buffer.extend_from_slice(entry));
    }
    batch
}

/// All entries of a log.
fn entries(log: &mut dyn Log) -> Result<Vec<Vec<u8>>, LogError> {
    let mut entries = Vec::new();
    let first = log.first();
    log.read(first, &mut |index, entry| {
        assert_eq!(index, first + entries.len() as u64);
        entries.push(entry.to_vec());
        Ok(())
    })?;
    assert_eq!(log.next(), first + entries.len() as u64);
    Ok(entries)
}

/// Opens the log of a killed process, which wrote no end mark.
fn reopen_killed(disk: &SimulatedDisk) -> Result<SegmentLog, LogError> {
    open(&disk.copy())
}
