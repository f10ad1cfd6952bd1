//! The entry points of the fuzz target, on a simulated disk.

use std::path::Path;
use std::sync::Arc;

use super::repair::{check_on, repair_truncate_on};
use super::segment::{self, RECORDS_START, SegmentHeader};
use super::{Batch, Log, LogError, LogOptions, SegmentLog};
use crate::disk::Disk;
use crate::disk::simulated::SimulatedDisk;

const DIRECTORY: &str = "/log";

/// The smallest possible segments.
const SMALL: LogOptions = LogOptions { segment_bytes: 0 };

/// Opens a log whose first segment has arbitrary bytes.
pub(crate) fn one_segment(bytes: &[u8]) {
    let disk = SimulatedDisk::default();
    write(&disk, 1, bytes);
    open(&disk);
}

/// Opens a log of two segments with arbitrary records; the second segment begins with index
/// `second`.
pub(crate) fn two_segments(first_records: &[u8], second: u64, second_records: &[u8]) {
    let disk = SimulatedDisk::default();
    for (first, epoch, records) in [(1, 1, first_records), (second.max(2), 2, second_records)] {
        let mut bytes = SegmentHeader::new(first, epoch).encode().to_vec();
        bytes.resize(RECORDS_START as usize, 0);
        bytes.extend_from_slice(records);
        write(&disk, first, &bytes);
    }
    open(&disk);
}

fn write(disk: &SimulatedDisk, first: u64, bytes: &[u8]) {
    let file = disk.create(&segment::path(Path::new(DIRECTORY), first));
    file.and_then(|file| file.write_at(bytes, 0)).expect("it is in memory");
}

/// Opens the log, repairs it if it is damaged, and appends to it.
fn open(disk: &SimulatedDisk) {
    let directory = Path::new(DIRECTORY);
    let disk: Arc<dyn Disk> = Arc::new(disk.clone());
    let report = match check_on(&*disk, directory) {
        Err(LogError::Newer { .. }) => return,
        report => report.expect("it can be read"),
    };
    let repaired = repair_truncate_on(disk.clone(), directory, SMALL);
    let repaired = repaired.expect("it can be repaired");
    assert_eq!(report.damage, repaired.map(|repaired| repaired.damage));
    for appended in 0..2 {
        let log = SegmentLog::open_on(disk.clone(), directory, SMALL, false);
        let mut log = log.expect("it is intact");
        assert_eq!(log.next(), report.next + appended);
        let first = log.first();
        let mut entries = 0;
        let count = &mut |_: u64, _: &[u8]| {
            entries += 1;
            Ok(())
        };
        log.read(first, count).expect("it is intact");
        assert_eq!(entries, log.next() - first);
        let mut batch = Batch::default();
        batch.push(|buffer| buffer.push(1));
        log.append(&mut batch).expect("there is space");
    }
}
