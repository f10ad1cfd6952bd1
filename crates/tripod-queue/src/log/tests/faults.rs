//! The behaviour of a log when disk operations fail.

use std::assert_matches;

use super::*;
use crate::disk::Disk;
use crate::disk::simulated::Faults;

fn one(len: usize) -> Batch {
    batch(&[vec![1; len]])
}

#[test]
fn a_full_disk_costs_only_the_batch_that_has_no_room() {
    let disk = SimulatedDisk::default();
    let mut log = open(&disk).unwrap();
    log.append(&mut one(100)).unwrap();
    disk.set_faults(Faults { is_full: true, ..Faults::default() });

    let mut large = one(4000);
    assert_matches!(log.append(&mut large), Err(LogError::Full(_)));
    assert_eq!((log.next(), large.len()), (2, 1));
    log.append(&mut one(100)).unwrap();
    log.sync().unwrap();

    disk.set_faults(Faults::default());
    log.append(&mut large).unwrap();
    log.sync().unwrap();
    assert_eq!(entries(&mut log).unwrap().len(), 3);
    assert_eq!(reopen_killed(&disk).unwrap().next(), 4);
}

#[test]
fn a_full_disk_takes_more_once_something_was_released() {
    let disk = SimulatedDisk::default();
    let mut log = open(&disk).unwrap();
    (0..10).for_each(|_| log.append(&mut one(1000)).unwrap());
    disk.set_faults(Faults { is_full: true, ..Faults::default() });
    while log.append(&mut one(1000)).is_ok() {}
    let next = log.next();
    log.release(next).unwrap();
    log.append(&mut one(1000)).unwrap();
    assert_eq!(log.next(), next + 1);
}

#[test]
fn a_log_that_could_not_sync_takes_nothing_more_and_forgets_what_is_only_in_memory() {
    let disk = SimulatedDisk::default();
    let mut log = open(&disk).unwrap();
    log.append(&mut one(100)).unwrap();
    log.sync().unwrap();
    log.append(&mut one(100)).unwrap();
    disk.set_faults(Faults { sync_fails: true, ..Faults::default() });
    assert_matches!(log.sync(), Err(LogError::Io(_)));

    disk.set_faults(Faults::default());
    let syncs = disk.syncs();
    assert_matches!(log.sync(), Err(LogError::Broken(_)));
    assert_matches!(log.append(&mut one(100)), Err(LogError::Broken(_)));
    assert_matches!(log.truncate(1), Err(LogError::Broken(_)));
    assert_matches!(log.release(1), Err(LogError::Broken(_)));
    assert_eq!(disk.syncs(), syncs);
    drop(log);
    assert_eq!(open(&disk).unwrap().next(), 2);
}

#[test]
fn a_log_that_could_not_write_takes_nothing_more() {
    let disk = SimulatedDisk::default();
    let mut log = open(&disk).unwrap();
    log.append(&mut one(100)).unwrap();
    disk.set_faults(Faults { write_fails: true, ..Faults::default() });
    assert_matches!(log.append(&mut one(100)), Err(LogError::Io(_)));
    disk.set_faults(Faults::default());
    let error = log.append(&mut one(100)).unwrap_err();
    assert!(error.to_string().contains("cannot write an entry in /log"), "{error}");
}

#[test]
fn a_directory_that_cannot_be_written_is_named() {
    let disk = SimulatedDisk::default();
    disk.set_faults(Faults { is_read_only: true, ..Faults::default() });
    let error = open(&disk).unwrap_err();
    assert!(error.to_string().starts_with("cannot write to the log's directory /log: "), "{error}");
}

#[test]
fn a_restarted_log_begins_where_it_was_told() {
    for next in [1, 5, 15, 1000] {
        let disk = SimulatedDisk::default();
        let mut log = open(&disk).unwrap();
        (0..10).for_each(|_| log.append(&mut one(1000)).unwrap());
        // As after a power failure before the old segments were removed.
        let old = disk.copy();
        log.restart(next).unwrap();
        let begun = segment::path(Path::new(DIRECTORY), next);
        old.adopt(&disk, &begun);
        for disk in [disk, old] {
            let mut log = open(&disk).unwrap();
            assert_eq!((log.first(), log.next()), (next, next));
            log.append(&mut one(10)).unwrap();
            assert_eq!(reopen_killed(&disk).unwrap().next(), next + 1);
            assert!(disk.list(Path::new(DIRECTORY)).unwrap().len() < 8);
        }
    }
}
