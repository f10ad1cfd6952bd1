//! Data after the end of a log never comes back, and damage before it is detected.

use std::assert_matches;

use fastrand::Rng;

use super::super::repair::{check_on, repair_truncate_on};
use super::*;
use crate::disk::Disk;

/// A log of a killed process, with entries of equal length, `synced` of which are durable.
fn killed_log(synced: usize, written: usize) -> (SimulatedDisk, Vec<Vec<u8>>) {
    let disk = SimulatedDisk::default();
    let mut log = open(&disk).unwrap();
    let all: Vec<Vec<u8>> = (0..written).map(|number| vec![number as u8 + 1; 100]).collect();
    for (number, entry) in all.iter().enumerate() {
        if number == synced {
            log.sync().unwrap();
        }
        log.append(&mut batch(std::slice::from_ref(entry))).unwrap();
    }
    (disk.copy(), all)
}

/// The first index of each segment.
fn segments(disk: &SimulatedDisk) -> Vec<u64> {
    let mut names = disk.list(Path::new(DIRECTORY)).unwrap();
    names.sort();
    names.iter().filter_map(|name| segment::first_of(name)).collect()
}

fn first_segment() -> PathBuf {
    segment::path(Path::new(DIRECTORY), 1)
}

/// The offset of an entry's record in the first segment, if all entries have 100 bytes.
fn record_of(index: usize) -> usize {
    segment::RECORDS_START as usize + (index - 1) * (record::HEADER_BYTES + 100)
}

#[test]
fn an_intact_entry_behind_a_torn_one_does_not_follow_a_new_one_of_the_same_length() {
    let (disk, all) = killed_log(10, 12);
    disk.tamper(&first_segment(), |bytes| bytes[record_of(11) + 50] ^= 1);
    let mut log = open(&disk).unwrap();
    assert!(entries(&mut log).unwrap() == all[..10]);
    log.append(&mut batch(&[vec![99; 100]])).unwrap();
    let mut log = reopen_killed(&disk).unwrap();
    let found = entries(&mut log).unwrap();
    assert!(found.len() == 11 && found[..10] == all[..10] && found[10] == [99; 100]);
}

/// The reused file had the same indices at the same positions before.
#[test]
fn truncated_entries_do_not_come_back_where_new_ones_of_the_same_length_end() {
    let disk = SimulatedDisk::default();
    let mut log = open(&disk).unwrap();
    let append = |log: &mut SegmentLog, text: u8| {
        log.append(&mut batch(&[vec![text; 200]])).unwrap();
        log.sync().unwrap();
        assert_eq!(reopen_killed(&disk).unwrap().next(), log.next());
    };
    (0..60).for_each(|_| append(&mut log, 1));
    let second = segments(&disk)[1];
    log.truncate(second).unwrap();
    (0..60).for_each(|_| append(&mut log, 2));
    let found = entries(&mut log).unwrap();
    assert!(found[second as usize - 1..].iter().all(|entry| entry[0] == 2));
}

#[test]
fn a_log_cut_at_any_byte_has_all_entries_before_it() {
    let (disk, all) = killed_log(0, 29);
    let start = record_of(1);
    let end = record_of(30);
    for cut in start..end {
        let short = disk.copy();
        let zeroed = disk.copy();
        short.tamper(&first_segment(), |bytes| bytes.truncate(cut));
        zeroed.tamper(&first_segment(), |bytes| bytes[cut..].fill(0));
        let whole = (cut - start) / (record::HEADER_BYTES + 100);
        for disk in [short, zeroed] {
            let found = entries(&mut open(&disk).unwrap()).unwrap();
            assert!(found == all[..whole], "cut at {cut}: {} entries", found.len());
        }
    }
}

/// A log of several segments that was closed normally.
fn closed_log() -> (SimulatedDisk, Vec<Vec<u8>>) {
    let disk = SimulatedDisk::default();
    let mut log = open(&disk).unwrap();
    let all: Vec<Vec<u8>> = (0..14_u8).map(|number| vec![number; 600]).collect();
    for entries in all.chunks(2) {
        log.append(&mut batch(entries)).unwrap();
        log.sync().unwrap();
    }
    assert_eq!(segments(&disk).len(), 3);
    drop(log);
    (disk.copy(), all)
}

