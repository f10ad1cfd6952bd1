//! Buffers results for `--keep-order` until all earlier ones are printed: in memory if their output
//! is small, otherwise in files.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use tripod_machine::tuning;
use tripod_os::exec::argument_bytes_max;

use super::report::JobResult;

/// How many results may be in files before no more commands start.
const FILES_MAX: usize = 128;
/// The same for the memory of long rows of input, which stay with their results.
const LONG_ROWS_BYTES_MAX: usize = 64 << 20;

#[derive(Debug, Default)]
pub struct ReorderBuffer {
    records: BTreeMap<u64, JobResult>,
    /// The memory that the output in `records` uses.
    bytes: u64,
    /// The number of results whose output is in files. `FILES_MAX` limits it.
    files: usize,
    long_rows_bytes: usize,
    /// The number of the next result to print.
    next: u64,
    keeps_order: bool,
    /// The numbers of the tasks whose results are not ordered. A service, for example, ends after
    /// its users, whose results must not wait for it.
    unordered: BTreeSet<u64>,
    budget_bytes: u64,
}

impl ReorderBuffer {
    pub fn new(keeps_order: bool, unordered: BTreeSet<u64>, budget_bytes: u64) -> Self {
        let mut buffer = Self { keeps_order, unordered, budget_bytes, ..Self::default() };
        buffer.advance();
        buffer
    }

    /// Whether the result with this number has to wait for the earlier ones.
    pub fn orders(&self, number: u64) -> bool {
        self.keeps_order && !self.unordered.contains(&number)
    }

    /// Whether the command with this number may start; false while too many results are waiting.
    pub(crate) fn has_room_for(&self, number: u64) -> bool {
        let is_full = self.files >= FILES_MAX || self.long_rows_bytes >= LONG_ROWS_BYTES_MAX;
        !is_full || number == self.next || !self.orders(number)
    }

    /// Adds a result. Its output goes to a file if the budget cannot spare the memory.
    ///
    /// # Errors
    /// If the file cannot be created. The result is still added.
    pub fn add(&mut self, mut record: JobResult) -> io::Result<()> {
        let fits =
            self.bytes + memory_bytes(&record) <= tuning::output_bytes_max(self.budget_bytes);
        let spilled = if fits { Ok(()) } else { spill(&mut record) };
        self.bytes += memory_bytes(&record);
        self.files += usize::from(is_in_files(&record));
        self.long_rows_bytes += long_row_bytes(&record);
        self.records.insert(record.number(), record);
        spilled
    }

    /// Returns the next result, if it has arrived.
    pub(crate) fn take_next(&mut self) -> Option<JobResult> {
        let record = self.records.remove(&self.next)?;
        self.advance();
        self.bytes -= memory_bytes(&record);
        self.files -= usize::from(is_in_files(&record));
        self.long_rows_bytes -= long_row_bytes(&record);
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
        (self.bytes, self.files, self.long_rows_bytes) = (0, 0, 0);
        std::mem::take(&mut self.records).into_values()
    }
}

fn memory_bytes(record: &JobResult) -> u64 {
    let JobResult::Command(report) = record else { return 0 };
    report.finished.output.memory_bytes() as u64
}

/// The memory of a result's values, if that is more than one argument can take.
fn long_row_bytes(record: &JobResult) -> usize {
    let JobResult::Command(report) = record else { return 0 };
    Some(report.values.bytes()).filter(|bytes| *bytes > argument_bytes_max()).unwrap_or(0)
}

fn is_in_files(record: &JobResult) -> bool {
    matches!(record, JobResult::Command(report) if report.finished.output.is_in_files())
}

fn spill(record: &mut JobResult) -> io::Result<()> {
    let JobResult::Command(report) = record else { return Ok(()) };
    report.finished.output.spill()
}
