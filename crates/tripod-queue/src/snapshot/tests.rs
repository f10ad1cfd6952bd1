//! Tests of snapshots on a simulated disk with faults.

use std::assert_matches;

use fastrand::Rng;

use super::*;
use crate::disk::simulated::{Faults, SimulatedDisk};

const DIRECTORY: &str = "/snapshots";

/// The blocks of the snapshot with this index; all are different.
fn blocks(index: u64) -> Vec<Vec<u8>> {
    (0..index % 4 + 1).map(|number| vec![(index * 4 + number) as u8; 700]).collect()
}

fn write(disk: &SimulatedDisk, index: u64) -> Result<u64, SnapshotError> {
    let disk = Arc::new(disk.clone());
    let mut writer = SnapshotWriter::create_on(disk, Path::new(DIRECTORY), index)?;
    blocks(index).iter().try_for_each(|block| writer.push(block))?;
    writer.finish()
}

/// The index of the newest snapshot, after checking its content.
fn newest_index(disk: &SimulatedDisk, log_first: u64) -> Result<Option<u64>, SnapshotError> {
    let newest = newest_on(disk, Path::new(DIRECTORY), log_first)?;
    let Some(mut reader) = newest else { return Ok(None) };
    let mut found = Vec::new();
    while let Some(block) = reader.next_block()? {
        found.push(block.to_vec());
    }
    assert!(found == blocks(reader.index()), "snapshot {} is another", reader.index());
    Ok(Some(reader.index()))
}

#[test]
fn the_two_newest_are_kept_and_the_log_may_let_go_of_what_the_older_has() {
    let disk = SimulatedDisk::default();
    assert_eq!(newest_index(&disk, 1).unwrap(), None);
    assert_eq!([3, 7, 9].map(|index| write(&disk, index).unwrap()), [3, 3, 7]);
    assert_eq!(newest_index(&disk, 8).unwrap(), Some(9));
    assert_eq!(disk.paths(), [7, 9].map(|index| path(Path::new(DIRECTORY), index)));
}

#[test]
fn with_any_byte_changed_the_one_before_is_used_if_the_log_reaches_back_to_it() {
    let disk = SimulatedDisk::default();
    write(&disk, 5).unwrap();
    write(&disk, 6).unwrap();
    let newest = path(Path::new(DIRECTORY), 6);
    let mut len = 0;
    disk.tamper(&newest, |bytes| len = bytes.len());
    for place in 0..len {
        let changed = disk.copy();
        changed.tamper(&newest, |bytes| bytes[place] ^= 1);
        let error = newest_index(&changed, 7).unwrap_err();
        assert_matches!(error, SnapshotError::Damaged { log_first: 7, .. });
        assert_eq!(newest_index(&changed, 6).unwrap(), Some(5), "changed at {place}");
        assert!(changed.paths().contains(&newest.with_extension("tqs.damaged")));

        let cut = disk.copy();
        cut.tamper(&newest, |bytes| bytes.truncate(place));
        assert_eq!(newest_index(&cut, 1).unwrap(), Some(5), "cut at {place}");
    }
}

#[test]
fn a_log_that_begins_behind_all_snapshots_is_refused() {
    let disk = SimulatedDisk::default();
    assert_matches!(newest_index(&disk, 2), Err(SnapshotError::Missing { .. }));
    write(&disk, 5).unwrap();
    assert_eq!(newest_index(&disk, 6).unwrap(), Some(5));
    assert_matches!(newest_index(&disk, 7), Err(SnapshotError::Missing { .. }));
}

#[test]
fn a_full_disk_costs_only_the_snapshot_that_was_being_written() {
    let disk = SimulatedDisk::default();
    write(&disk, 1).unwrap();
    disk.set_faults(Faults { is_full: true, ..Faults::default() });
    let error = write(&disk, 2).unwrap_err();
    assert!(error.to_string().contains("/snapshots"), "{error}");
    assert_eq!(disk.paths().len(), 1);
    assert_eq!(newest_index(&disk, 2).unwrap(), Some(1));
}

#[test]
fn a_snapshot_that_was_finished_survives_power_cuts() {
    for seed in 0..300 {
        let mut random = Rng::with_seed(seed);
        let disk = SimulatedDisk::default();
        let calls = Some(random.usize(..60));
        disk.set_faults(Faults { power_lasts_calls: calls, ..Faults::default() });
        let finished = (1..).take_while(|index| write(&disk, *index).is_ok()).last();
        let left = disk.after_power_cut(&mut random);
        let found = newest_index(&left, finished.unwrap_or(0) + 1);
        let found = found.unwrap_or_else(|error| panic!("with seed {seed}: {error}"));
        assert!(found >= finished, "{found:?} instead of {finished:?} with seed {seed}");
        write(&left, 1000).unwrap();
        assert_eq!(newest_index(&left, 1001).unwrap(), Some(1000));
    }
}
