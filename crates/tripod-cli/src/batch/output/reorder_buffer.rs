//! Buffers results for `--keep-order` until all earlier ones are printed: in memory if their output
//! is small, otherwise in files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use super::report::JobResult;

/// How many results may be in files before no more commands start.
const FILES_MAX: usize = 128;

#[derive(Debug)]
pub(crate) struct ReorderBuffer {
    records: BTreeMap<u64, JobResult>,
    /// The memory that their output uses.
    bytes: u64,
    /// The number of results in files, which have a limit.
    files: usize,
    /// The number of the next result to print.
    next: u64,
    /// The numbers of results that are printed whenever they arrive.
    unordered: BTreeSet<u64>,
}

impl ReorderBuffer {
    pub(crate) fn new(unordered: BTreeSet<u64>) -> Self {
        let mut buffer = Self { records: BTreeMap::new(), bytes: 0, files: 0, next: 0, unordered };
        buffer.advance();
        buffer
    }

    /// Whether the result with this number has a place in the order.
    pub(crate) fn orders(&self, number: u64) -> bool {
        !self.unordered.contains(&number)
    }

    /// Whether another command, with this number, can start.
    pub(crate) fn has_room_for(&self, number: u64) -> bool {
        self.files < FILES_MAX || number == self.next || !self.orders(number)
    }

    /// Adds a result. If more than `bytes_max` would be in memory, its output goes to a file.
    ///
    /// # Errors
    /// If the file cannot be created. The result is still added.
    pub(crate) fn add(&mut self, mut record: JobResult, bytes_max: u64) -> io::Result<()> {
        let spilled = if self.bytes + memory_bytes(&record) > bytes_max {
            spill(&mut record)
        } else {
            Ok(())
        };
        self.bytes += memory_bytes(&record);
        self.files += usize::from(is_in_files(&record));
        self.records.insert(record.number(), record);
        spilled
    }

    /// Returns the next result, if it has arrived.
    pub(crate) fn take_next(&mut self) -> Option<JobResult> {
        let record = self.records.remove(&self.next)?;
        self.advance();
        self.bytes -= memory_bytes(&record);
        self.files -= usize::from(is_in_files(&record));
        Some(record)
    }

    fn advance(&mut self) {
        self.next += 1;
        while self.unordered.contains(&self.next) {
            self.next += 1;
        }
    }

    /// Returns all remaining results, in order.
    pub(crate) fn take_rest(&mut self) -> impl Iterator<Item = JobResult> + use<> {
        (self.bytes, self.files) = (0, 0);
        std::mem::take(&mut self.records).into_values()
    }

    /// Moves all output to files, to free memory for a large command.
    pub(crate) fn spill(&mut self) -> io::Result<()> {
        let in_memory = self.records.values_mut().filter(|record| memory_bytes(record) > 0);
        let spilled = in_memory.map(spill).fold(Ok(()), Result::and);
        self.bytes = self.records.values().map(memory_bytes).sum();
        self.files = self.records.values().filter(|record| is_in_files(record)).count();
        spilled
    }
}

fn memory_bytes(record: &JobResult) -> u64 {
    let JobResult::Command(report) = record else { return 0 };
    report.finished.output.memory_bytes() as u64
}

fn is_in_files(record: &JobResult) -> bool {
    matches!(record, JobResult::Command(report) if report.finished.output.is_in_files())
}

fn spill(record: &mut JobResult) -> io::Result<()> {
    let JobResult::Command(report) = record else { return Ok(()) };
    report.finished.output.spill().map_err(|error| {
        let folder = std::env::temp_dir();
        let text = format!("cannot keep output in {}: {error}", folder.display());
        io::Error::other(text + "; set TMPDIR to a directory with free space")
    })
}
