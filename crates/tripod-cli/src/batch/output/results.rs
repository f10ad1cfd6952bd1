//! Prints results as they arrive, or in the order of the arguments.

use std::collections::BTreeSet;
use std::io;

use tripod_machine::rules::cap;
use tripod_runner::{Limits, Need};

use super::printer::Printer;
use super::reorder_buffer::ReorderBuffer;
use super::report::JobResult;
use super::summary::Summary;

/// The maximum number of failures that the summary repeats.
const FAILURES_LISTED_MAX: usize = 20;

#[derive(Debug)]
pub(crate) struct ResultQueue {
    pub(crate) printer: Printer,
    is_in_order: bool,
    reorder_buffer: ReorderBuffer,
    limits: Limits,
    /// The number of submitted commands that need so much of the budget that buffered results must
    /// make room.
    large: usize,
    failures: Vec<String>,
}

impl ResultQueue {
    /// The results of `services` have no place in the order: a service ends after its users, whose results must not
    /// wait for it.
    pub(crate) fn new(
        printer: Printer,
        is_in_order: bool,
        services: BTreeSet<u64>,
        limits: Limits,
    ) -> Self {
        Self {
            printer,
            is_in_order,
            reorder_buffer: ReorderBuffer::new(services),
            limits,
            large: 0,
            failures: Vec::new(),
        }
    }

    /// Whether the command with this number may start, or too many results are waiting.
    pub(crate) fn has_room_for(&self, number: u64) -> bool {
        self.reorder_buffer.has_room_for(number)
    }

    /// Frees memory for a command that is about to be submitted.
    pub(crate) fn make_room(&mut self, need: &Need) -> io::Result<()> {
        if !self.is_large(need) {
            return Ok(());
        }
        self.large += 1;
        self.reorder_buffer.spill()
    }

    /// Records that a command has ended, before its need changes.
    pub(crate) fn ended(&mut self, need: &Need) {
        self.large -= usize::from(self.is_large(need));
    }

    /// Whether the command needs so much of the budget that buffered results must make room.
    fn is_large(&self, need: &Need) -> bool {
        need.reservation_bytes > self.limits.budget_bytes - self.held_bytes_max()
    }

    fn held_bytes_max(&self) -> u64 {
        cap::spare_bytes(self.limits.budget_bytes)
    }

    /// Prints a result when it is its turn, and buffers it until then.
    ///
    /// # Errors
    /// If its output needs a file that cannot be created. The result is still buffered.
    pub(crate) fn show(&mut self, record: JobResult) -> io::Result<()> {
        if let JobResult::Command(report) = &record
            && !report.is_success()
            && self.failures.len() < FAILURES_LISTED_MAX
        {
            self.failures.push(report.failure_line());
        }
        if !self.is_in_order || !self.reorder_buffer.orders(record.number()) {
            self.printer.print(record);
            return Ok(());
        }
        let bytes_max = if self.large == 0 { self.held_bytes_max() } else { 0 };
        let held = self.reorder_buffer.add(record, bytes_max);
        while let Some(record) = self.reorder_buffer.take_next() {
            self.printer.print(record);
        }
        held
    }

    /// Prints the remaining results, in order.
    pub(crate) fn show_rest(&mut self) {
        for record in self.reorder_buffer.take_rest() {
            self.printer.print(record);
        }
    }

    /// The message at the end of the run.
    pub(crate) fn conclusion(&self, summary: &Summary) -> String {
        let mut text = format!("tripod: {summary}");
        for failure in &self.failures {
            text.push_str("\n  ");
            text.push_str(failure);
        }
        match summary.failed - self.failures.len() as u64 {
            0 => {}
            more => text.push_str(&format!("\n  and {more} more")),
        }
        text
    }
}
