//! Decides how many rows a command of `tripod parallel` gets. That depends on the number that an
//! option gives, on the length of the command, and on the number of jobs.

use std::collections::VecDeque;
use std::io;

use super::error::ParallelError;
use super::notation::count;
use super::rows::{Row, Rows};
use super::template::LengthMeter;
use super::transform::{Evaluator, PartialCommand};
use crate::getopt::GivenOptions;

/// The longest command line that GNU parallel finds possible on Linux. `LINE_BYTES_MAX` is the
/// length that GNU parallel actually uses.
pub(super) const LINE_BYTES_POSSIBLE: usize = 130_329;
const LINE_BYTES_MAX: usize = (LINE_BYTES_POSSIBLE - 3000) / 2;

/// The options that decide how many rows a command gets.
#[derive(Debug, Clone, Copy)]
pub(super) struct RowGrouping {
    /// The number of rows that `-n` or `-N` gives.
    pub(super) rows: Option<usize>,
    /// The number of lines that `-L` or `-l` gives.
    pub(super) lines: Option<usize>,
    /// Whether a command gets as many rows as fit, unless a number is given.
    fills: bool,
    /// Whether the last rows are divided among the jobs.
    spreads: bool,
    /// Whether each value gets the text around its placeholder.
    pub(super) repeats_text: bool,
    bytes_max: usize,
}

pub(super) struct RowBatches {
    rows: Rows,
    /// Rows that were read ahead.
    ahead: VecDeque<Row>,
    rows_max: usize,
    grouping: RowGrouping,
    meter: LengthMeter,
}

impl RowGrouping {
    pub(super) fn from_options(given: &GivenOptions) -> Result<Self, ParallelError> {
        let read = |name| given.read(name, "a number", count);
        let old_lines =
            given.read("max-lines", "a number", |n| Some(count(n).unwrap_or(0).max(1)))?;
        let args = read("max-args")?;
        let lines = read("L")?.or(old_lines);
        let spreads = given.has("X") || given.has("m");
        let counts_with_text = given.has("L") && !given.has("xargs") && !given.has("m");
        let bytes_max = read("max-chars")?.filter(|bytes| *bytes > 0).unwrap_or(usize::MAX);
        // The room that GNU parallel leaves for `--shell-quote`.
        let growth = given
            .all("shell-quote")
            .fold(None, |room, _| Some(room.unwrap_or(5_usize).saturating_mul(3)))
            .unwrap_or(1);
        Ok(Self {
            rows: read("max-replace-args")?.or(args.filter(|n| *n > 0 || lines.is_none())),
            lines,
            fills: spreads || given.has("xargs"),
            spreads,
            repeats_text: given.has("X") || given.has("max-replace-args") || counts_with_text,
            bytes_max: bytes_max.min(LINE_BYTES_MAX).div_ceil(growth),
        })
    }

    fn count(&self) -> Option<usize> {
        self.rows.or(self.lines)
    }

    /// Whether the rows only decide how many commands run, and are not passed to the commands, as
    /// with `-N0`.
    pub(super) fn withholds_values(&self) -> bool {
        self.count() == Some(0)
    }

    pub(super) fn rows_max(&self) -> usize {
        let unless_counted = if self.fills { usize::MAX } else { 1 };
        self.count().filter(|count| *count > 0).unwrap_or(unless_counted)
    }
}

impl RowBatches {
    pub(super) fn new(rows: Rows, grouping: RowGrouping, meter: LengthMeter) -> Self {
        Self { rows, ahead: VecDeque::new(), rows_max: grouping.rows_max(), grouping, meter }
    }

    /// Reads all rows, and returns the number of commands. That number ignores the limit on the
    /// length of a command.
    pub(super) fn read_all(&mut self, shuffles: bool) -> io::Result<u64> {
        self.ahead.extend(self.rows.by_ref().collect::<io::Result<Vec<_>>>()?);
        if shuffles {
            fastrand::shuffle(self.ahead.make_contiguous());
        }
        Ok(self.ahead.len().div_ceil(self.grouping.count().unwrap_or(1).max(1)) as u64)
    }

    /// Waits for the next row, and returns whether there is one.
    pub(super) fn has_more(&mut self) -> io::Result<bool> {
        if self.ahead.is_empty() {
            self.ahead.extend(self.rows.next().transpose()?);
        }
        Ok(!self.ahead.is_empty())
    }

    /// Gives `command` its rows.
    ///
    /// # Errors
    /// If a list cannot be read, or a single row is too long.
    pub(super) fn fill(
        &mut self,
        evaluator: &mut Evaluator,
        command: &mut PartialCommand,
    ) -> io::Result<()> {
        let mut values_bytes = 0;
        while command.widths.len() < self.rows_max && self.has_more()? {
            let start = command.values.len();
            command.push(self.ahead.pop_front().unwrap_or_default());
            values_bytes += self.meter.bytes_of(start..command.values.len(), evaluator, command)?;
            let bytes = self.meter.length(command, values_bytes);
            let bytes_max = self.grouping.bytes_max;
            if bytes >= bytes_max && command.widths.len() == 1 {
                return Err(
                    ParallelError::TooLong { number: command.number, bytes, bytes_max }.into()
                );
            }
            if bytes >= bytes_max {
                self.keep(command.widths.len() - 1, command);
                break;
            }
        }
        if self.grouping.spreads && !self.has_more()? {
            self.grouping.spreads = false;
            self.rows_max = command.widths.len().div_ceil(evaluator.jobs);
            self.keep(self.rows_max, command);
        }
        Ok(())
    }

    /// Keeps the first `count` rows of `command`, and puts the others back for the next command.
    fn keep(&mut self, count: usize, command: &mut PartialCommand) {
        for _ in count..command.widths.len() {
            self.ahead.push_front(command.pop().unwrap_or_default());
        }
    }
}
