//! Compares the segmented log with a map: after the same operations, both must have the same
//! entries.

use std::collections::BTreeMap;

use crate::log::{Batch, Log, LogError, LogOptions, SegmentLog, Visit};
use proptest::prelude::*;

/// A log in a map.
struct MapLog {
    entries: BTreeMap<u64, Vec<u8>>,
    first: u64,
    next: u64,
}

impl MapLog {
    fn new() -> Self {
        Self { entries: BTreeMap::new(), first: 1, next: 1 }
    }
}

impl Log for MapLog {
    fn first(&self) -> u64 {
        self.first
    }

    fn next(&self) -> u64 {
        self.next
    }

    fn append(&mut self, batch: &mut Batch) -> Result<(), LogError> {
        self.entries.extend((self.next..).zip(batch.entries().map(<[u8]>::to_vec)));
        self.next += batch.len() as u64;
        batch.clear();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), LogError> {
        Ok(())
    }

    fn read(&mut self, from: u64, visit: Visit<'_>) -> Result<(), LogError> {
        self.entries.range(from..).try_for_each(|(index, entry)| visit(*index, entry))
    }

    fn truncate(&mut self, from: u64) -> Result<(), LogError> {
        self.next = from.clamp(self.first, self.next);
        self.entries.split_off(&self.next);
        Ok(())
    }

    fn restart(&mut self, next: u64) -> Result<(), LogError> {
        self.entries.clear();
        (self.first, self.next) = (next, next);
        Ok(())
    }

    fn release(&mut self, before: u64) -> Result<(), LogError> {
        self.first = before.clamp(self.first, self.next);
        self.entries = self.entries.split_off(&self.first);
        Ok(())
    }
}

#[derive(Debug, Clone)]
enum Operation {
    /// Entries of these lengths.
    Append(Vec<usize>),
    Sync,
    /// From a position in the log, in thousandths.
    Truncate(u64),
    Release(u64),
    /// With an index that is higher by this.
    Restart(u64),
    Reopen,
}

fn operation() -> impl Strategy<Value = Operation> {
    let length = prop_oneof![8 => 0..400_usize, 1 => 4000..20_000_usize];
    prop_oneof![
        8 => prop::collection::vec(length, 0..9).prop_map(Operation::Append),
        3 => Just(Operation::Sync),
        1 => (0..1100_u64).prop_map(Operation::Truncate),
        1 => (0..1100_u64).prop_map(Operation::Release),
        1 => (0..100_u64).prop_map(Operation::Restart),
        1 => Just(Operation::Reopen),
    ]
}

/// Fills a batch with entries that differ from all others.
fn fill(batch: &mut Batch, lengths: &[usize], written: usize) {
    for (number, length) in lengths.iter().enumerate() {
        let text = format!("{}:", written + number);
        batch.push(|buffer| buffer.extend(text.bytes().cycle().take(*length)));
    }
}

fn read(log: &mut dyn Log, from: u64) -> Result<Vec<(u64, Vec<u8>)>, LogError> {
    let mut entries = Vec::new();
    log.read(from, &mut |index, entry| {
        entries.push((index, entry.to_vec()));
        Ok(())
    })?;
    Ok(entries)
}

/// The segmented log releases whole files only, so the map may have fewer entries.
fn compare(log: &mut SegmentLog, twin: &mut MapLog) -> Result<(), LogError> {
    let first = twin.first();
    assert!(log.first() <= first);
    assert_eq!(log.next(), twin.next());
    assert!(read(log, first)? == read(twin, first)?);
    Ok(())
}

/// Applies an operation to both logs.
fn carry_out(
    operation: &Operation,
    logs: [&mut dyn Log; 2],
    (first, next): (u64, u64),
    written: usize,
) -> Result<(), LogError> {
    let place = |part: &u64| first + (next - first) * part / 1000;
    let mut batch = Batch::default();
    for log in logs {
        match operation {
            Operation::Append(lengths) => {
                fill(&mut batch, lengths, written);
                log.append(&mut batch)?;
                assert!(batch.is_empty());
            }
            Operation::Truncate(part) => log.truncate(place(part))?,
            Operation::Release(part) => log.release(place(part))?,
            Operation::Restart(later) => log.restart(next + later)?,
            Operation::Sync | Operation::Reopen => log.sync()?,
        }
    }
    Ok(())
}

fn run(operations: &[Operation]) -> Result<(), LogError> {
    let directory = tempfile::tempdir()?;
    let open = || SegmentLog::open(directory.path(), LogOptions { segment_bytes: 16 << 10 });
    let mut log = open()?;
    let mut twin = MapLog::new();
    for (number, operation) in operations.iter().enumerate() {
        let range = (twin.first, twin.next);
        carry_out(operation, [&mut log, &mut twin], range, number * 100)?;
        if matches!(operation, Operation::Reopen) {
            drop(log);
            log = open()?;
        }
        assert_eq!(log.next(), twin.next());
    }
    compare(&mut log, &mut twin)?;
    drop(log);
    compare(&mut open()?, &mut twin)
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 32, ..ProptestConfig::default() })]

    #[test]
    fn the_log_has_the_entries_that_a_map_has(
        operations in prop::collection::vec(operation(), 1..60),
    ) {
        run(&operations).unwrap();
    }
}
