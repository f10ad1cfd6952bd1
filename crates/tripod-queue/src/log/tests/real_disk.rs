//! The log on a real disk: entries are read as they were appended.

use std::assert_matches;

use crate::log::{Batch, Log, LogError, LogOptions, SegmentLog, check};

/// A batch with one entry for each text.
fn batch<'a>(entries: impl IntoIterator<Item = &'a [u8]>) -> Batch {
    let mut batch = Batch::default();
    for entry in entries {
        batch.push(|buffer| buffer.extend_from_slice(entry));
    }
    batch
}

fn small() -> LogOptions {
    LogOptions { segment_bytes: 16 << 10 }
}

/// All entries from `from` on, after checking that their indices have no gaps.
fn read(log: &mut dyn Log, from: u64) -> Vec<Vec<u8>> {
    let mut entries = Vec::new();
    log.read(from, &mut |index, entry| {
        assert_eq!(index, from + entries.len() as u64);
        entries.push(entry.to_vec());
        Ok(())
    })
    .expect("all is intact");
    entries
}

#[test]
fn entries_come_back_over_segment_borders_and_after_reopening() {
    let directory = tempfile::tempdir().unwrap();
    let entries: Vec<Vec<u8>> = (0..2000_u32).map(|i| vec![i as u8; i as usize % 301]).collect();
    let mut log = SegmentLog::open(directory.path(), small()).unwrap();
    for (round, group) in entries.chunks(7).enumerate() {
        log.append(&mut batch(group.iter().map(Vec::as_slice))).unwrap();
        log.sync().unwrap();
        if round % 50 == 49 {
            drop(log);
            log = SegmentLog::open(directory.path(), small()).unwrap();
        }
    }
    assert_eq!((log.first(), log.next()), (1, 2001));
    assert!(read(&mut log, 1) == entries);
    assert!(read(&mut log, 1234) == entries[1233..]);
    assert!(check(directory.path()).unwrap().segments > 10);
}

#[test]
fn an_entry_larger_than_a_segment_has_one_of_its_own() {
    let directory = tempfile::tempdir().unwrap();
    let entries = [&b"before"[..], &vec![7; 3 << 20], b"after"];
    let mut log = SegmentLog::open(directory.path(), small()).unwrap();
    for entry in entries {
        log.append(&mut batch([entry])).unwrap();
    }
    log.sync().unwrap();
    assert!(read(&mut log, 1) == entries);
    drop(log);
    let mut log = SegmentLog::open(directory.path(), small()).unwrap();
    assert!(read(&mut log, 1) == entries);
}

#[test]
fn a_second_opener_is_told_who_has_the_log() {
    let directory = tempfile::tempdir().unwrap();
    let log = SegmentLog::open(directory.path(), small()).unwrap();
    let error = SegmentLog::open(directory.path(), small()).unwrap_err();
    assert_matches!(error, LogError::InUse { .. });
    assert!(error.to_string().contains(&format!("process {}", std::process::id())), "{error}");
    drop(log);
    SegmentLog::open(directory.path(), small()).unwrap();
}

#[test]
fn truncated_and_released_entries_are_gone_after_reopening() {
    let directory = tempfile::tempdir().unwrap();
    let mut log = SegmentLog::open(directory.path(), small()).unwrap();
    for number in 0..300_u32 {
        log.append(&mut batch([&[number as u8; 200][..]])).unwrap();
    }
    log.truncate(200).unwrap();
    log.release(150).unwrap();
    log.append(&mut batch([&b"new"[..]])).unwrap();
    log.sync().unwrap();
    let first = log.first();
    let next = log.next();
    assert!(first > 1 && first <= 150 && next == 201);
    let entries = read(&mut log, first);
    drop(log);
    let mut log = SegmentLog::open(directory.path(), small()).unwrap();
    assert_eq!((log.first(), log.next()), (first, next));
    assert!(read(&mut log, first) == entries && entries.last().unwrap() == b"new");
    assert_matches!(log.read(1, &mut |_, _| Ok(())), Err(LogError::Released { .. }));
}