#[test]
#[ignore = "slow"]
fn a_log_with_any_byte_changed_has_all_entries_or_says_what_is_damaged() {
    let (disk, all) = closed_log();
    let mut random = Rng::with_seed(7);
    let mut refused = 0;
    for path in disk.paths() {
        // Where there are only zeros, a sample is enough.
        for place in (0..64).chain((64..4096).step_by(61)).chain(4096..8192) {
            let changed = disk.copy();
            let flip = 1 << random.usize(..8);
            changed.tamper(&path, |bytes| bytes[place] ^= flip);
            match open(&changed) {
                Ok(mut log) => assert!(entries(&mut log).unwrap() == all, "{path:?} at {place}"),
                Err(LogError::Damaged(damage)) => {
                    assert!(damage.file == path && damage.offset <= place as u64);
                    refused += 1;
                }
                Err(other) => panic!("{path:?} at {place}: {other}"),
            }
        }
    }
    assert!(refused > all.len() * 600, "only {refused} were refused");
}

fn repair(disk: &SimulatedDisk) -> Option<Repaired> {
    repair_truncate_on(Arc::new(disk.clone()), Path::new(DIRECTORY), SMALL).unwrap()
}

#[test]
fn a_repaired_log_ends_before_the_damage_and_keeps_the_rest_beside_it() {
    let (disk, all) = closed_log();
    let index = 8;
    let second = disk.paths()[1].clone();
    let offset = segment::RECORDS_START + 632;
    disk.tamper(&second, |bytes| bytes[offset as usize + 40] ^= 1);

    let Err(LogError::Damaged(damage)) = open(&disk) else { panic!("it is damaged") };
    assert_eq!((damage.offset, damage.index, damage.intact_after), (offset, index, 6));
    let report = check_on(&disk, Path::new(DIRECTORY)).unwrap();
    assert_eq!((report.next - report.first, report.damage), (index - 1, Some(damage.clone())));

    let repaired = repair(&disk).unwrap();
    assert_eq!(repaired.damage, damage);
    assert_eq!(repaired.set_aside.len(), 2);
    assert!(repaired.set_aside.iter().all(|path| disk.paths().contains(path)));

    let mut log = open(&disk).unwrap();
    assert!(entries(&mut log).unwrap() == all[..index as usize - 1]);
    log.append(&mut batch(&[b"goes on".to_vec()])).unwrap();
    assert_eq!(reopen_killed(&disk).unwrap().next(), index + 1);
}

#[test]
fn a_log_whose_only_header_is_damaged_goes_on_with_the_index_in_its_name() {
    let (disk, _) = closed_log();
    for path in &disk.paths()[..2] {
        disk.remove(path).unwrap();
    }
    let last = disk.paths()[0].clone();
    let first = check_on(&disk, Path::new(DIRECTORY)).unwrap().first;
    disk.tamper(&last, |bytes| bytes[20] ^= 1);
    assert_matches!(open(&disk), Err(LogError::Damaged(_)));
    repair(&disk);
    assert_eq!(open(&disk).unwrap().next(), first);
}

#[test]
fn a_missing_segment_is_damage() {
    let (disk, _) = closed_log();
    disk.remove(&disk.paths()[1].clone()).unwrap();
    let Err(LogError::Damaged(damage)) = open(&disk) else { panic!("it is damaged") };
    assert_eq!((damage.index, damage.intact_after), (7, 2));
}

#[test]
fn a_newer_format_is_refused_by_name() {
    let (disk, _) = closed_log();
    disk.tamper(&first_segment(), |bytes| segment::raise_version(bytes));
    let error = open(&disk).unwrap_err();
    assert_matches!(error, LogError::Newer { version: 2, .. });
    assert_matches!(check_on(&disk, Path::new(DIRECTORY)), Err(LogError::Newer { .. }));
}
